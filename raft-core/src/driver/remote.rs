//! The proposals and reads of other threads.
//!
//! A driver that woke up for each would send a message to its peers for each. So while it waits for a quorum, they
//! gather, and join the round that the next reply begins.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;

use super::inbox::Inbound;

/// How long calls gather if no reply comes, as on a long link.
const GATHER_TIME: Duration = Duration::from_millis(1);

/// The most calls that join one round.
const CALLS_PER_ROUND: usize = 512;

/// The queue of calls from other threads.
pub(super) struct RemoteCalls {
    queue: mpsc::Receiver<Inbound>,
    /// The calls that have left the queue and not yet joined a round.
    taken: Vec<Inbound>,
    /// Whether new calls wait for the next round instead of waking the driver.
    gathers: bool,
}

impl RemoteCalls {
    pub(super) fn new(queue: mpsc::Receiver<Inbound>) -> Self {
        Self { queue, taken: Vec::new(), gathers: false }
    }

    /// Lets the next call wake the driver.
    pub(super) fn stop_gathering(&mut self) {
        self.gathers = false;
    }

    /// When a driver that would wait until `latest` must look for calls.
    pub(super) fn due_by(&self, latest: Instant) -> Instant {
        if self.gathers { latest.min(Instant::now() + GATHER_TIME) } else { latest }
    }

    /// Waits for a call. Never returns while calls gather, or once the queue is closed.
    pub(super) async fn arrived(&mut self) {
        if !self.gathers {
            let count = self.queue.recv_many(&mut self.taken, CALLS_PER_ROUND).await;
            if count > 0 {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    /// Adds the waiting calls to a round. They go first, because a caller may have sent one of the round's other
    /// messages after its call. Also decides whether the next calls gather, or wake the driver.
    pub(super) fn join(&mut self, round: &mut Vec<Inbound>) {
        let room = CALLS_PER_ROUND - self.taken.len();
        self.taken.extend(std::iter::from_fn(|| self.queue.try_recv().ok()).take(room));
        // A round without calls brings no reply for the next ones to join, and after a full one more may be waiting.
        self.gathers = !self.taken.is_empty() && self.taken.len() < CALLS_PER_ROUND;
        // The driver combines only neighbours of one kind, so put all proposals before all reads.
        self.taken.sort_by_key(|call| matches!(call, Inbound::Read { .. }));
        round.splice(..0, self.taken.drain(..));
    }
}
