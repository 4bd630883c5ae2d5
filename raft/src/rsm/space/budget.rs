//! How many bytes of commands a leader may still admit.
//!
//! Measuring takes too long for each command. So each measurement grants a budget, and a command that finds it used up
//! waits for the next one.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard, OnceLock};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};
use traitwire::sync::Mutex;

use super::policy::{Obstacle, SpaceLimits};
use crate::services::rsm::{ReplyErr, SpaceReply};

/// What the monitor has last found, for commands, reports and the status.
#[derive(Clone, Debug, Default)]
pub(in crate::rsm) struct Allowance {
    pub(in crate::rsm) status: SpaceReply,
    pub(in crate::rsm) own_limits: SpaceLimits,
    /// How many bytes of commands fit, as if none were in flight.
    pub(super) budget: u64,
    /// The part of the budget that may be admitted before the next measurement.
    pub(super) granted: u64,
    /// The budget of commands that are marked as freeing space. `None` before the first measurement.
    pub(super) marked_budget: Option<u64>,
    /// `None` before the first measurement.
    pub(super) obstacle: Option<Obstacle>,
    /// Whether a snapshot is about to raise the budget.
    pub(super) is_snapshot_pending: bool,
    /// Whether the stored replies of sessions take more than the budget.
    pub(in crate::rsm) is_filled_by_replies: bool,
}

impl Allowance {
    /// Whether the disk has only the room left that belongs to deleting.
    pub(in crate::rsm) fn is_only_for_deleting(&self) -> bool {
        self.marked_budget == Some(0)
    }

    /// Why these bytes would not fit even with no command in flight. `None` if they would.
    fn refusal(&self, bytes: u64, share: Share) -> Option<String> {
        match share {
            Share::Usual if self.budget < bytes => self.obstacle.map(Obstacle::message),
            Share::Freeing if self.marked_budget? < bytes => Some(ONLY_FOR_DELETING.to_owned()),
            Share::Usual | Share::Freeing => None,
        }
    }

    /// The room on this node's disk, if commands are refused for a full disk.
    pub(in crate::rsm) fn room_if_disk_is_full(&self) -> Option<u64> {
        let lacks_disk = matches!(self.obstacle, Some(Obstacle::Disk { .. } | Obstacle::OtherDisks { .. }));
        if self.status.refuses_growth && lacks_disk { self.own_limits.room } else { None }
    }
}

/// Which budget a command takes from.
#[derive(Clone, Copy, PartialEq)]
pub(in crate::rsm) enum Share {
    Usual,
    /// The larger one of commands that are marked as freeing space.
    Freeing,
}

/// Why a marked command is refused.
const ONLY_FOR_DELETING: &str = "the disk is full, and this method has been adding more than it frees. Only commands \
    that delete run: delete data, or add space";

/// Counts the bytes of commands since the node started, so that no command needs a lock.
///
/// Invariant: `ended <= admitted`, and the difference is in flight.
pub(in crate::rsm) struct Budget {
    admitted: AtomicU64,
    /// The part of `admitted` that is applied, or has failed.
    ended: AtomicU64,
    /// How far `admitted` may grow, and how far by marked commands.
    admitted_max: AtomicU64,
    freeing_max: AtomicU64,
    /// The largest command that has begun to wait since the last measurement.
    waiting_bytes: AtomicU64,
    measurement_wanted: Notify,
    allowance: Mutex<Allowance>,
    /// Wakes commands in the order in which they came.
    published: Notify,
    /// Unset on a node without a data directory.
    unwritten: OnceLock<UnwrittenLimit>,
}

/// Bounds the large commands that are on their way to this node's disk, with a permit for each byte.
struct UnwrittenLimit {
    bytes_max: u32,
    permits: Arc<Semaphore>,
}

/// Commands that count as in flight until this is dropped.
pub(in crate::rsm) struct InFlight<'a> {
    budget: &'a Budget,
    bytes: u64,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.budget.ended.fetch_add(self.bytes, Ordering::Relaxed);
    }
}

/// The bytes of the commands that had ended when a measurement began. It may miss those that end later.
pub(super) struct MeasurementStart(u64);

/// What commands call.
impl Budget {
    /// A budget without a limit, until a monitor enforces one.
    pub(in crate::rsm) fn new() -> Self {
        Self {
            admitted: AtomicU64::new(0),
            ended: AtomicU64::new(0),
            admitted_max: AtomicU64::new(u64::MAX),
            freeing_max: AtomicU64::new(u64::MAX),
            waiting_bytes: AtomicU64::new(0),
            measurement_wanted: Notify::new(),
            allowance: Mutex::default(),
            published: Notify::new(),
            unwritten: OnceLock::new(),
        }
    }

