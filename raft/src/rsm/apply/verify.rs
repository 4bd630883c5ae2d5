//! Checks that a new binary repeats what this node has stored before: its rows, its plain fields and its timers.
//!
//! The measure is what this very node has recorded, and not what a quorum has. So a node that differed before can still
//! get a new release. It has recorded that in two places: the applied marker, and each result of a check that lists it
//! among the agreeing nodes.

use super::marker::AppliedMarker;
use crate::rsm::guard::differences::with_unwritten_tables;
use crate::rsm::log::decision::{CheckResult, Comparison, Decision};
use crate::rsm::machine::digest::{DIGEST_FORMAT, Sums, difference};
use crate::rsm::state::AppliedState;
use crate::services::raft::{Index, NodeId};

/// A field that a replay has stored differently.
pub(super) struct ChangedData {
    pub(super) field: String,
    /// The entry up to which the data was compared.
    pub(super) index: Index,
}

/// Follows a replay, and compares it with the records.
pub(super) struct DataVerifier<'a> {
    node: NodeId,
    marker: &'a AppliedMarker,
    /// The last check in which this node had the state of a quorum. Hashing takes time, so no earlier one is repeated.
    pub(super) last_own_check: Option<Index>,
}

impl<'a> DataVerifier<'a> {
    pub(super) fn new(node: NodeId, marker: &'a AppliedMarker) -> Self {
        Self { node, marker, last_own_check: None }
    }

    /// Notes a decision that the replay will meet.
    pub(super) fn look_ahead(&mut self, decision: &Decision) {
        if let Decision::EndCheck(CheckResult { check, state, .. }) = decision
            && self.own_sums(state).is_some()
        {
            self.last_own_check = Some(*check);
        }
    }

    /// The sums of a quorum, if this node was in it.
    fn own_sums<'s>(&self, comparison: &'s Option<Comparison>) -> Option<&'s Sums> {
        match comparison {
            Some(Comparison::Agreed { nodes, sums }) if nodes.contains(&self.node) => Some(sums),
            Some(_) | None => None,
        }
    }

    /// Compares the replay with the result of a check. Call this before that decision is applied.
    pub(super) fn before_decision(&self, state: &AppliedState, decision: &Decision) -> Result<(), ChangedData> {
        let Decision::EndCheck(result) = decision else { return Ok(()) };
        let open_check = state.digests.open_check.as_ref();
        let Some(replayed) = open_check.filter(|digests| digests.mark == result.check) else { return Ok(()) };
        if result.digest_format != DIGEST_FORMAT {
            return Ok(());
        }
        if let Some(recorded) = self.own_sums(&result.rows) {
            compare_rows(state, replayed.rows.clone().unwrap_or_default(), recorded, result.check)?;
        }
        if let Some(recorded) = self.own_sums(&result.state)
            && let Some(replayed) = &replayed.state
        {
            compare(replayed, recorded, result.check)?;
        }
        Ok(())
    }

    /// Compares the replay with the marker, as far as that has something for the entry that was just applied.
    pub(super) fn after_entry(&self, state: &mut AppliedState) -> Result<(), ChangedData> {
        let Some(data) = &self.marker.data else { return Ok(()) };
        // Data that was found to differ must not keep the right binary out.
        if !data.differences.is_empty() || self.marker.digest_format != DIGEST_FORMAT {
            return Ok(());
        }
        let index = state.position.index;
        if let Some(recorded) = &data.state
            && recorded.index == index
        {
            compare(&state.hash_state(index).sums(), &recorded.sums, index)?;
        }
        if index == self.marker.index {
            compare_rows(state, state.digests.row_sums(&state.supported).total(), &data.rows, index)?;
            // The previous binary has agreed with every check in the log.
            if state.guard.standing().began_at().is_some()
                && let Some(field) = state.guard.differences().outvoted_field()
            {
                return Err(ChangedData { field: field.to_owned(), index });
            }
        }
        Ok(())
    }
}

fn compare_rows(state: &AppliedState, replayed: Sums, recorded: &Sums, index: Index) -> Result<(), ChangedData> {
    let replayed = with_unwritten_tables(replayed, recorded, |table| state.supported.has_table(table));
    compare(&replayed, recorded, index)
}

fn compare(replayed: &Sums, recorded: &Sums, index: Index) -> Result<(), ChangedData> {
    match difference(replayed, recorded) {
        Some(field) => Err(ChangedData { field: field.to_owned(), index }),
        None => Ok(()),
    }
}
