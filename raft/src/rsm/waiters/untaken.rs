//! The replies that the applier has made, and that their callers have not taken yet.
//!
//! A server counts a reply only once its call has ended. But one task may serve a thousand calls, and take their
//! replies more slowly than the applier makes them. So the applier waits for its callers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;
use traitwire::sync::Mutex;

use crate::services::rsm::BatchOutcome;

/// The applier begins no turn while more than this is untaken.
pub(super) const UNTAKEN_BYTES_MAX: usize = 8 << 20;

/// A call takes more memory than a reply of this size anyway.
const UNCOUNTED_BYTES: usize = 1 << 10;

/// If no reply is taken for this long, the oldest ones are dropped. A caller that hangs must not stop all others.
const TAKE_WAIT_MAX: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Untaken {
    table: Mutex<Table>,
    has_shrunk: Notify,
}

#[derive(Default)]
struct Table {
    /// The outcomes of each caller with their size, by a number that grows.
    by_age: BTreeMap<u64, (Vec<BatchOutcome>, usize)>,
    bytes: usize,
    next_number: u64,
}

/// The outcomes of one caller, on their way to it.
pub(super) enum Delivery {
    Short(Vec<BatchOutcome>),
    Counted(Claim),
}

/// The place of outcomes in the table. Dropping it frees them.
pub(super) struct Claim {
    untaken: Arc<Untaken>,
    number: u64,
}

impl Untaken {
    pub(super) fn deliver(self: &Arc<Self>, outcomes: Vec<BatchOutcome>, bytes: usize) -> Delivery {
        if bytes <= UNCOUNTED_BYTES {
            return Delivery::Short(outcomes);
        }
        let mut table = self.table.lock();
        let number = table.next_number;
        table.next_number += 1;
        table.bytes += bytes;
        table.by_age.insert(number, (outcomes, bytes));
        Delivery::Counted(Claim { untaken: Arc::clone(self), number })
    }

    /// Waits until at most [`UNTAKEN_BYTES_MAX`] are left.
    pub(super) async fn wait_for_callers(&self) {
        while self.table.lock().bytes > UNTAKEN_BYTES_MAX {
            if timeout(TAKE_WAIT_MAX, self.has_shrunk.notified()).await.is_err() {
                self.table.lock().drop_oldest();
            }
        }
    }
}

impl Table {
    fn drop_oldest(&mut self) {
        while self.bytes > UNTAKEN_BYTES_MAX
            && let Some((_, (_, bytes))) = self.by_age.pop_first()
        {
            self.bytes -= bytes;
        }
    }
}

impl Delivery {
    /// `None` if the caller comes too late.
    pub(super) fn take(self) -> Option<Vec<BatchOutcome>> {
        match self {
            Self::Short(outcomes) => Some(outcomes),
            Self::Counted(claim) => claim.remove(),
        }
    }
}

impl Claim {
    fn remove(&self) -> Option<Vec<BatchOutcome>> {
        let mut table = self.untaken.table.lock();
        let (outcomes, bytes) = table.by_age.remove(&self.number)?;
        table.bytes -= bytes;
        drop(table);
        self.untaken.has_shrunk.notify_one();
        Some(outcomes)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.remove();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    fn deliver_halves<const COUNT: usize>(untaken: &Arc<Untaken>) -> [Delivery; COUNT] {
        std::array::from_fn(|_| untaken.deliver(vec![BatchOutcome::Omitted], UNTAKEN_BYTES_MAX / 2))
    }

    #[tokio::test(start_paused = true)]
    async fn the_applier_waits_for_as_long_as_replies_are_taken() {
        let untaken = Arc::default();
        let deliveries = deliver_halves::<6>(&untaken);
        let began = Instant::now();
        let applier = async {
            untaken.wait_for_callers().await;
            began.elapsed()
        };
        let caller = async {
            for delivery in deliveries {
                sleep(TAKE_WAIT_MAX / 2).await;
                assert!(delivery.take().is_some());
            }
        };
        assert_eq!(tokio::join!(applier, caller).0, 2 * TAKE_WAIT_MAX);
        assert_eq!(untaken.table.lock().bytes, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_that_hangs_loses_its_oldest_replies() {
        let untaken = Arc::default();
        let deliveries = deliver_halves::<4>(&untaken);
        let began = Instant::now();
        untaken.wait_for_callers().await;
        assert_eq!(began.elapsed(), TAKE_WAIT_MAX);
        assert_eq!(deliveries.map(|delivery| delivery.take().is_some()), [false, false, true, true]);
    }
}
