//! What the applier tells the other tasks of a node, which must not wait for the lock of the state.

pub(super) mod reporter;
pub(super) mod watermark;

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, MutexGuard};

use tokio::sync::Notify;
use traitwire::sync::Mutex;

use self::watermark::Watermark;
use super::idempotency::KeyUsage;
use super::machine::version::{RsmVersion, Versions};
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
    /// Whether the state in memory is half changed, or older than `applied`.
    is_rebuilding: AtomicBool,
    /// Whether a leader may put commands into the log, because the versions of a new cluster are there.
    has_begun: AtomicBool,
    rsm_version: AtomicU32,
    summary: Mutex<Summary>,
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
    /// The size of the replies that sessions keep.
    pub(super) reply_bytes: u64,
    pub(super) keys: KeyUsage,
    /// `None` until the log has limits.
    pub(super) limits: Option<MemoryLimits>,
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
}

/// What snapshots need of this node if it leads.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LeaderNeeds {
    /// A snapshot waits for a check, on this node or probably on a follower.
    pub(super) check: bool,
    /// The log has grown by as much as between two snapshots since the states were compared.
    pub(super) state_check: bool,
    /// A snapshot waits until this node has handed over.
    pub(super) successor: bool,
}

impl ApplyStatus {
    pub(super) fn new(last_index_at_start: Index) -> Self {
        Self {
            applied: Watermark::default(),
            seen: Watermark::default(),
            last_index_at_start,
            is_rebuilding: AtomicBool::new(false),
            has_begun: AtomicBool::new(false),
            rsm_version: AtomicU32::new(1),
            summary: Mutex::default(),
            check_wanted: Notify::new(),
        }
    }

    pub(super) fn summary(&self) -> MutexGuard<'_, Summary> {
        self.summary.lock()
    }

    pub(super) fn versions(&self) -> Versions {
        self.summary().state.versions.clone()
    }

    pub(super) fn rsm_version(&self) -> RsmVersion {
        RsmVersion(self.rsm_version.load(Ordering::Acquire))
    }

    pub(super) fn set_rsm_version(&self, RsmVersion(version): RsmVersion) {
        self.rsm_version.store(version, Ordering::Release);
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
