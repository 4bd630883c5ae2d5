//! Finds the node that should lead instead of this one. The log alone does not say: a node that has all of it may still
//! be applying it, and serves nothing until then.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::LeaderTasks;
use crate::services::raft::{Index, NodeId};

/// How long a leader waits for a voter that is ready to take over.
const SEARCH_TIME: Duration = Duration::from_millis(200);

/// A new leader that takes longer than this to apply what is committed looks for another one.
const APPLY_TIME: Duration = Duration::from_millis(500);

impl LeaderTasks {
    /// Hands the leadership over, if possible to a voter that has applied the log. Otherwise Raft chooses one.
    pub(in crate::rsm) async fn hand_over(&self) {
        let has_others = self.raft.membership().borrow().membership.nodes().len() > 1;
        let mut successor = None;
        if has_others && self.raft.is_leader() {
            successor = self.voter_that_has_applied(self.status.applied.get()).await;
        }
        self.raft.transfer(successor).await;
    }

    /// Hands over if this new leader is slow to apply the entries of earlier ones, and another voter has them applied.
    /// Slow means that it has not reached what was committed [`APPLY_TIME`] ago. Returns once it has caught up.
    pub(super) async fn hand_over_while_behind(&self) {
        // This is the applied index, except that it does not stop at a command that has panicked.
        let progress = &self.status.seen;
        let inherited = self.raft.status().last_index;
        while progress.get() < inherited {
            let committed = self.raft.status().commit_index;
            sleep(APPLY_TIME).await;
            let is_behind = || progress.get() < committed;
            if !is_behind() {
                continue;
            }
            let successor = self.voter_that_has_applied(committed).await;
            // This node may have caught up during the search.
            if let Some(successor) = successor
                && is_behind()
            {
                tracing::info!(to = successor, "hands the leadership to a node that has applied the log");
                self.raft.transfer(Some(successor)).await;
            }
        }
    }

    /// Hands over if freezing the state would block this leader for so long that the others might elect a new one. Does
    /// nothing otherwise. If no voter takes over, this node keeps leading, and may freeze its state all the same.
    pub(in crate::rsm) async fn hand_over_for_freeze(&self) {
        let freeze_time = &self.handles.freeze_time;
        if !freeze_time.needs_successor(&self.raft) {
            return;
        }
        if let Some(successor) = self.voter_that_has_applied(self.status.applied.get()).await {
            tracing::info!(to = successor, "hands the leadership over, because freezing its state takes long");
            self.raft.transfer(Some(successor)).await;
        }
        if self.raft.is_leader() {
            // Nobody has taken over. After this note, `needs_successor` is false for a while, which allows the freeze.
            freeze_time.note_failed_search();
        }
        // Either way, the snapshot need not wait any longer. This wakes the applier, which decides when to take it.
        self.handles.snapshot_requests.reconsider();
    }

    /// Another voter that reports within [`SEARCH_TIME`] that it has applied the log up to an index.
    async fn voter_that_has_applied(&self, index: Index) -> Option<NodeId> {
        let mut voters = self.raft.membership().borrow().membership.voters.clone();
        voters.retain(|voter| *voter != self.raft.id());
        // The poll keeps asking all members for their reports. `next` waits for one more answer, and `has_failed` says
        // whether the last call to a member has failed.
        let mut poll = self.poll();
        let search = async {
            while !voters.iter().all(|voter| poll.has_failed(*voter)) {
                poll.next().await;
                let reports = poll.reports();
                for voter in &voters {
                    if reports.get(voter).is_some_and(|report| report.applied >= index) {
                        return Some(*voter);
                    }
                }
            }
            None
        };
        timeout(SEARCH_TIME, search).await.unwrap_or(None)
    }
}
