//! Where each request goes, and how replies and errors become HTTP responses.
//!
//! The futures of all but a single call are boxed, because each request would otherwise copy room for them.

use std::borrow::Cow;
use std::sync::Arc;

use axum::body::{Body, HttpBody as _};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use tokio::time::Instant;
use traitwire_schema::MethodDescriptor;

use super::batch;
use super::batch::replies::Answer;
use super::batch::requests::RequestContext;
use super::body::{Expected, Layout};
use super::grpc::{self, GrpcRequest};
use super::input::Input;
#[cfg(feature = "documents")]
use super::mcp;
use super::strangers;
use super::streams;
use super::text::{self, BodyKind};
use super::websocket;
use crate::call::{Call, PEER, ReplyHeaders};
use crate::error::{Code, RpcError, RpcResult};
use crate::headers::find_header;
use crate::jsonrpc::{self, ErrorObject, is_array};
use crate::log::Excerpt;
use crate::server::admission::access;
use crate::server::admission::content;
use crate::server::admission::source::RequestSource;
use crate::server::response::{
    Rejection, add_headers, add_headers_and_trailers, error_json, json, set_connection_close,
};
use crate::server::sockets::refusals::{ALL_IN_USE, log_refused};
use crate::server::state::ServerState;
use crate::stream::StreamSlot;

/// Answers a request.
pub(in crate::server) async fn respond(
    state: &ServerState,
    source: RequestSource<'_>,
    request: Request<Body>,
) -> Response<Body> {
    state.on_request();
    let (head, body) = request.into_parts();
    let is_peer = find_header(&head.headers, &PEER).is_some();
    let grpc = GrpcRequest::recognize(state, &head);
    // This checks the host and the origin, against calls from foreign web pages, and yields the CORS headers for the
    // response. Native gRPC, unlike gRPC-Web and Connect, is only checked if it may come from a browser.
    let access = match &grpc {
        Some(grpc) if grpc.is_native() => state.access().check_grpc(source.address, &head),
        Some(_) | None => state.access().check(source.address, &head),
    };
    if let Err(refusal) = state.check_credentials(source, &head) {
        return source.leave_unread(&body, strangers::answer(state, &head, access, refusal));
    }
    let mut response = match access {
        Ok(cors) => {
            let accepts_gzip = content::lists_gzip(&head.headers, &header::ACCEPT_ENCODING);
            // A preflight request has no credentials to check.
            let mut response = if let Some(response) = access::preflight(&head) {
                response
            } else if let Some(refusal) = refuse_on_probation(state, source, &head) {
                source.leave_unread(&body, refusal)
            } else if let Err(error) = state.check_request(&head.headers) {
                // `leave_unread` returns the response, and has the connection closed if the body is still arriving.
                source.leave_unread(&body, refuse(state, &head, error.into()))
            } else if let Some(grpc) = grpc {
                Box::pin(grpc.answer(state, source, head, body)).await
            } else {
                route(state, source, head, body).await.unwrap_or_else(Rejection::into_response)
            };
            if accepts_gzip && is_large(state, &response) {
                // This is not only for gRPC: gzip merely comes with that feature.
                response = Box::pin(grpc::compress_reply(state, response)).await;
            }
            // Peers know whom they call, and their replies are many and small.
            if !is_peer {
                state.identify(response.headers_mut());
            }
            cors.apply(&mut response);
            response
        }
        Err(rejection) => source.leave_unread(&body, refuse(state, &head, rejection)),
    };
    if state.is_shutting_down() {
        set_connection_close(&mut response);
    }
    response
}

/// The response to a rejected request, in its protocol.
#[cold]
pub(in crate::server) fn refuse(state: &ServerState, head: &Parts, rejection: Rejection) -> Response<Body> {
    match GrpcRequest::recognize(state, head) {
        Some(grpc) => grpc.refuse(rejection),
        #[cfg(feature = "documents")]
        None if mcp::is_requested(state, head) => mcp::refuse(rejection),
        None => rejection.into_response(),
    }
}

