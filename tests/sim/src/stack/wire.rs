//! The network between whole nodes and their clients: RPC calls that arrive late, twice or not at all.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use traitwire::http::{Request, Response};
use traitwire::{
    BodyChunks, Bytes, Call, CoalesceLimits, HttpTransport, InProcessTransport, Retry, RpcClient, RpcError, RpcResult,
    Transport,
};
use traitwire_raft::client::command_id::CommandId;
use traitwire_raft_core::services::raft::NodeId;

use super::log::RunLog;
use super::plan::StackPlan;
use crate::network::{Fate, Letter, Network, Profile};

/// An end of a link: the id of a node, or a higher number for a client.
pub(super) type End = u64;

/// The network.
pub(super) struct Net {
    nodes: u64,
    log: Arc<RunLog>,
    began: Instant,
    state: Mutex<State>,
}

struct State {
    /// The links between nodes.
    between: Network,
    /// The links between clients and nodes.
    in_front: Network,
    random: fastrand::Rng,
    /// The nodes that are up.
    servers: BTreeMap<NodeId, Served>,
    calls: u64,
}

impl State {
    /// The links of one kind, and their random numbers.
    fn network(&mut self, is_between: bool) -> (&mut Network, &mut fastrand::Rng) {
        (if is_between { &mut self.between } else { &mut self.in_front }, &mut self.random)
    }
}

/// A node that is up.
#[derive(Clone)]
pub(super) struct Served {
    pub(super) server: Arc<InProcessTransport>,
    /// The same server for clients that send HTTP requests, if there are any.
    pub(super) http: Option<Arc<dyn traitwire::Network>>,
    /// The number of this life.
    pub(super) life: u64,
    /// Notifies all callers when that life ends.
    pub(super) gone: Arc<Notify>,
}

impl Net {
    pub(super) fn new(plan: &StackPlan, log: Arc<RunLog>, random: fastrand::Rng) -> Arc<Self> {
        let nodes = plan.nodes;
        let profiles = [plan.between, plan.in_front];
        let ends = nodes + plan.all_clients();
        let [between, in_front] = profiles.map(|profile| Network::new(ends, profile));
        let state = State { between, in_front, random, servers: BTreeMap::new(), calls: 0 };
        Arc::new(Self { nodes, log, began: Instant::now(), state: Mutex::new(state) })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics while it is held")
    }

    /// Whether both ends are nodes.
    fn is_between(&self, one: End, other: End) -> bool {
        one.max(other) <= self.nodes
    }

    /// A client that calls a node from this end of a link. If this end is a node, `life` is the life that owns the
    /// client.
    pub(super) fn client(self: &Arc<Self>, from: End, life: Option<u64>, to: NodeId) -> RpcClient {
        let wire = Wire { net: self.clone(), from, life, to };
        let id = usize::try_from(from).expect("there are few");
        RpcClient::with_transport(Arc::new(wire)).client_id(id).retry(Retry::only_declared()).build()
    }

    /// The link from one end to a node.
    pub(super) fn transport(self: &Arc<Self>, from: End, to: NodeId) -> Arc<dyn Transport> {
        Arc::new(Wire { net: self.clone(), from, life: None, to })
    }

    /// Clients for all nodes, from the end of a client.
    pub(super) fn clients(self: &Arc<Self>, from: End) -> impl Iterator<Item = RpcClient> {
        (1..=self.nodes).map(move |node| self.client(from, None, node))
    }

    /// Clients for all nodes, whose calls share HTTP requests as those of real clients do.
    pub(super) fn coalescing_clients(self: &Arc<Self>, from: End) -> impl Iterator<Item = RpcClient> {
        // There are few calls at a time.
        let limits = CoalesceLimits::default().min_batch_calls(2);
        (1..=self.nodes).map(move |to| {
            let wire = Wire { net: self.clone(), from, life: None, to };
            let transport = HttpTransport::with_network(Arc::new(wire), limits.clone());
            RpcClient::with_transport(Arc::new(transport)).retry(Retry::only_declared()).build()
        })
    }

