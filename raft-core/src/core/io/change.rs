//! Changes of the membership: requests and results.

use crate::services::raft::{ClusterId, Index, Member, NodeId};

/// A change of the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// Adds a new node. It receives the log as a learner, and becomes what its goal says once it has caught up. No
    /// other member may have its id or its incarnation.
    Add(Member),
    /// Makes a learner a voter once it has caught up.
    Promote(NodeId),
    /// Removes a node from the cluster.
    Remove(NodeId),
    /// Readmits a member that has returned with an empty data directory, and therefore with a new incarnation. It stops
    /// voting and receives the log as a learner. It becomes a voter again once it has caught up.
    Rejoin(Member),
    /// Updates what is known about members, such as their URLs, but not who votes. It also gives an id to a cluster
    /// that was bootstrapped by an earlier release.
    Describe {
        /// The id for a cluster that does not have one yet.
        cluster_id: Option<ClusterId>,
        /// The new descriptions. Other members stay as they are.
        members: Vec<Member>,
    },
}

/// The result of a change of the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeResult {
    /// The change is committed with the entry at this index. For a change of voters, this is the entry that leaves the
    /// joint configuration. After [`MembershipChange::Add`] and [`MembershipChange::Promote`] the node is a learner
    /// that may still have to catch up.
    Done(Index),
    /// The membership has not changed.
    Refused(ChangeRefusal),
    /// This node no longer leads. The change may or may not take effect.
    Unknown,
}

/// Why a change of the membership was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeRefusal {
    /// This node does not lead. The leader, if it is known, does.
    #[error("this node is not the leader{}", .0.map(|id| format!(": node {id} is")).unwrap_or_default())]
    NotLeader(Option<NodeId>),
    /// This leader has not yet committed an entry of its own term (Ongaro's note of 2015 on single-server changes). Try
    /// again soon.
    #[error("the leader has not committed an entry of its term yet")]
    NotReady,
    /// Another change is in progress: the newest membership is joint or not committed, or a learner has yet to become a
    /// voter.
    #[error("another change is in progress")]
    InProgress {
        /// The node that is being added, removed or promoted, if the change is about one node.
        node: Option<NodeId>,
    },
    /// There is no such member, or it is not a learner that could be promoted.
    #[error("node {0} is not a member, or cannot be promoted")]
    NoMember(NodeId),
    /// This member already has the id, the incarnation or the URL.
    #[error("node {0} already has this id, incarnation or URL")]
    Exists(NodeId),
    /// The cluster would have no voters.
    #[error("the cluster would have no voters")]
    LastVoter,
    /// The cluster would have more than [`MEMBERS_MAX`](crate::core::MEMBERS_MAX) nodes, or a URL of more than
    /// [`URL_BYTES_MAX`](crate::core::URL_BYTES_MAX) bytes.
    #[error("the cluster would have too many members, or a URL is too long")]
    TooLarge,
    /// Less than a majority of the remaining voters has answered recently.
    #[error("the remaining voters have no quorum: the nodes {missing:?} do not answer")]
    NoMajority {
        /// The voters that have not.
        missing: Vec<NodeId>,
    },
    /// This node is handing its leadership over.
    #[error("this node is handing its leadership over")]
    Transferring,
    /// The disk is full.
    #[error("the disk is full")]
    DiskFull,
}
