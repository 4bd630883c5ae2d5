//! Replies, errors and metadata, each in the form of its protocol.

use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::{FutureExt, stream};
use http::{HeaderMap, HeaderValue, Response, header};
use http_body_util::StreamBody;
use hyper::body::Frame;
use serde_json::{Value, json};

use super::wire::{CONNECT_ENCODING, Protocol, Wire};
use crate::call::{EarlyHeaders, ReplyHeaders};
use crate::envelope;
use crate::error::{RpcError, RpcResult};
use crate::grpc::method::{GrpcMethod, Message};
use crate::grpc::{Mistake, Role, frame, status};
use crate::log::brief;
use crate::memory::without_spare_room;
use crate::server::admission::source::RequestSource;
use crate::server::protocols::streams::Framing;
use crate::server::response::{self, Rejection};
use crate::server::state::{LARGE_ARGUMENTS_BYTES, ServerCall, ServerState};
use crate::stream::StreamItem;

/// The flags of the envelope in which gRPC-Web sends its trailers.
const WEB_TRAILERS: u8 = 0x80;

/// An item of a stream is compressed on the thread of its connection. A larger one would hold that up for too long, and
/// each message says for itself whether it is compressed.
const COMPRESSED_ITEM_BYTES_MAX: usize = 1 << 20;

/// Writes what the caller of one call receives.
#[derive(Clone)]
pub(super) struct Replies {
    pub(super) wire: Wire,
    pub(super) method: Option<Arc<GrpcMethod>>,
    /// What the handler adds.
    pub(super) metadata: ReplyHeaders,
    /// From which size on a message in an envelope is compressed; `None` if none is.
    pub(super) compressed_bytes: Option<usize>,
}

impl Replies {
    /// Runs a call with one reply, and returns its response. If the handler asks through `early` to send its headers
    /// first, the response is returned at once, and the call continues while the body is polled.
    pub(super) async fn single(
        mut self,
        state: &ServerState,
        source: RequestSource<'_>,
        mut call: ServerCall,
        early: Option<EarlyHeaders>,
    ) -> Response<Body> {
        // The result of the call, or `None` if its handler asks for the headers to leave before that.
        let ended = poll_fn(|task| {
            if let Poll::Ready(result) = call.poll_unpin(task) {
                return Poll::Ready(Some(result));
            }
            match &early {
                Some(early) => early.poll_requested(task).map(|()| None),
                None => Poll::Pending,
            }
        });
        let Some(result) = ended.await else {
            let early = early.expect("the handler has asked for them");
            // The headers are built first, because `after_headers` consumes `self`. Its body replaces the empty one.
            return self.response(Body::empty()).map(|_| self.after_headers(state, source, call, early));
        };
        drop(call);
        drop(early);
        match self.encode(state, result).await {
            Ok((data, None)) => self.response(data.into()),
            Ok((data, Some(trailers))) => self.response(body([Frame::data(data), Frame::trailers(trailers)])),
            Err(error) => self.fail(&error),
        }
    }

    /// The body of a gRPC response whose headers leave first. Polling it runs the rest of `call`, and yields the reply
    /// and the trailers. The handler waits until `early` is dropped, which tells it that the headers have been written.
    fn after_headers(
        mut self,
        state: &ServerState,
        source: RequestSource<'_>,
        call: ServerCall,
        early: EarlyHeaders,
    ) -> Body {
        let state = state.clone();
        let connection = source.connection.cloned();
        // The headers have been queued when the body is first polled.
        let frames = async move {
            if let Some(connection) = connection {
                // The connection drops this clone once it has written the headers, which lets the handler go on.
                connection.queued_headers.push(early.clone());
            } else {
                // An application owns the connection, whose task can only be given a turn.
                tokio::task::yield_now().await;
                drop(early);
            }
            let result = call.await;
            let (data, mut trailers) = match self.encode(&state, result).await {
                Ok((data, trailers)) => (Some(data), trailers.unwrap_or_default()),
                Err(error) => (None, self.write_end(&mut Vec::new(), Some(&error)).unwrap_or_default()),
            };
            // Headers that the handler has added since can only leave as trailers.
            if self.metadata.has_headers() {
                response::add_late_headers(&mut trailers, &self.metadata);
            }
            let frames = data.map(Frame::data).into_iter().chain([Frame::trailers(trailers)]);
            stream::iter(frames.map(Ok::<_, Infallible>))
        };
        Body::new(StreamBody::new(frames.flatten_stream()))
    }

