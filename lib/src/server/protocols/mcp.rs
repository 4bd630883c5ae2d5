//! `/mcp`: tools by the Model Context Protocol, over Streamable HTTP. Each request gets one JSON reply, and nothing is
//! kept between requests, so any node of a cluster can answer any of them. A tool call becomes an ordinary call.

mod arguments;
mod batch;
mod lenient;
mod reply;
mod request;

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, header};
use serde_json::{Value, json};
use tokio::time::Instant;
use traitwire_schema::{Tool, nearest};

use self::reply::{Failure, KeyUse, Reply};
use self::request::{HANDSHAKE_REVISIONS, Params, REVISIONS, Request};
use super::body::{Expected, Layout};
use super::text::{self, BodyKind};
use crate::call::{Call, ReplyHeaders, TRACEPARENT};
use crate::error::{Code, RpcError, RpcResult};
use crate::idempotency::IDEMPOTENT_REPLAYED;
use crate::jsonrpc::{INVALID_PARAMS, METHOD_NOT_FOUND};
use crate::log::Excerpt;
use crate::server::admission::content;
use crate::server::admission::source::RequestSource;
use crate::server::response::{Rejection, add_headers_and_trailers, json};
use crate::server::state::ServerState;

/// How long a client may keep the list of tools, which changes with its permissions and with an upgrade.
const LIST_TTL_MS: u64 = 60_000;

/// Whether a request is one of this protocol. A method that is itself named `mcp` keeps its path.
pub(super) fn is_requested(state: &ServerState, head: &Parts) -> bool {
    let has_tools = !state.documents().tools.is_empty();
    if !has_tools || !has_path(head) {
        return false;
    }
    !state.is_only_monitoring() && state.method("mcp").is_none()
}

pub(super) fn has_path(head: &Parts) -> bool {
    head.uri.path().trim_matches('/') == "mcp"
}

pub(super) fn refuse(rejection: Rejection) -> Response<Body> {
    Failure::from(rejection).into_response(None)
}

/// Reads and answers a request to `/mcp`. Every failure becomes a JSON-RPC error, with the request's id if it is known.
pub(super) async fn answer(state: &ServerState, source: RequestSource<'_>, head: Parts, body: Body) -> Response<Body> {
    let is_gzip = match check_headers(&head) {
        Ok(is_gzip) => is_gzip,
        // The body will not be read. If the caller may still be sending it, the response also closes the connection.
        Err(rejection) => return source.leave_unread(&body, refuse(rejection)),
    };
    // All requests of a batch share it. `serve` refuses a malformed timeout, once the request's id is known.
    let deadline = content::deadline(&head.headers).unwrap_or(None);
    let expected = Expected { is_peer: false, deadline, layout: Layout::Plain };
    let body = match text::receive(state, source, &head, body, BodyKind { is_gzip, expected }).await {
        Ok(body) => body,
        Err(rejection) => return refuse(rejection),
    };
    let call = unnamed_call(source, head, deadline);
    if body.trim_ascii_start().starts_with(b"[") && request::allows_batches(&call.headers) {
        return batch::answer(state, &call, &body).await.unwrap_or_else(|failure| failure.into_response(None));
    }
    match Request::parse(&body) {
        Ok(request) => respond(state, call, &request, &body).await,
        Err((id, failure)) => failure.into_response(id),
    }
}

/// A call that has no method yet. It carries the caller's headers and extensions, by which the layers judge each tool
/// that is called or listed.
fn unnamed_call(source: RequestSource<'_>, head: Parts, deadline: Option<Instant>) -> Call {
    Call {
        method: "".into(),
        descriptor: None,
        arguments: Bytes::from_static(b"{}"),
        deadline,
        headers: Arc::new(head.headers),
        extensions: source.extensions(head.extensions),
        reply_headers: None,
        shares_headers: false,
        stream: None,
        input: None,
        memory: None,
    }
}

