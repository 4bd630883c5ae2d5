//! Sends messages to the other nodes: the trait, and its implementation over RPC.

pub mod own_urls;
pub mod protocol;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use traitwire::http::{HeaderName, HeaderValue};
use traitwire::log::Excerpt;
use traitwire::sync::{Mutex, RwLock};
use traitwire::{CoalesceLimits, HttpClientSource, PEER, Retry, RpcClient, RpcClientBuilder, RpcError, RpcResult};

use self::own_urls::OwnUrls;
use self::protocol::{Protocols, Spoken};
use super::core::{Reply, Request};
use super::{KnownMembership, Profile};
use crate::caller::Caller;
use crate::platform;
use crate::services::raft::{
    ClusterId, Entry, Incarnation, Index, Member, NodeId, NodeReport, Raft as _, RaftStub, Sender, StallArgs, Term,
};

/// The newest version of the protocol between nodes. Two nodes use the newest one that both speak.
pub const PROTOCOL: u32 = 1;

/// The header with [`Profile::schema`]. It is not a field of `Sender`, since nothing depends on it.
pub(super) static SCHEMA: HeaderName = HeaderName::from_static("x-traitwire-schema");

/// The credible terms. A cluster with a new term each nanosecond would take 292 years to leave this range. Later terms
/// are refused, because no term could follow the last one.
pub(super) const TERMS: RangeInclusive<Term> = 1..=u64::MAX >> 1;

/// Carries messages to the other nodes.
#[traitwire::async_trait]
pub trait PeerTransport: Send + Sync {
    /// Sends a request and waits for the answer. The caller limits the wait.
    ///
    /// # Errors
    /// If there is no answer. The peer may have received the request.
    async fn send(&self, to: NodeId, request: Request) -> RpcResult<Reply>;

    /// Calls `raft.stalled` of a node. This runs on another runtime while that of the node is stalled, so it needs
    /// connections of its own. With a transport that sends nothing, a long command can cause an election.
    async fn announce_stall(&self, to: NodeId, args: StallArgs) {
        let _ = (to, args);
    }

    /// Follows a change of the membership. Later requests are for the incarnations in it. The caller waits, so this
    /// must be quick.
    fn follow(&self, known: &KnownMembership) {
        let _ = known;
    }

    /// Sends later requests for a member to this URL, where it has confirmed its identity.
    fn redirect(&self, node: NodeId, url: &str) {
        let _ = (node, url);
    }

    /// Calls `raft.report` of a node. State machines need it to compare their nodes and to raise their versions. A log
    /// without a state machine never calls it.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    async fn report(&self, of: NodeId) -> RpcResult<NodeReport>;
}

/// Larger entries use a connection of their own, because everything behind them on a slow link is delayed.
const LARGE_BYTES: usize = 32 << 10;

/// The threshold on a fast link, where the shared WebSocket costs less than a request.
const FAST_LINK_LARGE_BYTES: usize = 128 << 10;

/// The deadline for large entries. The time limits of the core are shorter.
const LARGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Calls the `raft` methods of the other nodes.
pub struct RpcTransport {
    profile: Profile,
    from: NodeId,
    /// URLs that take precedence over those in the membership.
    own_urls: Mutex<OwnUrls>,
    /// The ids in messages.
    ids: RwLock<Arc<Ids>>,
    peers: RwLock<BTreeMap<NodeId, Arc<Peer>>>,
}

impl fmt::Debug for RpcTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RpcTransport").finish_non_exhaustive()
    }
}

/// The cluster and the incarnations that messages name.
#[derive(Default)]
struct Ids {
    cluster_id: Option<ClusterId>,
    membership_index: Option<Index>,
    incarnations: BTreeMap<NodeId, Incarnation>,
}