    /// Encodes a single reply as a body, and as trailers if the protocol has them. The body counts among the unread
    /// replies. Fails if `result` is an error, or if the reply cannot be encoded or finds no room.
    async fn encode(&mut self, state: &ServerState, result: RpcResult<Bytes>) -> RpcResult<(Bytes, Option<HeaderMap>)> {
        let descriptor = self.method.as_ref().map(|method| method.descriptor());
        let encoded = match result {
            // Transcoding a large reply here would hold up the other calls of this thread.
            Ok(json) if json.len() >= LARGE_ARGUMENTS_BYTES => {
                // It counts while it waits for a thread, which may take long if many replies are compressed.
                let json = state.count_reply(json).map_err(|error| error.for_method(descriptor))?;
                let replies = self.clone();
                let encoded = Box::pin(state.clone().compute(move || replies.message(&json))).await;
                // The outer error is a failure of the other thread, after the handler has run.
                encoded.map_err(RpcError::maybe_executed).flatten()
            }
            result => result.and_then(|json| self.message(&json)),
        };
        let counted = encoded.and_then(|mut out| {
            // This appends a last envelope or returns trailers, if the protocol has either.
            let trailers = self.write_end(&mut out, None);
            Ok((state.count_reply(out.into())?, trailers))
        });
        counted.map_err(|error| error.for_method(descriptor))
    }

    /// The response to a request that has reached no method.
    pub(super) fn refuse(self, rejection: Rejection) -> Response<Body> {
        let descriptor = self.method.as_ref().map(|method| method.descriptor());
        // gRPC and gRPC-Web report errors in `grpc-status`. Only Connect keeps a special HTTP status, such as 415.
        if self.wire.protocol.has_status() || !rejection.has_own_status() {
            return self.fail(&rejection.into_error().for_method(descriptor));
        }
        rejection.into_response_with(|error| status::to_connect(error, self.method.as_deref()).to_string().into())
    }

    /// The response to a call that has failed before any reply.
    pub(super) fn fail(mut self, error: &RpcError) -> Response<Body> {
        if self.wire.protocol == Protocol::Connect {
            let json = status::to_connect(error, self.method.as_deref()).to_string();
            let mut response = response::json(error.http_status(), json);
            response::add_headers_and_trailers(&mut response, &self.metadata);
            response.headers_mut().insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
            return response;
        }
        let mut out = Vec::new();
        // Native gRPC returns the error as trailers. The other protocols write it into `out`.
        match self.write_end(&mut out, Some(error)) {
            None => self.response(out.into()),
            // The handler's headers and the status leave separately, which keeps gRPC clients from retrying.
            Some(trailers) if self.metadata.has_headers() && !self.metadata.allows_retries() => {
                self.response(body([Frame::trailers(trailers)]))
            }
            // The status goes into the headers ("Trailers-Only"). Only then may a gRPC client retry.
            Some(trailers) => {
                let mut response = self.response(Body::empty());
                response.headers_mut().extend(trailers);
                response
            }
        }
    }

    /// A response with this body, and with the headers that the handler has added.
    pub(super) fn response(&self, body: Body) -> Response<Body> {
        let Wire { protocol, media_type, .. } = self.wire;
        let mut response = Response::new(body);
        if protocol == Protocol::Connect {
            response::add_headers_and_trailers(&mut response, &self.metadata);
        } else {
            response::add_headers(&mut response, &self.metadata);
        }
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
        if self.compressed_bytes.is_some() {
            // gRPC and gRPC-Web, the protocols with `grpc-status`, name the compression in another header than Connect.
            let name = if protocol.has_status() { &frame::ENCODING } else { &CONNECT_ENCODING };
            headers.insert(name.clone(), frame::GZIP);
        }
        if protocol.has_status() {
            headers.insert(frame::ACCEPT_ENCODING.clone(), frame::GZIP);
        }
        if protocol != Protocol::Grpc {
            // Metadata is in headers, which a page of another origin could not read otherwise.
            headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
            // This asks proxies such as nginx not to hold back the items of a stream.
            headers.insert(response::ACCEL_BUFFERING.clone(), HeaderValue::from_static("no"));
        }
        response
    }

    /// A single reply as it is sent, given the JSON that its handler has returned.
    fn message(&self, json: &[u8]) -> RpcResult<Vec<u8>> {
        let mut out = Vec::with_capacity(json.len() + envelope::HEAD_BYTES);
        self.write_message(&mut out, json, self.compressed_bytes)?;
        Ok(without_spare_room(out))
    }

    /// Appends a reply in the form of the protocol: transcoded, and if need be in an envelope, compressed and in
    /// base64. Appends nothing if it fails.
    fn write_message(&self, out: &mut Vec<u8>, json: &[u8], compressed_bytes: Option<usize>) -> RpcResult<()> {
        let begin = out.len();
        let written = match self.wire.protocol {
            Protocol::Connect => self.transcode(out, json),
            _ => envelope::write(out, envelope::MESSAGE, |out| self.transcode(out, json)),
        };
        if let Err(mistake) = written {
            out.truncate(begin);
            return Err(RpcError::internal(format!("the reply cannot be sent in Protobuf: {}", brief(mistake))));
        }
        // `compressed_bytes` is the size from which to compress. Only protocols with envelopes set it.
        if compressed_bytes.is_some_and(|bytes| out.len() - begin >= bytes) {
            let compressed = frame::compress(&out[begin + envelope::HEAD_BYTES..]);
            out.truncate(begin);
            envelope::write(out, envelope::COMPRESSED, |out| out.extend_from_slice(&compressed));
        }
        self.finish_envelope(out, begin);
        Ok(())
    }

