//! Requests that grow on their way in, by gzip or by transcoding, and replies that shrink on their way out. What a
//! request expands to counts against the limits of bodies, and long work is left to other threads.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use futures_util::FutureExt;
use http::{HeaderValue, Response, header};
use http_body_util::BodyExt;

use super::wire::{Protocol, Wire};
use crate::error::{Code, RpcError, RpcResult};
use crate::grpc::method::GrpcMethod;
use crate::grpc::{Mistake, Role, frame};
use crate::log::brief;
use crate::server::admission::budget::UNCOUNTED_BYTES;
use crate::server::response::Rejection;
use crate::server::state::{LARGE_ARGUMENTS_BYTES, ServerState};

/// gzip takes about a hundred times as long for a byte as a copy does.
const INLINE_GZIP_BYTES: usize = 32 << 10;

/// The JSON of a message for `method`.
pub(super) async fn request(
    state: &ServerState,
    method: &Arc<GrpcMethod>,
    Wire { protocol, is_json, .. }: Wire,
    is_compressed: bool,
    mut message: Bytes,
) -> RpcResult<Bytes> {
    // gRPC blames its own machinery for damage. Without envelopes, that code would be a server error of HTTP.
    let damaged = if protocol == Protocol::Connect { Code::InvalidArgument } else { Code::Internal };
    if is_compressed {
        message = Box::pin(expand(state, message, INLINE_GZIP_BYTES, damaged, frame::decompress)).await?;
    }
    let method = Arc::clone(method);
    expand(state, message, LARGE_ARGUMENTS_BYTES, damaged, move |message, max_bytes| {
        let (at, mut binary) = (method.mapped.request, Vec::new());
        if is_json && !message.is_empty() {
            method.proto_json().to_binary(at, message, Role::Request, &mut binary)?;
        }
        method.codec().to_json(at, if is_json { &binary } else { message }, Role::Request, max_bytes)
    })
    .await
}

/// The content of a body in gzip.
pub(in crate::server) async fn decompress_body(state: &ServerState, body: Bytes) -> RpcResult<Bytes> {
    expand(state, body, INLINE_GZIP_BYTES, Code::InvalidArgument, frame::decompress).await
}

/// Converts `input` on this thread if it and the result stay below `inline_bytes`, and else on another one.
/// `damaged` is the code for an input that cannot be parsed.
async fn expand(
    state: &ServerState,
    input: Bytes,
    inline_bytes: usize,
    damaged: Code,
    convert: impl Fn(&[u8], usize) -> Result<Vec<u8>, Mistake> + Send + 'static,
) -> RpcResult<Bytes> {
    let limit = state.limits().body_bytes;
    let converted = match (input.len() < inline_bytes).then(|| convert(&input, limit.min(inline_bytes))) {
        Some(Err(Mistake::TooLarge)) | None => {
            let state = state.clone();
            // The result is counted before the next such work can begin.
            return Box::pin(state.clone().compute(move || counted(&state, damaged, convert(&input, limit)))).await?;
        }
        Some(converted) => converted,
    };
    counted(state, damaged, converted)
}

fn counted(state: &ServerState, damaged: Code, converted: Result<Vec<u8>, Mistake>) -> RpcResult<Bytes> {
    let converted = converted.map_err(|mistake| match mistake {
        Mistake::TooLarge => RpcError::resource_exhausted(format!(
            "the message expands to more than {} bytes, the limit of this server",
            state.limits().body_bytes
        )),
        Mistake::Invalid { is_damaged, .. } => {
            let code = if is_damaged { damaged } else { Code::InvalidArgument };
            RpcError::new(code, format!("the message is invalid: {}", brief(mistake))).not_executed()
        }
    })?;
    if converted.len() <= UNCOUNTED_BYTES {
        return Ok(converted.into());
    }
    let bodies = state.bodies(false);
    state.count_body(bodies.reserve(converted.len()).ok_or_else(|| bodies.no_room())?.attach_to(converted.into()))
}

/// Compresses a response of known size for a caller that accepts gzip, if it is one message.
pub(in crate::server) async fn compress_reply(state: &ServerState, response: Response<Body>) -> Response<Body> {
    let is_message = |it: &HeaderValue| {
        it == "application/json" || it == "application/proto" || it.as_bytes().starts_with(b"application/grpc-web")
    };
    if !response.headers().get(header::CONTENT_TYPE).is_some_and(is_message) {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let Some(Ok(plain)) = body.collect().now_or_never().map(|all| all.map(|all| all.to_bytes())) else {
        return Rejection::from(RpcError::internal("a reply of known size is not complete")).into_response();
    };
    let compressed = match plain.clone() {
        plain if plain.len() <= INLINE_GZIP_BYTES => Ok(frame::compress(&plain)),
        plain => state.clone().compute(move || frame::compress(&plain)).await,
    };
    let Some(compressed) = compressed.ok().filter(|compressed| compressed.len() < plain.len()) else {
        return Response::from_parts(head, plain.into());
    };
    head.headers.insert(header::CONTENT_ENCODING, frame::GZIP);
    head.headers.append(header::VARY, HeaderValue::from_static("accept-encoding"));
    Response::from_parts(head, state.reserve_reply_unchecked(compressed.len()).attach_to(compressed.into()).into())
}