    /// A node is up.
    pub(super) fn serve(&self, id: NodeId, served: Served) {
        self.state().servers.insert(id, served);
    }

    /// A node is gone.
    pub(super) fn remove(&self, id: NodeId) {
        self.state().servers.remove(&id);
    }

    /// Cuts the link from one end to the other, or restores it.
    pub(super) fn set_cut(&self, from: End, to: End, cut: bool) {
        self.state().network(self.is_between(from, to)).0.set_cut(from, to, cut);
    }

    /// Restores all links.
    pub(super) fn heal(&self) {
        let mut state = self.state();
        state.between.heal();
        state.in_front.heal();
    }

    /// Ends all faults of the network.
    pub(super) fn calm_down(&self) {
        let mut state = self.state();
        state.between.profile = Profile::REL;
        state.in_front.profile = Profile::REL;
        drop(state);
        self.heal();
    }

    /// How many calls there were.
    pub(super) fn calls(&self) -> u64 {
        self.state().calls
    }

    pub(super) fn served(&self, id: NodeId) -> Option<Served> {
        self.state().servers.get(&id).cloned()
    }

    fn fate(&self, (from, to): (End, End), bytes: usize, is_reply: bool) -> Fate {
        let now = u64::try_from(self.began.elapsed().as_micros()).expect("runs are short");
        let mut state = self.state();
        state.calls += u64::from(!is_reply);
        let (network, random) = state.network(self.is_between(from, to));
        let letter = Letter { from, to, bytes, now };
        if is_reply { network.reply(random, letter) } else { network.request(random, letter) }
    }

    /// When a caller notices that no node listens, if it does.
    fn report(&self, from: End, to: End) -> Option<u64> {
        let mut state = self.state();
        let (network, random) = state.network(self.is_between(from, to));
        network.report(random)
    }

    /// Carries a message to a node, and the reply back. Returns `None` if the caller never receives anything.
    async fn carry<M: Message>(self: Arc<Self>, from: End, to: NodeId, message: M) -> Option<RpcResult<M::Reply>> {
        let (after_us, again_after_us) = match self.fate((from, to), message.bytes(), false) {
            Fate::Lost { reported_after_us } => return broken(reported_after_us).await,
            Fate::Arrives { after_us, again_after_us } => (after_us, again_after_us),
        };
        if let Some(again_after_us) = again_after_us
            && message.is_fit_to_repeat()
        {
            let net = self.clone();
            let copy = message.clone();
            tokio::spawn(async move {
                wait(again_after_us).await;
                if let Some(served) = net.served(to) {
                    // The reply to the copy is dropped.
                    let _ = copy.deliver(&served).await;
                }
            });
        }
        wait(after_us).await;
        let Some(served) = self.served(to) else {
            // No process listens there, so the caller can be certain that the call was not executed.
            let refused = broken(self.report(from, to)).await?;
            return Some(refused.map_err(RpcError::not_executed));
        };
        let reply = tokio::select! {
            biased;
            () = served.gone.notified() => return broken(self.report(from, to)).await,
            reply = message.deliver(&served) => reply,
        };
        let bytes = reply.as_ref().map_or(0, M::reply_bytes);
        match self.fate((to, from), bytes, true) {
            Fate::Lost { reported_after_us } => broken(reported_after_us).await,
            Fate::Arrives { after_us, again_after_us: _ } => {
                wait(after_us).await;
                Some(reply)
            }
        }
    }
}

/// What the network carries to a node.
#[traitwire::async_trait]
trait Message: Clone + Send + 'static {
    type Reply: Send;

    fn bytes(&self) -> usize;

    /// Whether the receiver can recognize copies. HTTP does not repeat requests by itself, so calls of the plain
    /// service, also forwarded ones, and commands without a ticket, are never copied.
    fn is_fit_to_repeat(&self) -> bool;

    async fn deliver(self, to: &Served) -> RpcResult<Self::Reply>;

    fn reply_bytes(reply: &Self::Reply) -> usize;
}

#[traitwire::async_trait]
impl Message for Call {
    type Reply = Bytes;

