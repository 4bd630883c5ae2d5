//! A proxy that simulates a bad network between clients and one server, on real sockets. It loses, delays, duplicates
//! or holds back exchanges.
//!
//! An *exchange* is one HTTP request and its response. All calls of a batch in one exchange share its fate.
//!
//! - A lost request never reaches the server. A lost reply means that the server has done the work.
//! - The client sees a loss as a connection that closes without a response, after the delays of the network. Only
//!   [`NetworkConfig::with_hanging_cuts`] makes it wait longer. A server that does not answer looks the same.
//! - A request reaches the server even if the client disconnects meanwhile.
//! - It carries no WebSockets, so that clients use HTTP.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, Method, Request, Response, StatusCode, header, request};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde::de::IgnoredAny;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{AbortHandle, JoinSet};

use super::network::{Fate, NetworkConfig, Plan};

/// How long a server may take to begin its response. Longer than any deadline of a client.
const SERVER_TIMEOUT: Duration = Duration::from_secs(60);

/// How long an idle connection to the server is kept for later exchanges.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a test waits for an exchange that it has asked to be held back.
const HELD_TIMEOUT: Duration = Duration::from_secs(20);

/// The traffic of a proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Exchanges that clients began.
    pub(crate) exchanges: u64,
    /// The calls in them: a batch has several.
    pub(crate) calls: u64,
    /// The exchanges of each client, by its `X-Client-Id`.
    pub(crate) exchanges_of: BTreeMap<u64, u64>,
    /// Requests that reached the server, copies not counted.
    pub(crate) delivered: u64,
    /// Copies that reached the server.
    pub(crate) duplicates: u64,
    /// Replies of delivered requests that the client did not get.
    pub(crate) replies_lost: u64,
    /// Bytes of request bodies from clients.
    pub(crate) request_bytes: u64,
    /// Bytes of response bodies to clients.
    pub(crate) reply_bytes: u64,
}

/// A network between clients and one server. Dropping it closes all connections.
pub(crate) struct Proxy {
    url: String,
    network: Arc<Network>,
    held: tokio::sync::Mutex<mpsc::UnboundedReceiver<Held>>,
    accepting: AbortHandle,
}

/// An exchange that waits in the proxy. If it is dropped without a decision, the request is lost.
pub(crate) struct Held {
    decision: oneshot::Sender<Fate>,
}

impl Held {
    /// Lets the exchange go on to this fate.
    pub(crate) fn decide(self, fate: Fate) {
        assert_ne!(fate, Fate::Hold, "it is held already");
        // This fails if the exchange is gone, and then there is nothing to decide.
        let _ = self.decision.send(fate);
    }
}

impl Proxy {
    /// A network in front of the server at `target`, with choices that follow from [`super::seed`].
    pub(crate) async fn start(target: &str, config: NetworkConfig) -> Self {
        thread_local! {
            /// Gives each network of a test other choices.
            static SEEDS: RefCell<fastrand::Rng> = RefCell::new(super::random());
        }
        let seed = SEEDS.with_borrow_mut(|seeds| seeds.u64(..));
        let proxy = Self::start_seeded(target, config, seed).await;
        // A failure prints the seed of the whole run, since that is the one that a user can set.
        proxy.network.state().printed_seed = Some(super::seed());
        proxy
    }

