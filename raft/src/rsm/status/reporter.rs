//! What a node answers when its leader polls it.

use std::sync::Arc;

use super::ApplyStatus;
use crate::rows::RowStore;
use crate::rsm::guard::release::AFTER_EVERY_DATE;
use crate::rsm::log::variants::Variants;
use crate::rsm::machine::supported::SupportedVersions;
use crate::rsm::space::budget::Budget;
use crate::services::raft::{MemoryLimits, NodeReport};
use crate::shared::problems::Problems;

pub(in crate::rsm) struct Reporter {
    pub(in crate::rsm) status: Arc<ApplyStatus>,
    pub(in crate::rsm) budget: Arc<Budget>,
    /// What this node asks its leader to write into the log.
    pub(in crate::rsm) limits: MemoryLimits,
    pub(in crate::rsm) problems: Arc<Problems>,
    pub(in crate::rsm) supported: SupportedVersions,
    pub(in crate::rsm) variants: Variants,
    pub(in crate::rsm) rows: Arc<RowStore>,
}

impl Reporter {
    /// This node's report. It offers the newest versions of its binary, or only those in the log while an operator
    /// holds the version, so that the leader raises none.
    pub(in crate::rsm) fn report(&self) -> NodeReport {
        // This is read before the summary, so that a command that has panicked is never taken for applied.
        let applied = self.status.applied.get();
        let summary = self.status.summary().clone();
        let wants_state_check = summary.wants_state_check();
        let offers = if self.status.holds_version() { summary.state.versions } else { self.supported.newest() };
        let space = self.budget.allowance().own_limits;
        let state_bytes = self.budget.allowance().status.state_bytes;
        let row_read_ms = u32::try_from(self.rows.read_ahead.mean_read_time().as_millis()).unwrap_or(u32::MAX);
        NodeReport {
            applied,
            offers: offers.into(),
            panicked: summary.checks.panicked,
            digests: summary.checks.open_check.as_deref().cloned(),
            limits: Some(self.limits),
            quota_bytes: space.quota,
            room_bytes: space.room,
            marked_room_bytes: if space.room == Some(0) { space.marked_room } else { None },
            state_bytes: if state_bytes > 0 { Some(state_bytes) } else { None },
            has_disk_fault: self.problems.has_disk_fault(),
            binary: Some(self.status.binary),
            binary_since: Some(AFTER_EVERY_DATE),
            is_in_doubt: summary.checks.standing.is_in_doubt(),
            standing: Some(summary.checks.standing.reported()),
            variants: self.variants.checksum(),
            wants_state_check,
            row_read_ms: self.rows.read_ahead.measures_reads().then_some(row_read_ms),
        }
    }
}
