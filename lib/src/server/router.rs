//! Where each request goes, and how replies and errors become HTTP responses.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use tokio::time::Instant;
use traitwire_schema::MethodDescriptor;

use super::admission::access;
use super::admission::budget::UNCOUNTED_BYTES;
use super::admission::content;
use super::admission::source::RequestSource;
use super::batch;
use super::batch::replies::Answer;
use super::batch::requests::Envelope;
use super::body;
use super::connect::ConnectCall;
use super::response::{Rejection, error_json, json};
use super::state::ServerState;
use super::streams;
use super::websocket;
use crate::call::{Call, PEER, ReplyHeaders, TIMEOUT_MS, deadline_after};
use crate::error::{Code, RpcError, RpcResult};
use crate::jsonrpc::is_array;
use crate::log::Excerpt;

/// The headers of a response that handlers cannot set, because they describe the body or the connection.
const SERVER_HEADERS: [HeaderName; 4] =
    [header::CONNECTION, header::CONTENT_LENGTH, header::CONTENT_TYPE, header::TRANSFER_ENCODING];

/// Answers a request.
pub(super) async fn respond(state: &ServerState, source: RequestSource<'_>, request: Request<Body>) -> Response<Body> {
    state.on_request();
    let (head, body) = request.into_parts();
    let admitted = state.access().check(source.address, &head).and_then(|cors| {
        state.check_request(&head.headers)?;
        Ok(cors)
    });
    let mut response = match admitted {
        Ok(cors) => {
            let mut response = match access::preflight(&head) {
                Some(response) => response,
                None => route(state, source, head, body).await.unwrap_or_else(Rejection::into_response),
            };
            cors.apply(&mut response);
            response
        }
        Err(rejection) => refuse_unread(source, &body, rejection),
    };
    if state.is_shutting_down() {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Answers a request whose caller may still be sending the body. The connection ends then, and the reply says so.
fn refuse_unread(source: RequestSource<'_>, body: &Body, rejection: Rejection) -> Response<Body> {
    use hyper::body::Body as _;
    let mut response = rejection.into_response();
    if let Some(connection) = source.connection.filter(|_| !body.is_end_stream()) {
        connection.set_unread_body();
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

async fn route(
    state: &ServerState,
    source: RequestSource<'_>,
    head: Parts,
    body: Body,
) -> Result<Response<Body>, Rejection> {
    let path = content::decode_path(head.uri.path())?.into_owned();
    if state.is_only_monitoring() {
        return monitor(state, &path, &head).ok_or_else(|| nothing_at(&path));
    }
    let connect = state.documents().connect_method(&path).map(ConnectCall);
    // From here on, such a call has the name of the method, by which everything else judges it.
    let path = connect.as_ref().map_or(path, |call| call.method().name.to_owned());
    let descriptor = state.method(&path);
    if head.method == Method::GET
        && descriptor.is_some_and(MethodDescriptor::is_read_only)
        && let Some(query) = head.uri.query()
        && let Some(arguments) = content::query_message(query)?
    {
        return call(state, source, (path, descriptor, connect), arguments, head).await;
    }
    match head.method {
        Method::POST => {}
        Method::GET if path.is_empty() && websocket::is_requested(&head.headers) => {
            return websocket::upgrade(state, source, head);
        }
        Method::GET | Method::HEAD => return get(state, &path, &head).await,
        _ => return Err(not_allowed(descriptor)),
    }
    if let Err(rejection) = content::check(&head.headers, descriptor.is_some_and(MethodDescriptor::is_stream)) {
        return Ok(refuse_unread(source, &body, rejection));
    }
    let is_peer = if path.is_empty() {
        state.reserves_for_peers() && head.headers.contains_key(&PEER)
    } else {
        state.is_for_peers(&path)
    };
    if let Some(connection) = source.connection {
        connection.set_receiving_body(true);
        if is_peer {
            connection.set_peer();
        }
    }
    let body = body::read(state, state.bodies(is_peer), &head.headers, body).await;
    if let Some(connection) = source.connection {
        connection.set_receiving_body(false);
    }
    let body = content::text(if is_peer { body? } else { state.count_body(body?)? })?;
    if !path.is_empty() {
        let arguments = if body.is_empty() { Bytes::from_static(b"{}") } else { body };
        return call(state, source, (path, descriptor, connect), arguments, head).await;
    }
    json_rpc(state, source, head, body, is_peer).await
}

/// Answers `POST /`.
async fn json_rpc(
    state: &ServerState,
    source: RequestSource<'_>,
    head: Parts,
    body: Bytes,
    is_peer: bool,
) -> Result<Response<Body>, Rejection> {
    let deadline = deadline(&head.headers)?;
    let headers = Arc::new(head.headers);
    let extensions = source.extensions(head.extensions);
    // The calls of a batch share one response.
    let reply_headers = (!is_array(&body)).then(ReplyHeaders::default);
    let envelope = Envelope {
        headers,
        extensions,
        deadline,
        arrived: Instant::now(),
        is_peer,
        reply_headers: reply_headers.clone(),
        busy: state.busy(is_peer),
    };
    let mut response = match batch::answer(state, body, envelope).await {
        Answer::Empty => {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            response
        }
        Answer::Whole(body) => json(StatusCode::OK, body),
        Answer::Streamed(body) => json(StatusCode::OK, body),
    };
    if let Some(headers) = &reply_headers {
        add_headers(&mut response, headers);
    }
    Ok(response)
}

/// Answers `POST /{method}`, and `GET /{method}` with arguments in the query.
async fn call(
    state: &ServerState,
    source: RequestSource<'_>,
    (path, descriptor, connect): (String, Option<&'static MethodDescriptor>, Option<ConnectCall>),
    arguments: Bytes,
    head: Parts,
) -> Result<Response<Body>, Rejection> {
    let deadline = deadline(&head.headers)?;
    let reply_headers = ReplyHeaders::default();
    let is_event_source = head.method == Method::GET && streams::accepts_events(&head.headers);
    let call = Call {
        method: path.into(),
        descriptor,
        arguments,
        deadline,
        headers: Arc::new(head.headers),
        extensions: source.extensions(head.extensions),
        reply_headers: Some(reply_headers.clone()),
        stream: None,
    };
    let mut response = match descriptor.and_then(|method| method.stream) {
        Some(stream) => streams::answer(state, is_event_source, stream, call, connect).await,
        None => single_reply(state, call, connect).await,
    };
    add_headers(&mut response, &reply_headers);
    Ok(response)
}

/// Adds the headers of a handler to its response.
fn add_headers(response: &mut Response<Body>, headers: &ReplyHeaders) {
    let mut added = headers.take();
    for name in SERVER_HEADERS {
        added.remove(name);
    }
    response.headers_mut().extend(added);
}

async fn single_reply(state: &ServerState, mut call: Call, connect: Option<ConnectCall>) -> Response<Body> {
    let descriptor = call.descriptor;
    let result = match connect {
        None => state.call(call).await,
        Some(connect) => {
            call.arguments = connect.read_arguments(call.arguments);
            state.call(call).await.map(|reply| connect.write_reply(reply))
        }
    };
    let result = result.and_then(|reply| count(state, reply).map_err(|error| error.for_method(descriptor)));
    match result {
        Ok(reply) => json(StatusCode::OK, reply),
        // A typed error can be as large as a reply, so it counts like one.
        Err(error) => match count(state, error_json(&error).into()) {
            Ok(body) => json(error.http_status(), body),
            Err(refused) => Rejection::from(refused.with_executed_of(&error)).into_response(),
        },
    }
}

/// Reserves room for a reply until its caller has read it.
fn count(state: &ServerState, reply: Bytes) -> RpcResult<Bytes> {
    if reply.len() <= UNCOUNTED_BYTES {
        return Ok(reply);
    }
    Ok(state.reserve_reply(reply.len())?.attach_to(reply))
}

async fn get(state: &ServerState, path: &str, head: &Parts) -> Result<Response<Body>, Rejection> {
    if let Some(response) = monitor(state, path, head) {
        return Ok(response);
    }
    if let Some(response) = state.endpoint(path) {
        return Ok(response);
    }
    if path == "_schema" || path.starts_with("_schema/") {
        if let Some(document) = state.documents().at(path).await {
            return Ok(document.response());
        }
    } else if let Some(method) = state.method(path) {
        return Err(not_allowed(Some(method)));
    }
    Err(nothing_at(path))
}

/// Answers health checks and `/metrics`.
fn monitor(state: &ServerState, path: &str, head: &Parts) -> Option<Response<Body>> {
    if path == "metrics" { state.metrics(&head.headers) } else { state.health().respond(path, head.uri.query()) }
}

fn nothing_at(path: &str) -> Rejection {
    let message = format!("there is nothing at /{}", Excerpt(path));
    RpcError::new(Code::NotFound, message).not_executed().into()
}

/// When the caller stops waiting, according to its `Connect-Timeout-Ms`.
fn deadline(headers: &HeaderMap) -> RpcResult<Option<Instant>> {
    let Some(value) = headers.get(&TIMEOUT_MS) else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    if text.is_empty() || text.len() > 10 || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(RpcError::invalid_argument("`connect-timeout-ms` must be a whole number of at most 10 digits"));
    }
    let left = Duration::from_millis(text.parse().expect("ten digits fit into 64 bits"));
    Ok(deadline_after(left))
}

fn not_allowed(method: Option<&MethodDescriptor>) -> Rejection {
    let message = match method {
        Some(method) if method.is_read_only() => {
            "this path only accepts POST, or GET with the arguments in the query: `?message={}`"
        }
        Some(_) | None => "this path only accepts POST",
    };
    // As the documents say, which do not mention GET.
    Rejection::new(StatusCode::METHOD_NOT_ALLOWED, RpcError::unimplemented(message)).accepts(header::ALLOW, "POST")
}
