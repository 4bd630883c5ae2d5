//! From an HTTP request to a WebSocket (RFC 6455, section 4.2).

use std::sync::Arc;

use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use tokio::time::Instant;
use tracing::Instrument;

use super::serve;
use crate::call::PEER;
use crate::error::RpcError;
use crate::server::admission::content::list_items;
use crate::server::admission::source::RequestSource;
use crate::server::pace;
use crate::server::protocols::batch::requests::RequestContext;
use crate::server::response::Rejection;
use crate::server::state::ServerState;
use crate::websocket::{STUB_PROTOCOL, accept_key};

/// The length of the key of a handshake.
const KEY_BYTES: usize = 16;

/// Whether a request asks for a WebSocket.
pub(in crate::server) fn is_requested(headers: &HeaderMap) -> bool {
    list_items(headers, &header::UPGRADE).any(|protocol| protocol.eq_ignore_ascii_case("websocket"))
}

/// Accepts a WebSocket. It is served once the response has left.
pub(in crate::server) fn upgrade(
    state: &ServerState,
    source: RequestSource<'_>,
    mut head: Parts,
) -> Result<Response<Body>, Rejection> {
    let invalid =
        |why: &str| Rejection::from(RpcError::invalid_argument(format!("the WebSocket cannot be opened: {why}")));
    if head.headers.get(header::SEC_WEBSOCKET_VERSION).is_none_or(|version| version != "13") {
        let error = RpcError::invalid_argument("only version 13 of WebSockets is supported");
        let rejection = Rejection::new(StatusCode::UPGRADE_REQUIRED, error);
        return Err(rejection.accepts(header::SEC_WEBSOCKET_VERSION, "13"));
    }
    let key = head.headers.get(header::SEC_WEBSOCKET_KEY).ok_or_else(|| invalid("`Sec-WebSocket-Key` is missing"))?;
    if !STANDARD.decode(key).is_ok_and(|key| key.len() == KEY_BYTES) {
        return Err(invalid("`Sec-WebSocket-Key` must be 16 bytes in base64"));
    }
    if !list_items(&head.headers, &header::CONNECTION).any(|option| option.eq_ignore_ascii_case("upgrade")) {
        return Err(invalid("`Connection: Upgrade` is missing"));
    }
    let accept = HeaderValue::from_str(&accept_key(key.as_bytes())).expect("base64 can be sent in a header");
    // Traitwire's own clients ask for a subprotocol that makes calls cheaper.
    let is_stub = list_items(&head.headers, &header::SEC_WEBSOCKET_PROTOCOL).any(|name| name == STUB_PROTOCOL);

    // This future yields the socket once the response has been sent.
    let upgraded = hyper::upgrade::on(Request::from_parts(head.clone(), ()));
    let extensions = source.extensions(std::mem::take(&mut head.extensions));
    let is_peer = state.reserves_for_peers() && head.headers.contains_key(&PEER);
    if is_peer && let Some(connection) = source.connection {
        // A full server spares the connections of peers when it closes some to make room.
        connection.set_peer();
    }
    let context = RequestContext {
        headers: Arc::new(head.headers),
        extensions,
        deadline: None,
        arrived: Instant::now(),
        is_peer,
        reply_headers: None,
        shares_headers: true,
        // This gives calls tasks of their own after a handler has kept the thread busy.
        busy: state.busy(is_peer),
        input: None,
    };
    let state = state.clone();
    let connection = source.connection.map(Arc::downgrade);
    let session: BoxFuture<'static, ()> = Box::pin(async move {
        match upgraded.await {
            Ok(socket) => serve(state, context, socket, connection, is_stub).await,
            Err(error) => tracing::debug!(%error, "a connection did not become a WebSocket"),
        }
    });
    if let Some(connection) = source.connection {
        // The task of the connection runs the session after it has sent the response.
        connection.continue_with(session);
    } else {
        // An application owns the connection.
        tokio::spawn(pace::paced(is_peer, session).in_current_span());
    }
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
    if is_stub {
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(STUB_PROTOCOL));
    }
    Ok(response)
}
