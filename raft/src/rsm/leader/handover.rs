//! Finds the node that should lead instead of this one. The log alone does not say: a node that has all of it may still
//! be applying it, and serves nothing until then. And one whose disk is failing would soon have to hand over again.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::LeaderTasks;
use crate::rsm::guard::waiting::Successor;
use crate::services::raft::{Index, NodeId, NodeReport};
use crate::services::rsm::NodeStanding;

/// How long a leader waits for a voter that is ready to take over.
const SEARCH_TIME: Duration = Duration::from_millis(200);

/// A new leader that takes longer than this to apply what is committed looks for another one.
const APPLY_TIME: Duration = Duration::from_millis(500);

/// How often a leader checks whether its disk has a fault.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long such a leader waits for a voter. Nobody waits for this search, so it can allow for a slow link.
const DISK_FAULT_SEARCH_TIME: Duration = Duration::from_secs(2);

/// How much more room than a full leader its successor must have. The room varies with each node's snapshots, so with
/// less, nodes that are all nearly full would hand over back and forth.
const ROOM_GAIN_BYTES_MIN: u64 = 64 << 20;

/// A leader whose reads of rows take this long on average looks for a faster node. Healthy network disks take a few
/// milliseconds, and a cluster on slower ones should keep its leader.
const SLOW_READ_TIME: Duration = Duration::from_millis(30);

/// Its calls must also have waited for rows in this many looks in a row, so that one hiccup costs no change of the
/// leader.
const SLOW_LOOKS_MIN: u32 = 3;
const SLOW_LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// How many times faster its successor must read.
const READ_SPEED_GAIN_MIN: u32 = 10;

impl LeaderTasks {
    /// Hands the leadership over, if possible to a healthy voter that has applied the log. Otherwise Raft chooses one.
    pub(in crate::rsm) async fn hand_over(&self) {
        let has_others = self.raft.membership().borrow().membership.nodes().len() > 1;
        let mut successor = None;
        if has_others && self.raft.is_leader() {
            successor = self.find_successor(self.status.applied.get(), SEARCH_TIME).await;
        }
        self.raft.transfer(successor).await;
    }

    /// An outvoted node gives wrong replies, and has no snapshot for nodes that are behind. It goes on leading only
    /// while no other voter would do better.
    pub(super) async fn hand_over_if_outvoted(&self) {
        if !self.status.summary().checks.standing.is_outvoted() {
            return;
        }
        let applied = self.status.applied.get();
        let is_better =
            |report: &NodeReport| can_stand_in(report, applied) && report.standing != Some(NodeStanding::Outvoted);
        if let Some(successor) = self.find_voter(is_better, SEARCH_TIME).await {
            self.raft.transfer(Some(successor)).await;
        }
    }

    /// Hands over whenever another voter would serve better. Never returns.
    pub(super) async fn hand_over_while_unfit(&self) {
        tokio::join!(self.hand_over_while_behind(), self.hand_over_while_disk_fails(), self.hand_over_while_slow());
    }

    /// Keeps trying to hand over while this node's disk has a fault, or is full. Only a healthy voter with more room
    /// may take over, so the leadership stays where it is if all disks fail. Never returns.
    async fn hand_over_while_disk_fails(&self) {
        loop {
            sleep(DISK_CHECK_INTERVAL).await;
            let has_fault = self.raft.problems().has_disk_fault();
            let full_room = self.reporter.budget.allowance().room_if_disk_is_full();
            if !has_fault && full_room.is_none() {
                continue;
            }
            // This node may have stopped applying, so its own applied index would ask too little.
            let committed = self.raft.status().commit_index;
            let is_better = |report: &NodeReport| {
                // After a burst, this node's stall ends at about the time at which the others become fit.
                let still_has_fault = has_fault && self.raft.problems().has_disk_fault();
                can_stand_in(report, committed) && (still_has_fault || has_more_room(report.room_bytes, full_room))
            };
            if let Some(successor) = self.find_voter(is_better, DISK_FAULT_SEARCH_TIME).await {
                let reason = if has_fault { "has a fault" } else { "is full" };
                tracing::warn!(to = successor, "hands the leadership over, because its disk {reason}");
                self.raft.transfer(Some(successor)).await;
            }
        }
    }

