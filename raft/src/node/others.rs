//! The other nodes of the cluster, which this node calls on behalf of its clients.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard, OnceLock};
use std::time::Duration;

use traitwire::sync::{Mutex, RwLock};
use traitwire::{CallOptions, HttpClientSource, RpcClient, RpcError, RpcResult};
use traitwire_raft_client::replicated::cluster_header;

use crate::SenderRejection;
use crate::outbound::own_urls::OwnUrls;
use crate::outbound::{node_client, only_to};
use crate::rsm::NodeConfig;
use crate::services::member::MembersStub;
use crate::services::raft::{ClusterId, Membership, NodeId};
use crate::services::rsm::{Rsm as _, RsmStub, StatusReply};
use crate::storage::IdentityFile;

/// The other nodes, as the membership names them.
///
/// A wrong URL can lead to a node of another cluster. So calls name this node's cluster, and other clusters refuse
/// them.
pub(super) struct Others {
    id: NodeId,
    /// The name of the cluster.
    cluster: String,
    http: Option<HttpClientSource>,
    /// Whether the tokens of callers may be forwarded in clear.
    is_insecure: bool,
    identity: Option<Arc<IdentityFile>>,
    /// URLs from the command line, which take precedence over those in the membership.
    own_urls: Mutex<OwnUrls>,
    nodes: RwLock<BTreeMap<NodeId, Other>>,
    /// The other nodes of the configuration, whether or not they are members.
    listed: Vec<ListedPeer>,
}

/// A node that the configuration names.
pub(super) struct ListedPeer {
    pub(super) id: NodeId,
    pub(super) url: String,
    /// Its calls name no cluster, so any node answers them.
    pub(super) client: RpcClient,
}

struct Other {
    /// Unknown if the caller has made the client.
    url: Option<String>,
    client: RpcClient,
    /// `client` with the header that names a cluster. It is kept because calls that share their headers join a batch
    /// without a comparison.
    bound: OnceLock<(ClusterId, RpcClient)>,
}

impl Other {
    fn new(url: Option<&str>, client: RpcClient) -> Self {
        // A node calls another only to forward the call that it serves, so it passes on deadlines and promises.
        let client = client.with(CallOptions::new().forwarding());
        Self { url: url.map(str::to_owned), client, bound: OnceLock::new() }
    }

    /// A client whose calls name the cluster `id` in a header. The first such client is kept, and is returned again
    /// whenever `id` is the same.
    fn in_cluster(&self, id: ClusterId) -> RpcClient {
        let bind = || self.client.with(cluster_header::options(id));
        match self.bound.get_or_init(|| (id, bind())) {
            (bound_to, client) if *bound_to == id => client.clone(),
            _ => bind(),
        }
    }
}

impl Others {
    /// Creates a client for each of the other `peers`. Those are the ones that Raft calls: of the configuration, or
    /// else of the data directory.
    pub(super) fn with_config(config: &NodeConfig, peers: &BTreeMap<NodeId, String>) -> Self {
        let NodeConfig { id, cluster, http, is_insecure, .. } = config;
        let own_urls = Mutex::new(OwnUrls::new(peers));
        let mut others = Self {
            cluster: cluster.clone(),
            http: http.clone(),
            is_insecure: *is_insecure,
            own_urls,
            ..Self::with_clients(*id, [])
        };
        for (peer, url) in peers {
            if peer != id {
                let other = others.connect(*peer, url);
                others.listed.push(ListedPeer { id: *peer, url: url.clone(), client: other.client.clone() });
                others.nodes.write().insert(*peer, other);
            }
        }
        others
    }

    fn connect(&self, to: NodeId, url: &str) -> Other {
        // With certificates, the client refuses a server whose certificate names another node.
        let http = only_to(self.http.as_ref(), &self.cluster, to);
        let client = node_client(http.as_ref(), self.id, url);
        let client = if self.is_insecure { client.insecure() } else { client };
        Other::new(Some(url), client.build())
    }

    /// The nodes that these clients reach.
    pub(super) fn with_clients(id: NodeId, clients: impl IntoIterator<Item = (NodeId, RpcClient)>) -> Self {
        let nodes = clients.into_iter().map(|(peer, client)| (peer, Other::new(None, client))).collect();
        Self {
            id,
            cluster: String::new(),
            http: None,
            is_insecure: false,
            identity: None,
            own_urls: Mutex::default(),
            nodes: RwLock::new(nodes),
            listed: Vec::new(),
        }
    }

    /// Keeps the calls to the cluster that this identity names.
    pub(super) fn in_cluster(self, identity: Option<Arc<IdentityFile>>) -> Self {
        Self { identity, ..self }
    }

    /// Creates clients for members that are new or have moved, and drops those of nodes that have left. A membership of
    /// an earlier version drops none: it contains no URLs, so a client could not be created again.
    pub(super) fn follow(&self, membership: &Membership) {
        let mut own_urls = self.own_urls();
        // URLs of the command line take precedence in `own_urls.url`, so this first forgets the outdated ones.
        own_urls.follow(membership);
        let mut nodes = self.nodes.write();
        nodes.retain(|node, _| membership.has(*node) || membership.members.is_empty());
        for member in membership.members.iter().filter(|member| member.id != self.id) {
            let url = own_urls.url(member);
            // A client that the caller has made has no URL, and is never replaced.
            let is_up_to_date = |other: &Other| other.url.as_ref().is_none_or(|known| *known == *url);
            if !nodes.get(&member.id).is_some_and(is_up_to_date) {
                nodes.insert(member.id, self.connect(member.id, url));
            }
        }
    }

