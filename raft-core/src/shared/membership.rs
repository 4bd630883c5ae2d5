//! The members of the cluster, as the rest of a node follows them.

use crate::core::Core;
use crate::services::raft::{ClusterId, Index, Member, Membership, NodeId};

/// The newest membership in a node's log or snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownMembership {
    /// The index of the entry from which it comes; 0 for the one that the node was started with.
    pub index: Index,
    /// The membership, committed or not.
    pub membership: Membership,
    /// The members that the previous change removed or replaced. They still receive the entries that say so.
    pub leaving: Vec<Member>,
    /// Whether this node is a member, taking the committed membership into account too.
    pub is_member: bool,
    /// Whether it is known to be committed.
    pub is_committed: bool,
    /// The newest membership that is known to be committed.
    pub committed: Membership,
    /// The id of the cluster, according to the newest membership known to be committed.
    pub cluster_id: Option<ClusterId>,
}

impl KnownMembership {
    pub(crate) fn new(core: &Core) -> Self {
        let (committed_index, committed) = core.committed_membership();
        Self {
            index: core.membership_index(),
            membership: core.membership().clone(),
            leaving: core.leaving_members(),
            is_member: core.is_member(),
            is_committed: committed_index == core.membership_index(),
            cluster_id: committed.cluster_id,
            committed: committed.clone(),
        }
    }

    /// What is known of a node to which messages may be sent.
    pub fn addressee(&self, node: NodeId) -> Option<&Member> {
        self.membership.member(node).or_else(|| self.leaving.iter().find(|member| member.id == node))
    }
}
