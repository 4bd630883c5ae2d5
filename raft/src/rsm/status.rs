//! What the task that applies entries shares with the rest of a node, which must not wait for the lock of the state.

mod watermark;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::Notify;
use traitwire::sync::Mutex;

use self::watermark::Applied;
use super::effects::Effects;
use super::idempotency::KeyUsage;
use super::log::calendar::Calendar;
use super::machine::supported::SupportedVersions;
use super::machine::version::Versions;
use super::snapshots::freeze_time::Freezes;
use super::snapshots::tables::Tables;
use super::space::budget::{Budget, Measured};
use crate::services::raft::{Index, MarkDigests, NodeReport};
use crate::services::rsm::{StateCheck, VersionsReply};

pub(super) struct Progress {
    pub(super) program: SupportedVersions,
    pub(super) effects: Effects,
    pub(super) calendar: Calendar,
    pub(super) freezes: Freezes,
    pub(super) tables: Arc<Tables>,
    /// See [`Versions::has_effects`].
    has_effects: AtomicBool,
    pub(super) applied: Applied,
    /// The last entry whose decision is known. It is ahead of `applied` while a command that has panicked waits for
    /// one.
    pub(super) seen: Applied,
    /// The last entry of the log when the node started.
    pub(super) started_with: Index,
    /// The last term in which this node, as the leader, has applied the earlier terms and begun the overdue timers.
    pub(super) ready_term: Applied,
    /// Whether the state in memory is half changed, or older than `applied`. It is set under the lock of the state.
    is_rebuilding: AtomicBool,
    /// Whether a leader may put commands into the log, because the versions of a new cluster are there.
    pub(super) has_begun: AtomicBool,
    pub(super) holds_version: AtomicBool,
    pub(super) budget: Budget,
    pub(super) view: Mutex<View>,
    /// Wakes the leader for what must not wait for its next look.
    pub(super) urgent: Notify,
    /// The log up to here should make way for a snapshot, whatever its size.
    snapshot_wanted: AtomicU64,
    /// Wakes the task that applies entries when that changes.
    pub(super) snapshot_request: Notify,
}

/// The state of a node in outline.
#[derive(Clone, Debug, Default)]
pub(super) struct View {
    pub(super) versions: Versions,
    pub(super) is_used: bool,
    /// The command that has panicked here, until the log says what becomes of it.
    pub(super) panicked: Option<Index>,
    /// A majority has finished all commands up to here.
    pub(super) settled: Index,
    pub(super) marked: Option<Arc<MarkDigests>>,
    /// Whether no majority has agreed on some replies yet.
    pub(super) is_open: bool,
    /// Whether a snapshot, on this node or probably on another one, waits for a mark.
    pub(super) needs_mark: bool,
    /// Whether the log has grown by the distance between two snapshots since the states were compared.
    pub(super) needs_state: bool,
    pub(super) state_values: Option<u64>,
    pub(super) check: Option<StateCheck>,
    /// The size of the entries that no saved snapshot contains.
    pub(super) unsaved_bytes: u64,
    /// The size of the replies that sessions keep.
    pub(super) reply_bytes: u64,
    pub(super) keys: KeyUsage,
    /// The size of the replies and events in the last snapshot.
    pub(super) saved_extra_bytes: u64,
    /// Whether a snapshot waits until this node no longer leads.
    pub(super) needs_successor: bool,
}

impl Progress {
    pub(super) fn new(
        program: SupportedVersions,
        effects: Effects,
        calendar: Calendar,
        freezes: Freezes,
        tables: Arc<Tables>,
        started_with: Index,
    ) -> Self {
        Self {
            started_with,
            ready_term: Applied::default(),
            program,
            effects,
            calendar,
            freezes,
            tables,
            has_effects: AtomicBool::new(false),
            applied: Applied::default(),
            seen: Applied::default(),
            is_rebuilding: AtomicBool::new(false),
            has_begun: AtomicBool::new(false),
            holds_version: AtomicBool::new(false),
            budget: Budget::new(),
            view: Mutex::default(),
            urgent: Notify::new(),
            snapshot_wanted: AtomicU64::new(0),
            snapshot_request: Notify::new(),
        }
    }

    /// Asks for a snapshot that replaces all entries up to an index.
    pub(super) fn want_snapshot(&self, index: Index) {
        self.snapshot_wanted.fetch_max(index, Ordering::Relaxed);
        self.snapshot_request.notify_one();
    }

    pub(super) fn snapshot_wanted(&self) -> Index {
        self.snapshot_wanted.load(Ordering::Relaxed)
    }

    pub(super) fn view(&self) -> View {
        self.view.lock().clone()
    }

    pub(super) fn has_effects(&self) -> bool {
        self.has_effects.load(Ordering::Acquire)
    }

    pub(super) fn set_has_effects(&self, has_effects: bool) {
        self.has_effects.store(has_effects, Ordering::Release);
    }

    pub(super) fn is_rebuilding(&self) -> bool {
        self.is_rebuilding.load(Ordering::Acquire)
    }

    pub(super) fn set_rebuilding(&self, is_rebuilding: bool) {
        self.is_rebuilding.store(is_rebuilding, Ordering::Release);
    }

    /// What this node tells its leader.
    pub(super) fn report(&self) -> NodeReport {
        // In this order: a command that has panicked is never taken for applied.
        let applied = self.applied.index();
        let View { versions, panicked, marked, .. } = self.view();
        let offers = if self.holds_version.load(Ordering::Relaxed) { versions } else { self.program.newest() };
        let Measured { own_quota: quota_bytes, own_room: room_bytes, .. } = *self.budget.measured();
        let digests = marked.as_deref().cloned();
        NodeReport { applied, offers: offers.into(), panicked, digests, quota_bytes, room_bytes }
    }

    pub(super) fn versions(&self) -> VersionsReply {
        let versions = self.program.beside(&self.view.lock().versions);
        VersionsReply {
            versions,
            holds_version: self.holds_version.load(Ordering::Relaxed),
            timers: self.effects.timer_counts(),
            release: Some(crate::program_name::release()),
        }
    }
}