    /// Calls a member at another URL, before the membership has that.
    pub(super) fn redirect(&self, node: NodeId, url: &str, membership: &Membership) {
        self.own_urls().set(node, url);
        self.follow(membership);
    }

    fn own_urls(&self) -> MutexGuard<'_, OwnUrls> {
        self.own_urls.lock()
    }

    /// The other nodes of the configuration.
    pub(super) fn listed(&self) -> &[ListedPeer] {
        &self.listed
    }

    /// The id of this node's cluster, if it has one.
    pub(super) fn cluster_id(&self) -> Option<ClusterId> {
        let (_, cluster_id) = self.identity.as_ref()?.ids();
        cluster_id
    }

    /// A client whose calls only a node of this cluster accepts.
    fn client(&self, node: NodeId) -> Option<RpcClient> {
        let cluster_id = self.cluster_id();
        let nodes = self.nodes.read();
        let other = nodes.get(&node)?;
        match cluster_id {
            Some(cluster_id) => Some(other.in_cluster(cluster_id)),
            // A cluster from the first release has no id until all its nodes are upgraded.
            None => Some(other.client.clone()),
        }
    }

    /// Asks a node for its status, and fails if another node answers. `None` if the node is unknown.
    pub(super) fn probe(&self, node: NodeId) -> Option<impl Future<Output = RpcResult<()>> + use<>> {
        Some(probe(self.unbound(node)?, node, self.cluster_id()))
    }

    /// The same with this time limit in place of the method's own, which may be too short to open a connection.
    pub(super) fn probe_within(
        &self,
        node: NodeId,
        time_max: Duration,
    ) -> Option<impl Future<Output = RpcResult<()>> + use<>> {
        let stub = self.unbound(node)?.with(CallOptions::new().timeout(time_max));
        Some(probe(stub, node, self.cluster_id()))
    }

    /// Asks the node at `url`, which need not be a known one, for its status. Fails if another one than `node` answers.
    pub(super) fn probe_at(&self, node: NodeId, url: &str) -> impl Future<Output = RpcResult<()>> + use<> {
        probe(RsmStub::new(self.connect(node, url).client), node, self.cluster_id())
    }

    /// The `rsm` methods at the URL of a node, whichever cluster answers there.
    pub(super) fn unbound(&self, node: NodeId) -> Option<RsmStub> {
        Some(RsmStub::new(self.nodes.read().get(&node)?.client.clone()))
    }

    /// The `rsm` methods of a node.
    pub(super) fn rsm(&self, node: NodeId) -> Option<RsmStub> {
        self.client(node).map(RsmStub::new)
    }

    /// The `member` methods of a node.
    pub(super) fn members(&self, node: NodeId) -> Option<MembersStub> {
        self.client(node).map(MembersStub::new)
    }

    /// Whether this node is alone.
    pub(super) fn is_empty(&self) -> bool {
        self.nodes.read().is_empty()
    }

    /// The URLs of the nodes, including this one if it is known.
    pub(super) fn urls(&self) -> BTreeMap<NodeId, String> {
        let own = self.own_urls().get(self.id).map(|url| (self.id, url.to_owned()));
        let nodes = self.nodes.read();
        let others = nodes.iter().filter_map(|(node, other)| Some((*node, other.url.clone()?)));
        others.chain(own).collect()
    }
}

/// Asks for the status, and fails unless it is that of `node` in the cluster `own`.
async fn probe(stub: RsmStub, node: NodeId, own: Option<ClusterId>) -> RpcResult<()> {
    let status = stub.status().await?;
    if let Some(own) = own
        && let Some(other) = status.cluster_id
        && own != other
    {
        return Err(SenderRejection::other_cluster(format!("it has the id {other}, and this one {own}")));
    }
    check_id(node, &status)
}

/// Fails if a status is not that of `node`.
pub(super) fn check_id(node: NodeId, status: &StatusReply) -> RpcResult<()> {
    if status.id == node { Ok(()) } else { Err(RpcError::unavailable(format!("node {} answers there", status.id))) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::raft::{Goal, Member};

    fn member(id: NodeId, url: &str) -> Member {
        Member { id, incarnation: None, url: url.to_owned(), goal: Goal::Vote }
    }

    #[test]
    fn other_nodes_follow_the_membership_and_urls_of_the_command_line_take_precedence() {
        let config = NodeConfig::new("test", 1, "data").peer(1, "http://a:1").peer(2, "http://b:1");
        let others = Others::with_config(&config, &config.peers);
        others.follow(&Membership::from_voters([1, 2, 3]));
        assert_eq!(others.urls().len(), 2, "a membership without URLs changes nothing");

        let members = vec![member(2, "http://moved:1"), member(3, "http://c:1")];
        others.follow(&Membership { members, ..Membership::from_voters([1, 2, 3]) });
        let urls = [(1, "http://a:1"), (2, "http://b:1"), (3, "http://c:1")];
        assert_eq!(others.urls(), urls.map(|(id, url)| (id, url.to_owned())).into());

        let members = vec![member(3, "http://moved:3"), member(4, "http://d:1")];
        others.follow(&Membership { members, ..Membership::from_voters([1, 3, 4]) });
        let urls = [(1, "http://a:1"), (3, "http://moved:3"), (4, "http://d:1")];
        assert_eq!(others.urls(), urls.map(|(id, url)| (id, url.to_owned())).into());
        assert!(others.rsm(2).is_none() && others.members(4).is_some());
    }
}