    /// A network whose random choices follow from `seed`.
    pub(crate) async fn start_seeded(target: &str, config: NetworkConfig, seed: u64) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("a bound socket has an address"));
        let (hold, held) = mpsc::unbounded_channel();
        let state = State {
            target: target.to_owned(),
            config,
            printed_seed: Some(seed),
            random: fastrand::Rng::with_seed(seed),
            script: VecDeque::new(),
            put_script: VecDeque::new(),
            blocked: BTreeSet::new(),
            is_cut: false,
            counts: Counts::default(),
        };
        let client = super::plain_http()
            .tcp_nodelay(true)
            .timeout(SERVER_TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build()
            .expect("the settings are valid");
        let network = Arc::new(Network { state: Mutex::new(state), client, hold });
        let accepting = tokio::spawn(accept(listener, Arc::clone(&network))).abort_handle();
        Self { url, network, held: tokio::sync::Mutex::new(held), accepting }
    }

    /// Where clients find the server.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Changes the network for later exchanges.
    pub(crate) fn set(&self, config: NetworkConfig) {
        self.network.state().config = config;
    }

    /// Draws the choices from this seed from now on, which the caller prints when the test fails.
    pub(crate) fn reseed(&self, seed: u64) {
        let mut state = self.network.state();
        state.printed_seed = None;
        state.random = fastrand::Rng::with_seed(seed);
    }

    /// Sends exchanges to another address from now on: the server was restarted there.
    pub(crate) fn retarget(&self, target: &str) {
        target.clone_into(&mut self.network.state().target);
    }

    /// Loses all requests, and the replies still on their way, until [`Proxy::heal`].
    pub(crate) fn cut(&self) {
        self.network.state().is_cut = true;
    }

    /// Ends a cut.
    pub(crate) fn heal(&self) {
        self.network.state().is_cut = false;
    }

    /// Loses all exchanges of the client that sends this `X-Client-Id`.
    pub(crate) fn block_client(&self, client: u64) {
        self.network.state().blocked.insert(client);
    }

    /// Lets a blocked client through again.
    pub(crate) fn unblock_client(&self, client: u64) {
        self.network.state().blocked.remove(&client);
    }

    /// Decides the fates of the next exchanges, in the order in which they arrive. After the last one, and for delays,
    /// the configuration decides again.
    pub(crate) fn script(&self, fates: impl IntoIterator<Item = Fate>) {
        self.network.state().script.extend(fates);
    }

    /// Like [`Proxy::script`], for the exchanges that carry a single `put`. A cluster client makes other calls too.
    pub(crate) fn script_puts(&self, fates: impl IntoIterator<Item = Fate>) {
        self.network.state().put_script.extend(fates);
    }

    /// How many fates of the script are left.
    pub(crate) fn script_left(&self) -> usize {
        self.network.state().script.len()
    }

    /// Waits for the next exchange whose fate is [`Fate::Hold`].
    pub(crate) async fn next_held(&self) -> Held {
        let mut held = self.held.lock().await;
        let next = tokio::time::timeout(HELD_TIMEOUT, held.recv()).await.expect("an exchange is held back in time");
        next.expect("the network lives as long as its handle")
    }

    /// The traffic so far.
    pub(crate) fn counts(&self) -> Counts {
        self.network.state().counts.clone()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
        if std::thread::panicking()
            && let Some(seed) = self.network.state().printed_seed
        {
            eprintln!("the network's seed was {seed}: TRAITWIRE_TEST_SEED={seed}");
        }
    }
}

/// Serves connections until it is aborted, which closes them too.
async fn accept(listener: TcpListener, network: Arc<Network>) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
        };
        // A connection that was gone before it was accepted is a loss like any other.
        let Ok((stream, _)) = accepted else { continue };
        // If this fails, the connection is only slower.
        let _ = stream.set_nodelay(true);
        let network = Arc::clone(&network);
        let service = hyper::service::service_fn(move |request| {
            let network = Arc::clone(&network);
            // In a task of its own, an exchange is not cancelled when the client hangs up.
            async move { tokio::spawn(network.exchange(request)).await.unwrap_or(Err(Lost)) }
        });
        let connection = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service);
        connections.spawn(async move {
            // The service fails on purpose: that closes the connection without a response.
            let _ = connection.await;
        });
    }
}

/// The client gets no response.
#[derive(Debug)]
struct Lost;

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("lost by the network")
    }
}

impl std::error::Error for Lost {}

struct Network {
    state: Mutex<State>,
    client: reqwest::Client,
    /// Passes the exchanges that are held back to [`Proxy::next_held`].
    hold: mpsc::UnboundedSender<Held>,
}

struct State {
    target: String,
    config: NetworkConfig,
    /// The seed that the proxy prints if the test fails. `None` if the test prints its own.
    printed_seed: Option<u64>,
    random: fastrand::Rng,
    /// The fates of the next exchanges, which override those that are drawn.
    script: VecDeque<Fate>,
    /// The same for the exchanges that carry a single `put`.
    put_script: VecDeque<Fate>,
    /// The ids of the clients whose exchanges are lost.
    blocked: BTreeSet<u64>,
    is_cut: bool,
    counts: Counts,
}

/// A request as it is forwarded. It is kept whole, since it may be sent twice.
#[derive(Clone)]
struct Message {
    client: Option<u64>,
    method: Method,
    path: String,
    headers: HeaderMap,
    body: Bytes,
}

