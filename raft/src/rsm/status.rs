//! What the applier tells the other tasks of a node, which must not wait for the lock of the state.

pub(super) mod reporter;
pub(super) mod watermark;
pub(super) mod window;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use traitwire::sync::Mutex;

use self::watermark::Watermark;
use self::window::{TimedTurn, Window};
use super::guard::release::Release;
use super::guard::standing::{Readiness, Standing};
use super::idempotency::KeyUsage;
use super::machine::version::Versions;
use super::state::pauses::Pauses;
use super::state::upgrades::FailedUpgrade;
use crate::services::backup::LogCalendar;
use crate::services::raft::{Index, MarkDigests, MemoryLimits};
use crate::services::rsm::StateCheck;

/// How far the applier has come. What each command asks is atomic, and the rest is in the summary.
///
/// Invariant: the summaries of the state and of the checks are published before `applied` rises, so they are never
/// older.
pub(super) struct ApplyStatus {
    pub(super) applied: Watermark,
    /// The last committed entry that the applier has read, whether or not it could apply it. It is ahead of `applied`
    /// while a command that has panicked waits for a decision.
    pub(super) seen: Watermark,
    /// The last entry of the log when the node started.
    pub(super) last_index_at_start: Index,
    /// See [`binary_id`](super::guard::binary::binary_id).
    pub(super) binary: u64,
    /// Whether an operator keeps the cluster from raising its versions, so that the previous release can return.
    holds_version: AtomicBool,
    /// Whether the state in memory is half changed, or older than `applied`.
    is_rebuilding: AtomicBool,
    /// Whether the cluster is not new: it has its versions, or commands have reached its state.
    has_begun: AtomicBool,
    /// Whether the log has what today's commands rely on: a version of `rsm` that is still written, and limits.
    is_current: AtomicBool,
    /// Whether each service has the newest version of this binary.
    has_newest_services: AtomicBool,
    summary: Mutex<Summary>,
    /// The window for entries in flight, and when the last turn has ended.
    window: Mutex<(Window, Instant)>,
    /// Wakes the leader's task of checks: a command has panicked, or a snapshot waits.
    pub(super) check_wanted: Notify,
}

/// The applied state in outline.
#[derive(Clone, Debug, Default)]
pub(super) struct Summary {
    pub(super) state: StateSummary,
    pub(super) checks: CheckSummary,
    pub(super) snapshots: SnapshotSummary,
}

#[derive(Clone, Debug, Default)]
pub(super) struct StateSummary {
    pub(super) versions: Versions,
    /// Whether the state may differ from the initial one.
    pub(super) is_used: bool,
    pub(super) failed_upgrade: Option<FailedUpgrade>,
    pub(super) pauses: Arc<Pauses>,
    /// The size of the replies that sessions keep.
    pub(super) reply_bytes: u64,
    pub(super) keys: KeyUsage,
    /// `None` until the log has limits.
    pub(super) limits: Option<MemoryLimits>,
    /// Whether keys, replies or timers are so near their limits that a leader may have to refuse commands.
    pub(super) is_memory_short: bool,
    /// The size of the plain state when an atomic command last copied it.
    pub(super) copied_bytes: Option<usize>,
    /// The last entry that an operator has this node skip; 0 if there is none.
    pub(super) last_skipped: Index,
}

/// Where consistency checks and panics stand.
#[derive(Clone, Debug, Default)]
pub(super) struct CheckSummary {
    /// The command that has panicked here, until the log says what becomes of it.
    pub(super) panicked: Option<Index>,
    /// A quorum has run or aborted all commands up to here.
    pub(super) settled_index: Index,
    /// This node's digests for the check that has begun.
    pub(super) open_check: Option<Arc<MarkDigests>>,
    pub(super) has_unconfirmed_replies: bool,
    /// How many values the state had when it was last hashed.
    pub(super) state_values: Option<u64>,
    pub(super) last_result: Option<StateCheck>,
    /// Checks have compared the replies and the data up to here.
    pub(super) compared_index: Index,
    /// A backup or a stop has asked that they do so up to here.
    pub(super) awaited_index: Index,
    pub(super) standing: Standing,
    pub(super) release: Release,
    /// Whether that release lacks this node's binary.
    pub(super) is_on_trial: bool,
    /// At a leader: the highest applied index with which a member has asked for a comparison of the states.
    pub(super) state_check_asked_at: Option<Index>,
}

impl Summary {
    /// Whether this node asks its leader to compare the states. A check that does so already is enough.
    pub(super) fn wants_state_check(&self) -> bool {
        let is_under_way = self.checks.open_check.as_ref().is_some_and(|digests| digests.state.is_some());
        let is_awaited = self.checks.awaited_index > self.checks.compared_index;
        let is_wanted =
            self.readiness() == Readiness::AwaitsCheck || self.snapshots.needs.state_check_now || is_awaited;
        is_wanted && !is_under_way
    }