/// The response to a client that has got one of the connections which a full server keeps for its peers. A health check
/// passes, since a server that fails it would be restarted.
#[inline]
fn refuse_on_probation(state: &ServerState, source: RequestSource<'_>, head: &Parts) -> Option<Response<Body>> {
    let connection = source.connection.filter(|connection| connection.is_on_probation())?;
    let path = head.uri.path().trim_start_matches('/');
    if is_batch_of_peer(state, head) || state.is_for_peers(path) || access::is_health_check(head) {
        return None;
    }
    log_refused(ALL_IN_USE);
    // The client's next connection may be an ordinary one.
    let mut response = refuse(state, head, state.connections().refusal().into());
    if head.version == Version::HTTP_2 {
        connection.request_close();
    } else {
        set_connection_close(&mut response);
    }
    Some(response)
}

/// Whether a response is worth compressing: its size is known, and at least `compressed_reply_bytes`.
fn is_large(state: &ServerState, response: &Response<Body>) -> bool {
    response.body().size_hint().exact().is_some_and(|bytes| bytes >= state.limits().compressed_reply_bytes as u64)
}

/// Answers a request that has been admitted and is not for gRPC, by its path and its HTTP method.
async fn route(
    state: &ServerState,
    source: RequestSource<'_>,
    head: Parts,
    body: Body,
) -> Result<Response<Body>, Rejection> {
    #[cfg(feature = "documents")]
    if mcp::is_requested(state, &head) {
        return Ok(Box::pin(mcp::answer(state, source, head, body)).await);
    }
    let path = match content::decode_path(head.uri.path()) {
        Ok(path) => path,
        Err(error) => return Ok(source.leave_unread(&body, Rejection::from(error).into_response())),
    };
    if state.is_only_monitoring() {
        let response = monitor(state, &path, &head).unwrap_or_else(|| nothing_at(&path).into_response());
        return Ok(source.leave_unread(&body, response));
    }
    let target = Target::at(state, path, &head);
    let descriptor = target.descriptor;
    // A read-only method can also be called by GET, with its arguments in the query.
    if head.method == Method::GET
        && descriptor.is_some_and(MethodDescriptor::is_read_only)
        && let Some(query) = head.uri.query()
        && let Some(arguments) = content::query_message(query)?
    {
        return call(state, source, target, Payload::Arguments(arguments), head).await;
    }
    // JSON-RPC is at `/`, over HTTP and over a WebSocket.
    let is_root = target.name.is_empty();
    match head.method {
        Method::POST => {}
        Method::GET if is_root && state.mount().has_websockets() && websocket::is_requested(&head.headers) => {
            return websocket::upgrade(state, source, head);
        }
        Method::GET | Method::HEAD => return Box::pin(get(state, &target.name, &head)).await,
        _ => return Ok(source.leave_unread(&body, not_allowed(descriptor).into_response())),
    }
    // A caller that sends a stream writes one item on each line. The handler reads them as they arrive.
    if let Some(method) = descriptor
        && method.takes_stream
        && content::is_lines(&head.headers)
    {
        let input = StreamSlot::filled(Input::new(state, source, method, body)?.into_lines());
        return call(state, source, target, Payload::Stream(input), head).await;
    }
    let is_stream = descriptor.is_some_and(MethodDescriptor::is_stream);
    // This checks the content type and the compression. Only a method with a stream accepts Connect's envelopes.
    let is_gzip = match content::check(&head.headers, is_stream) {
        Ok(is_gzip) => is_gzip,
        Err(rejection) => return Ok(source.leave_unread(&body, rejection.into_response())),
    };
    let is_peer = if is_root { is_batch_of_peer(state, &head) } else { state.is_for_peers(&target.name) };
    let layout = if is_stream && !is_gzip { streams::layout(&head.headers) } else { Layout::Plain };
    let expected = Expected { is_peer, deadline: *target.deadline.as_ref().unwrap_or(&None), layout };
    let body = text::receive(state, source, &head, body, BodyKind { is_gzip, expected }).await?;
    if is_root {
        // This comes after the body, because a caller that is still sending it would not get the answer.
        if !state.mount().has_batches() {
            return Err(no_batches());
        }
        return Ok(Box::pin(json_rpc(state, source, head, body, target.deadline)).await);
    }
    let arguments = if body.is_empty() { Bytes::from_static(b"{}") } else { body };
    call(state, source, target, Payload::Arguments(arguments), head).await
}

