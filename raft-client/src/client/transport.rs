//! A transport to the leader of a cluster, for the stub of any replicated service.
//!
//! The futures of rare steps are boxed, because every call would otherwise allocate and copy room for them.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;

use futures_util::FutureExt as _;
use serde_json::value::RawValue;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use traitwire::http::header;
use traitwire::{
    Bytes, Call, CallOptions, CoalesceLimits, IDEMPOTENCY_KEY, Retry, RpcClient, RpcClientBuilder, RpcError, RpcResult,
    Transport,
};

use super::attempts::{REFUSAL_TIME, repeat_with_key, split_node_failure, within};
use super::batch::{Attempt, BATCH_CALLS_MIN};
use super::command_id::{CommandId, no_cluster};
use super::discovery::Discovery;
use super::endpoint::Endpoint;
use super::routing::{CLOSE, Route, Router, Tries};
use super::session::{OpenRequestId, Session};
use crate::COMMAND_BYTES_MAX;
use crate::replicated::call::{LoggedCall, bytes_of, read_outcome};
use crate::replicated::cluster_header::{self, CLUSTER_ID};
use crate::replicated::consistency::Consistency;
use crate::replicated::forward_header::FORWARD;
use crate::replicated::ticket_header::{self, TICKET};
use crate::rules;
use crate::services::raft::ClusterId;
use crate::services::rsm::ReplyErr;
use crate::services::rsm::input::time_for;

/// The most bytes of large commands that are under way: twice what a leader has in flight to a follower. More would
/// only wait at the leader until their attempts time out, and then be sent again.
const WINDOW_BYTES: usize = 8 << 20;

/// Smaller commands do not wait for that window. The session limits their number.
const LARGE_COMMAND_BYTES: usize = 4 << 10;

/// The most repeated attempts that are under way. They go alone, and cost a node far more than in a batch. If thousands
/// that have timed out together came back at once, none would be answered in time again.
const RETRIES_MAX: usize = 128;

/// Carries calls of a replicated service to the leader of its cluster. The generated stub makes
/// one in `CounterStub::cluster(urls)`.
///
/// It needs the URL of one node, and learns the others from that. It finds the leader, follows it, and repeats a call
/// until the deadline. Each command of a stub has a request id, so that it takes effect once, however often it is sent.
/// If a command may have taken effect, and can no longer be repeated safely, its error says [`Executed::Unknown`]. A
/// method that is called by name has no request id.
///
/// A URL may also lead to a load balancer or a tunnel. While the leader has answered at no URL, the node that receives
/// a call forwards it, with the same guarantees.
///
/// It keeps to one cluster, because another one lacks what was acknowledged before. If the URLs lead to several, calls
/// fail with `failed_precondition`, and those without a deadline wait. A node that has come to belong to another
/// cluster counts as out of reach. After a cluster was restored from a backup, its clients have to be restarted.
///
/// Many concurrent calls share one `rsm.submit_batch` or `rsm.query_batch`, unless they are large, are retries, or have
/// headers or extensions of their own. Each keeps its deadline and gets its own result. Large commands wait while
/// 8 MiB of them are under way.
///
/// A URL whose proxy refuses a call is not tried before its `Retry-After`, and such retries share a small budget. The
/// call ends early once every URL has given an answer that cannot improve, such as a login page.
///
/// A query with [`Consistency::Stale`] goes to any node, and so does a call with a stream.
///
/// ```no_run
/// use traitwire_raft_client::client::ClusterTransport;
///
/// // The stub of any replicated service accepts this client.
/// let client = ClusterTransport::new(["http://10.0.0.1:7101", "http://10.0.0.2:7101"]).into_client();
/// ```
///
/// [`Executed::Unknown`]: traitwire::Executed::Unknown
pub struct ClusterTransport {
    router: Router,
    /// A permit for each byte of [`WINDOW_BYTES`].
    window: Semaphore,
    /// A permit for each of [`RETRIES_MAX`].
    retries: Semaphore,
}

/// What becomes of a command if its server has no cluster, and so gives out no request ids.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WithoutCluster {
    /// It is called by name, and never repeated once it may have taken effect.
    Send,
    /// It is not sent. Its caller wants to repeat it, and must first give it a [`CommandId`].
    Refuse,
}

impl WithoutCluster {
    /// Whether a command that would go to `endpoint` by name stays unsent.
    fn refuses(self, endpoint: &Endpoint, sent: &Option<SentCommand>) -> bool {
        // A proxy that answers 404 for a while makes a node look like a server without a cluster.
        let has_cluster = sent.is_some() || endpoint.is_in_cluster();
        self == Self::Refuse && !has_cluster
    }
}

