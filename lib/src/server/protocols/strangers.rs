//! What a caller without credentials gets from a server that requires them: health checks without details, and a
//! refusal for everything else.
//!
//! Invariant: the refusal depends on the request alone. So it does not show which methods and pages exist, and a new
//! route is closed without knowing of this file.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, header};

use super::grpc::GrpcRequest;
use crate::error::RpcError;
use crate::log::{LogThrottle, brief};
use crate::server::admission::access::{self, CorsHeaders};
use crate::server::admission::content::{list_items, media_type};
use crate::server::response::{self, Rejection};
use crate::server::state::ServerState;

/// How often refusals are logged. Anybody can cause any number of them.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// A browser sends no token when it follows a link. This page asks for one, and fetches its own address with it.
const SIGN_IN_PAGE: &str = include_str!("sign_in.html");

/// A page that takes the place of the sign-in stays under this policy too, so it restricts no scripts. The sign-in
/// adds the policy of that page.
const SIGN_IN_POLICY: &str = "frame-ancestors 'none'";

/// Answers a stranger. `access` is the result of the checks of its host and its origin.
#[cold]
pub(super) fn answer(
    state: &ServerState,
    head: &Parts,
    access: Result<CorsHeaders, Rejection>,
    refusal: RpcError,
) -> Response<Body> {
    let cors = match access {
        Ok(cors) => cors,
        Err(rejection) => return in_protocol(head, rejection),
    };
    // A preflight request never has credentials.
    let open = access::preflight(head).or_else(|| health(state, head));
    let mut response = open.unwrap_or_else(|| refuse(state, head, refusal));
    cors.apply(&mut response);
    response
}

fn health(state: &ServerState, head: &Parts) -> Option<Response<Body>> {
    if head.method != Method::GET && head.method != Method::HEAD {
        return None;
    }
    state.health().respond_briefly(head.uri.path().strip_prefix('/')?)
}

fn refuse(state: &ServerState, head: &Parts, refusal: RpcError) -> Response<Body> {
    static THROTTLE: LogThrottle = LogThrottle::new(LOG_INTERVAL);
    if let Some(suppressed) = THROTTLE.permit() {
        tracing::warn!(suppressed, "refused a request: {}", brief(refusal.message()));
    }
    state.count_stranger(&refusal);
    let mut response = if wants_page(head) { sign_in() } else { in_protocol(head, refusal.not_executed().into()) };
    if response.status() == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

/// Whether a browser is following a link.
fn wants_page(head: &Parts) -> bool {
    let mut accepted = list_items(&head.headers, &header::ACCEPT);
    head.method == Method::GET && accepted.any(|item| media_type(item) == "text/html")
}

fn sign_in() -> Response<Body> {
    let page = Bytes::from_static(SIGN_IN_PAGE.as_bytes());
    let mut response = response::page(page, HeaderValue::from_static(SIGN_IN_POLICY));
    *response.status_mut() = StatusCode::UNAUTHORIZED;
    response
}

/// The rejection in the protocol that the request speaks, whether or not the server does.
fn in_protocol(head: &Parts, rejection: Rejection) -> Response<Body> {
    if let Some(grpc) = GrpcRequest::by_content_type(head) {
        return grpc.refuse(rejection);
    }
    #[cfg(feature = "documents")]
    if super::mcp::has_path(head) {
        return super::mcp::refuse(rejection);
    }
    rejection.into_response()
}
