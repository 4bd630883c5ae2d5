//! The messages and the status in the response of a gRPC server.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::stream;
use http::{HeaderMap, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::sync::oneshot;
use tokio::time::timeout_at;

use super::connection::{Responding, stream_error};
use crate::call::deadline_after;
use crate::envelope;
use crate::error::{Code, RpcError, RpcResult};
use crate::grpc::method::GrpcMethod;
use crate::grpc::{Mistake, ReplyMetadata, Role, frame, status};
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
    /// Ends the caller's own stream.
    _cancel: Option<oneshot::Sender<()>>,
}

impl Replies {
    /// Waits for the headers of a response.
    pub(super) async fn open(
        response: Responding,
        method: Arc<GrpcMethod>,
        max_bytes: usize,
        metadata: Option<ReplyMetadata>,
        cancel: Option<oneshot::Sender<()>>,
    ) -> RpcResult<Self> {
        let (head, body) = response.await?.into_parts();
        metadata.iter().for_each(|metadata| metadata.set_headers(&head.headers));
        let mut replies =
            Self { body: Some(body), received: BytesMut::new(), method, max_bytes, metadata, _cancel: cancel };
        let is_grpc =
            head.headers.get(header::CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"));
        if head.headers.contains_key(&status::STATUS) {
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
        match self.next().await? {
            None => Ok(reply),
            Some(_) => Err(RpcError::internal("the server has sent a stream instead of a single reply")),
        }
    }

    pub(super) fn into_items(self) -> Items {
        Box::pin(stream::try_unfold(Box::new(self), async |mut replies| {
            Ok(replies.next().await?.map(|json| (StreamItem { id: None, json: Some(json) }, replies)))
        }))
    }

    /// The next message as JSON; `None` after a status of success.
    async fn next(&mut self) -> RpcResult<Option<Bytes>> {
        loop {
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
            match body.frame().await.transpose().map_err(|error| stream_error(&error))?.map(|it| it.into_data()) {
                Some(Ok(chunk)) => self.received.extend_from_slice(&chunk),
                other => self.end(&other.and_then(|it| it.err()?.into_trailers().ok()).unwrap_or_default())?,
            }
        }
    }

    fn transcode(&self, flags: u8, message: &[u8]) -> Result<Vec<u8>, Mistake> {
        let plain = (flags != envelope::MESSAGE).then(|| frame::decompress(message, self.max_bytes)).transpose()?;
        let (codec, at) = (self.method.codec(), self.method.mapped.response);
        codec.to_json(at, plain.as_deref().unwrap_or(message), Role::Reply, self.max_bytes)
    }

    fn unreadable(&self, mistake: Mistake) -> RpcError {
        if mistake != Mistake::TooLarge {
            return RpcError::internal(format!("the reply is not of the expected type: {}", brief(mistake)));
        }
        let limit = self.max_bytes;
        let message =
            format!("a reply has more than {limit} bytes: raise `GrpcTransport::max_reply_bytes`, or ask for less");
        RpcError::new(Code::ResourceExhausted, message)
    }

    fn end(&mut self, trailers: &HeaderMap) -> RpcResult<()> {
        self.body = None;
        self.metadata.iter().for_each(|metadata| metadata.set_trailers(trailers));
        status::read(trailers, &self.method).ok_or_else(|| RpcError::unavailable("the response has no status"))??;
        if self.received.is_empty() { Ok(()) } else { Err(RpcError::internal("the response ends inside a message")) }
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
        let next = next.transpose().map_err(|error| if is_late(&error) { late() } else { error })?;
        Ok(next.map(|item| (item, items)))
    }))
}