    fn bytes(&self) -> usize {
        self.arguments.len()
    }

    fn is_fit_to_repeat(&self) -> bool {
        let has_ticket = || {
            let arguments: Result<serde_json::Value, _> = serde_json::from_slice(&self.arguments);
            arguments.is_ok_and(|arguments| arguments.get("ticket").is_some_and(|ticket| !ticket.is_null()))
        };
        match self.method.strip_prefix("rsm.") {
            Some("submit") => has_ticket(),
            Some("forward") => false,
            Some(_) => true,
            None => self.method.starts_with("raft."),
        }
    }

    async fn deliver(self, to: &Served) -> RpcResult<Bytes> {
        to.server.send(self).await
    }

    fn reply_bytes(reply: &Bytes) -> usize {
        reply.len()
    }
}

#[traitwire::async_trait]
impl Message for Request<Bytes> {
    type Reply = Response<Bytes>;

    fn bytes(&self) -> usize {
        self.body().len()
    }

    fn is_fit_to_repeat(&self) -> bool {
        false
    }

    async fn deliver(self, to: &Served) -> RpcResult<Response<Bytes>> {
        let http = to.http.as_ref().ok_or_else(|| RpcError::unimplemented("no client of this run uses HTTP"))?;
        let (head, mut chunks) = http.exchange(self).await?.into_parts();
        let mut body = Vec::new();
        while let Some(chunk) = chunks.recv().await {
            body.extend_from_slice(&chunk?);
        }
        Ok(Response::from_parts(head, body.into()))
    }

    fn reply_bytes(reply: &Response<Bytes>) -> usize {
        reply.body().len()
    }
}

async fn wait(us: u64) {
    tokio::time::sleep(Duration::from_micros(us)).await;
}

async fn broken<T>(reported_after_us: Option<u64>) -> Option<RpcResult<T>> {
    wait(reported_after_us?).await;
    Some(Err(RpcError::unavailable("the connection broke")))
}

/// A transport from one end of a link to a node.
struct Wire {
    net: Arc<Net>,
    from: End,
    life: Option<u64>,
    to: NodeId,
}

impl Wire {
    /// Whether the caller is still there.
    fn is_alive(&self) -> bool {
        self.life.is_none_or(|life| self.net.served(self.from).is_some_and(|served| served.life == life))
    }

    /// Sends a message. `what` describes it in the trace.
    async fn send_message<M: Message>(&self, message: M, what: &str) -> RpcResult<M::Reply> {
        if !self.is_alive() {
            return Err(RpcError::unavailable("this node has crashed").not_executed());
        }
        // In a separate task: a message that was sent arrives, even if the caller gives up.
        let travelling = tokio::spawn(self.net.clone().carry(self.from, self.to, message));
        match travelling.await {
            Ok(Some(reply)) => {
                if self.from > self.net.nodes
                    && let Err(error) = &reply
                {
                    let line = || format!("c{} n{} {what}: {:?}, {error}", self.from, self.to, error.executed());
                    self.net.log.line(line);
                }
                reply
            }
            Ok(None) => std::future::pending().await,
            Err(_) => Err(RpcError::unavailable("the run has ended")),
        }
    }
}

#[traitwire::async_trait]
impl Transport for Wire {
    async fn send(&self, mut call: Call) -> RpcResult<Bytes> {
        // Nodes discard a command id. It does not follow the seed, so its length must not change the time of a message.
        call.arguments = CommandId::remove(call.arguments);
        let method = call.method.clone();
        self.send_message(call, &method).await
    }
}

#[traitwire::async_trait]
impl traitwire::Network for Wire {
    async fn exchange(&self, request: Request<Bytes>) -> RpcResult<Response<BodyChunks>> {
        let path = request.uri().path().to_owned();
        let (head, body) = self.send_message(request, &path).await?.into_parts();
        let (sender, chunks) = tokio::sync::mpsc::unbounded_channel();
        // The client may have gone meanwhile.
        let _ = sender.send(Ok(body));
        Ok(Response::from_parts(head, chunks))
    }
}