/// A transport that sends no command to a server without a cluster.
struct OnlyToCluster(Arc<ClusterTransport>);

/// A command with a request id, which may have been sent.
struct SentCommand {
    session: Arc<Session>,
    request_id: OpenRequestId,
    /// Whether a copy with this request id may have taken effect.
    maybe_executed: bool,
}

impl ClusterTransport {
    /// A transport that starts with the nodes at these URLs.
    ///
    /// # Panics
    /// Panics if the list of URLs is empty.
    pub fn new(urls: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self::connecting(urls, |url| Self::node_client(url).build())
    }

    /// The settings of the client that [`ClusterTransport::new`] makes for the node at a URL.
    pub fn node_client(url: &str) -> RpcClientBuilder {
        let limits = CoalesceLimits::default().min_batch_calls(BATCH_CALLS_MIN);
        // The transport decides itself which node to call again.
        RpcClient::builder(url).retry(Retry::only_declared()).coalesce(limits).websockets(1)
    }

    /// A transport that starts with the nodes at these URLs, and learns of the other members from them. `connect` makes
    /// the client for each URL, given or learned, so it can add settings such as a token.
    ///
    /// # Panics
    /// Panics if the list of URLs is empty.
    pub fn connecting(
        urls: impl IntoIterator<Item = impl Into<String>>,
        connect: impl Fn(&str) -> RpcClient + Send + Sync + 'static,
    ) -> Self {
        let urls = urls.into_iter().map(Into::into);
        Self::discovering(Discovery::with_urls(urls, Box::new(connect)))
    }

    /// A transport that calls the nodes through these clients. It learns of no others.
    ///
    /// # Panics
    /// Panics if the list of clients is empty.
    pub fn with_clients(clients: impl IntoIterator<Item = RpcClient>) -> Self {
        Self::discovering(Discovery::with_clients(clients))
    }

    fn discovering(discovery: Discovery) -> Self {
        Self {
            router: Router::new(discovery),
            window: Semaphore::new(WINDOW_BYTES),
            retries: Semaphore::new(RETRIES_MAX),
        }
    }

    /// Binds a client to a cluster: nodes of other clusters refuse its calls.
    pub fn in_cluster(client: RpcClientBuilder, cluster_id: ClusterId) -> RpcClientBuilder {
        client.header(CLUSTER_ID.clone(), cluster_header::value(cluster_id))
    }

    /// Asks the nodes for their cluster. `None` if no node reports one.
    ///
    /// # Errors
    /// If they belong to several.
    pub async fn cluster_id(&self) -> RpcResult<Option<ClusterId>> {
        self.router.cluster_id().await
    }

    /// A client whose calls go through this transport.
    pub fn into_client(self) -> RpcClient {
        client_of(Arc::new(self))
    }

    /// Two clients that share this transport. The second is that of [`ClusterTransport::into_client`]. The first
    /// differs only if the server has no cluster: it then fails each command unsent, which `is_no_cluster` recognizes.
    /// So a caller can add a `CommandId` where that is needed, and commands for a cluster stay as they are.
    #[doc(hidden)]
    pub fn into_clients(self) -> (RpcClient, RpcClient) {
        let transport = Arc::new(self);
        (client_of(Arc::new(OnlyToCluster(transport.clone()))), client_of(transport))
    }

    /// The URLs of the nodes that the transport knows.
    pub fn urls(&self) -> Vec<String> {
        self.router.urls()
    }