/// The clients for one node.
struct Peer {
    /// The URL. Unknown if the caller has made the client.
    url: Option<String>,
    /// What presents this node's certificate to the peer, if there is one.
    http: Option<HttpClientSource>,
    /// For votes, heartbeats and small entries.
    small: RaftStub,
    /// For large entries and pieces of snapshots.
    large: RaftStub,
    /// For stall notices, from the first one on. `None` if it could not have connections of its own.
    separate: OnceLock<Option<RaftStub>>,
    spoken: Spoken,
}

impl RpcTransport {
    /// Creates a transport from the node `from` to the nodes at these URLs, which take precedence over those in the
    /// membership. The URL of the node itself is not used. The name of a cluster is a sufficient profile, unless nodes
    /// have identities.
    pub fn new(profile: impl Into<Profile>, from: NodeId, urls: &BTreeMap<NodeId, String>) -> Self {
        let profile = profile.into();
        let peers = urls.iter().map(|(id, url)| (*id, Arc::new(Peer::connect(&profile, from, *id, url)))).collect();
        let own_urls = Mutex::new(OwnUrls::new(urls));
        Self { profile, from, own_urls, ids: RwLock::default(), peers: RwLock::new(peers) }
    }

    /// The envelope of a message to a peer. A node without an identity file names no cluster id and no incarnations.
    fn sender(&self, to: NodeId, peer: &Peer) -> Sender {
        let sender = Sender {
            cluster: self.profile.cluster.clone(),
            protocol: peer.spoken.version(),
            from: self.from,
            to,
            ..Sender::default()
        };
        if self.profile.identity.is_none() {
            return sender;
        }
        let ids = self.ids.read().clone();
        let (from_incarnation, own_cluster) = self.profile.ids();
        Sender {
            cluster_id: ids.cluster_id.or(own_cluster),
            from_incarnation,
            to_incarnation: ids.incarnations.get(&to).copied(),
            membership_index: ids.membership_index,
            ..sender
        }
    }

    /// Creates a transport over existing clients, one for each node.
    pub fn with_clients(
        profile: impl Into<Profile>,
        from: NodeId,
        clients: impl IntoIterator<Item = (NodeId, RpcClient)>,
    ) -> Self {
        let peer = |client: RpcClient| Peer::new(None, client.clone(), client);
        let peers = clients.into_iter().map(|(id, client)| (id, Arc::new(peer(client)))).collect();
        let peers = RwLock::new(peers);
        Self { profile: profile.into(), from, own_urls: Mutex::default(), ids: RwLock::default(), peers }
    }

    fn peer(&self, node: NodeId) -> RpcResult<Arc<Peer>> {
        let peer = self.peers.read().get(&node).cloned();
        peer.ok_or_else(|| RpcError::unavailable(format!("no URL is known for node {node}")))
    }
}

/// The settings of a client with which the node `from` calls the node at `url`. The client retries only methods that
/// declare retries: the node itself decides which other calls to repeat. `http` presents the node's certificate, if
/// there is one.
pub fn node_client(http: Option<&HttpClientSource>, from: NodeId, url: &str) -> RpcClientBuilder {
    let client_id = usize::try_from(from).unwrap_or(usize::MAX);
    let client = platform::client(from, url).client_id(client_id).retry(Retry::only_declared());
    // Elections must not depend on DNS: the machine that has failed may be the one with the name server. So the client
    // keeps the last good addresses of the host, where that is possible.
    let keeping = if platform::is_simulated() { None } else { HttpClientSource::keeping_addresses(http, url) };
    match keeping.or_else(|| http.cloned()) {
        Some(http) => client.http_client(http),
        None => client,
    }
}

/// HTTP clients that reach only the node `to`: they refuse a server whose certificate names another caller. `None`
/// without `http`, that is, in a cluster without certificates.
pub fn only_to(http: Option<&HttpClientSource>, cluster: &str, to: NodeId) -> Option<HttpClientSource> {
    let wanted = Caller::Node(to).uri(cluster);
    let http = http?;
    Some(http.checking_servers(move |uris| {
        // A certificate that names no caller at all is accepted.
        let Some(named) = uris.iter().find(|uri| Caller::from_uri(uri).is_some()) else { return Ok(()) };
        if uris.contains(&wanted) {
            return Ok(());
        }
        Err(format!("its certificate is that of {}, not {wanted}; check the URLs of the peers", Excerpt(named)))
    }))
}

