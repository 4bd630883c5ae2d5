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

pub(super) struct RemoteCalls {
    queue: mpsc::Receiver<Inbound>,
    taken: Vec<Inbound>,
    /// Whether calls do not wake the driver.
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

    /// Waits for a call, unless they gather.
    pub(super) async fn arrived(&mut self) {
        if self.gathers || self.queue.recv_many(&mut self.taken, CALLS_PER_ROUND).await == 0 {
            std::future::pending::<()>().await;
        }
    }

    /// Puts the waiting calls before the other messages of a round, which their callers may have sent later.
    pub(super) fn join(&mut self, round: &mut Vec<Inbound>) {
        let room = CALLS_PER_ROUND - self.taken.len();
        self.taken.extend(std::iter::from_fn(|| self.queue.try_recv().ok()).take(room));
        self.gathers = (1..CALLS_PER_ROUND).contains(&self.taken.len());
        // Only neighbours of one kind are combined.
        self.taken.sort_by_key(|call| matches!(call, Inbound::Read { .. }));
        round.splice(..0, self.taken.drain(..));
    }
}
