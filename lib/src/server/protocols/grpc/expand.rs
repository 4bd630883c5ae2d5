//! Requests that grow on their way in, by gzip or by transcoding, and replies that shrink on their way out. What a
//! request expands to counts against the limits of bodies, and long work is left to other threads.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use futures_util::{FutureExt, TryFutureExt};
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyExt, Collected};

use super::wire::{Protocol, Wire};
use crate::error::{Code, RpcError};
use crate::grpc::method::GrpcMethod;
use crate::grpc::{Mistake, Role, frame};
use crate::log::brief;
use crate::memory::without_spare_room;
use crate::server::response::Rejection;
use crate::server::state::{LARGE_ARGUMENTS_BYTES, ServerState};

/// gzip takes about a hundred times as long for a byte as a copy does.
const INLINE_GZIP_BYTES: usize = 32 << 10;

/// Turns a request message, in binary Protobuf or Protobuf's JSON and perhaps in gzip, into the JSON of `method`.
pub(super) async fn request(
    state: &ServerState,
    method: &Arc<GrpcMethod>,
    Wire { protocol, is_json, .. }: Wire,
    is_compressed: bool,
    mut message: Bytes,
) -> Result<Bytes, Rejection> {
    // gRPC reports a damaged message as `internal`. In Connect without envelopes, that code would become the HTTP
    // status 500, although the mistake is the caller's.
    let damaged = if protocol == Protocol::Connect { Code::InvalidArgument } else { Code::Internal };
    if is_compressed {
        message = Box::pin(expand(state, message, INLINE_GZIP_BYTES, damaged, frame::decompress)).await?;
    }
    let method = Arc::clone(method);
    expand(state, message, LARGE_ARGUMENTS_BYTES, damaged, move |message, max_bytes| {
        let message_type = method.mapped.request;
        // Protobuf's JSON differs from the method's own, so it takes the way through the binary form.
        let mut binary = Vec::new();
        if is_json && !message.is_empty() {
            method.proto_json().to_binary(message_type, message, Role::Request, &mut binary)?;
        }
        method.codec().to_json(message_type, if is_json { &binary } else { message }, Role::Request, max_bytes)
    })
    .await
}

/// The content of a body in gzip.
pub(in crate::server) async fn decompress_body(state: &ServerState, body: Bytes) -> Result<Bytes, Rejection> {
    expand(state, body, INLINE_GZIP_BYTES, Code::InvalidArgument, frame::decompress).await
}

/// Converts `input` on this thread if it and the result stay below `inline_bytes`, and else on another one. The result
/// counts among the request bodies.
///
/// `convert` gets the input and the most bytes that it may produce. `damaged` is the error code for an input that
/// cannot be parsed.
async fn expand(
    state: &ServerState,
    input: Bytes,
    inline_bytes: usize,
    damaged: Code,
    convert: impl Fn(&[u8], usize) -> Result<Vec<u8>, Mistake> + Send + 'static,
) -> Result<Bytes, Rejection> {
    let limit = state.limits().body_bytes;
    if input.len() < inline_bytes {
        let converted = convert(&input, limit.min(inline_bytes));
        // A result that is too large for this thread may still be within the limit.
        if !matches!(converted, Err(Mistake::TooLarge)) {
            return counted(state, damaged, converted);
        }
    }
    let state = state.clone();
    // The result is counted before the next such work can begin.
    // The `?` is for a failure of the other thread. The inner result is that of the conversion.
    Box::pin(state.clone().compute(move || counted(&state, damaged, convert(&input, limit)))).await?
}

/// Counts the result of a conversion among the request bodies, or turns its mistake into an error.
fn counted(state: &ServerState, damaged: Code, converted: Result<Vec<u8>, Mistake>) -> Result<Bytes, Rejection> {
    let converted = converted.map_err(|mistake| match mistake {
        Mistake::TooLarge => {
            let limit = state.limits().body_bytes;
            let message = format!("the message expands to more than {limit} bytes, the limit of this server");
            // The usual status of this code, 429, would invite a retry.
            Rejection::new(StatusCode::PAYLOAD_TOO_LARGE, RpcError::resource_exhausted(message))
        }
        Mistake::Invalid { is_damaged, .. } => {
            // A damaged input breaks the rules of Protobuf or gzip. Any other only does not fit the method's type.
            let code = if is_damaged { damaged } else { Code::InvalidArgument };
            RpcError::new(code, format!("the message is invalid: {}", brief(mistake))).not_executed().into()
        }
    })?;
    Ok(state.count_body(false, without_spare_room(converted).into())?)
}

/// Compresses a response with gzip, if it is JSON, Protobuf or gRPC-Web and gets smaller. Its body must be complete.
pub(in crate::server) async fn compress_reply(state: &ServerState, response: Response<Body>) -> Response<Body> {
    let is_message = |content_type: &HeaderValue| {
        content_type == "application/json"
            || content_type == "application/proto"
            || content_type.as_bytes().starts_with(b"application/grpc-web")
    };
    if !response.headers().get(header::CONTENT_TYPE).is_some_and(is_message) {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let Some(Ok(plain)) = body.collect().map_ok(Collected::to_bytes).now_or_never() else {
        return Rejection::from(RpcError::internal("a reply of known size is not complete")).into_response();
    };
    let compressed = if plain.len() <= INLINE_GZIP_BYTES {
        Ok(frame::compress(&plain))
    } else {
        let plain = plain.clone();
        state.clone().compute(move || frame::compress(&plain)).await
    };
    // The reply stays as it is if compressing has failed, or has gained nothing.
    let Some(compressed) = compressed.ok().filter(|compressed| compressed.len() < plain.len()) else {
        return Response::from_parts(head, plain.into());
    };
    head.headers.insert(header::CONTENT_ENCODING, frame::GZIP);
    head.headers.append(header::VARY, HeaderValue::from_static("accept-encoding"));
    // It replaces a larger reply, so it needs no check.
    let reservation = state.reserve_reply_unchecked(compressed.len());
    Response::from_parts(head, reservation.attach_to(compressed.into()).into())
}