/// The methods of JSON-RPC are not known before the body is read, so a header tells whose budget it takes.
fn is_batch_of_peer(state: &ServerState, head: &Parts) -> bool {
    state.reserves_for_peers() && find_header(&head.headers, &PEER).is_some()
}

/// What a request asks for, and until when.
struct Target {
    /// The name of the method, or the path itself if no method is known there.
    name: Cow<'static, str>,
    descriptor: Option<&'static MethodDescriptor>,
    /// The time counts from the arrival of the head. A malformed timeout is refused after the body has been read, so
    /// that a caller that is still sending gets the response.
    deadline: RpcResult<Option<Instant>>,
}

impl Target {
    /// Looks up the method with this name or alias.
    fn at(state: &ServerState, name: Cow<'_, str>, head: &Parts) -> Self {
        let descriptor = state.method(&name);
        let name = match descriptor {
            // Borrowing the name saves an allocation. An alias differs from it, and is kept as the caller wrote it.
            Some(method) if method.name == name => Cow::Borrowed(method.name),
            Some(_) | None => Cow::Owned(name.into_owned()),
        };
        Self { name, descriptor, deadline: content::deadline(&head.headers) }
    }
}

/// What a caller sends to a method.
enum Payload {
    Arguments(Bytes),
    Stream(StreamSlot),
}

/// Answers `POST /`.
async fn json_rpc(
    state: &ServerState,
    source: RequestSource<'_>,
    head: Parts,
    body: Bytes,
    deadline: RpcResult<Option<Instant>>,
) -> Response<Body> {
    let is_peer = is_batch_of_peer(state, &head);
    let deadline = match deadline {
        Ok(deadline) => deadline,
        Err(error) => {
            let error = ErrorObject { code: jsonrpc::INVALID_REQUEST, ..error.into() };
            return json(StatusCode::OK, batch::refusal(&error));
        }
    };
    let headers = Arc::new(head.headers);
    let extensions = source.extensions(head.extensions);
    // Only a single call may set headers, because the calls of a batch share one response.
    let reply_headers = (!is_array(&body)).then(ReplyHeaders::default);
    let context = RequestContext {
        headers,
        extensions,
        deadline,
        arrived: Instant::now(),
        is_peer,
        reply_headers: reply_headers.clone(),
        shares_headers: false,
        busy: state.busy(is_peer),
        input: None,
    };
    let mut response = match batch::answer(state, body, context).await {
        Answer::Empty => {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            response
        }
        Answer::Whole(body) => json(StatusCode::OK, body),
        Answer::Streamed(body) => json(StatusCode::OK, body),
    };
    if let Some(headers) = &reply_headers {
        add_headers_and_trailers(&mut response, headers);
    }
    response
}