    /// Sends a stale query or the call of a stream to any node, and every other call to the leader.
    async fn carry(&self, mut call: Call, without_cluster: WithoutCluster) -> RpcResult<Bytes> {
        // A call that is passed on may come from a client of another cluster.
        call.remove_header(&CLUSTER_ID);
        call.remove_header(&TICKET);
        call.remove_header(&FORWARD);
        let is_stale = call.is_read_only() && Consistency::from_headers(&call.headers)? == Consistency::Stale;
        if is_stale || call.wants_stream() {
            return Box::pin(self.ask_any_node(call)).await;
        }
        // The headers and extensions to pass on to the node, or `None` if the call has none.
        let options = CallOptions::from_call(&call).map(Box::new);
        // This is the call in the form of the log. A method without a descriptor is never sent in that form, so its
        // name stays empty, and only the size matters.
        let logged = LoggedCall::write(call.descriptor.map_or("", |method| method.name), &call.arguments)?;
        let bytes = logged.get().len();
        // The server removes a command id, so that does not count.
        if bytes > COMMAND_BYTES_MAX && bytes - CommandId::bytes_in(&call.arguments) > COMMAND_BYTES_MAX {
            // A server would refuse this body as if it were short of room just now, and the call would be repeated.
            let message = format!("the call has {bytes} bytes; the limit is {COMMAND_BYTES_MAX}");
            return Err(RpcError::invalid_argument(message));
        }
        if call.is_read_only() {
            return self.query(&call, options.as_deref(), &logged).await;
        }
        let is_large = bytes >= LARGE_COMMAND_BYTES;
        // A large command holds its share of `WINDOW_BYTES` until it returns.
        let _room = if is_large { Some(Box::pin(self.room(bytes, call.deadline)).await?) } else { None };
        // Most calls have no options, and so need no look at their headers.
        let has_key = options.is_some() && call.headers.contains_key(&IDEMPOTENCY_KEY);
        // With an idempotency key, a command can be repeated even where `submit` gives up with an unknown outcome.
        if has_key && call.descriptor.is_some() {
            let submit = || self.submit(&call, options.as_deref(), &logged, without_cluster);
            return Box::pin(repeat_with_key(call.deadline, submit)).await;
        }
        self.submit(&call, options.as_deref(), &logged, without_cluster).await
    }

    /// Sends a query to the leader, and repeats it until there is an answer or the deadline has passed.
    async fn query(&self, call: &Call, options: Option<&CallOptions>, logged: &RawValue) -> RpcResult<Bytes> {
        let mut tries = Tries::default();
        loop {
            // This waits until the given URLs are known to lead to one cluster, which is usually so already.
            self.router.settle(call.deadline).await?;
            // Only retries take a permit, which limits how many of them are under way.
            let permit = if tries.is_first() { None } else { self.retry_permit(call.deadline).await };
            let (endpoint, route) = self.router.route(call, options, &mut tries);
            let batcher = may_batch(options, &tries).then_some(&endpoint.queries);
            // The outer error is that of the node, and leads to another attempt. The inner result is that of the query.
            let asked = pin!(async {
                match route {
                    Route::Wrapped(stub) => match (Attempt { stub, batcher }).ask(logged).await {
                        Ok(answer) => Ok(Ok(answer)),
                        // This is the query's own error, which another attempt would get as well.
                        Err(ReplyErr::Failed(error)) => Ok(Err(error)),
                        Err(error) => Err(error),
                    },
                    Route::ByName(client) => Box::pin(forward(&client, call)).await,
                }
            });
            match self.router.call(&endpoint, &mut tries, call.deadline, asked).await {
                Ok(outcome) => return outcome,
                Err(error) => {
                    drop(permit);
                    // `reason` picks the error to report. `pause` fails with it if it is permanent, or if the time is
                    // up.
                    let error = tries.reason(error, call.deadline);
                    tries.pause(error.into(), call.deadline).await?;
                }
            }
        }
    }

    /// Asks one node after another, in random order, until one answers.
    async fn ask_any_node(&self, mut call: Call) -> RpcResult<Bytes> {
        let mut tries = Tries::default();
        loop {
            // This waits until the given URLs are known to lead to one cluster.
            self.router.settle(call.deadline).await?;
            let endpoint = self.router.any(&tries);
            // A temporary failure of the node becomes the outer error, and only that leads to another attempt.
            let asked = pin!(endpoint.forward(call.clone()).map(split_node_failure));
            match self.router.call(&endpoint, &mut tries, call.deadline, asked).await {
                Ok(outcome) => return outcome,
                Err(error) => tries.pause(error.for_cluster().into(), call.deadline).await?,
            }
            if endpoint.may_be_balancer() {
                // On a new connection, the load balancer can pick another node.
                call.set_header(header::CONNECTION, CLOSE.clone());
            }
        }
    }

