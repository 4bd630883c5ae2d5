//! The members of a cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClusterId, Member, NodeId};

/// The members of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Membership {
    /// The nodes that vote.
    pub voters: Vec<NodeId>,
    /// In a joint configuration: the previous voters, of whom a majority is needed too (Raft, 6). Otherwise empty.
    #[serde(default)]
    pub outgoing: Vec<NodeId>,
    /// The nodes that receive the log but do not vote.
    #[serde(default)]
    pub learners: Vec<NodeId>,
    /// The id of the cluster; absent until a cluster of an earlier version has chosen one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<ClusterId>,
    /// Details of each node, ordered by id. Nodes from clusters of earlier versions may be missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<Member>,
    /// In a joint configuration: the member that becomes a learner when the configuration is left. It takes the place
    /// of the member with the same id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incoming: Option<Box<Member>>,
}