    /// Keeps trying to hand over while calls wait for a disk that is far slower than that of another voter. A node
    /// remembers its own slow reads, so the leadership does not return to it. Never returns.
    async fn hand_over_while_slow(&self) {
        let read_ahead = &self.handles.tables.store.read_ahead;
        if !read_ahead.measures_reads() {
            return std::future::pending().await;
        }
        let time_waited = || {
            let costs = read_ahead.costs();
            costs.blocking + costs.waited
        };
        let mut slow_looks = 0;
        loop {
            let waited_before = time_waited();
            let committed = self.raft.status().commit_index;
            sleep(SLOW_LOOK_INTERVAL).await;
            let own = read_ahead.mean_read_time();
            let is_slow = own >= SLOW_READ_TIME && time_waited() - waited_before >= SLOW_READ_TIME;
            slow_looks = if is_slow { slow_looks + 1 } else { 0 };
            if slow_looks < SLOW_LOOKS_MIN {
                continue;
            }
            let is_better = |report: &NodeReport| {
                can_stand_in(report, committed) && !report.is_in_doubt && reads_far_faster(report.row_read_ms, own)
            };
            if let Some(successor) = self.find_voter(is_better, DISK_FAULT_SEARCH_TIME).await {
                tracing::warn!(
                    to = successor,
                    "hands the leadership over, because its disk takes {own:.0?} for a read"
                );
                self.raft.transfer(Some(successor)).await;
            }
        }
    }

    /// Hands over if this new leader is slow to apply the entries of earlier ones, and another voter has them applied.
    /// Slow means that it has not reached what was committed [`APPLY_TIME`] ago. Returns once it has caught up.
    async fn hand_over_while_behind(&self) {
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
            let successor = self.find_successor(committed, SEARCH_TIME).await;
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
        if let Some(successor) = self.find_successor(self.status.applied.get(), SEARCH_TIME).await {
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

    /// Another voter that reports within `time` that it is healthy, and has applied the log up to `index`.
    async fn find_successor(&self, index: Index, time: Duration) -> Option<NodeId> {
        self.find_voter(|report| can_stand_in(report, index), time).await
    }

    /// Another voter that sends a fitting report within `time`.
    ///
    /// It waits for one of the first [`Successor`]s while such a voter may still answer.
    async fn find_voter(&self, fits: impl Fn(&NodeReport) -> bool, time: Duration) -> Option<NodeId> {
        let mut voters = self.raft.membership().borrow().membership.voters.clone();
        voters.retain(|voter| *voter != self.raft.id());
        let release = self.status.release();
        // The poll keeps asking all members for their reports. `next` waits for one more answer, and `has_failed` says
        // whether the last call to a member has failed.
        let mut poll = self.poll();
        let mut best = None;
        let search = async {
            while !voters.iter().all(|voter| poll.has_failed(*voter)) {
                poll.next().await;
                let reports = poll.reports().clone();
                let choice = |voter: NodeId| {
                    reports.get(&voter).map_or(Successor::InForce, |report| Successor::new(&release, report))
                };
                let fitting = voters.iter().filter(|voter| reports.get(voter).is_some_and(&fits));
                best = fitting.copied().min_by_key(|voter| choice(*voter));
                let Some(found) = best else { continue };
                if !voters.iter().any(|voter| choice(*voter) < choice(found) && !poll.has_failed(*voter)) {
                    return;
                }
            }
        };
        let _ = timeout(time, search).await;
        best
    }
}

/// Whether a node can stand in for one that has applied the log up to `index`: as the leader, or as a copy of the data.
pub(in crate::rsm) fn can_stand_in(report: &NodeReport, index: Index) -> bool {
    report.applied >= index && !report.has_disk_fault
}

fn reads_far_faster(other_ms: Option<u32>, own: Duration) -> bool {
    other_ms.is_some_and(|other_ms| Duration::from_millis(other_ms.into()) * READ_SPEED_GAIN_MIN <= own)
}

/// Whether a node is known to have clearly more room on its disk than this one.
fn has_more_room(other: Option<u64>, own: Option<u64>) -> bool {
    let (Some(other), Some(own)) = (other, own) else { return false };
    other.saturating_sub(own) >= ROOM_GAIN_BYTES_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_leader_makes_way_only_for_clearly_more_room() {
        for (other_mib, expected) in [(Some(66), true), (Some(65), false), (Some(0), false), (None, false)] {
            assert_eq!(has_more_room(other_mib.map(|mib: u64| mib << 20), Some(2 << 20)), expected, "{other_mib:?}");
        }
    }

    #[test]
    fn a_slow_leader_makes_way_only_for_a_node_that_is_known_to_be_far_faster() {
        for (other_ms, expected) in [(Some(0), true), (Some(40), true), (Some(41), false), (None, false)] {
            assert_eq!(reads_far_faster(other_ms, Duration::from_millis(400)), expected, "{other_ms:?}");
        }
    }

    #[test]
    fn only_a_healthy_node_that_has_applied_the_log_stands_in() {
        for (applied, has_disk_fault, expected) in [(7, false, true), (6, false, false), (8, true, false)] {
            let mut report = NodeReport::default();
            report.applied = applied;
            report.has_disk_fault = has_disk_fault;
            assert_eq!(can_stand_in(&report, 7), expected, "{report:?}");
        }
    }
}
