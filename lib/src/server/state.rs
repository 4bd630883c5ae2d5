//! What all requests to a server share: the handler, the limits and their budgets, and the documents.

pub(super) mod busy;
mod callers;
mod calls;
#[cfg(feature = "grpc")]
mod grpc;
mod memory;
mod mount;
pub(super) mod positional;
mod replies;
mod strangers;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use axum::body::Body;
use http::{Extensions, HeaderMap, HeaderName, HeaderValue, Response};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use traitwire_schema::{MethodDescriptor, Parameters, ServiceDescriptor};

use self::busy::BusyCalls;
pub(super) use self::callers::StreamPermit;
use self::callers::{Callers, Quota};
#[cfg(feature = "grpc")]
pub(super) use self::calls::LARGE_ARGUMENTS_BYTES;
pub(super) use self::calls::ServerCall;
use self::calls::decoding_threads;
pub(super) use self::mount::Mount;
use self::positional::PositionalArguments;
pub(super) use self::replies::reply_too_large;
use self::strangers::{AddressCheck, CredentialsCheck};
use super::admission::access::Access;
use super::admission::bodies::Bodies;
use super::admission::limits::Limits;
use super::pages::documents::{DocumentInfo, Documents};
use super::pages::health::HealthChecks;
use super::pages::load::Load;
use super::pages::metrics::{Metrics, Registry};
use super::pages::unread::UnreadPages;
use super::sockets::table::Connections;
use crate::dispatch::Server;
use crate::error::{RpcError, RpcResult};
use crate::handler::Handler;
use crate::layer::Layer;
use crate::log::LogThrottle;
use crate::memory::{Memory, Shortage};

/// The largest number of permits that a semaphore can have on any platform. Tokio keeps three bits for itself.
const PERMITS_MAX: usize = u32::MAX as usize >> 3;

/// How often a server without room looks for a connection to close. That takes time for each connection.
const SEARCH_INTERVAL: Duration = Duration::from_millis(10);

/// The state of a server. It is cheap to clone.
#[derive(Clone)]
pub(super) struct ServerState {
    shared: Arc<Shared>,
    /// Whether this answers health checks and `/metrics` only.
    only_monitoring: bool,
    mount: Mount,
    /// What the caller of this connection may take. `None` if it may take everything.
    quota: Option<Arc<Quota>>,
    /// Whether the caller of this connection may use what is reserved for peers.
    may_be_peer: bool,
    /// Set once a call of this connection has succeeded. `None` if an application owns the connection.
    has_succeeded: Option<Arc<AtomicBool>>,
}

/// The endpoints for `GET` that a user adds, by path.
pub(super) type Endpoints = HashMap<String, Box<dyn Fn(&UnreadPages) -> RpcResult<Response<Body>> + Send + Sync>>;

struct Shared {
    handler: Handler,
    limits: Limits,
    /// One permit for each call that is under way.
    calls: Arc<Semaphore>,
    peer_calls: Arc<Semaphore>,
    /// One permit for each open stream.
    streams: Arc<Semaphore>,
    client_streams: Arc<Semaphore>,
    #[cfg(feature = "grpc")]
    grpc: grpc::Shared,
    memory: Arc<Memory>,
    peer_memory: Arc<Memory>,
    shortage: Option<Shortage>,
    bodies: Bodies,
    peer_bodies: Bodies,
    /// Allows the streams that wait for room one search for a stalled connection in each [`SEARCH_INTERVAL`].
    stall_searches: LogThrottle,
    callers: Callers,
    busy: Arc<BusyCalls>,
    /// One permit for each long batch that is at work.
    long_batches: Arc<Semaphore>,
    /// One permit for each thread that decodes large arguments.
    decoding_threads: Arc<Semaphore>,
    peer_decoding_threads: Arc<Semaphore>,
    /// How many requests have arrived.
    requests: AtomicU64,
    since: Instant,
    /// When the last large reply was made, in milliseconds after `since` plus one; 0 if there was none.
    large_reply_ms: AtomicU64,
    connections: Arc<Connections>,
    access: Access,
    credentials_check: Option<CredentialsCheck>,
    address_check: Option<AddressCheck>,
    request_checks: Vec<RequestCheck>,
    own_header: Option<OwnHeader>,
    peer_prefixes: Vec<String>,
    peer_check: Option<PeerCheck>,
    is_shutting_down: AtomicBool,
    shutdown_begun: Notify,
    documents: Arc<Documents>,
    positional: PositionalArguments,
    endpoints: Endpoints,
    unread_pages: UnreadPages,
    health: Arc<HealthChecks>,
    metrics: Option<Metrics>,
}