/// As [`node_client`], with the headers of the `raft` methods.
fn peer_client(profile: &Profile, http: Option<&HttpClientSource>, from: NodeId, url: &str) -> RpcClientBuilder {
    // The header claims the limits that a server reserves for its peers.
    let client = node_client(http, from, url).header(PEER.clone(), HeaderValue::from_static("1"));
    match &profile.schema {
        Some(schema) => client.header(SCHEMA.clone(), schema.clone()),
        None => client,
    }
}

impl Peer {
    /// Creates the two clients for the node `to`. Small messages share one WebSocket. Large ones are sent as separate
    /// requests, so that they do not delay heartbeats.
    fn connect(profile: &Profile, from: NodeId, to: NodeId, url: &str) -> Self {
        let http = only_to(profile.http.as_ref(), &profile.cluster, to);
        let builder = || peer_client(profile, http.as_ref(), from, url);
        let large = builder().coalesce(CoalesceLimits::disabled()).timeout(LARGE_TIMEOUT).build();
        // The limit leaves room for the JSON around the commands.
        let limits = CoalesceLimits::default().max_websocket_call_bytes(FAST_LINK_LARGE_BYTES * 3 / 2);
        let small = builder().coalesce(limits).websockets(1).build();
        Self { http, ..Self::new(Some(url.to_owned()), small, large) }
    }

    fn new(url: Option<String>, small: RpcClient, large: RpcClient) -> Self {
        let spoken = Spoken::new(Protocols::OWN);
        Self {
            url,
            http: None,
            small: RaftStub::new(small),
            large: RaftStub::new(large),
            separate: OnceLock::new(),
            spoken,
        }
    }

    /// A client that shares no connection with the other two. `None` if the application has made its own clients.
    fn separate_client(&self, profile: &Profile, from: NodeId) -> Option<&RaftStub> {
        let connect = || {
            let http = match &self.http {
                Some(http) => Some(http.without_connections()?),
                None => None,
            };
            let client = peer_client(profile, http.as_ref(), from, self.url.as_ref()?);
            Some(RaftStub::new(client.coalesce(CoalesceLimits::disabled()).build()))
        };
        self.separate.get_or_init(connect).as_ref()
    }

    /// Calls the `raft` method for a request, through the client that suits its size.
    async fn call(&self, sender: Sender, request: Request) -> RpcResult<Reply> {
        let peer = if is_large(&request) { &self.large } else { &self.small };
        Ok(match request {
            Request::PreVote(args) => Reply::PreVote(peer.pre_vote(sender, args).await?),
            Request::Vote(args) => Reply::Vote(peer.request_vote(sender, args).await?),
            Request::Append(args) => {
                let json = args.encode(&sender).map_err(|error| RpcError::internal(error.to_string()))?;
                // The JSON has all the entries, so they need not stay in memory during the call.
                drop(args);
                Reply::Append(peer.client().invoke_json(RaftStub::APPEND_ENTRIES, json).await?)
            }
            Request::Snapshot(args) => Reply::Snapshot(peer.install_snapshot(sender, args).await?),
            Request::TimeoutNow(args) => Reply::TimeoutNow(peer.timeout_now(sender, args).await?),
        })
    }
}

#[traitwire::async_trait]
impl PeerTransport for RpcTransport {
    async fn send(&self, to: NodeId, request: Request) -> RpcResult<Reply> {
        let peer = self.peer(to)?;
        // `note` passes the outcome on. After an error it chooses the protocol version of the next message.
        let reply = peer.spoken.note(peer.call(self.sender(to, &peer), request).await)?;
        let term = term_of(&reply);
        // This node would adopt the term of the reply, and no term could follow the largest one. Only the upper bound
        // of `TERMS` applies, because a node may still be in term 0.
        if term > *TERMS.end() {
            return Err(RpcError::internal(format!("node {to} is in term {term}, which no cluster can reach")));
        }
        Ok(reply)
    }

