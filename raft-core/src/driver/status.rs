//! The status of a node, as the rest of the program sees it.

use crate::core::{Core, DiskSpace, RaftRole, Request};
use crate::services::raft::{Index, NodeId, Term};

/// The role, term and progress of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// The role of the node in its term.
    pub role: RaftRole,
    /// Its term.
    pub term: Term,
    /// The leader of the term, if it is known.
    pub leader: Option<NodeId>,
    /// The last index that is known to be committed.
    pub commit_index: Index,
    /// The last index that the leader has reported as committed. If it is greater than `commit_index`, this node does
    /// not have all of these entries yet.
    pub leader_commit_index: Index,
    /// The index of the last entry.
    pub last_index: Index,
    /// The last index on this node's disk. Committed entries may be further ahead, on the disks of others.
    pub durable_index: Index,
    /// The last index in the newest snapshot; 0 without one.
    pub snapshot_index: Index,
    /// Whether the newest membership names this node as a voter. A node without a vote is a learner, or belongs to no
    /// cluster.
    pub is_voter: bool,
    /// The index of the entry from which the newest membership comes.
    pub membership_index: Index,
    /// Whether the disk has space for entries.
    pub disk: DiskSpace,
}

impl Status {
    /// The last entry that the node has, or knows its leader to have.
    #[doc(hidden)]
    pub fn newest_index(&self) -> Index {
        self.last_index.max(self.leader_commit_index)
    }

    /// What is left of this status once the node has seen a later term. It no longer leads, even if its disk hangs and
    /// never gets that term.
    pub(super) fn after_its_term(self) -> Self {
        if self.role != RaftRole::Leader {
            return self;
        }
        Self { role: RaftRole::Follower, leader: None, ..self }
    }
}

pub(super) fn status_of(core: &Core, disk: DiskSpace, leader_commit_index: Index) -> Status {
    Status {
        role: core.role(),
        term: core.term(),
        leader: core.leader(),
        commit_index: core.commit_index(),
        leader_commit_index: leader_commit_index.max(core.commit_index()),
        last_index: core.last_index(),
        durable_index: core.durable_index(),
        snapshot_index: core.snapshot().map_or(0, |snapshot| snapshot.last_index),
        is_voter: core.is_voter(),
        membership_index: core.membership_index(),
        disk,
    }
}

/// The last committed index according to this request, if its sender leads.
pub(super) fn committed_by(request: &Request) -> Index {
    match request {
        Request::Append(args) => args.commit,
        Request::Snapshot(args) => args.snapshot.last_index,
        Request::PreVote(_) | Request::Vote(_) | Request::TimeoutNow(_) => 0,
    }
}
