//! The part of a node's identity that does not depend on its log.

use std::collections::BTreeMap;
use std::sync::Arc;

use traitwire::HttpClientSource;
use traitwire::http::HeaderValue;

use crate::services::raft::{ClusterId, Incarnation, NodeId, RunId};
use crate::storage::IdentityFile;

/// What a node knows about itself before it reads its log: the identity in its directory, and how it was started.
#[derive(Clone, Debug, Default)]
pub struct Profile {
    /// The name of its cluster.
    pub cluster: String,
    /// The identity in its directory. A node without one belongs to a cluster whose members are given in advance, as in
    /// tests.
    pub identity: Option<Arc<IdentityFile>>,
    /// The URLs of the nodes with which it was started, including its own.
    pub peers: BTreeMap<NodeId, String>,
    /// Whether it may bootstrap a cluster although some peers cannot be reached.
    pub bootstrap: bool,
    /// Whether it was started to join an existing cluster.
    pub joins: bool,
    /// The fingerprint of the binary's services. Nodes exchange it, so that an operator sees if a cluster is only
    /// partly upgraded. Nothing else depends on it.
    pub schema: Option<HeaderValue>,
    /// Identifies this run of the node.
    pub run: Option<RunId>,
    /// Presents the certificate of this node to the others, if the cluster uses certificates; see
    /// `NodeConfig::certificate` of `traitwire-raft`.
    pub http: Option<HttpClientSource>,
    /// Whether the node trusts its network without certificates; see `NodeConfig::insecure` of `traitwire-raft`.
    pub is_insecure: bool,
}

impl Profile {
    /// The incarnation of the node and the id of its cluster, as far as they are known.
    pub fn ids(&self) -> (Option<Incarnation>, Option<ClusterId>) {
        match &self.identity {
            Some(file) => {
                let (incarnation, cluster_id) = file.ids();
                (Some(incarnation), cluster_id)
            }
            None => (None, None),
        }
    }
}

/// A node without an identity file, in a cluster of this name.
impl From<&str> for Profile {
    fn from(cluster: &str) -> Self {
        Self { cluster: cluster.to_owned(), ..Self::default() }
    }
}
