//! The messages and the status in the response of a gRPC server.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::stream;
use http::{HeaderMap, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::{Frame, Incoming};
use tokio::sync::oneshot;
use tokio::time::timeout_at;

use super::connection::{Responding, stream_error};
use crate::call::deadline_after;
use crate::envelope;
use crate::error::{Code, RpcError, RpcResult};
use crate::grpc::method::GrpcMethod;
use crate::grpc::{Mistake, ReplyMetadata, Role, frame, status};
use crate::idempotency::IDEMPOTENT_REPLAYED;
use crate::log::brief;
use crate::stream::{Items, StreamItem};
use crate::transport::http_client::code_from_status;

/// The rest of a response.
pub(super) struct Replies {
    /// `None` after the status.
    body: Option<Incoming>,
    /// What has arrived of the next messages.
    received: BytesMut,
    method: Arc<GrpcMethod>,
    max_bytes: usize,
    metadata: Option<ReplyMetadata>,
    /// Whether the headers say that the outcome is the stored one of an idempotency key.
    is_replayed: bool,
    /// Ends the caller's own stream.
    _cancel: Option<oneshot::Sender<()>>,
}

impl Replies {
    /// Waits for the headers of a response, and copies them to `metadata`. Fails if they already have an error status,
    /// or if the response is not gRPC. `max_bytes` limits each message.
    ///
    /// A call that sends a stream passes `cancel`. It is only held, so that dropping the replies stops that stream too.
    pub(super) async fn open(
        response: Responding,
        method: Arc<GrpcMethod>,
        max_bytes: usize,
        metadata: Option<ReplyMetadata>,
        cancel: Option<oneshot::Sender<()>>,
    ) -> RpcResult<Self> {
        let (head, body) = response.await?.into_parts();
        if let Some(metadata) = &metadata {
            metadata.set_headers(&head.headers);
        }
        let is_replayed = head.headers.contains_key(&IDEMPOTENT_REPLAYED);
        let received = BytesMut::new();
        let mut replies =
            Self { body: Some(body), received, method, max_bytes, metadata, is_replayed, _cancel: cancel };
        let content_type = head.headers.get(header::CONTENT_TYPE);
        let is_grpc = content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
        if head.headers.contains_key(&status::STATUS) {
            // A response without messages may have its status among the headers ("Trailers-Only").
            replies.end(&head.headers)?;
        } else if head.status != StatusCode::OK || !is_grpc {
            let message = format!("the server answered HTTP {}, and not in gRPC", head.status);
            return Err(RpcError::new(code_from_status(head.status), message));
        }
        Ok(replies)
    }

    /// The reply to a call that has exactly one.
    pub(super) async fn only(mut self) -> RpcResult<Bytes> {
        let reply = self.next().await?.ok_or_else(|| RpcError::internal("the server has sent no reply"))?;
        // The status follows the reply, and may still be an error.
        match self.next().await? {
            None => Ok(reply),
            Some(_) => Err(RpcError::internal("the server has sent a stream instead of a single reply")),
        }
    }

    /// The remaining messages as a stream. Its items have no id, because gRPC messages carry no position.
    pub(super) fn into_items(self) -> Items {
        Box::pin(stream::try_unfold(Box::new(self), async |mut replies| {
            let Some(json) = replies.next().await? else { return Ok(None) };
            let item = StreamItem { id: None, json: Some(json) };
            Ok(Some((item, replies)))
        }))
    }

    /// The next message as JSON; `None` after a status of success.
    async fn next(&mut self) -> RpcResult<Option<Bytes>> {
        loop {
            // Each message has a head with its flags and its length. It is returned once all of it has arrived.
            if let Some((flags, length)) = envelope::head(&self.received) {
                if length > self.max_bytes {
                    return Err(self.unreadable(Mistake::TooLarge));
                }
                if let Some(message) = self.received[envelope::HEAD_BYTES..].get(..length) {
                    let json = self.transcode(flags, message).map_err(|mistake| self.unreadable(mistake))?;
                    self.received.advance(envelope::HEAD_BYTES + length);
                    return Ok(Some(json.into()));
                }
            }
            let Some(body) = &mut self.body else { return Ok(None) };
            let frame = body.frame().await.transpose().map_err(|error| stream_error(&error))?;
            match frame.map(Frame::into_data) {
                Some(Ok(chunk)) => self.received.extend_from_slice(&chunk),
                Some(Err(not_data)) => self.end(&not_data.into_trailers().unwrap_or_default())?,
                // Without trailers there is no status, which `end` reports.
                None => self.end(&HeaderMap::new())?,
            }
        }
    }

    /// A message as JSON. `flags` say whether it is compressed.
    fn transcode(&self, flags: u8, message: &[u8]) -> Result<Vec<u8>, Mistake> {
        let to_json = |binary: &[u8]| {
            self.method.codec().to_json(self.method.mapped.response, binary, Role::Reply, self.max_bytes)
        };
        if flags == envelope::MESSAGE {
            return to_json(message);
        }
        to_json(&frame::decompress(message, self.max_bytes)?)
    }

    /// The error for a reply that is too large or cannot be decoded.
    fn unreadable(&self, mistake: Mistake) -> RpcError {
        if mistake != Mistake::TooLarge {
            return RpcError::internal(format!("the reply is not of the expected type: {}", brief(mistake)));
        }
        let limit = self.max_bytes;
        let message =
            format!("a reply has more than {limit} bytes: raise `GrpcTransport::max_reply_bytes`, or ask for less");
        RpcError::new(Code::ResourceExhausted, message)
    }

    /// Ends the response. Fails if its status is an error or is missing, or if its last message is incomplete.
    fn end(&mut self, trailers: &HeaderMap) -> RpcResult<()> {
        self.body = None;
        if let Some(metadata) = &self.metadata {
            metadata.set_trailers(trailers);
        }
        // `None` if the trailers have no status, and otherwise the outcome of the call that they report.
        match status::read(trailers, &self.method) {
            None => Err(RpcError::unavailable("the response has no status")),
            Some(Err(error)) => Err(error.replayed_if(self.is_replayed || trailers.contains_key(&IDEMPOTENT_REPLAYED))),
            Some(Ok(())) if self.received.is_empty() => Ok(()),
            Some(Ok(())) => Err(RpcError::internal("the response ends inside a message")),
        }
    }
}

/// Ends a stream with an error if it lasts longer than `timeout`.
pub(super) fn within(timeout: Option<Duration>, items: Items) -> Items {
    let Some(deadline) = timeout.and_then(deadline_after) else { return items };
    Box::pin(stream::try_unfold(items, move |mut items| async move {
        let late = || RpcError::deadline_exceeded("the deadline passed before the stream ended");
        let next = timeout_at(deadline, futures_util::StreamExt::next(&mut items)).await.map_err(|_| late())?;
        // Some servers reset the stream when its time is over.
        let is_late = |error: &RpcError| error.code() == Code::Canceled && deadline <= tokio::time::Instant::now();
        match next {
            Some(Ok(item)) => Ok(Some((item, items))),
            Some(Err(error)) if is_late(&error) => Err(late()),
            Some(Err(error)) => Err(error),
            None => Ok(None),
        }
    }))
}