    /// Sends a command to the leader, and repeats it with the same request id until there is an answer. It gives up
    /// at the deadline, or when another copy could take effect a second time.
    async fn submit(
        &self,
        call: &Call,
        options: Option<&CallOptions>,
        logged: &RawValue,
        without_cluster: WithoutCluster,
    ) -> RpcResult<Bytes> {
        let mut tries = Tries::with_more_time(time_for(logged.get().len()));
        // Once an attempt has taken a request id, this holds it, and whether a copy may have taken effect.
        let mut sent: Option<SentCommand> = None;
        loop {
            // `settle` waits until the given URLs are known to lead to one cluster. Its error says "not executed",
            // which is wrong once a copy may have taken effect.
            if !may_be_executed(&sent) {
                self.router.settle(call.deadline).await?;
            }
            // Permits limit how many retries are under way. A command without a request id takes none: to get an id, it
            // may have to wait for older commands, and those need permits to finish.
            let mut permit = None;
            if let Some(sent) = &mut sent {
                permit = self.retry_permit(call.deadline).await;
                sent.request_id.refresh();
            }
            let (endpoint, route) = self.router.route(call, options, &mut tries);
            // The inner result is that of the method. The outer error says that the node has given none.
            let replied = match route {
                Route::Wrapped(stub) => {
                    let attempt = Attempt { stub, batcher: may_batch(options, &tries).then_some(&endpoint.commands) };
                    self.submit_with_request_id(&endpoint, attempt, logged, &mut sent, &mut tries, call).await
                }
                // A node may forward a copy without its request id, so it must be the only one that may take effect.
                Route::ByName(_) if may_be_executed(&sent) => {
                    return Err(uncertain("its leader is out of reach"));
                }
                Route::ByName(_) if without_cluster.refuses(&endpoint, &sent) => return Err(no_cluster()),
                Route::ByName(mut client) => {
                    // If an earlier attempt has taken a request id, this copy carries it in a header.
                    if let Some(sent) = &sent {
                        client = client.with(ticket_header::write(*sent.request_id));
                    }
                    let mut forwarded = Box::pin(forward(&client, call));
                    match self.router.call(&endpoint, &mut tries, call.deadline, forwarded.as_mut()).await {
                        // For the same reason, no copy may follow one that may have taken effect.
                        Err(error) if error.may_be_submitted() => {
                            return Err(RpcError::from(tries.reason(error, call.deadline)).maybe_executed());
                        }
                        replied => replied,
                    }
                }
            };
            drop(permit);
            let error = match replied {
                Ok(outcome) => return outcome,
                // A refusal of this copy says nothing about an earlier one.
                Err(ReplyErr::Failed(error)) if may_be_executed(&sent) => return Err(error.maybe_executed()),
                Err(ReplyErr::Failed(error)) => return Err(error),
                Err(error) => error,
            };
            // The request id has ended with its session, so the next attempt needs a new one.
            if error == ReplyErr::NoSession
                && let Some(ended) = sent.take()
            {
                self.router.sessions.forget_if(|session| Arc::ptr_eq(session, &ended.session));
                if ended.maybe_executed {
                    return Err(uncertain("its session has ended"));
                }
                // A new session usually helps, but not if the servers forget each one.
                tries.go_on_at_once(self.router.len());
            }
            let is_crowded_out = error == ReplyErr::TooManyUnanswered;
            // `reason` picks the error to report. `pause` fails with it if it is permanent, or if the time is up.
            let error = RpcError::from(tries.reason(error, call.deadline));
            let error = if may_be_executed(&sent) { error.maybe_executed() } else { error };
            match &sent {
                // The wait replaces the pause, which would hold up all younger commands of the session.
                Some(sent) if is_crowded_out && sent.request_id.has_older() => {
                    Box::pin(wait_for_older(&sent.request_id, error, call.deadline)).await?;
                }
                Some(_) | None => tries.pause(error, call.deadline).await?,
            }
        }
    }