    pub(in crate::rsm) fn allowance(&self) -> MutexGuard<'_, Allowance> {
        self.allowance.lock()
    }

    /// Has the monitor measure now, instead of at its next interval.
    pub(in crate::rsm) fn request_measurement(&self) {
        self.measurement_wanted.notify_one();
    }

    /// Admits these bytes, if the last measurement has granted enough.
    pub(in crate::rsm) fn try_admit(&self, bytes: u64, share: Share) -> Option<InFlight<'_>> {
        let admitted_max = match share {
            Share::Usual => self.admitted_max.load(Ordering::Relaxed),
            Share::Freeing => self.freeing_max.load(Ordering::Relaxed),
        };
        let add = |admitted: u64| admitted.checked_add(bytes).filter(|sum| *sum <= admitted_max);
        self.admitted.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(InFlight { budget: self, bytes })
    }

    /// Admits these bytes, after asking the monitor for a new measurement. Waits as long as another measurement or a
    /// snapshot may make room for them. Fails with `Exhausted` once neither can, or at the deadline.
    pub(in crate::rsm) async fn admit(
        &self,
        bytes: u64,
        share: Share,
        deadline: Instant,
    ) -> Result<InFlight<'_>, ReplyErr> {
        // The first measurement may have begun before this call, and so may not know of this command.
        let mut is_first_measurement = true;
        loop {
            // This comes before the request, so that the result of that measurement cannot be missed.
            let published = self.published.notified();
            self.waiting_bytes.fetch_max(bytes, Ordering::Relaxed);
            self.request_measurement();
            let is_late = timeout_at(deadline, published).await.is_err();
            if let Some(admitted) = self.try_admit(bytes, share) {
                return Ok(admitted);
            }

            let allowance = self.allowance();
            let is_hopeless = !is_first_measurement && !allowance.is_snapshot_pending;
            // If the command would not fit even with none in flight, the error names the cause, such as the quota.
            if (is_late || is_hopeless)
                && let Some(cause) = allowance.refusal(bytes, share)
            {
                return Err(ReplyErr::Exhausted(cause));
            }
            if is_late {
                let left = allowance.budget;
                return Err(ReplyErr::Exhausted(format!(
                    "the commands under way take the {left} bytes that are left of the quota, the memory or the disk: \
                     try again later"
                )));
            }
            is_first_measurement = false;
        }
    }

    /// Waits until these bytes would still fit into the log if its disk filled up now. The caller holds the permit
    /// until they are written. `None` if the node has no such limit.
    pub(in crate::rsm) async fn reserve_unwritten(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        let UnwrittenLimit { bytes_max, permits } = self.unwritten.get()?;
        // A larger command takes all permits, and so goes alone.
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(*bytes_max);
        // Large commands arrive faster than the log writes them, so the last measurement is soon out of date.
        if permits.available_permits() < bytes as usize {
            self.request_measurement();
        }
        permits.clone().acquire_many_owned(bytes).await.ok()
    }
}

/// What the monitor calls.
impl Budget {
    /// Turns the limits on: from now on, commands need a grant, and so wait for the first measurement. Large commands
    /// on their way to the disk may take `unwritten_bytes_max` together.
    pub(super) fn enforce(&self, unwritten_bytes_max: u32) {
        self.admitted_max.store(0, Ordering::Relaxed);
        self.freeing_max.store(0, Ordering::Relaxed);
        self.unwritten.get_or_init(|| UnwrittenLimit {
            bytes_max: unwritten_bytes_max,
            permits: Arc::new(Semaphore::new(unwritten_bytes_max as usize)),
        });
    }

    pub(super) async fn measurement_wanted(&self) {
        self.measurement_wanted.notified().await;
    }

    pub(super) fn begin_measurement(&self) -> MeasurementStart {
        MeasurementStart(self.ended.load(Ordering::Relaxed))
    }

    /// The largest command that has begun to wait since the last call; 0 if none has.
    pub(super) fn take_waiting_bytes(&self) -> u64 {
        self.waiting_bytes.swap(0, Ordering::Relaxed)
    }

    /// Ends a measurement. The commands that it may have missed count against what it grants.
    pub(super) fn publish(&self, MeasurementStart(ended): MeasurementStart, allowance: Allowance) {
        self.admitted_max.store(ended.saturating_add(allowance.granted), Ordering::Relaxed);
        self.freeing_max.store(ended.saturating_add(allowance.marked_budget.unwrap_or(0)), Ordering::Relaxed);
        *self.allowance.lock() = allowance;
        self.published.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn commands_in_flight_count_against_the_next_measurement() {
        let budget = Budget::new();
        let allowance =
            || Allowance { budget: 100, granted: 100, obstacle: Some(Obstacle::Quota(100)), ..Allowance::default() };
        let measure = || budget.publish(budget.begin_measurement(), allowance());
        measure();
        let first = budget.try_admit(70, Share::Usual).unwrap();
        measure();
        assert!(budget.try_admit(31, Share::Usual).is_none());
        let start = budget.begin_measurement();
        drop(first);
        budget.publish(start, allowance());
        assert!(budget.try_admit(31, Share::Usual).is_none(), "that measurement may have missed the first command");
        measure();
        assert!(budget.try_admit(100, Share::Usual).is_some());
        assert_eq!(
            budget.admit(101, Share::Usual, Instant::now()).await.err(),
            Some(ReplyErr::Exhausted(Obstacle::Quota(100).message()))
        );
    }
}
