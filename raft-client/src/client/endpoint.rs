//! One way into a cluster: a URL, and what the client knows of it. It may lead to one node, or to a load balancer.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use traitwire::sync::RwLock;
use traitwire::{Bytes, Call, CallOptions, Code, Refusal, RpcClient, RpcError, RpcResult};

use super::batch::Batcher;
use crate::replicated::cluster_header;
use crate::replicated::forward_header;
use crate::services::raft::{ClusterId, NodeId};
use crate::services::rsm::{Rsm as _, RsmStub};
use crate::url::ServerUrl;

/// An endpoint that has answered nothing for this long is lost: the client turns to others.
const LOST_AFTER: Duration = Duration::from_millis(1_500);
/// After this long, a lost endpoint gets another chance.
const LOST_FOR: Duration = Duration::from_secs(10);
/// The shortest time between two probes of a lost endpoint.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// How long an endpoint gets no probes after a proxy has refused a request. Calls show when it is back.
const QUIET_TIME: Duration = Duration::from_secs(10);

/// The shortest time between two changes of the connections to a load balancer.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(250);

/// After this many calls in a row whose connections broke, an endpoint counts as silent. A network that loses three of
/// four exchanges breaks that many once in three hundred times; an address where something else closes connections
/// always does.
const BROKEN_MAX: u64 = 20;

/// An endpoint. All times are in milliseconds after the client was created; 0 means never.
pub struct Endpoint {
    /// Unknown if the caller has made the client.
    pub(super) url: Option<ServerUrl>,
    /// Whether the caller has named it. The client never forgets such an endpoint.
    pub(super) is_given: bool,
    clients: RwLock<Clients>,
    pub(super) commands: Batcher,
    pub(super) queries: Batcher,
    /// Whether the calls name the cluster to which the node must belong.
    is_in_cluster: AtomicBool,
    /// Whether calls may go here. The URL of a member must first answer a probe, because it may be unreachable from
    /// where the client is.
    is_confirmed: AtomicBool,
    /// Whether the URL is that of a member.
    is_listed: AtomicBool,
    /// Whether the URL has led to several nodes. Then it has no id.
    is_balancer: AtomicBool,
    /// The id of the node; 0 until it is known.
    id: AtomicU64,
    /// Whether the node has left the cluster.
    is_gone: AtomicBool,
    /// Until then, the node forwards calls to the leader.
    forwards_until_ms: AtomicU64,
    /// Whether it does so as [`Forwarding::ByName`].
    forwards_by_name: AtomicBool,
    /// The last change of the connections to a load balancer.
    reconnected_ms: AtomicU64,
    /// The first call without an answer since the last answer.
    silent_since_ms: AtomicU64,
    /// The beginning of the last probe.
    probed_ms: AtomicU64,
    /// The number of calls in a row whose connections broke.
    broken: AtomicU64,
    /// Until then, it gets no requests but calls.
    quiet_until_ms: AtomicU64,
}

struct Clients {
    plain: RpcClient,
    /// Its calls ask the node to forward them.
    forwarding: RpcClient,
}

impl Clients {
    fn new(plain: RpcClient) -> Self {
        Self { forwarding: plain.with_own_connections(forward_header::options()), plain }
    }
}

/// How commands reach the leader through another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Forwarding {
    /// In `rsm.submit`, with their request ids, so that they can be repeated.
    WithRequestIds,
    /// As calls of the service itself, for servers without a cluster.
    ByName,
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint").field("url", &self.url).finish_non_exhaustive()
    }
}

impl Endpoint {
    /// An endpoint from a list of members. Calls avoid it until it has answered a probe.
    pub(super) fn learned(client: RpcClient, url: ServerUrl) -> Self {
        Self { is_given: false, is_confirmed: AtomicBool::new(false), ..Self::given(client, Some(url)) }
    }

    /// An endpoint that the caller has named. Calls may go there at once.
    pub(super) fn given(client: RpcClient, url: Option<ServerUrl>) -> Self {
        Self {
            url,
            is_given: true,
            clients: RwLock::new(Clients::new(client)),
            commands: Batcher::default(),
            queries: Batcher::default(),
            is_in_cluster: AtomicBool::new(false),
            is_confirmed: AtomicBool::new(true),
            is_listed: AtomicBool::new(false),
            is_balancer: AtomicBool::new(false),
            id: AtomicU64::new(0),
            is_gone: AtomicBool::new(false),
            forwards_until_ms: AtomicU64::new(0),
            forwards_by_name: AtomicBool::new(false),
            reconnected_ms: AtomicU64::new(0),
            silent_since_ms: AtomicU64::new(0),
            probed_ms: AtomicU64::new(0),
            broken: AtomicU64::new(0),
            quiet_until_ms: AtomicU64::new(0),
        }
    }

