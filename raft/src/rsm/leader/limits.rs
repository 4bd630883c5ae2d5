//! Keeps the limits in the log at the lowest that any member asks for.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::sleep;

use super::{LeaderTasks, RETRY_PAUSE};
use crate::rsm::log::decision::Decision;
use crate::services::raft::{MemoryLimits, NodeId, NodeReport, Term};

/// How often a leader asks the members for their limits. Those change only when a node starts.
const INTERVAL: Duration = Duration::from_secs(5);

impl LeaderTasks {
    /// Writes the limits into the log whenever they change. Never returns.
    pub(super) async fn update_limits(&self, term: Term) {
        loop {
            let reports = self.reports().await;
            let member_count = self.raft.membership().borrow().membership.nodes().len();
            let in_log = self.status.summary().state.limits;
            // A member that does not answer may be the one that has asked for the limits in the log.
            let limits_of_absent = if reports.len() < member_count { in_log } else { None };
            let wanted = self.lowest_limits(&reports).lowered_to(limits_of_absent);
            if in_log != Some(wanted) && self.decide(term, Decision::Limits(wanted)).await.is_err() {
                sleep(RETRY_PAUSE).await;
                continue;
            }
            sleep(INTERVAL).await;
        }
    }

    /// The limits that fit this node and all members that have sent these reports.
    pub(super) fn lowest_limits(&self, reports: &BTreeMap<NodeId, NodeReport>) -> MemoryLimits {
        reports.values().fold(self.reporter.limits, |lowest, report| lowest.lowered_to(report.limits))
    }
}