async fn respond(state: &ServerState, call: Call, request: &Request<'_>, body: &Bytes) -> Response<Body> {
    serve(state, call, request, body).await.unwrap_or_else(|failure| failure.into_response(request.id))
}

/// The response to notifications. They have no reply, and this server acts on none.
fn accepted() -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::ACCEPTED;
    response
}

/// Checks what can be checked before the body is read. Returns whether the body is in gzip.
fn check_headers(head: &Parts) -> Result<bool, Rejection> {
    if head.method != Method::POST {
        let error = RpcError::unimplemented("this MCP server only accepts POST: it has no event stream or sessions");
        return Err(Rejection::new(StatusCode::METHOD_NOT_ALLOWED, error).accepts(header::ALLOW, "POST"));
    }
    // This checks the content type and the compression. `false` refuses the envelopes of Connect.
    content::check(&head.headers, false)
}

/// Answers a parsed request. In the stateless revision of MCP there is no `initialize`: each request names its
/// revision, and each result names the server.
async fn serve(
    state: &ServerState,
    call: Call,
    request: &Request<'_>,
    body: &Bytes,
) -> Result<Response<Body>, Failure> {
    // This fails if the revision is not supported, or if the headers disagree with the body.
    let is_stateless = request.check_revision(&call.headers)?;
    let Some(id) = request.id else { return Ok(accepted()) };
    content::deadline(&call.headers)?;
    let reply = Reply { id, server: is_stateless.then_some(&*state.documents().tool_server) };
    if request.method == "tools/call" {
        return call_tool(state, call, &request.params, body, reply).await;
    }
    let result = describe(state, request, &listed(state, &call)?, is_stateless)?;
    // `count_reply` holds the reply against the budget for unread replies, and fails if it does not fit.
    Ok(json(StatusCode::OK, state.count_reply(reply.result(&result))?))
}

/// The tools that the layers show to the caller of `call`.
fn listed<'a>(state: &'a ServerState, call: &Call) -> RpcResult<Vec<&'a Tool>> {
    let mut listed = Vec::new();
    for tool in &state.documents().tools {
        if state.lists_tool(to_tool(call.clone(), tool))? {
            listed.push(tool);
        }
    }
    Ok(listed)
}

/// The same call, of the method behind `tool`.
fn to_tool(call: Call, tool: &Tool) -> Call {
    Call { method: tool.method.name.into(), descriptor: Some(tool.method), ..call }
}

/// The result of any request but `tools/call`, for a caller that may see `tools`. `is_stateless` says whether it speaks
/// the revision without the `initialize` handshake.
fn describe(state: &ServerState, request: &Request<'_>, tools: &[&Tool], is_stateless: bool) -> Result<Value, Failure> {
    let mut services: Vec<_> = tools.iter().map(|tool| &*tool.service_docs).filter(|docs| !docs.is_empty()).collect();
    // The tools of one service are adjacent, so this leaves the docs of each service once.
    services.dedup();
    let instructions = services.join("\n\n");
    let capabilities = json!({ "tools": {} });
    let mut result = match (&*request.method, is_stateless) {
        ("ping", false) => json!({}),
        ("initialize", false) => {
            let wanted =
                request.params.protocol_version.as_deref().ok_or_else(|| invalid("`protocolVersion` is missing"))?;
            json!({
                "protocolVersion": if HANDSHAKE_REVISIONS.contains(&wanted) { wanted } else { HANDSHAKE_REVISIONS[0] },
                "capabilities": capabilities,
                "serverInfo": state.documents().tool_server,
                "instructions": instructions,
            })
        }
        ("server/discover", true) => {
            json!({ "supportedVersions": REVISIONS, "capabilities": capabilities, "instructions": instructions })
        }
        ("tools/list", _) if request.params.cursor.as_ref().is_some_and(|cursor| !cursor.is_empty()) => {
            return Err(invalid("the list has only one page: send no `cursor`"));
        }
        ("tools/list", _) => json!({ "tools": tools.iter().map(|tool| &tool.definition).collect::<Vec<_>>() }),
        (other, _) => {
            // To a client with a handshake, 404 would mean that its session has ended.
            let status = if is_stateless { StatusCode::NOT_FOUND } else { StatusCode::OK };
            let message = format!("there is no method `{}`: use `tools/list` and `tools/call`", Excerpt(other));
            return Err(Failure::new(status, METHOD_NOT_FOUND, message));
        }
    };
    if is_stateless {
        result["ttlMs"] = json!(LIST_TTL_MS);
        result["cacheScope"] = json!("private");
    }
    Ok(result)
}