    async fn announce_stall(&self, to: NodeId, args: StallArgs) {
        if let Ok(peer) = self.peer(to)
            && let Some(client) = peer.separate_client(&self.profile, self.from)
            && let Err(error) = client.stalled(self.sender(to, &peer), args).await
        {
            tracing::debug!(to, "no answer to a stall notice: {error}");
        }
    }

    async fn report(&self, of: NodeId) -> RpcResult<NodeReport> {
        let peer = self.peer(of)?;
        peer.small.report(self.sender(of, &peer)).await
    }

    fn redirect(&self, node: NodeId, url: &str) {
        let mut own_urls = self.own_urls.lock();
        own_urls.set(node, url);
        // A client that the caller has made has no URL, and is never replaced.
        if let Some(peer) = self.peers.write().get_mut(&node)
            && peer.url.as_deref().is_some_and(|old| old != url)
        {
            *peer = Arc::new(Peer::connect(&self.profile, self.from, node, url));
        }
    }

    /// Updates the ids that messages name, creates clients for members that are new or have moved, and drops those of
    /// nodes that have left.
    fn follow(&self, known: &KnownMembership) {
        // `leaving` are the members that the last change has removed. They still need the entries that say so.
        let members = known.membership.members.iter().chain(&known.leaving);
        let incarnation = |member: &Member| Some((member.id, member.incarnation?));
        // If an id is in both lists, the incarnation of the current member comes last, and so stays in the map.
        let leaving_first = known.leaving.iter().chain(&known.membership.members);
        let ids = Ids {
            cluster_id: known.membership.cluster_id,
            membership_index: Some(known.index),
            incarnations: leaving_first.filter_map(incarnation).collect(),
        };
        *self.ids.write() = Arc::new(ids);
        let mut own_urls = self.own_urls.lock();
        // URLs of the command line take precedence in `own_urls.url`, so this first forgets the outdated ones.
        own_urls.follow(&known.membership);
        let mut peers = self.peers.write();
        for member in members.filter(|member| member.id != self.from) {
            let url = own_urls.url(member);
            // A client that the caller has made has no URL, and is never replaced.
            let is_current = peers.get(&member.id).is_some_and(|peer| peer.url.as_ref().is_none_or(|old| *old == *url));
            if !is_current {
                peers.insert(member.id, Arc::new(Peer::connect(&self.profile, self.from, member.id, url)));
            }
        }
        // A membership from an earlier version has no URLs, so a client that was dropped could not be created again.
        // `addressee` also finds the members that are leaving.
        if !known.membership.members.is_empty() {
            peers.retain(|node, _| known.membership.has(*node) || known.addressee(*node).is_some());
        }
    }
}

/// Whether a request goes over the connection for large messages.
fn is_large(request: &Request) -> bool {
    match request {
        Request::Append(args) => {
            // On a slow link, large entries delay the heartbeats behind them for longer, so the threshold is lower.
            // A leader sets `delay` only if its links are slow.
            let is_fast_link = args.delay.is_none();
            let large = if is_fast_link { FAST_LINK_LARGE_BYTES } else { LARGE_BYTES };
            args.entries.iter().map(Entry::command_bytes).sum::<usize>() >= large
        }
        Request::Snapshot(_) => true,
        Request::PreVote(_) | Request::Vote(_) | Request::TimeoutNow(_) => false,
    }
}

fn term_of(reply: &Reply) -> Term {
    match reply {
        Reply::PreVote(reply) | Reply::Vote(reply) => reply.term,
        Reply::Append(reply) => reply.term,
        Reply::Snapshot(reply) => reply.term,
        Reply::TimeoutNow(reply) => reply.term,
    }
}
