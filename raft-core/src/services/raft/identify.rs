//! The identity of a node, for nodes that do not know it yet.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClusterId, Incarnation, NodeId, RunId};

/// The identity of a node, from its data directory and its command line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IdentifyReply {
    /// The name of its cluster.
    pub cluster: String,
    /// The oldest version of the protocol that it speaks.
    pub protocol: u32,
    /// Its id.
    pub id: NodeId,
    /// Its incarnation; null for a node without a data directory.
    pub incarnation: Option<Incarnation>,
    /// The id of the cluster that it belongs to, once it knows it.
    pub cluster_id: Option<ClusterId>,
    /// Whether it has a log, a term or a membership.
    pub has_data: bool,
    /// The nodes of the cluster that it was started with, in order; empty if it was started without a list.
    pub peers: Vec<NodeId>,
    /// The URL at which the other nodes reach it, if it was started with one.
    pub url: Option<String>,
    /// Whether it may found a cluster although some nodes cannot be reached.
    pub bootstrap: bool,
    /// Whether it was started to join a cluster that exists, and waits to be added.
    pub joins: bool,
    /// Names this run of the node, if its profile has a run id. Two runs with the same incarnation use copies of one
    /// data directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<RunId>,
}

impl IdentifyReply {
    /// Whether the answer comes from another process than `run`, which uses a copy of the data directory of
    /// `incarnation`.
    pub fn is_copy_of(&self, incarnation: Incarnation, run: Option<RunId>) -> bool {
        self.incarnation == Some(incarnation) && self.run != run
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_process_with_the_same_incarnation_is_a_copy() {
        let folder = Incarnation(1);
        let runs = [None, Some(RunId(1)), Some(RunId(2))];
        for theirs in runs {
            let reply = IdentifyReply { incarnation: Some(folder), run: theirs, ..IdentifyReply::default() };
            for own in runs {
                assert_eq!(reply.is_copy_of(folder, own), theirs != own, "{theirs:?} answers {own:?}");
                assert!(!reply.is_copy_of(Incarnation(2), own), "it has another data folder");
            }
        }
    }
}
