//! What the applier begins with.

use super::marker::MarkerWriter;
use super::rebuild::InitialSnapshot;
use crate::FatalError;
use crate::rsm::guard::binary::binary_id;
use crate::rsm::snapshots::reason::SnapshotReason;
use crate::rsm::space::quota::Quota;
use crate::rsm::space::shares::memory_limits;
use crate::rsm::state::AppliedState;
use crate::rsm::state::dropped::DropRules;
use crate::services::raft::{Index, MemoryLimits, SnapshotMeta};

pub(in crate::rsm) struct Start {
    pub(in crate::rsm) state: AppliedState,
    pub(super) initial: InitialSnapshot,
    pub(in crate::rsm) marker: Option<MarkerWriter>,
    /// What has gone wrong while the log was replayed. The node then opens, and exits with this.
    pub(in crate::rsm) failure: Option<FatalError>,
    /// The last entry that the last run has applied, if that is known.
    pub(in crate::rsm) applied_before: Index,
    pub(in crate::rsm) drop_rules: DropRules,
    /// See [`binary_id`].
    pub(in crate::rsm) binary: u64,
    /// What this node asks its leader to write into the log.
    pub(in crate::rsm) limits: MemoryLimits,
}

impl Start {
    /// `state` must be the initial state. `snapshot` is the newest one that the node has.
    pub(in crate::rsm) fn new(state: AppliedState, snapshot: Option<&SnapshotMeta>) -> Self {
        let initial = if snapshot.is_some() { InitialSnapshot::Gone } else { InitialSnapshot::freeze(&state) };
        let limits = memory_limits(&Quota::Unlimited, None);
        let binary = binary_id((state.machine.machine_type().name)());
        let drop_rules = DropRules::default();
        Self { binary, state, initial, marker: None, failure: None, applied_before: 0, drop_rules, limits }
    }

    /// Accepts what this binary replies and stores for the entries up to an index, whatever was recorded.
    pub(in crate::rsm) fn accept_replies_up_to(&mut self, index: Index) {
        self.state.lookahead.accepted_replies_end = index;
        self.state.handles.snapshot_requests.request(SnapshotReason::RepliesAccepted, index);
    }
}