    pub(super) fn readiness(&self) -> Readiness {
        // A new cluster has nothing that a check could compare.
        self.checks.standing.readiness(self.checks.is_on_trial && self.state.is_used)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SnapshotSummary {
    pub(super) needs: LeaderNeeds,
    /// The size of the entries that no saved snapshot contains.
    pub(super) unsaved_log_bytes: u64,
    /// The size of the replies and events in the last snapshot.
    pub(super) saved_extra_bytes: u64,
    /// The size of the idempotency keys in it.
    pub(super) saved_key_bytes: u64,
    pub(super) saved_calendar: Option<LogCalendar>,
}

/// What snapshots need of this node if it leads.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LeaderNeeds {
    /// A snapshot waits for a check, on this node or probably on a follower.
    pub(super) check: bool,
    /// The log has grown by as much as between two snapshots since the states were compared.
    pub(super) state_check: bool,
    /// A snapshot waits until the states are compared. A follower reports this too.
    pub(super) state_check_now: bool,
    /// A snapshot waits until this node has handed over.
    pub(super) successor: bool,
}

impl ApplyStatus {
    pub(super) fn new(last_index_at_start: Index, binary: u64, holds_version: bool) -> Self {
        Self {
            applied: Watermark::default(),
            seen: Watermark::default(),
            last_index_at_start,
            binary,
            holds_version: AtomicBool::new(holds_version),
            is_rebuilding: AtomicBool::new(false),
            has_begun: AtomicBool::new(false),
            has_newest_services: AtomicBool::new(false),
            is_current: AtomicBool::new(false),
            summary: Mutex::default(),
            window: Mutex::new((Window::default(), Instant::now())),
            check_wanted: Notify::new(),
        }
    }

    /// The window for entries in flight, and when it was last changed.
    pub(super) fn window(&self) -> (Window, Instant) {
        *self.window.lock()
    }

    /// Notes a turn that has applied `applied` of the entries that were `in_flight` when it `began`. Returns its time.
    pub(super) fn note_turn(&self, began: Instant, in_flight: usize, applied: usize) -> Duration {
        let now = Instant::now();
        let time = now - began;
        let (window, changed_at) = &mut *self.window.lock();
        let pause = began.saturating_duration_since(*changed_at);
        *window = window.after(TimedTurn { pause, in_flight, applied, time });
        *changed_at = now;
        time
    }

    /// How many entries of a log that ends at `last_index` are not applied.
    pub(super) fn unapplied(&self, last_index: Index) -> usize {
        usize::try_from(last_index.saturating_sub(self.applied.get())).unwrap_or(usize::MAX)
    }

    pub(super) fn summary(&self) -> MutexGuard<'_, Summary> {
        self.summary.lock()
    }

    pub(super) fn versions(&self) -> Versions {
        self.summary().state.versions.clone()
    }

    pub(super) fn release(&self) -> Release {
        self.summary().checks.release.clone()
    }

    pub(super) fn is_current(&self) -> bool {
        self.is_current.load(Ordering::Acquire)
    }

    pub(super) fn set_current(&self, is_current: bool) {
        self.is_current.store(is_current, Ordering::Release);
    }

    pub(super) fn has_newest_services(&self) -> bool {
        self.has_newest_services.load(Ordering::Acquire)
    }

    pub(super) fn set_has_newest_services(&self, has_them: bool) {
        self.has_newest_services.store(has_them, Ordering::Release);
    }

    pub(super) fn holds_version(&self) -> bool {
        self.holds_version.load(Ordering::Relaxed)
    }

    pub(super) fn hold_version(&self, holds: bool) {
        self.holds_version.store(holds, Ordering::Relaxed);
    }

    pub(super) fn is_rebuilding(&self) -> bool {
        self.is_rebuilding.load(Ordering::Acquire)
    }

    /// Set this before the state is locked for long, or while a half changed one is still locked. Queries check it both
    /// before and after they take the lock.
    pub(super) fn set_rebuilding(&self, is_rebuilding: bool) {
        self.is_rebuilding.store(is_rebuilding, Ordering::Release);
    }

    pub(super) fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Acquire)
    }

    pub(super) fn note_begun(&self) {
        self.has_begun.store(true, Ordering::Release);
    }

    /// Notes that a quorum has run or aborted all commands up to an index.
    pub(super) fn note_settled(&self, index: Index) {
        let checks = &mut self.summary().checks;
        checks.settled_index = checks.settled_index.max(index);
    }
}
