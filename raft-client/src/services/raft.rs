//! The types of Raft that clients see too: ids, positions in the log, and members.

mod random_id;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[cfg(feature = "bugs")]
#[doc(hidden)]
pub use self::random_id::draw_ids_from_seed;
pub use self::random_id::{ClusterId, Incarnation, RunId};

/// A period with at most one leader. 0 is the time before the first election.
pub type Term = u64;
/// The position of an entry in the log, counted from 1. 0 is the position before the first entry.
pub type Index = u64;
/// The id of a node, at least 1.
pub type NodeId = u64;

/// One node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Member {
    /// The node.
    pub id: NodeId,
    /// Identifies the node's data directory. Absent until the node has been reached for the first time; until then it
    /// counts towards no majority.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<Incarnation>,
    /// The URL at which the other nodes reach it.
    pub url: String,
    /// For a learner: what happens once it has caught up.
    #[serde(default)]
    pub goal: Goal,
}

/// What happens to a learner that has caught up with the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Goal {
    /// It stays a learner.
    Learn,
    /// It becomes a voter.
    #[default]
    Vote,
    /// It becomes a voter in the place of this one, which leaves the cluster.
    Replace(NodeId),
}
