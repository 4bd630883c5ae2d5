//! The thread that tells the other nodes while the driver does not get to run.
//!
//! The driver shares its thread with the state machine, because a commit that crosses no thread is fastest. A long
//! command or query thus *stalls* it, and the others would take its silence for a failure. An election would not help:
//! the next leader must run the same command, and gets the retry of the same query.
//!
//! So this thread sends a *stall notice* in each heartbeat interval of a stall, on connections of its own. A notice
//! only restarts timers: it confirms no entry and no read. A process that is killed, frozen or cut off sends none.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};
use traitwire::sync::Mutex;

use super::Status;
use super::changes::MembershipWatch;
use crate::core::RaftRole;
use crate::outbound::PeerTransport;
use crate::services::raft::{NodeId, StallArgs};

/// A thread that has stalled for this long may hang for good. The notices end, so that its node is replaced.
const STALL_MAX: Duration = Duration::from_secs(5);

/// The longest wait for the reply to a notice. It includes opening a connection to a distant node.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);

/// The driver's handle to the thread, which ends when this is dropped.
pub(super) struct Watchdog {
    last_round: Arc<Mutex<Instant>>,
    _stop: oneshot::Sender<()>,
}

/// What the thread knows about its node.
pub(super) struct Watched {
    pub(super) id: NodeId,
    pub(super) heartbeat: Duration,
    pub(super) status: watch::Receiver<Status>,
    pub(super) membership: MembershipWatch,
    pub(super) transport: Arc<dyn PeerTransport>,
}

impl Watchdog {
    pub(super) fn start(watched: Watched) -> io::Result<Self> {
        let last_round = Arc::new(Mutex::new(Instant::now()));
        let (stop, stopped) = oneshot::channel();
        let watching = watched.watch(last_round.clone());
        // The thread builds its runtime itself, because the caller's task could not drop one after a failure.
        let (report, started) = std::sync::mpsc::channel();
        let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                let _ = report.send(Ok(()));
                runtime.spawn(watching);
                let _ = runtime.block_on(stopped);
            }
            Err(error) => drop(report.send(Err(error))),
        };
        std::thread::Builder::new().name("raft-watchdog".into()).spawn(run)?;
        started.recv().map_err(io::Error::other)??;
        Ok(Self { last_round, _stop: stop })
    }

    /// The driver has ended a round at `ended`.
    pub(super) fn note_round(&self, ended: Instant) {
        *self.last_round.lock() = ended;
    }
}

impl Watched {
    async fn watch(self, last_round: Arc<Mutex<Instant>>) {
        loop {
            let silence = last_round.lock().elapsed();
            match DriverState::after(silence, self.heartbeat) {
                DriverState::Running { stalled_in } => sleep(stalled_in).await,
                DriverState::Stalled => {
                    self.send_notices();
                    sleep(self.heartbeat).await;
                }
                DriverState::Hanging => sleep(self.heartbeat).await,
            }
        }
    }

    /// A leader tells all other nodes, and a follower its leader. Nobody waits for a node without a leader.
    fn send_notices(&self) {
        let Status { role, term, leader, .. } = *self.status.borrow();
        let leads = role == RaftRole::Leader;
        let nodes = self.membership.borrow().membership.nodes();
        for to in nodes.into_iter().filter(|node| *node != self.id && (leads || leader == Some(*node))) {
            let transport = self.transport.clone();
            let notice = async move { transport.announce_stall(to, StallArgs { term, leads }).await };
            // The next notice replaces one that is lost.
            tokio::spawn(timeout(NOTICE_TIMEOUT, notice));
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DriverState {
    Running { stalled_in: Duration },
    Stalled,
    Hanging,
}

impl DriverState {
    /// The state of a driver whose last round was `silence` ago.
    fn after(silence: Duration, heartbeat: Duration) -> Self {
        // An idle driver wakes after each heartbeat interval, and its timer may be a little late.
        let stalled_after = heartbeat + heartbeat / 2;
        if silence < stalled_after {
            Self::Running { stalled_in: stalled_after - silence }
        } else if silence < STALL_MAX {
            Self::Stalled
        } else {
            Self::Hanging
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notices_begin_after_a_missed_round_and_end_when_the_thread_hangs() {
        let running = |ms| DriverState::Running { stalled_in: Duration::from_millis(ms) };
        for (silence_ms, heartbeat_ms, expected) in [
            (0, 50, running(75)),
            (74, 50, running(1)),
            (75, 50, DriverState::Stalled),
            (4_999, 50, DriverState::Stalled),
            (5_000, 50, DriverState::Hanging),
            (6_000, 10_000, running(9_000)),
            (15_000, 10_000, DriverState::Hanging),
        ] {
            let [silence, heartbeat] = [silence_ms, heartbeat_ms].map(Duration::from_millis);
            assert_eq!(DriverState::after(silence, heartbeat), expected, "after {silence:?}");
        }
    }
}