/// Answers `POST /{method}`, and `GET /{method}` with arguments in the query.
async fn call(
    state: &ServerState,
    source: RequestSource<'_>,
    Target { name, descriptor, deadline }: Target,
    payload: Payload,
    head: Parts,
) -> Result<Response<Body>, Rejection> {
    let deadline = deadline?;
    let reply_headers = ReplyHeaders::default();
    let is_get = head.method == Method::GET;
    let is_event_source = is_get && streams::accepts_events(&head.headers);
    let (arguments, input) = match payload {
        Payload::Arguments(arguments) => (arguments, None),
        Payload::Stream(input) => (Bytes::new(), Some(input)),
    };
    let call = Call {
        method: name,
        descriptor,
        arguments,
        deadline,
        headers: Arc::new(head.headers),
        extensions: source.extensions(head.extensions),
        reply_headers: Some(reply_headers.clone()),
        shares_headers: false,
        stream: None,
        input,
        memory: None,
    };
    let mut response = match descriptor.and_then(|method| method.stream) {
        Some(stream) => Box::pin(streams::answer(state, is_event_source, stream, call)).await,
        None => single_reply(state, call).await,
    };
    // A cache in between may keep a reply that says nothing. A handler's own header replaces this one.
    if is_get {
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    // The handler of a stream has not ended yet, so only a single reply can carry its trailers as headers.
    if descriptor.is_some_and(MethodDescriptor::is_stream) {
        add_headers(&mut response, &reply_headers);
    } else {
        add_headers_and_trailers(&mut response, &reply_headers);
    }
    Ok(response)
}

/// Runs a call whose reply is not a stream.
async fn single_reply(state: &ServerState, call: Call) -> Response<Body> {
    let descriptor = call.descriptor;
    // A path such as `shop.v1.Shop/Order` belongs to Connect, in which an unknown one is not found.
    let is_unknown_path =
        descriptor.is_none() && call.method.split_once('/').is_some_and(|(service, _)| service.contains('.'));
    let result = state.call(call).await;
    // `count_reply` fails if the reply does not fit into the budget for unread replies. `for_method` adjusts what that
    // error says about execution: a read-only method has no effect in any case.
    let result = result.and_then(|reply| state.count_reply(reply).map_err(|error| error.for_method(descriptor)));
    match result {
        Ok(reply) => json(StatusCode::OK, reply),
        // A typed error can be as large as a reply, so it counts like one.
        Err(error) => match state.count_reply(error_json(&error).into()) {
            Ok(body) if is_unknown_path && error.code() == Code::Unimplemented => json(StatusCode::NOT_FOUND, body),
            Ok(body) => json(error.http_status(), body),
            // The error does not fit, so the refusal is sent instead, and still says whether the call has run.
            Err(refused) => Rejection::from(refused.with_executed_of(&error)).into_response(),
        },
    }
}

/// Answers a GET or a HEAD that is not a call.
async fn get(state: &ServerState, path: &str, head: &Parts) -> Result<Response<Body>, Rejection> {
    if let Some(response) = monitor(state, path, head) {
        return Ok(response);
    }
    // These are the paths that the application has added.
    if let Some(response) = state.endpoint(path) {
        return Ok(response?);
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

/// Answers health checks and `/metrics`. Returns `None` for other paths.
fn monitor(state: &ServerState, path: &str, head: &Parts) -> Option<Response<Body>> {
    if path == "metrics" {
        return Some(state.metrics(&head.headers)?.unwrap_or_else(|error| Rejection::from(error).into_response()));
    }
    // Nobody shows credentials to the listener for monitoring.
    if state.is_only_monitoring() && state.requires_credentials() {
        return state.health().respond_briefly(path);
    }
    state.health().respond(path, head.uri.query())
}

fn no_batches() -> Rejection {
    let message = "this router runs one call for each request, at the path of its method: turn batches off in the \
                   client (`CoalesceLimits::disabled`), or on in the router (`RouterConfig::batches`)";
    RpcError::new(Code::FailedPrecondition, message).not_executed().into()
}

fn nothing_at(path: &str) -> Rejection {
    let message = format!("there is nothing at /{}", Excerpt(path));
    RpcError::new(Code::NotFound, message).not_executed().into()
}

/// Rejects a request whose HTTP method is wrong. `method` is the RPC method at its path, if there is one.
fn not_allowed(method: Option<&MethodDescriptor>) -> Rejection {
    let message = match method {
        Some(method) if method.is_read_only() => {
            "this path only accepts POST, or GET with the arguments in the query: `?message={}`"
        }
        Some(_) | None => "this path only accepts POST",
    };
    // `Allow` agrees with the API descriptions, which do not mention GET.
    Rejection::new(StatusCode::METHOD_NOT_ALLOWED, RpcError::unimplemented(message)).accepts(header::ALLOW, "POST")
}
