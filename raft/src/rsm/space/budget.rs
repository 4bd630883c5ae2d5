//! How many bytes of commands a leader may still accept before a node runs out of memory or disk.
//!
//! Measuring takes too long for each command. So each measurement grants a budget, and a command that finds it used up
//! waits for the next one. A refusal is never in the log, so nodes need not agree on their limits.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard, OnceLock};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};
use traitwire::sync::Mutex;

use crate::services::rsm::{ReplyErr, SpaceReply};

/// What a command is taken to add beside its text.
pub(in crate::rsm) const COMMAND_OVERHEAD_BYTES: u64 = 128;

/// The result of a measurement.
#[derive(Clone, Debug, Default)]
pub(in crate::rsm) struct Measured {
    pub(in crate::rsm) space: SpaceReply,
    /// This node's own quota, and how much its disk can take.
    pub(in crate::rsm) own_quota: Option<u64>,
    pub(in crate::rsm) own_room: Option<u64>,
    /// The budget, as if no command were under way.
    pub(in crate::rsm) budget: u64,
    /// The part of it that waits for the next measurement, because commands may add more than their size.
    pub(in crate::rsm) withheld: u64,
    /// What limits it.
    pub(in crate::rsm) limit: String,
    /// Whether a snapshot is about to raise it.
    pub(in crate::rsm) is_relieved: bool,
    /// Whether the replies of sessions take more than is left.
    pub(in crate::rsm) is_filled_by_replies: bool,
}

/// The counters only grow.
pub(in crate::rsm) struct Budget {
    admitted: AtomicU64,
    /// The part of `admitted` that is applied, or has failed.
    ended: AtomicU64,
    /// How far `admitted` may grow.
    granted: AtomicU64,
    /// The size of the largest commands that have found no room. The next measurement takes it.
    pub(in crate::rsm) asked: AtomicU64,
    pub(in crate::rsm) request: Notify,
    measured: Mutex<Measured>,
    /// Wakes commands in the order in which they came.
    published: Notify,
    /// How many bytes of large commands may be on their way to this node's disk, and a permit for each.
    unwritten: OnceLock<(u32, Arc<Semaphore>)>,
}

/// Commands that count as under way until this is dropped.
pub(in crate::rsm) struct Admitted<'a>(&'a Budget, u64);

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.0.ended.fetch_add(self.1, Ordering::Relaxed);
    }
}

impl Budget {
    /// A budget without a limit, until it is closed.
    pub(in crate::rsm) fn new() -> Self {
        let (admitted, ended, asked, request, measured, published, unwritten) = Default::default();
        Self { admitted, ended, granted: AtomicU64::new(u64::MAX), asked, request, measured, published, unwritten }
    }

    /// Lets commands wait for the first measurement.
    pub(in crate::rsm) fn close(&self, unwritten_max: u32) {
        self.granted.store(0, Ordering::Relaxed);
        self.unwritten.get_or_init(|| (unwritten_max, Arc::new(Semaphore::new(unwritten_max as usize))));
    }

    /// Waits until these bytes fit into what the log has left if its disk fills up now.
    pub(in crate::rsm) async fn wait_for_disk(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        let (most, permits) = self.unwritten.get()?;
        let bytes = u32::try_from(bytes).unwrap_or(*most).min(*most);
        if permits.available_permits() < bytes as usize {
            self.request.notify_one();
        }
        permits.clone().acquire_many_owned(bytes).await.ok()
    }

    /// Begins a measurement. The commands that end from now on may be missing in it.
    pub(in crate::rsm) fn begin_measuring(&self) -> impl FnOnce(Measured) {
        let ended = self.ended.load(Ordering::Relaxed);
        move |measured| {
            self.granted.store(ended.saturating_add(measured.budget - measured.withheld), Ordering::Relaxed);
            *self.measured.lock() = measured;
            self.published.notify_waiters();
        }
    }

    pub(in crate::rsm) fn measured(&self) -> MutexGuard<'_, Measured> {
        self.measured.lock()
    }

    pub(in crate::rsm) fn try_take(&self, bytes: u64) -> Option<Admitted<'_>> {
        let granted = self.granted.load(Ordering::Relaxed);
        let add = |admitted: u64| admitted.checked_add(bytes).filter(|admitted| *admitted <= granted);
        self.admitted.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).ok().map(|_| Admitted(self, bytes))
    }

    /// Takes bytes, and waits until `end` if a measurement or a snapshot may make room for them.
    pub(in crate::rsm) async fn take(&self, bytes: u64, end: Instant) -> Result<Admitted<'_>, ReplyErr> {
        // The first measurement may have begun before the call.
        for round in 0.. {
            let published = self.published.notified();
            self.asked.fetch_max(bytes, Ordering::Relaxed);
            self.request.notify_one();
            let is_late = timeout_at(end, published).await.is_err();
            if let Some(admitted) = self.try_take(bytes) {
                return Ok(admitted);
            }
            let measured = self.measured();
            if measured.budget < bytes
                && (is_late || (round > 0 && !measured.is_relieved))
                && !measured.limit.is_empty()
            {
                return Err(ReplyErr::Exhausted(measured.limit.clone()));
            }
            if is_late {
                break;
            }
        }
        Err(ReplyErr::Exhausted("the commands under way take the space that is left".into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn commands_under_way_count_against_the_next_measurement() {
        let budget = Budget::new();
        let measure =
            || budget.begin_measuring()(Measured { budget: 100, limit: "full".into(), ..Measured::default() });
        measure();
        let first = budget.try_take(70).unwrap();
        measure();
        assert!(budget.try_take(31).is_none());
        let publish = budget.begin_measuring();
        drop(first);
        publish(Measured { budget: 100, ..Measured::default() });
        assert!(budget.try_take(31).is_none(), "that measurement may have missed the first command");
        measure();
        assert!(budget.try_take(100).is_some());
        assert_eq!(budget.take(101, Instant::now()).await.err(), Some(ReplyErr::Exhausted("full".into())));
    }
}
