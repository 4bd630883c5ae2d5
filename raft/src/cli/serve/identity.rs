//! Decides which node of which cluster this process is.
//!
//! `--id` and `--cluster` come first, and then the data directory. A new node takes what is still missing from its
//! certificate, from its host name, or from the cluster that it joins.

use traitwire::Tls;

use super::join::{self, Joining};
use super::{Serve, own_id, settings};
use crate::Caller;
use crate::cli::arguments::items;
use crate::cli::failure::Failure;
use crate::cli::http::HttpClient;
use crate::program_name::program_name;
use crate::services::raft::ClusterId;

/// The identity of the node.
pub(super) struct Identity {
    pub(super) id: u64,
    pub(super) cluster: String,
    /// The cluster that an empty node joins.
    pub(super) join: Option<ClusterId>,
}

/// The first node that a certificate names.
struct CertifiedNode {
    id: u64,
    cluster: String,
    /// Whether the certificate names further nodes, so that it does not tell which of them this one is.
    is_shared: bool,
}

impl CertifiedNode {
    /// The first node that the certificate names, or `None` if it names no node. A certificate that names several nodes
    /// is shared: it does not tell which of them this one is.
    fn read(tls: &Tls) -> Option<Self> {
        let uris = tls.uris();
        let mut nodes = uris.iter().filter_map(|uri| match Caller::from_uri(uri) {
            Some((cluster, Caller::Node(id))) => Some((id, cluster.to_owned())),
            Some((_, Caller::Admin(_) | Caller::Client(_))) | None => None,
        });
        let (id, cluster) = nodes.next()?;
        let is_shared = nodes.next().is_some();
        Some(Self { id, cluster, is_shared })
    }
}

impl Serve {
    /// Finds the identity of the node. With `--join`, a new node asks the cluster for it.
    pub(super) async fn identity(&self, tls: Option<&Tls>) -> Result<Identity, Failure> {
        let certified = tls.and_then(CertifiedNode::read);
        if !self.memory {
            // A data directory that is not new says which node it belongs to.
            if let Some((id, cluster)) = settings::owner(&self.data)? {
                return Ok(self.identity_from_flags_or(id, cluster));
            }
            // A new directory is about to get an identity for good. So a misspelt variable, or an odd cluster name or
            // data path, is refused now.
            self.refuse_mistakes()?;
        }
        let Some(url) = &self.join else { return self.identity_for_bootstrap(certified) };
        let certified_id = certified.filter(|node| !node.is_shared).map(|node| node.id);
        let wanted_id = self.id.or(certified_id);
        let Joining { id, cluster, cluster_id } =
            join::ask(url, wanted_id, self.cluster.as_deref(), &HttpClient::with(tls)).await?;
        Ok(Identity { id, cluster, join: Some(cluster_id) })
    }

    /// The identity of a new node without `--join`. Unless `--id` gives the id, it comes from a certificate for one
    /// node, or else from the entry of `--peers` with this host's name. The last resort is the first node of a shared
    /// certificate, or 1.
    fn identity_for_bootstrap(&self, certified: Option<CertifiedNode>) -> Result<Identity, Failure> {
        let Some(CertifiedNode { id, cluster, is_shared }) = certified else {
            // The error is for a host such as `shop-3` beside the peers `shop-0` to `shop-2`. It is ignored here,
            // because without a shared certificate node 1 may have any host name.
            let id = self.id_by_host_name().ok().flatten().unwrap_or(1);
            return Ok(self.identity_from_flags_or(id, program_name().to_owned()));
        };
        if !is_shared {
            return Ok(self.identity_from_flags_or(id, cluster));
        }
        let id_by_host_name = self.id_by_host_name().map_err(Failure::usage)?;
        Ok(self.identity_from_flags_or(id_by_host_name.unwrap_or(id), cluster))
    }

    /// The id of the entry in `--peers` that has this machine's host name. `None` if no single entry fits, or if `--id`
    /// makes the search needless. Fails for a host such as `shop-3` when the peers are `shop-0` to `shop-2`.
    fn id_by_host_name(&self) -> Result<Option<u64>, String> {
        if self.id.is_some() {
            return Ok(None);
        }
        let Some(host) = own_id::host_name() else { return Ok(None) };
        own_id::among_peers(&host, &self.listen, items(&self.peers))
    }

    /// The identity that `--id` and `--cluster` give, with these values for those that are missing.
    fn identity_from_flags_or(&self, id: u64, cluster: String) -> Identity {
        Identity { id: self.id.unwrap_or(id), cluster: self.cluster.clone().unwrap_or(cluster), join: None }
    }
}