/// Accepts or refuses a request by its headers.
pub(super) type RequestCheck = Box<dyn Fn(&HeaderMap) -> RpcResult<()> + Send + Sync>;

/// The header with which a server identifies itself, and what returns its current value.
pub(super) type OwnHeader = (HeaderName, Box<dyn Fn() -> Option<HeaderValue> + Send + Sync>);

/// Decides by the extensions of a connection whether it belongs to a peer.
pub(super) type PeerCheck = Box<dyn Fn(&Extensions) -> bool + Send + Sync>;

/// What a server is made of.
pub(super) struct ServerParts {
    pub(super) server: Arc<dyn Server>,
    pub(super) layers: Vec<Arc<dyn Layer>>,
    pub(super) limits: Limits,
    pub(super) shortage: Option<Shortage>,
    pub(super) endpoints: Endpoints,
    pub(super) health: HealthChecks,
    pub(super) access: Access,
    pub(super) credentials_check: Option<CredentialsCheck>,
    pub(super) address_check: Option<AddressCheck>,
    pub(super) request_checks: Vec<RequestCheck>,
    pub(super) own_header: Option<OwnHeader>,
    /// The prefixes of the methods that are reserved for peers.
    pub(super) peer_prefixes: Vec<String>,
    pub(super) peer_check: Option<PeerCheck>,
    /// What the documents say about the server.
    pub(super) document_info: DocumentInfo,
    pub(super) has_opt_in_tools: bool,
    /// The metrics of the application, if `/metrics` is served.
    pub(super) metrics: Option<Registry>,
}

/// How many cores long work may take. It leaves one to quick calls.
fn spare_cores() -> usize {
    std::thread::available_parallelism().map_or(1, |cores| cores.get().saturating_sub(1).max(1))
}

/// The error of calls that arrive during a shutdown.
pub(super) fn shutting_down() -> RpcError {
    RpcError::unavailable("the server is shutting down").not_executed()
}

impl ServerState {
    pub(super) fn new(parts: ServerParts) -> Self {
        let ServerParts { server, layers, mut limits, .. } = parts;
        limits.concurrent_calls = limits.concurrent_calls.min(PERMITS_MAX);
        limits.concurrent_peer_calls = limits.concurrent_peer_calls.min(PERMITS_MAX);
        limits.bound_timeouts();
        let handler = Handler::new(server, layers);
        let health = Arc::new(parts.health);
        let services = handler.services();
        let memory = Memory::for_clients(&limits, parts.shortage);
        Self {
            only_monitoring: false,
            mount: Mount::Whole,
            quota: None,
            may_be_peer: true,
            has_succeeded: None,
            shared: Arc::new(Shared {
                documents: Arc::new(Documents::new(&services, parts.document_info, parts.has_opt_in_tools)),
                metrics: parts.metrics.map(|registry| Metrics::new(registry, &services)),
                #[cfg(feature = "grpc")]
                grpc: grpc::Shared::new(&services, &health, &limits, parts.shortage),
                client_streams: Arc::new(Semaphore::new(limits.client_streams.min(PERMITS_MAX))),
                handler,
                calls: Arc::new(Semaphore::new(limits.concurrent_calls)),
                peer_calls: Arc::new(Semaphore::new(limits.concurrent_peer_calls)),
                streams: Arc::new(Semaphore::new(limits.streams.min(PERMITS_MAX))),
                peer_memory: Arc::new(Memory::for_peers(&limits, &memory)),
                memory: Arc::new(memory),
                shortage: parts.shortage,
                bodies: Bodies::default(),
                peer_bodies: Bodies::default(),
                stall_searches: LogThrottle::new(SEARCH_INTERVAL),
                callers: Callers::default(),
                busy: Arc::default(),
                long_batches: Arc::new(Semaphore::new(spare_cores())),
                decoding_threads: Arc::new(Semaphore::new(decoding_threads(&limits, spare_cores()))),
                peer_decoding_threads: Arc::new(Semaphore::new(decoding_threads(&limits, spare_cores()))),
                requests: AtomicU64::new(0),
                since: Instant::now(),
                large_reply_ms: AtomicU64::new(0),
                connections: Connections::new(),
                access: parts.access,
                credentials_check: parts.credentials_check,
                address_check: parts.address_check,
                request_checks: parts.request_checks,
                own_header: parts.own_header,
                peer_prefixes: parts.peer_prefixes,
                peer_check: parts.peer_check,
                is_shutting_down: AtomicBool::new(false),
                shutdown_begun: Notify::new(),
                positional: PositionalArguments::default(),
                endpoints: parts.endpoints,
                unread_pages: UnreadPages::new(),
                health,
                limits,
            }),
        }
    }