    /// Waits until fewer than [`RETRIES_MAX`] repeated attempts are under way. Returns `None` at the deadline. The
    /// attempt then goes ahead without a permit, and fails by itself.
    async fn retry_permit(&self, deadline: Option<Instant>) -> Option<SemaphorePermit<'_>> {
        let acquire = || async { Ok::<_, RpcError>(self.retries.acquire().await.ok()) };
        Box::pin(within(deadline, acquire())).await.ok()?
    }

    /// Waits until the window has room for a large command.
    async fn room(&self, bytes: usize, deadline: Option<Instant>) -> RpcResult<SemaphorePermit<'_>> {
        let room = async { Ok(self.window.acquire_many(bytes as u32).await.expect("the semaphore is never closed")) };
        within(deadline, room).await.map_err(|_: RpcError| {
            RpcError::deadline_exceeded("the command was not sent in time: earlier large commands are still under way")
                .not_executed()
        })
    }

    /// One attempt of a command with a request id. Opens a session if there is none.
    ///
    /// The first attempt stores the request id in `sent`, where later ones find it, and each notes there whether it may
    /// have taken effect. The inner result is that of the method; the outer error says that the node has given none.
    async fn submit_with_request_id(
        &self,
        endpoint: &Arc<Endpoint>,
        attempt: Attempt<'_>,
        logged: &RawValue,
        sent: &mut Option<SentCommand>,
        tries: &mut Tries,
        call: &Call,
    ) -> Result<RpcResult<Bytes>, ReplyErr> {
        let deadline = call.deadline;
        let command = match sent {
            Some(command) => command,
            None => {
                // The session and the request id are usually at hand. Only otherwise does this wait, in a boxed future.
                let session = match self.router.sessions.get() {
                    Some(session) => session,
                    None => Box::pin(self.router.session(endpoint, &attempt.stub, tries, deadline)).await?,
                };
                let request_id = match session.try_ticket() {
                    Some(request_id) => request_id,
                    None => {
                        let request_id = async { Ok::<_, RpcError>(session.ticket().await) };
                        Box::pin(within(deadline, request_id)).await.map_err(RpcError::not_executed)?
                    }
                };
                sent.insert(SentCommand { session, request_id, maybe_executed: false })
            }
        };
        let request_id =
            rules::request_id_of_copy(*command.request_id, || command.session.try_ticket().as_deref().copied());
        let replied = {
            let asked = pin!(attempt.submit(request_id, logged, &mut command.maybe_executed));
            self.router.call(endpoint, tries, deadline, asked).await.map(read_outcome)
        };
        if let Err(error) = &replied {
            command.maybe_executed |= error.may_be_submitted();
        }
        Ok(replied?.map_err(|own| own.settled_if(call.headers.contains_key(&IDEMPOTENCY_KEY))))
    }
}

fn client_of(transport: Arc<dyn Transport>) -> RpcClient {
    // The transport repeats calls itself.
    RpcClient::with_transport(transport).retry(Retry::only_declared()).build()
}

/// Waits until a command for whose reply the session had no room may be sent again. Fails with `refusal` if that leaves
/// too little time, because an attempt that the deadline cuts short has an unknown outcome.
async fn wait_for_older(request_id: &OpenRequestId, refusal: RpcError, deadline: Option<Instant>) -> RpcResult<()> {
    let Some(deadline) = deadline else {
        request_id.wait_for_older().await;
        return Ok(());
    };
    let time = deadline.saturating_duration_since(Instant::now() + REFUSAL_TIME);
    if time.is_zero() {
        return Err(refusal);
    }
    tokio::time::timeout(time, request_id.wait_for_older()).await.map_err(|_| refusal)
}

/// Whether an attempt may share a batch. One with `options` may not, because a batch cannot carry its headers.
fn may_batch(options: Option<&CallOptions>, tries: &Tries) -> bool {
    options.is_none() && tries.may_batch()
}

/// Whether a copy of the command may have taken effect.
fn may_be_executed(sent: &Option<SentCommand>) -> bool {
    sent.as_ref().is_some_and(|command| command.maybe_executed)
}

/// The error of a command that may have taken effect and must not be sent again.
fn uncertain(why: &str) -> RpcError {
    RpcError::unavailable(format!("the command may have taken effect, and cannot be repeated: {why}")).maybe_executed()
}

/// Calls the service itself. The outer error is that of a node that cannot answer at the moment.
async fn forward(client: &RpcClient, call: &Call) -> Result<RpcResult<Bytes>, ReplyErr> {
    let arguments: &RawValue = serde_json::from_slice(&call.arguments)
        .map_err(|error| ReplyErr::Invalid(format!("the arguments are not JSON: {error}")))?;
    match split_node_failure(client.try_call::<_, Box<RawValue>>(&call.method, arguments).await.map(bytes_of)) {
        // The session of the request id in the header has ended. By name, that arrives as a general error.
        Err(error) if ticket_header::is_refused(&error) => Err(ReplyErr::NoSession),
        replied => replied,
    }
}

#[traitwire::async_trait]
impl Transport for ClusterTransport {
    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        self.carry(call, WithoutCluster::Send).await
    }

    fn keeps_deadlines(&self) -> bool {
        true
    }
}

#[traitwire::async_trait]
impl Transport for OnlyToCluster {
    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        self.0.carry(call, WithoutCluster::Refuse).await
    }

    fn keeps_deadlines(&self) -> bool {
        true
    }
}

impl fmt::Debug for ClusterTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterTransport").field("urls", &self.urls()).finish_non_exhaustive()
    }
}
