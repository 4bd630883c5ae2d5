//! Writes which binaries are in force, and tells a node that stops whether it is the last with one of them.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{LeaderTasks, REPORT_WAIT};
use crate::rsm::guard::waiting::is_last_in_force;
use crate::rsm::log::decision::Decision;
use crate::services::raft::Term;

/// How often a leader on trial asks the members for their binaries.
const INTERVAL: Duration = Duration::from_millis(250);

impl LeaderTasks {
    /// Writes the next binaries once all voters allow that. Returns once the binary of this node is in force, since
    /// none can follow while it leads.
    pub(super) async fn name_binaries_in_force(&self, term: Term) {
        loop {
            let release = self.status.release();
            if !release.is_on_trial(self.status.binary) {
                return;
            }
            let reports = self.reports().await;
            let membership = self.raft.membership().borrow().membership.clone();
            if let Some(binaries) = release.next(&reports, &membership)
                && let Ok(index) = self.decide(term, Decision::InForce { binaries }).await
            {
                // This fails only if the node stops.
                self.status.applied.reach(index).await;
            }
            sleep(INTERVAL).await;
        }
    }

    /// Whether this node is in force, and all other voters that answer at once are on trial.
    pub(in crate::rsm) async fn is_last_in_force(&self) -> bool {
        let release = self.status.release();
        let membership = self.raft.membership().borrow().membership.clone();
        let mut others = membership.nodes();
        others.retain(|node| membership.is_voter(*node) && *node != self.raft.id());
        let mut poll = self.poll();
        let until_known = async {
            loop {
                let reports = poll.reports().clone();
                let has_another =
                    others.iter().filter_map(|node| reports.get(node)).any(|report| release.includes(report));
                if has_another || others.iter().all(|node| reports.contains_key(node) || poll.has_failed(*node)) {
                    return;
                }
                poll.next().await;
            }
        };
        let _ = timeout(REPORT_WAIT, until_known).await;
        let reports = poll.reports();
        is_last_in_force(&release, self.status.binary, others.iter().filter_map(|node| reports.get(node)))
    }
}