/// Answers `tools/call`, by giving `call` the tool's method and arguments, and running it.
///
/// An error of that call becomes a result with `isError`, which the model gets to read. The exception is an untyped
/// `unauthenticated`. Like an unknown tool or malformed `params`, it is a `Failure`, which goes to the MCP client.
async fn call_tool(
    state: &ServerState,
    call: Call,
    params: &Params<'_>,
    body: &Bytes,
    reply: Reply<'_>,
) -> Result<Response<Body>, Failure> {
    let name = params.name.as_deref().ok_or_else(|| invalid("the tool's `name` is missing"))?;
    let Some(tool) = state.documents().tools.iter().find(|tool| tool.name == name) else {
        let near = nearest(name, listed(state, &call)?.into_iter().map(|tool| tool.name.as_str()));
        let hint = near.map(|near| format!("; did you mean `{near}`?")).unwrap_or_default();
        return Err(invalid(format!("there is no tool `{}`{hint}", Excerpt(name))));
    };
    // The handler and the layers put their response headers here.
    let added = ReplyHeaders::default();
    let mut call = Call { reply_headers: Some(added.clone()), ..to_tool(call, tool) };
    match params.arguments.map(|arguments| arguments.get()) {
        Some(object) if object.starts_with('{') => call.arguments = body.slice_ref(object.as_bytes()),
        Some(_) => return Err(invalid("`arguments` must be an object")),
        None => {}
    }
    if let Some(trace) = params.meta.traceparent.as_deref().and_then(|trace| HeaderValue::from_str(trace).ok()) {
        call.set_header(TRACEPARENT.clone(), trace);
    }
    // `has_key` says whether the arguments have an idempotency key, with which the call is safe to repeat.
    let (has_key, result) = match arguments::translate(tool, &mut call) {
        Ok(has_key) => (has_key, state.call(call).await),
        Err(error) => (false, Err(error)),
    };
    let mut response = json(StatusCode::OK, Body::empty());
    add_headers_and_trailers(&mut response, &added);
    let key = match (response.headers().contains_key(&IDEMPOTENT_REPLAYED), has_key) {
        (true, _) => KeyUse::Replayed,
        (false, true) => KeyUse::InArguments,
        (false, false) => KeyUse::None,
    };
    // A stored reply that does not fit the limits is not a stored error, so it must not lead to a new key.
    let key_of_error = if result.is_ok() && key == KeyUse::Replayed { KeyUse::None } else { key };
    let written = result.and_then(|value| {
        // Both the value and the reply around it must be within the limits.
        let value = state.count_reply(value)?;
        state.count_reply(reply.success(tool, &value, key))
    });
    let written = match written {
        Ok(written) => written,
        // A model cannot correct this, so it goes to the client.
        Err(error) if error.code() == Code::Unauthenticated && error.typed_error().is_none() => {
            return Err(error.into());
        }
        Err(error) => {
            // A typed error can be as large as a reply, so it counts like one.
            let counted = state.count_reply(reply.error(tool, &error, key_of_error));
            // If it does not fit, that refusal is sent instead, and still says whether the call has run.
            counted.unwrap_or_else(|refused| reply.error(tool, &refused.with_executed_of(&error), key_of_error))
        }
    };
    *response.body_mut() = Body::from(written);
    Ok(response)
}

fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(StatusCode::OK, INVALID_PARAMS, message)
}