    pub(super) fn client(&self) -> RpcClient {
        self.clients.read().plain.clone()
    }

    pub(super) fn rsm(&self) -> RsmStub {
        RsmStub::new(self.client())
    }

    /// A client whose calls ask the node to forward them to the leader.
    pub(super) fn forwarding_client(&self) -> RpcClient {
        self.clients.read().forwarding.clone()
    }

    /// Gives later calls new WebSockets. Calls under way keep theirs.
    fn replace_clients(&self, options: CallOptions) {
        let mut clients = self.clients.write();
        *clients = Clients::new(clients.plain.with_own_connections(options));
    }

    /// Binds the endpoint to a cluster, so that only nodes of that cluster accept its calls.
    pub(super) fn keep_to(&self, cluster_id: ClusterId) {
        self.replace_clients(cluster_header::options(cluster_id));
        self.is_in_cluster.store(true, Ordering::Relaxed);
    }

    /// Whether another connection may lead to another node.
    pub(super) fn may_be_balancer(&self) -> bool {
        self.url.is_some() && !self.is_listed.load(Ordering::Relaxed)
    }

    /// Opens new WebSockets if the URL may be a load balancer, so that it can pick another node.
    pub(super) fn reconnect(&self, now_ms: u64) {
        if self.may_be_balancer() && begin_if_due(&self.reconnected_ms, RECONNECT_INTERVAL, now_ms) {
            self.replace_clients(CallOptions::new());
        }
    }

    /// Whether the client knows to which cluster the node must belong.
    pub(super) fn is_in_cluster(&self) -> bool {
        self.is_in_cluster.load(Ordering::Relaxed)
    }

    /// Sends a call of another client to the node. It gets the headers of this endpoint that it lacks, such as a token
    /// and the id of the cluster.
    pub(super) async fn forward(&self, mut call: Call) -> RpcResult<Bytes> {
        let client = self.client();
        let headers = Arc::make_mut(&mut call.headers);
        let of_call = std::mem::replace(headers, client.headers().clone());
        // Where both have a header, that of the call replaces that of the endpoint.
        headers.extend(of_call);
        client.forward(call).await
    }

    /// The id of the node, if it is known.
    pub(super) fn id(&self) -> Option<NodeId> {
        let id = self.id.load(Ordering::Relaxed);
        if id == 0 || self.is_balancer() { None } else { Some(id) }
    }

    pub(super) fn set_id(&self, id: NodeId) {
        self.id.store(id, Ordering::Relaxed);
    }

    /// Notes that this is the URL of a member.
    pub(super) fn set_member(&self, id: NodeId) {
        self.set_id(id);
        self.is_listed.store(true, Ordering::Relaxed);
        self.is_balancer.store(false, Ordering::Relaxed);
    }

    pub(super) fn is_balancer(&self) -> bool {
        self.is_balancer.load(Ordering::Relaxed)
    }