    /// Appends a reply in binary Protobuf, or in Protobuf's JSON, which is made from the binary form.
    fn transcode(&self, out: &mut Vec<u8>, json: &[u8]) -> Result<(), Mistake> {
        let method = self.method.as_deref().expect("only a method has replies");
        let message_type = method.mapped.response;
        let begin = out.len();
        method.write(Message::Reply, json, out)?;
        if self.wire.is_json {
            let json = method.proto_json().to_json(message_type, &out[begin..], Role::Reply, usize::MAX)?;
            out.splice(begin.., json);
        }
        Ok(())
    }

    /// Turns the envelope from `begin` on into base64, if the caller wants that.
    fn finish_envelope(&self, out: &mut Vec<u8>, begin: usize) {
        if self.wire.protocol == Protocol::WebText {
            let text = STANDARD.encode(&out[begin..]);
            out.splice(begin.., text.into_bytes());
        }
    }
}

impl Framing for Replies {
    fn write_item(&mut self, out: &mut Vec<u8>, item: StreamItem) -> RpcResult<()> {
        // An item that only reports progress has no form in these protocols.
        let Some(json) = item.json else { return Ok(()) };
        let compressed_bytes = if json.len() <= COMPRESSED_ITEM_BYTES_MAX { self.compressed_bytes } else { None };
        self.write_message(out, &json, compressed_bytes)
    }

    /// These protocols have no empty item. HTTP/2 has pings.
    fn write_heartbeat(&self, _: &mut Vec<u8>) {}

    /// Ends a response with the handler's trailers and the status: `error`, or else success.
    ///
    /// For native gRPC, it returns them as HTTP trailers. For gRPC-Web and streams of Connect, it appends them to `out`
    /// as a last envelope, and returns `None`. For a single reply of Connect, it does nothing.
    fn write_end(&mut self, out: &mut Vec<u8>, error: Option<&RpcError>) -> Option<HeaderMap> {
        if self.wire.protocol == Protocol::Connect {
            return None;
        }
        let method = self.method.as_deref();
        let mut trailers = self.metadata.take_trailers();
        if self.wire.protocol == Protocol::ConnectStream {
            let mut end = json!({});
            for name in trailers.keys() {
                let values = trailers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
                end["metadata"][name.as_str()] = values.collect::<Value>();
            }
            if let Some(error) = error {
                end["error"] = status::to_connect(error, method);
            }
            envelope::write(out, envelope::END, |out| out.extend_from_slice(end.to_string().as_bytes()));
            return None;
        }
        status::write(&mut trailers, error, method);
        if error.is_some() && self.metadata.allows_retries() {
            // The handler has allowed retries, so the server does not advise the client against them.
            trailers.remove(&status::RETRY_PUSHBACK);
        }
        if self.wire.protocol == Protocol::Grpc {
            return Some(trailers);
        }
        let begin = out.len();
        // gRPC-Web sends its trailers in the body, as lines of text in a last envelope.
        let lines = trailers.iter().flat_map(|(name, value)| [name.as_ref(), &b":"[..], value.as_bytes(), b"\r\n"]);
        envelope::write(out, WEB_TRAILERS, |out| out.extend(lines.flatten()));
        self.finish_envelope(out, begin);
        None
    }
}

fn body<const N: usize>(frames: [Frame<Bytes>; N]) -> Body {
    Body::new(StreamBody::new(stream::iter(frames.map(Ok::<_, Infallible>))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::method::packages;

    #[crate::service(crate = "crate", grpc = "text.v1")]
    trait Text: Send + Sync {
        async fn get(&self) -> RpcResult<String>;
    }

    #[test]
    fn a_compressed_reply_keeps_little_more_room_than_it_is_counted_with() {
        let wire = Wire { protocol: Protocol::Grpc, is_json: false, media_type: "application/grpc" };
        let method = GrpcMethod::all(&packages(&[&TEXT_SERVICE]).unwrap()).next();
        let replies = Replies { wire, method, metadata: ReplyHeaders::default(), compressed_bytes: Some(0) };
        let out = replies.message(json!("v".repeat(300_000)).to_string().as_bytes()).unwrap();
        assert!(out.capacity() < 10_000, "{} bytes for {}", out.capacity(), out.len());
    }
}