    /// The same server, for monitoring only.
    pub(super) fn for_monitoring(&self) -> Self {
        Self { only_monitoring: true, ..self.clone() }
    }

    /// The same server, for requests that reach it in this way.
    pub(super) fn mounted(&self, mount: Mount) -> Self {
        Self { mount, ..self.clone() }
    }

    pub(super) fn mount(&self) -> Mount {
        self.mount
    }

    /// Whether only health checks and `/metrics` are answered.
    pub(super) fn is_only_monitoring(&self) -> bool {
        self.only_monitoring
    }

    pub(super) fn limits(&self) -> &Limits {
        &self.shared.limits
    }

    /// What gives the calls of a request tasks of their own after a busy one. `None` if they must share a task.
    pub(super) fn busy(&self, is_peer: bool) -> Option<Arc<BusyCalls>> {
        // The calls of a peer must begin in their order, which separate tasks would not keep.
        if is_peer {
            return None;
        }
        self.shared.busy.if_useful()
    }

    pub(super) fn access(&self) -> &Access {
        &self.shared.access
    }

    /// Applies the checks of [`HttpServer::check_requests`](super::HttpServer::check_requests).
    pub(super) fn check_request(&self, headers: &HeaderMap) -> RpcResult<()> {
        self.shared.request_checks.iter().try_for_each(|check| check(headers))
    }

    /// Adds the header of [`HttpServer::identify_with`](super::HttpServer::identify_with), except on the listener for
    /// monitoring, which strangers reach.
    pub(super) fn identify(&self, headers: &mut HeaderMap) {
        if let Some((name, value)) = &self.shared.own_header
            && !self.only_monitoring
            && let Some(value) = value()
        {
            headers.insert(name, value);
        }
    }

    pub(super) fn connections(&self) -> &Arc<Connections> {
        &self.shared.connections
    }

    pub(super) fn health(&self) -> &HealthChecks {
        &self.shared.health
    }

    pub(super) fn documents(&self) -> &Arc<Documents> {
        &self.shared.documents
    }

    /// The response of the endpoint at `path`; `None` if there is none.
    pub(super) fn endpoint(&self, path: &str) -> Option<RpcResult<Response<Body>>> {
        self.shared.endpoints.get(path).map(|respond| respond(&self.shared.unread_pages))
    }

    /// The paths of the health checks, the metrics and the endpoints, without a slash at their beginning.
    pub(super) fn page_paths(&self) -> BTreeSet<String> {
        let mut paths: BTreeSet<String> = self.shared.endpoints.keys().cloned().collect();
        paths.extend(HealthChecks::PATHS.map(str::to_owned));
        if self.shared.metrics.is_some() {
            paths.insert("metrics".to_owned());
        }
        paths
    }

