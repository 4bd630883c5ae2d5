//! The server as a part of another application.

mod router;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt;
use std::pin::pin;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::{BoxError, Router};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use tower_service::Service;

pub use self::router::RouterConfig;
use super::admission::access::LocalAddress;
use super::admission::source::RequestSource;
use super::state::ServerState;
use super::{pace, protocols};
use crate::call::PEER;
use crate::headers::find_header;

/// An [`HttpServer`](crate::HttpServer) in an application that owns the connections. [`HttpService::router`] mounts it
/// in axum. It is also a `tower::Service`, which answers every path and every protocol.
///
/// Clones share everything. Keep one to finish the calls when the application shuts down:
///
/// ```
/// use traitwire::{HttpServer, RpcResult};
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
/// # async fn main() {
/// let rpc = HttpServer::new(ClockServer::new(Fixed)).into_service();
/// let application: axum::Router = axum::Router::new().nest("/rpc", rpc.router());
/// // Serve the application here. When it shuts down:
/// rpc.shutdown().await;
/// # drop(application);
/// # }
/// ```
///
/// The application must enforce the limits of connections, which are [`Limits::connections`],
/// [`Limits::header_timeout`] and [`Limits::write_timeout`], itself. Web pages of other origins are refused as usual.
/// The header `Host` is only checked if [`HttpServer::allow_host`](crate::HttpServer::allow_host) has been called.
/// The extensions of each request, such as axum's `ConnectInfo`, become those of its calls.
///
/// [`Limits::connections`]: crate::Limits#structfield.connections
/// [`Limits::header_timeout`]: crate::Limits#structfield.header_timeout
/// [`Limits::write_timeout`]: crate::Limits#structfield.write_timeout
#[derive(Clone)]
pub struct HttpService {
    state: ServerState,
}

impl HttpService {
    pub(super) fn new(state: ServerState) -> Self {
        Self { state }
    }

    /// An axum router with a route for each method and each page, for an application with any state.
    ///
    /// Each request runs one call, so middleware acts on a call as it does on any other route: `route_layer`, guards by
    /// path, spans, task-locals, timeouts and cookies. Stubs notice that, and send each call alone.
    /// [`HttpService::router_with`] adds batches and other protocols.
    pub fn router<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        self.router_with(RouterConfig::new())
    }

    /// [`HttpService::router`] with further protocols, or with the methods of a hand-written server.
    pub fn router_with<S: Clone + Send + Sync + 'static>(&self, config: RouterConfig) -> Router<S> {
        router::router(&self.state, config)
    }

    /// The paths of all methods and pages, in every protocol, without a slash at their beginning. The documents below
    /// `_schema` are listed there.
    #[doc(hidden)]
    pub fn paths(&self) -> BTreeSet<String> {
        router::all_paths(&self.state)
    }

    /// Refuses new calls, and waits until those under way have ended, but no longer than
    /// [`Limits::shutdown_timeout`](crate::Limits#structfield.shutdown_timeout).
    pub async fn shutdown(&self) {
        self.state.begin_shutdown();
        self.state.finish(self.state.calls_ended()).await;
    }
}

impl<B> Service<Request<B>> for HttpService
where
    B: hyper::body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let state = self.state.clone();
        Box::pin(async move { Ok(respond(&state, request.map(Body::new)).await) })
    }
}

/// Answers a request on a connection of the application.
async fn respond(state: &ServerState, request: Request<Body>) -> Response<Body> {
    let source = RequestSource { address: LocalAddress::Unknown, connection: None, extensions: None };
    let is_peer = find_header(request.headers(), &PEER).is_some();
    pace::run(|| is_peer, &pace::Weight::light(), pin!(protocols::router::respond(state, source, request))).await
}

impl fmt::Debug for HttpService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpService").field("limits", self.state.limits()).finish_non_exhaustive()
    }
}
