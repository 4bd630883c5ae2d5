//! The server as an axum router, with a route for each method and each page.
//!
//! An application guards its routes by path and with `route_layer`, and expects each request to run on the task and
//! within the span of its middleware. So there is no fallback, which `route_layer` would skip, and by default a method
//! has no other way in than a request of its own at its name or an alias.

use std::collections::BTreeSet;

use axum::Router;
use axum::body::Body;
use axum::routing::{MethodRouter, any, get, post};
use http::{Request, Response};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::respond;
use crate::call::{BATCHES, NO_BATCHES};
use crate::server::state::{Mount, ServerState};

/// The bytes of a path that a route has percent-encoded, as a request has them. Axum would read `{` as a capture.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'_').remove(b'-').remove(b'~');

/// What [`HttpService::router_with`](crate::HttpService::router_with) serves in addition to the methods at their own
/// paths.
///
/// Each protocol here reaches the methods by another path than their own. It passes `route_layer` like any route, but a
/// guard that goes by the path of a method does not see its calls. Guard single methods with a [`Layer`](crate::Layer).
///
/// ```
/// use traitwire::{HttpService, RouterConfig};
///
/// fn application(rpc: &HttpService) -> axum::Router {
///     axum::Router::new().nest("/rpc", rpc.router_with(RouterConfig::new().batches().mcp()))
/// }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct RouterConfig {
    has_batches: bool,
    has_websockets: bool,
    has_mcp: bool,
    has_grpc: bool,
    methods: BTreeSet<String>,
}

impl RouterConfig {
    /// No further protocol.
    pub fn new() -> Self {
        Self::default()
    }

    /// Serves JSON-RPC at the root, so that the concurrent calls of a stub share requests.
    ///
    /// Middleware then acts on a batch as a whole. Its calls may outlast a timeout, see no task-local, and cannot set
    /// headers of the response.
    pub fn batches(self) -> Self {
        Self { has_batches: true, ..self }
    }

    /// Serves JSON-RPC over WebSockets at the root. Middleware sees only the request that opens one, so its calls go on
    /// after a login has expired.
    pub fn websockets(self) -> Self {
        Self { has_websockets: true, ..self }
    }

    /// Serves the tools at `/mcp`.
    pub fn mcp(self) -> Self {
        Self { has_mcp: true, ..self }
    }

    /// Serves the services with the option `grpc` at their paths in gRPC and Connect too, such as
    /// `/shop.v1.Shop/Order`, and gRPC's health checks and reflection. It needs the feature `grpc`.
    pub fn grpc(self) -> Self {
        Self { has_grpc: true, ..self }
    }

    /// Adds the route of a method of a hand-written [`Server`](crate::Server), which does not list its methods.
    pub fn method(mut self, name: impl Into<String>) -> Self {
        self.methods.insert(name.into());
        self
    }
}

/// The router of a server.
pub(super) fn router<S: Clone + Send + Sync + 'static>(state: &ServerState, config: RouterConfig) -> Router<S> {
    let mount = Mount::Routes { has_batches: config.has_batches, has_websockets: config.has_websockets };
    let state = state.mounted(mount);
    let calls = call_paths(&state, &config);
    let mut pages = state.page_paths();
    pages.retain(|page| !calls.contains(page));
    let has_root_page = pages.remove("");

    let handler = move |request: Request<Body>| answer(state.clone(), request);
    // Without batches, this route tells a stub to send its calls alone. The application's fallback could not.
    let mut root: MethodRouter<S> = post(handler.clone());
    if has_root_page || config.has_websockets {
        root = root.get(handler.clone());
    }
    let mut router = Router::new().route("/", root);
    for path in calls {
        // The server itself says which HTTP methods it accepts, and answers preflight requests.
        router = router.route(&route_of(&path), any(handler.clone()));
    }
    for path in pages {
        router = router.route(&route_of(&path), get(handler.clone()));
    }
    if cfg!(feature = "documents") {
        router = router.route("/_schema", get(handler.clone())).route("/_schema/{*document}", get(handler));
    }
    router
}

/// The paths of a router with every protocol.
pub(super) fn all_paths(state: &ServerState) -> BTreeSet<String> {
    let mut paths = call_paths(state, &RouterConfig::new().mcp().grpc());
    paths.extend(state.page_paths());
    paths.extend(["", "_schema"].map(str::to_owned));
    paths
}

/// The paths at which requests reach methods, without a slash at their beginning.
fn call_paths(state: &ServerState, config: &RouterConfig) -> BTreeSet<String> {
    let mut paths = config.methods.clone();
    // The root has its own route.
    paths.remove("");
    for method in state.services().iter().flat_map(|service| service.methods) {
        paths.insert(method.name.to_owned());
        paths.extend(method.aliases.iter().map(|alias| (*alias).to_owned()));
    }
    if config.has_mcp {
        paths.insert("mcp".to_owned());
    }
    if config.has_grpc {
        #[cfg(feature = "grpc")]
        paths.extend(state.routes().all_paths().map(|path| path.trim_start_matches('/').to_owned()));
    }
    paths
}

fn route_of(path: &str) -> String {
    format!("/{}", utf8_percent_encode(path, ENCODED))
}

async fn answer(state: ServerState, request: Request<Body>) -> Response<Body> {
    let mut response = respond(&state, request).await;
    if !state.mount().has_batches() {
        response.headers_mut().insert(BATCHES.clone(), NO_BATCHES.clone());
    }
    response
}