    pub(super) fn services(&self) -> Vec<&'static ServiceDescriptor> {
        self.shared.handler.services()
    }

    /// The descriptor of a method.
    pub(super) fn method(&self, name: &str) -> Option<&'static MethodDescriptor> {
        self.shared.handler.method(name)
    }

    /// The response to `GET /metrics` with these headers; `None` if the server has no metrics.
    pub(super) fn metrics(&self, headers: &HeaderMap) -> Option<RpcResult<Response<Body>>> {
        let Shared { metrics, connections, memory, unread_pages, .. } = &*self.shared;
        let load = Load {
            connections: connections.len(),
            streams: self.open_streams(),
            unread_reply_bytes: memory.replies.used(),
        };
        metrics.as_ref().map(|metrics| metrics.response(headers, &load, unread_pages))
    }

    fn open_streams(&self) -> usize {
        self.limits().streams.min(PERMITS_MAX).saturating_sub(self.shared.streams.available_permits())
    }

    /// Whether null can be the message of a method, or the value of its only parameter: the method has one parameter,
    /// or its message is not an object, or the method is not known.
    pub(super) fn accepts_null(&self, method: Option<&'static MethodDescriptor>) -> bool {
        let Some(method) = method else { return true };
        match method.parameters {
            Parameters::Fields(names) => names.len() == 1,
            // Only a message that is an object has fields.
            Parameters::Message => self.shared.positional.fields(method).is_none(),
        }
    }

    /// Whether any methods are reserved for peers, and this caller may be one. If not, it is a caller like any other.
    pub(super) fn reserves_for_peers(&self) -> bool {
        self.may_be_peer && !self.shared.peer_prefixes.is_empty()
    }

    /// Whether a method is reserved for peers, and this caller may be one.
    pub(super) fn is_for_peers(&self, name: &str) -> bool {
        self.may_be_peer && self.shared.peer_prefixes.iter().any(|prefix| name.starts_with(prefix))
    }

    /// Waits until a batch that has done much work may do more. The permit must not be held while the batch waits for
    /// anything else.
    pub(super) async fn long_batch_permit(&self) -> Option<OwnedSemaphorePermit> {
        // The semaphore is never closed.
        Arc::clone(&self.shared.long_batches).acquire_owned().await.ok()
    }

    /// Counts a request, or a message on a WebSocket.
    pub(super) fn on_request(&self) {
        self.shared.requests.fetch_add(1, Ordering::Relaxed);
    }

    /// How many requests have arrived.
    pub(super) fn requests(&self) -> u64 {
        self.shared.requests.load(Ordering::Relaxed)
    }

    /// Refuses calls from now on.
    pub(super) fn begin_shutdown(&self) {
        self.shared.is_shutting_down.store(true, Ordering::SeqCst);
        self.shared.shutdown_begun.notify_waiters();
    }

    /// Whether calls are refused.
    pub(super) fn is_shutting_down(&self) -> bool {
        self.shared.is_shutting_down.load(Ordering::SeqCst)
    }

    /// Waits until calls are refused.
    pub(super) async fn shutdown_begun(&self) {
        // This comes before the check, or a wake-up could be lost.
        let begun = self.shared.shutdown_begun.notified();
        if !self.is_shutting_down() {
            begun.await;
        }
    }

    /// Waits until no call is under way, without a time limit. Call `begin_shutdown` first, so that no new ones begin.
    pub(super) async fn calls_ended(&self) {
        let Limits { concurrent_calls, concurrent_peer_calls, .. } = self.shared.limits;
        let permits = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        // Each call holds a permit, so all are free only after the last call. The semaphores are never closed.
        let _all = self.shared.calls.acquire_many(permits(concurrent_calls)).await;
        let _all_of_peers = self.shared.peer_calls.acquire_many(permits(concurrent_peer_calls)).await;
    }

    /// Waits for `finished`, at most for `shutdown_timeout`. Logs a warning if that passes first.
    pub(super) async fn finish(&self, finished: impl Future<Output = ()>) {
        let timeout = self.limits().shutdown_timeout;
        if tokio::time::timeout(timeout, finished).await.is_err() {
            tracing::warn!("calls were still under way {timeout:?} after the shutdown began; they are abandoned");
        }
    }
}
