//! One way to a node: the URL at which a client reaches it, and what the client knows of it.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use traitwire::{Bytes, Call, Code, RpcClient, RpcResult};

use super::batch::Batcher;
use crate::access::cluster_header;
use crate::services::member::MembersStub;
use crate::services::raft::{ClusterId, NodeId};
use crate::services::rsm::{Rsm as _, RsmStub};
use crate::url::ServerUrl;

/// An endpoint that has answered nothing for this long is lost: the client turns to others.
const LOST_AFTER: Duration = Duration::from_millis(1_500);
/// After this long, a lost endpoint gets another chance.
const LOST_FOR: Duration = Duration::from_secs(10);
/// The shortest time between two probes of a lost endpoint.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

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
    pub(super) rsm: RsmStub,
    pub(super) commands: Batcher,
    pub(super) queries: Batcher,
    /// For calls that the node forwards.
    pub(super) client: RpcClient,
    pub(super) members: MembersStub,
    /// The cluster to which all calls belong, once the client has one.
    cluster_id: Option<ClusterId>,
    /// The id of the node; 0 until it is known.
    id: AtomicU64,
    /// Whether the node has left the cluster.
    is_gone: AtomicBool,
    /// Until then, the node forwards calls to the leader.
    forwards_until_ms: AtomicU64,
    /// The first call without an answer since the last answer.
    silent_since_ms: AtomicU64,
    /// The beginning of the last probe.
    probed_ms: AtomicU64,
    /// The number of calls in a row whose connections broke.
    broken: AtomicU64,
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint").field("url", &self.url).finish_non_exhaustive()
    }
}

impl Endpoint {
    pub(super) fn new(client: RpcClient, url: Option<ServerUrl>, is_given: bool) -> Self {
        Self {
            url,
            is_given,
            rsm: RsmStub::new(client.clone()),
            commands: Batcher::default(),
            queries: Batcher::default(),
            members: MembersStub::new(client.clone()),
            client,
            cluster_id: None,
            id: AtomicU64::new(0),
            is_gone: AtomicBool::new(false),
            forwards_until_ms: AtomicU64::new(0),
            silent_since_ms: AtomicU64::new(0),
            probed_ms: AtomicU64::new(0),
            broken: AtomicU64::new(0),
        }
    }

    /// Binds the endpoint to a cluster, so that only nodes of that cluster accept its calls.
    pub(super) fn in_cluster(&self, cluster_id: ClusterId) -> Self {
        let options = cluster_header::options(cluster_id);
        let made = Self::new(self.client.with_own_connections(options), self.url.clone(), self.is_given);
        made.set_id(self.id.load(Ordering::Relaxed));
        Self { cluster_id: Some(cluster_id), ..made }
    }

    /// Whether the client knows to which cluster the node must belong.
    pub(super) fn is_in_cluster(&self) -> bool {
        self.cluster_id.is_some()
    }

    /// Sends a call of another client to the node. It gets the headers of this endpoint that it lacks, such as a token
    /// and the id of the cluster.
    pub(super) async fn forward(&self, mut call: Call) -> RpcResult<Bytes> {
        let own = std::mem::replace(Arc::make_mut(&mut call.headers), self.client.headers().clone());
        Arc::make_mut(&mut call.headers).extend(own);
        self.client.forward(call).await
    }

    /// The id of the node, if it is known.
    pub(super) fn id(&self) -> Option<NodeId> {
        Some(self.id.load(Ordering::Relaxed)).filter(|id| *id > 0)
    }

    pub(super) fn set_id(&self, id: NodeId) {
        self.id.store(id, Ordering::Relaxed);
    }

    /// Whether the node has left the cluster.
    pub(super) fn is_gone(&self) -> bool {
        self.is_gone.load(Ordering::Relaxed)
    }

    pub(super) fn set_gone(&self, is_gone: bool) {
        self.is_gone.store(is_gone, Ordering::Relaxed);
    }

    /// Whether the node currently forwards calls to the leader.
    pub(super) fn forwards(&self, now_ms: impl FnOnce() -> u64) -> bool {
        let until_ms = self.forwards_until_ms.load(Ordering::Relaxed);
        until_ms > 0 && now_ms() < until_ms
    }

    /// Lets the node forward calls for a while.
    pub(super) fn forward_until(&self, until_ms: u64) {
        self.forwards_until_ms.store(until_ms, Ordering::Relaxed);
    }

    /// Notes that the node has answered a call.
    pub(super) fn note_answer(&self) {
        // Read before writing: this runs for every call, and a cache line that is only read is not passed between
        // cores.
        if self.silent_since_ms.load(Ordering::Relaxed) > 0 {
            self.silent_since_ms.store(0, Ordering::Relaxed);
        }
        if self.broken.load(Ordering::Relaxed) > 0 {
            self.broken.store(0, Ordering::Relaxed);
        }
        // Another node may have taken over the URL.
        if self.is_gone() {
            self.set_id(0);
            self.set_gone(false);
        }
    }

    /// Notes that a connection broke during a call, which also happens at nodes that are reachable. Returns whether the
    /// endpoint has become silent.
    pub(super) fn note_break(&self, now_ms: u64) -> bool {
        self.broken.fetch_add(1, Ordering::Relaxed) + 1 >= BROKEN_MAX && self.note_silence(now_ms)
    }

    /// Notes that the node has not answered a call. Returns whether the endpoint has become silent.
    pub(super) fn note_silence(&self, now_ms: u64) -> bool {
        let since_ms = self.silent_since_ms.load(Ordering::Relaxed);
        let begins = since_ms == 0 || now_ms.saturating_sub(since_ms) > millis(LOST_AFTER + LOST_FOR);
        if begins {
            self.silent_since_ms.store(now_ms, Ordering::Relaxed);
        }
        begins
    }

    /// Whether the node has answered nothing for a while.
    pub(super) fn is_lost(&self, now_ms: u64) -> bool {
        let since_ms = self.silent_since_ms.load(Ordering::Relaxed);
        let silent_ms = now_ms.saturating_sub(since_ms);
        since_ms > 0 && (millis(LOST_AFTER)..millis(LOST_AFTER + LOST_FOR)).contains(&silent_ms)
    }

    /// Whether the endpoint is lost and due for a probe. Only one caller gets `true`.
    pub(super) fn begin_probe(&self, now_ms: u64) -> bool {
        let if_due = |probed_ms| (now_ms >= probed_ms + millis(PROBE_INTERVAL)).then_some(now_ms);
        let order = Ordering::Relaxed;
        self.is_lost(now_ms) && !self.is_gone() && self.probed_ms.fetch_update(order, order, if_due).is_ok()
    }

    /// Asks whether the node is back. Calls avoid a lost endpoint, so they would not notice. After a rolling restart, a
    /// client would then have only the failed leader to call.
    pub(super) async fn probe(self: Arc<Self>) {
        let is_back = match self.rsm.status().await {
            // Another node may have taken over the URL.
            Ok(status) => self.id().is_none_or(|id| id == status.id),
            // The node reveals its identity only to some callers.
            Err(error) => matches!(error.code(), Code::Unauthenticated | Code::PermissionDenied),
        };
        if is_back {
            self.note_answer();
        }
    }
}

/// A duration in whole milliseconds.
pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
