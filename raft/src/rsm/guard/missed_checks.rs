//! The checks at which a node hashes its state although it only replays them.
//!
//! A check that has ended is final, so a node that has missed it must compare itself with the result before it takes
//! part again. Otherwise it would outvote what the others have confirmed, or confirm what they have outvoted. Hashing
//! takes time, and a difference lasts, so the last such check is enough.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::rsm::log::decision::{CheckResult, Comparison, Decision};
use crate::services::raft::Index;

/// The last checks of the state in a run of entries.
#[derive(Debug, Default, PartialEq)]
pub(in crate::rsm) struct LastChecks {
    /// The last one whose result names the right state.
    pub(in crate::rsm) agreed: Option<Index>,
    /// One whose result is not among these entries.
    pub(in crate::rsm) open: Option<Index>,
}

impl LastChecks {
    /// Notes the decision in the next entry.
    pub(in crate::rsm) fn note(&mut self, index: Index, decision: &Decision) {
        if let Decision::BeginCheck { with_state } = decision {
            self.open = if *with_state { Some(index) } else { None };
        }
        if let Decision::EndCheck(CheckResult { check, state, .. }) = decision {
            self.open = None;
            if matches!(state, Some(Comparison::Agreed { .. })) {
                self.agreed = Some(*check);
            }
        }
    }
}
