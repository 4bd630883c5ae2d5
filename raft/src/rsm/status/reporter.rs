//! What a node answers when its leader polls it.

use std::sync::Arc;

use super::ApplyStatus;
use crate::rows::RowStore;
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
        let mut report = NodeReport::default();
        report.applied = applied;
        report.offers = offers.into();
        report.panicked = summary.checks.panicked;
        report.digests = summary.checks.open_check.as_deref().cloned();
        report.limits = Some(self.limits);
        report.quota_bytes = space.quota;
        report.room_bytes = space.room;
        report.marked_room_bytes = if space.room == Some(0) { space.freeing_room } else { None };
        report.state_bytes = if state_bytes > 0 { Some(state_bytes) } else { None };
        report.has_disk_fault = self.problems.has_disk_fault();
        report.binary = Some(self.status.binary);
        report.is_in_doubt = summary.checks.standing.is_in_doubt();
        report.standing = Some(summary.checks.standing.reported());
        report.variants = self.variants.checksum();
        report.wants_state_check = wants_state_check;
        report.row_read_ms = self.rows.read_ahead.measures_reads().then_some(row_read_ms);
        report
    }
}
