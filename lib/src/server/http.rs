//! The server that a user starts: its settings, its start and its shutdown.

use std::fmt;
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use http::{Extensions, HeaderMap, HeaderName, HeaderValue, StatusCode};
use serde::Serialize;
use tokio::net::TcpListener;

use super::accept::accept_connections;
use super::admission::access::Access;
use super::admission::address::{AllowedHost, AllowedOrigin};
use super::admission::limits::Limits;
use super::pages::documents::DocumentInfo;
use super::pages::health::{HealthChecks, Probe};
use super::pages::unread::UnreadPages;
use super::response::json;
use super::service::HttpService;
use super::sockets::listener::Listener;
use super::sockets::pool::Pool;
use super::state::{Endpoints, ServerParts, ServerState};
use crate::dispatch::Server;
use crate::error::{RpcError, RpcResult};
use crate::layer::Layer;

/// Serves `server` on `listener` until `shutdown` completes, and then finishes the calls that are under way.
///
/// [`HttpServer`] does the same with other settings.
pub async fn serve(
    listener: impl Listener,
    server: impl Server + 'static,
    shutdown: impl Future<Output = ()>,
) -> io::Result<()> {
    HttpServer::new(server).serve(listener, shutdown).await
}

/// An HTTP server with its settings: limits, layers, health checks, and which web pages may use it.
///
/// ```
/// use traitwire::{HttpServer, Limits, Probe, RpcResult};
///
/// #[traitwire::service]
/// trait Clock: Send + Sync {
///     #[rpc(read_only)]
///     async fn now(&self) -> RpcResult<u64>;
/// }
///
/// struct Fixed;
///
/// #[traitwire::service]
/// impl Clock for Fixed {
///     async fn now(&self) -> RpcResult<u64> {
///         Ok(12)
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> std::io::Result<()> {
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
/// let server = HttpServer::new(ClockServer::new(Fixed))
///     .limits(Limits::default().connections(500))
///     .health_check(Probe::Ready, "clock", || Ok(()))
///     .json_endpoint("version", || env!("CARGO_PKG_VERSION"));
/// // An application would wait for Ctrl-C here. This example stops at once.
/// server.serve(listener, async {}).await
/// # }
/// ```
///
/// The server panics when it starts if two of its services claim the same wire name or the same name of a tool.
///
/// A handler runs on the task of its connection, and the calls of a batch share one task. Use
/// [`spawn_blocking`](tokio::task::spawn_blocking) for long computations.
pub struct HttpServer {
    parts: ServerParts,
    /// See [`HttpServer::monitoring_on`].
    monitoring: Option<TcpListener>,
    threads: usize,
}

impl HttpServer {
    /// A server with the default limits and without layers.
    pub fn new(server: impl Server + 'static) -> Self {
        Self {
            parts: ServerParts {
                server: Arc::new(server),
                layers: Vec::new(),
                limits: Limits::default(),
                shortage: None,
                endpoints: Endpoints::new(),
                health: HealthChecks::default(),
                access: Access::default(),
                credentials_check: None,
                address_check: None,
                request_checks: Vec::new(),
                own_header: None,
                peer_prefixes: Vec::new(),
                peer_check: None,
                document_info: DocumentInfo::default(),
                has_opt_in_tools: false,
                metrics: None,
            },
            monitoring: None,
            threads: 0,
        }
    }

    /// Puts a layer around every call, inside the layers that were added before.
    #[must_use]
    pub fn layer(mut self, layer: impl Layer + 'static) -> Self {
        self.parts.layers.push(Arc::new(layer));
        self
    }

    /// Puts a layer around every call, outside the layers that were added before.
    #[must_use]
    pub fn outer_layer(mut self, layer: impl Layer + 'static) -> Self {
        self.parts.layers.insert(0, Arc::new(layer));
        self
    }

    /// Sets the limits.
    #[must_use]
    pub fn limits(mut self, limits: Limits) -> Self {
        self.parts.limits = limits;
        self
    }

    /// Holds far fewer large requests, replies and streams while `is_short` says that the process is short of memory.
    #[doc(hidden)]
    #[must_use]
    pub fn shrink_while(mut self, is_short: fn() -> bool) -> Self {
        self.parts.shortage = Some(is_short);
        self
    }

    /// Changes some of the limits that were set so far.
    #[doc(hidden)]
    #[must_use]
    pub fn change_limits(mut self, change: impl FnOnce(Limits) -> Limits) -> Self {
        self.parts.limits = change(self.parts.limits);
        self
    }

    /// Lets [`HttpServer::serve`] run connections on up to 256 threads of its own. Its runtime then only accepts them,
    /// and keeps the WebSockets of [peers](HttpServer::reserve_for_peers). The default is 0: all stay there.
    ///
    /// Each connection stays on one thread, and the limits cover all threads together. Tasks that a handler spawns run
    /// on its thread, and end when the server stops.
    #[must_use]
    pub fn threads(mut self, threads: usize) -> Self {
        self.threads = threads;
        self
    }

    /// Answers `GET /{path}` with the current result of `value` as JSON, such as a status. If the value cannot be sent
    /// as JSON, the answer is an `internal` error.
    #[must_use]
    pub fn json_endpoint<T: Serialize>(
        mut self,
        path: impl Into<String>,
        value: impl Fn() -> T + Send + Sync + 'static,
    ) -> Self {
        let path = relative(path);
        let respond = {
            let path = path.clone();
            move |unread: &UnreadPages| {
                let body = serde_json::to_vec(&value()).map_err(|error| {
                    RpcError::internal(format!("the value at /{path} cannot be sent as JSON: {error}"))
                })?;
                Ok(json(StatusCode::OK, unread.hold(body)?))
            }
        };
        self.parts.endpoints.insert(path, Box::new(respond));
        self
    }

    /// Answers `GET /{path}` with an HTML page that may do what `policy`, a Content-Security-Policy, allows. The empty
    /// path is the page of the server itself.
    #[must_use]
    pub fn page(mut self, path: impl Into<String>, html: impl Into<Bytes>, policy: HeaderValue) -> Self {
        let html = html.into();
        // All responses share its bytes.
        let respond = move |_: &UnreadPages| Ok(super::response::page(html.clone(), policy.clone()));
        self.parts.endpoints.insert(relative(path), Box::new(respond));
        self
    }

    /// Sets what the documents below `/_schema` say about the server: title, version, description, servers and
    /// security.
    #[cfg(feature = "documents")]
    #[must_use]
    pub fn document_info(mut self, info: DocumentInfo) -> Self {
        self.parts.document_info = info;
        self
    }

    /// Sets whether `/mcp` also offers the methods with `#[rpc(tool = "opt-in")]`. By default it does not.
    #[must_use]
    pub fn opt_in_tools(mut self, are_offered: bool) -> Self {
        self.parts.has_opt_in_tools = are_offered;
        self
    }

    /// Adds a check to `/livez` or `/readyz`, which answer 503 while any of their checks returns an error. With
    /// `?verbose` they list all checks by name. A check must not block.
    #[must_use]
    pub fn health_check(
        mut self,
        probe: Probe,
        name: impl Into<String>,
        check: impl Fn() -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        self.parts.health.add(probe, name.into(), Box::new(check));
        self
    }

    /// Answers `GET /metrics`, for Prometheus, with the number and the duration of all calls, the usage of the process,
    /// and the metrics that `register` adds. Can be called several times.
    ///
    /// ```
    /// use traitwire::HttpServer;
    /// use traitwire::prometheus_client::metrics::counter::Counter;
    /// # use traitwire::RpcResult;
    /// # #[traitwire::service]
    /// # trait Shop: Send + Sync {
    /// #     async fn order(&self) -> RpcResult<()>;
    /// # }
    /// # struct Corner(Counter);
    /// # #[traitwire::service]
    /// # impl Shop for Corner {
    /// #     async fn order(&self) -> RpcResult<()> {
    /// #         Ok(())
    /// #     }
    /// # }
    ///
    /// // The handler calls `orders.inc()`.
    /// let orders = Counter::<u64>::default();
    /// let server = HttpServer::new(ShopServer::new(Corner(orders.clone())))
    ///     .metrics(|registry| registry.register("shop_orders", "Orders received", orders));
    /// ```
    #[cfg(feature = "metrics")]
    #[must_use]
    pub fn metrics(mut self, register: impl FnOnce(&mut super::pages::metrics::Registry)) -> Self {
        register(self.parts.metrics.get_or_insert_default());
        self
    }

    /// Answers health checks and `/metrics` on another listener, too, and nothing else there. Such an address needs no
    /// certificates, and can be closed to clients.
    #[must_use]
    pub fn monitoring_on(mut self, listener: TcpListener) -> Self {
        self.monitoring = Some(listener);
        self
    }

    /// Allows web pages of another origin to use the server, such as `"https://example.com".parse()?`. By default, only
    /// pages of the server itself may. Except for the origin `null`, they may also send credentials such as cookies.
    #[must_use]
    pub fn allow_origin(mut self, origin: AllowedOrigin) -> Self {
        self.parts.access.allow_origin(origin);
        self
    }

    /// Adds a name of the server, such as `"kv.example.com".parse()?`. IP addresses and `localhost` are always allowed.
    ///
    /// Requests to a loopback address and requests of the server's own pages must name an allowed host. Otherwise any
    /// web page could point a name of its own at this server and pass for one of its pages.
    #[must_use]
    pub fn allow_host(mut self, host: AllowedHost) -> Self {
        self.parts.access.allow_host(host);
        self
    }

    /// Adds names that can change while the server runs. `hosts` is only called for requests that would be refused
    /// otherwise.
    #[must_use]
    pub fn allow_dynamic_hosts(mut self, hosts: impl Fn() -> Vec<AllowedHost> + Send + Sync + 'static) -> Self {
        self.parts.access.allow_dynamic_hosts(hosts);
        self
    }

    /// Closes the whole server to strangers, which are the callers for whom `check` returns an error. It gets the
    /// headers of a request, and the extensions of its connection, such as a
    /// [`ClientCertificate`](crate::ClientCertificate). A later call replaces the check.
    ///
    /// A stranger gets `/livez` and `/readyz` without details, and that error for every other method and page. A
    /// browser gets a form instead, which asks for a bearer token and then shows the page. A WebSocket is checked once,
    /// when it is opened, so a [`Layer`] must refuse the calls of a token that has expired since.
    #[must_use]
    pub fn require_credentials(
        mut self,
        check: impl Fn(&HeaderMap, &Extensions) -> RpcResult<()> + Send + Sync + 'static,
    ) -> Self {
        self.parts.credentials_check = Some(Box::new(check));
        self
    }

    /// Lets [`HttpServer::serve`] fail if `check` refuses the address of its listener. If the listener does not know
    /// that, each connection to a refused address is closed.
    #[doc(hidden)]
    #[must_use]
    pub fn check_address(mut self, check: impl Fn(IpAddr) -> Result<(), String> + Send + Sync + 'static) -> Self {
        self.parts.address_check = Some(Box::new(check));
        self
    }

    /// Refuses requests for which `check` returns an error, before their bodies are read. A WebSocket is checked once,
    /// when it is opened. CORS preflight requests, which have no credentials, are not checked. A [`Layer`]
    /// sees each call.
    #[must_use]
    pub fn check_requests(mut self, check: impl Fn(&HeaderMap) -> RpcResult<()> + Send + Sync + 'static) -> Self {
        self.parts.request_checks.push(Box::new(check));
        self
    }

    /// Adds this header to the responses to clients, also to refusals of [`HttpServer::check_requests`], whenever
    /// `value` returns one. A node names its cluster with it.
    #[doc(hidden)]
    #[must_use]
    pub fn identify_with(
        mut self,
        name: HeaderName,
        value: impl Fn() -> Option<HeaderValue> + Send + Sync + 'static,
    ) -> Self {
        self.parts.own_header = Some((name, Box::new(value)));
        self
    }

    /// Reserves the methods whose names begin with `prefix`, such as `raft.`, for other servers of the same cluster.
    ///
    /// Their calls and their request bodies have separate limits ([`Limits::concurrent_peer_calls`],
    /// [`Limits::total_peer_body_bytes`]), and their connections are the last to be closed to make room. A full server
    /// still accepts a few for them. So clients cannot crowd out peers, however many there are. A batch belongs to a
    /// peer if it has the header [`PEER`](crate::PEER), and may then call reserved methods only. Anybody can send that
    /// header: see [`HttpServer::recognize_peers`]. A server that reserves no methods ignores it.
    #[must_use]
    pub fn reserve_for_peers(mut self, prefix: impl Into<String>) -> Self {
        self.parts.peer_prefixes.push(prefix.into());
        self
    }

    /// Grants what [`HttpServer::reserve_for_peers`] reserves only to connections whose extensions pass `is_peer`, such
    /// as those with a certain [`ClientCertificate`](crate::ClientCertificate). All others have the limits of clients.
    ///
    /// This refuses no call, which is the task of a [`Layer`]. It applies to [`HttpServer::serve`] only.
    #[must_use]
    pub fn recognize_peers(mut self, is_peer: impl Fn(&Extensions) -> bool + Send + Sync + 'static) -> Self {
        self.parts.peer_check = Some(Box::new(is_peer));
        self
    }

    /// Turns the server into a service for an application that owns the connections. [`HttpService::router`] mounts
    /// that in axum.
    ///
    /// # Panics
    /// Where [`HttpServer::serve`] fails.
    pub fn into_service(self) -> HttpService {
        HttpService::new(ServerState::new(self.parts))
    }

    /// Turns the server into a network that leads straight to it, for an [`HttpTransport`](crate::HttpTransport) in a
    /// test.
    #[cfg(all(any(test, feature = "testing"), feature = "client"))]
    pub fn into_network(self) -> Arc<dyn crate::network::Network> {
        Arc::new(super::network::InMemory(ServerState::new(self.parts)))
    }

    /// Serves on `listener` until `shutdown` completes. Then it accepts no more connections and refuses new calls, and
    /// calls that are under way have [`Limits::shutdown_timeout`] to finish.
    ///
    /// # Errors
    /// If the numbers of a gRPC service are invalid, or missing from its file, or if a thread cannot be started. The
    /// server of a node also fails if it has no certificates, and other machines can reach the listener.
    pub async fn serve(self, listener: impl Listener, shutdown: impl Future<Output = ()>) -> io::Result<()> {
        // This only checks the Protobuf field numbers, so that a mistake is an error here and not a panic later.
        #[cfg(feature = "grpc")]
        traitwire_schema::grpc::Package::all_in_use(&self.parts.server.services()).map_err(io::Error::other)?;
        let state = ServerState::new(self.parts);
        state.check_address(listener.local_address()).map_err(io::Error::other)?;
        let pool = Pool::start(self.threads)?;
        let mut shutdown = pin!(shutdown);
        // The same server, but it answers only health checks and `/metrics`.
        let for_monitoring = state.for_monitoring();
        let monitoring = async {
            match &self.monitoring {
                Some(listener) => accept_connections(listener, &for_monitoring, &pool).await,
                None => std::future::pending().await,
            }
        };
        // The loops that accept connections never return, so only `shutdown` ends this.
        tokio::select! {
            () = accept_connections(&listener, &state, &pool) => {}
            () = monitoring => {}
            () = &mut shutdown => {}
        }
        drop(listener);
        drop(self.monitoring);
        state.begin_shutdown();
        // Handlers that may change state outlive their connections, so both are awaited.
        let finished = async {
            state.connections().finish().await;
            state.calls_ended().await;
        };
        // This waits at most for `shutdown_timeout`. The connections that are left then are closed.
        state.finish(finished).await;
        state.connections().abort();
        Ok(())
    }
}

impl fmt::Debug for HttpServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpServer").field("limits", &self.parts.limits).finish_non_exhaustive()
    }
}

/// The path of an endpoint as requests are matched with it: without a slash at its beginning.
fn relative(path: impl Into<String>) -> String {
    path.into().trim_start_matches('/').to_owned()
}