impl Network {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing panics under this lock")
    }

    /// Carries one request to the server and its response back, with the faults that are drawn for it.
    async fn exchange(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Body>, Lost> {
        if request.headers().contains_key(header::UPGRADE) {
            // Clients fall back to HTTP, so that each exchange has a fate of its own.
            let refusal = Response::builder().status(StatusCode::NOT_IMPLEMENTED).body(Body::empty());
            return refusal.map_err(|_| Lost);
        }
        let (parts, body) = request.into_parts();
        let body = body.collect().await.map_err(|_| Lost)?.to_bytes();
        let message = Message::new(parts, body);
        let plan = self.state().begin(&message);
        let fate = if plan.fate == Fate::Hold { self.hold_back().await } else { plan.fate };

        pause(plan.request_delay).await;
        if fate == Fate::DropRequest {
            return Err(Lost);
        }
        if self.state().is_cut_off(message.client) {
            tokio::time::sleep(plan.cut_delay).await;
            return Err(Lost);
        }

        self.state().counts.delivered += 1;
        let client = message.client;
        let response = self.forward(message.clone()).await?;
        if let Some(after) = plan.copy_after {
            // The copy starts only now: if it overtook the first request, the server would refuse that one.
            tokio::spawn(Arc::clone(&self).deliver_copy(message, after));
        }

        if fate == Fate::DropReply {
            // The client learns of the loss only after the server has done the work.
            let _ = response.bytes().await;
            self.state().counts.replies_lost += 1;
            return Err(Lost);
        }
        pause(plan.reply_delay).await;
        if self.state().is_cut_off(client) {
            self.state().counts.replies_lost += 1;
            return Err(Lost);
        }
        Ok(self.reply(response))
    }

    async fn hold_back(&self) -> Fate {
        let (decision, decided) = oneshot::channel();
        // If this fails, the proxy is gone. Then nobody decides, and the request is lost.
        let _ = self.hold.send(Held { decision });
        decided.await.unwrap_or(Fate::DropRequest)
    }

    async fn deliver_copy(self: Arc<Self>, message: Message, after: Duration) {
        tokio::time::sleep(after).await;
        if self.state().is_cut_off(message.client) {
            return;
        }
        if let Ok(response) = self.forward(message).await {
            // Nobody wants this reply, but the copy counts only once the server has done the work.
            let _ = response.bytes().await;
            self.state().counts.duplicates += 1;
        }
    }

    async fn forward(&self, message: Message) -> Result<reqwest::Response, Lost> {
        let url = format!("{}{}", self.state().target, message.path);
        let request = self.client.request(message.method, url).headers(message.headers).body(message.body);
        request.send().await.map_err(|_| Lost)
    }

    /// Passes the response on as it comes.
    fn reply(self: &Arc<Self>, response: reqwest::Response) -> Response<Body> {
        let (mut parts, body) = Response::<reqwest::Body>::from(response).into_parts();
        remove_connection_headers(&mut parts.headers);
        let network = Arc::clone(self);
        let counted = body.map_frame(move |frame| {
            if let Some(data) = frame.data_ref() {
                network.state().counts.reply_bytes += data.len() as u64;
            }
            frame
        });
        Response::from_parts(parts, Body::new(counted))
    }
}

impl Message {
    fn new(parts: request::Parts, body: Bytes) -> Self {
        let id = parts.headers.get("x-client-id").and_then(|id| id.to_str().ok());
        let mut headers = parts.headers.clone();
        headers.remove(header::HOST);
        remove_connection_headers(&mut headers);
        Self {
            client: id.and_then(|id| id.parse().ok()),
            method: parts.method,
            path: parts.uri.path_and_query().map_or("/", |path| path.as_str()).to_owned(),
            headers,
            body,
        }
    }

    /// Whether it carries one `put`, by its path or as a batch of one call.
    fn is_put(&self) -> bool {
        if self.path != "/" {
            return self.path == "/put";
        }
        let batch = serde_json::from_slice::<[serde_json::Value; 1]>(&self.body);
        batch.is_ok_and(|[call]| call["method"] == "put")
    }

    /// How many calls it carries.
    fn calls(&self) -> u64 {
        // Only JSON-RPC, which is served at `/`, has batches. A batch is an array.
        if self.path != "/" {
            return 1;
        }
        match serde_json::from_slice::<Vec<IgnoredAny>>(&self.body) {
            Ok(batch) => batch.len() as u64,
            Err(_) => 1,
        }
    }
}

/// Sleeps, unless the time is zero: the shortest sleep of a timer takes a millisecond.
async fn pause(time: Duration) {
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
}

/// Removes headers that describe the connection and not the message, since the proxy has connections of its own.
fn remove_connection_headers(headers: &mut HeaderMap) {
    for name in [header::CONNECTION, header::CONTENT_LENGTH, header::TRANSFER_ENCODING] {
        headers.remove(name);
    }
}

impl State {
    /// Counts an exchange and draws what will become of it.
    fn begin(&mut self, message: &Message) -> Plan {
        self.counts.exchanges += 1;
        self.counts.calls += message.calls();
        self.counts.request_bytes += message.body.len() as u64;
        if let Some(client) = message.client {
            *self.counts.exchanges_of.entry(client).or_default() += 1;
        }
        // A scripted exchange draws too, so that a script does not change the later exchanges.
        let mut plan = self.config.draw(&mut self.random);
        if let Some(fate) = self.script.pop_front() {
            plan.fate = fate;
        }
        if message.is_put()
            && let Some(fate) = self.put_script.pop_front()
        {
            plan.fate = fate;
        }
        plan
    }

    fn is_cut_off(&self, client: Option<u64>) -> bool {
        self.is_cut || client.is_some_and(|client| self.blocked.contains(&client))
    }
}
