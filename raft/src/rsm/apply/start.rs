//! What the task that applies entries begins with.

use super::marker::Answers;
use super::rebuild::Initial;
use crate::FatalError;
use crate::rsm::state::AppliedState;
use crate::services::raft::Index;

/// What a node begins with.
pub(in crate::rsm) struct Start {
    pub(in crate::rsm) replica: AppliedState,
    pub(super) initial: Initial,
    pub(in crate::rsm) answers: Option<Answers>,
    /// What has gone wrong while the folder was opened.
    pub(in crate::rsm) failure: Option<FatalError>,
    pub(in crate::rsm) holds_version: bool,
}

impl Start {
    /// A start with a replica in its initial state.
    pub(in crate::rsm) fn new(replica: AppliedState, has_snapshot: bool) -> Self {
        let initial = if has_snapshot { Initial::Gone } else { Initial::new(&replica) };
        Self { replica, initial, answers: None, failure: None, holds_version: false }
    }

    /// Accepts the replies of this program to the entries up to an index, whatever was recorded.
    pub(in crate::rsm) fn be_lenient_to(&mut self, index: Index) {
        self.replica.known.lenient_to = index;
    }
}