    /// Notes that the node which has just answered here is not node `id`. If the endpoint was taken for that node, it
    /// loses the id. Its URL then leads to several nodes, so it counts as a load balancer unless it is a member's.
    pub(super) fn note_other_than(&self, id: NodeId) {
        if self.id() == Some(id) {
            self.set_id(0);
            self.is_balancer.store(self.may_be_balancer(), Ordering::Relaxed);
        }
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Ordering::Relaxed)
    }

    /// Whether the node has left the cluster.
    pub(super) fn is_gone(&self) -> bool {
        self.is_gone.load(Ordering::Relaxed)
    }

    pub(super) fn set_gone(&self, is_gone: bool) {
        self.is_gone.store(is_gone, Ordering::Relaxed);
    }

    /// How the node forwards commands to the leader, if it currently does. `now_ms` is a function, so that the usual
    /// call reads no clock.
    pub(super) fn forwarding(&self, now_ms: impl FnOnce() -> u64) -> Option<Forwarding> {
        let until_ms = self.forwards_until_ms.load(Ordering::Relaxed);
        if until_ms == 0 || now_ms() >= until_ms {
            return None;
        }
        if self.forwards_by_name.load(Ordering::Relaxed) {
            Some(Forwarding::ByName)
        } else {
            Some(Forwarding::WithRequestIds)
        }
    }

    /// Lets the node forward calls for a while.
    pub(super) fn forward_until(&self, how: Forwarding, until_ms: u64) {
        self.forwards_by_name.store(how == Forwarding::ByName, Ordering::Relaxed);
        self.forwards_until_ms.store(until_ms, Ordering::Relaxed);
    }

    pub(super) fn stop_forwarding(&self) {
        self.forwards_until_ms.store(0, Ordering::Relaxed);
    }

    /// Notes that the node has answered a call, so that calls may go here again: it is confirmed, and neither silent
    /// nor gone.
    pub(super) fn note_answer(&self) {
        // Read before writing: this runs for every call, and a cache line that is only read is not passed between
        // cores.
        if self.silent_since_ms.load(Ordering::Relaxed) > 0 {
            self.silent_since_ms.store(0, Ordering::Relaxed);
        }
        if !self.is_confirmed() {
            self.is_confirmed.store(true, Ordering::Relaxed);
        }
        if self.broken.load(Ordering::Relaxed) > 0 {
            self.broken.store(0, Ordering::Relaxed);
        }
        if self.quiet_until_ms.load(Ordering::Relaxed) > 0 {
            self.quiet_until_ms.store(0, Ordering::Relaxed);
        }
        // Another node may have taken over the URL.
        if self.is_gone() {
            self.set_id(0);
            self.set_gone(false);
        }
    }

    /// Notes the error of a request, which may be the answer of a proxy that wants fewer of them.
    pub(super) fn note_error(&self, error: &RpcError, now_ms: u64) {
        if error.refusal().is_some_and(|refusal| refusal != Refusal::Down) {
            self.quiet_until_ms.store(now_ms + millis(QUIET_TIME.max(error.retry_after())), Ordering::Relaxed);
        }
    }

    /// Whether the client may ask the node what it is, and who the members are.
    pub(super) fn takes_probes(&self, now_ms: u64) -> bool {
        now_ms >= self.quiet_until_ms.load(Ordering::Relaxed)
    }

    /// Notes that a connection broke during a call, which also happens at nodes that are reachable. Returns whether the
    /// endpoint has become silent.
    pub(super) fn note_break(&self, now_ms: u64) -> bool {
        let broken_in_a_row = self.broken.fetch_add(1, Ordering::Relaxed) + 1;
        if broken_in_a_row < BROKEN_MAX {
            return false;
        }
        self.note_silence(now_ms)
    }

    /// Notes that the node has not answered a call. Returns `true` only if a silence begins with this call.
    pub(super) fn note_silence(&self, now_ms: u64) -> bool {
        let since_ms = self.silent_since_ms.load(Ordering::Relaxed);
        // After `LOST_AFTER` of silence, calls avoid the endpoint for `LOST_FOR`, and then try it again. If it is still
        // silent, a new silence must begin, or they would never avoid it again. 0 means that it was not silent.
        let begins = since_ms == 0 || now_ms.saturating_sub(since_ms) > millis(LOST_AFTER + LOST_FOR);
        if begins {
            self.silent_since_ms.store(now_ms, Ordering::Relaxed);
        }
        begins
    }

    /// Whether calls may go here now.
    pub(super) fn is_reachable(&self, now_ms: u64) -> bool {
        self.is_confirmed() && !self.is_lost(now_ms)
    }

    /// Whether the node has been silent for [`LOST_AFTER`], and has not got another chance yet: from 1.5 s to 11.5 s.
    fn is_lost(&self, now_ms: u64) -> bool {
        let since_ms = self.silent_since_ms.load(Ordering::Relaxed);
        let silent_ms = now_ms.saturating_sub(since_ms);
        since_ms > 0 && (millis(LOST_AFTER)..millis(LOST_AFTER + LOST_FOR)).contains(&silent_ms)
    }

    /// Whether calls avoid the endpoint, and it is due for a probe. Only one caller gets `true`.
    pub(super) fn begin_probe(&self, now_ms: u64) -> bool {
        if self.is_reachable(now_ms) || self.is_gone() || !self.takes_probes(now_ms) {
            return false;
        }
        begin_if_due(&self.probed_ms, PROBE_INTERVAL, now_ms)
    }

    /// Asks whether the node is back, and if so lets calls go here again. Calls avoid a lost endpoint, so they would
    /// not notice. After a rolling restart, a client would then have only the failed leader to call.
    pub(super) async fn probe(&self, now_ms: u64) {
        let is_back = match self.rsm().status().await {
            // Another node may have taken over the URL.
            Ok(status) => self.may_be_balancer() || self.id().is_none_or(|id| id == status.id),
            Err(error) if error.refusal().is_some() => {
                self.note_error(&error, now_ms);
                false
            }
            // The node reveals its identity only to some callers.
            Err(error) => matches!(error.code(), Code::Unauthenticated | Code::PermissionDenied),
        };
        if is_back {
            self.note_answer();
        }
    }
}

/// Whether `interval` has passed since `last_ms`, which then becomes `now_ms`. Of concurrent callers, one gets `true`.
fn begin_if_due(last_ms: &AtomicU64, interval: Duration, now_ms: u64) -> bool {
    let if_due = |last_ms| {
        let is_due = last_ms == 0 || now_ms >= last_ms + millis(interval);
        is_due.then_some(now_ms)
    };
    last_ms.fetch_update(Ordering::Relaxed, Ordering::Relaxed, if_due).is_ok()
}

/// A duration in whole milliseconds.
pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
