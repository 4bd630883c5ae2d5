//! Finds the node that should lead instead of this one. The log alone does not say: a node that has all of it may still
//! be applying it, and serves nothing until then.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::LeaderTasks;
use super::poll::Poll;
use crate::services::raft::{Index, NodeId};

/// How long a leader waits for a voter that is ready to take over.
const SEARCH_TIME: Duration = Duration::from_millis(200);

/// A new leader that takes longer than this to apply what is committed looks for another one.
const APPLY_TIME: Duration = Duration::from_millis(500);

impl LeaderTasks {
    /// Hands the leadership over, if possible to a voter that has applied the log.
    pub(in crate::rsm) async fn hand_over(&self) {
        let has_others = self.raft.membership().borrow().membership.nodes().len() > 1;
        let (_, leads) = self.raft.get_state();
        let applied = self.progress.applied.index();
        let ready = if leads && has_others { self.voter_that_has_applied(applied).await } else { None };
        self.raft.transfer(ready).await;
    }

    /// Makes way for a voter that is ready, as long as this new leader is still applying the entries of earlier ones.
    pub(super) async fn make_way_while_behind(&self) {
        let inherited = self.raft.status().last_index;
        while self.progress.seen.index() < inherited {
            let committed = self.raft.status().commit_index;
            sleep(APPLY_TIME).await;
            if self.progress.seen.index() < committed
                && let Some(ready) = self.voter_that_has_applied(committed).await
                && self.progress.seen.index() < committed
            {
                tracing::info!(to = ready, "hands the leadership to a node that has applied the log");
                self.raft.transfer(Some(ready)).await;
            }
        }
    }

    /// Hands over if freezing the state would cost this node its leadership anyway.
    pub(in crate::rsm) async fn make_way_for_freeze(&self) {
        if !self.progress.freezes.needs_successor(&self.raft) {
            return;
        }
        if let Some(ready) = self.voter_that_has_applied(self.progress.applied.index()).await {
            tracing::info!(to = ready, "hands the leadership over, because freezing its state takes long");
            self.raft.transfer(Some(ready)).await;
        }
        if self.raft.is_leader() {
            self.progress.freezes.note_failed_search();
        }
        self.progress.snapshot_request.notify_one();
    }

    async fn voter_that_has_applied(&self, index: Index) -> Option<NodeId> {
        let mut voters = self.raft.membership().borrow().membership.voters.clone();
        voters.retain(|voter| *voter != self.raft.id());
        let mut poll = Poll::begin(&self.raft, &self.progress);
        let search = async {
            while !voters.iter().all(|voter| poll.has_failed(*voter)) {
                poll.next().await;
                let reports = poll.reports();
                let is_ready = |voter: &&NodeId| reports.get(voter).is_some_and(|report| report.applied >= index);
                if let Some(ready) = voters.iter().find(is_ready) {
                    return Some(*ready);
                }
            }
            None
        };
        timeout(SEARCH_TIME, search).await.ok().flatten()
    }
}
