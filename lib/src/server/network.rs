//! A server without sockets: it answers the HTTP requests of a test's transport.

use async_trait::async_trait;
use axum::body::Body;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt;
use tokio::sync::mpsc::{self, UnboundedSender};

use super::admission::access::LocalAddress;
use super::admission::source::RequestSource;
use super::protocols::router;
use super::state::ServerState;
use crate::error::{RpcError, RpcResult};
use crate::network::{BodyChunks, Network};

/// Answers requests like a server behind a socket.
pub(super) struct InMemory(pub(super) ServerState);

#[async_trait]
impl Network for InMemory {
    async fn exchange(&self, request: Request<Bytes>) -> RpcResult<Response<BodyChunks>> {
        let source = RequestSource { address: LocalAddress::Unknown, connection: None, extensions: None };
        let response = router::respond(&self.0, source, request.map(Body::from)).await;
        let (chunks, coming) = mpsc::unbounded_channel();
        let (parts, body) = response.into_parts();
        tokio::spawn(send_all(body, chunks));
        Ok(Response::from_parts(parts, coming))
    }
}

/// Sends a body chunk by chunk, until the client no longer wants it.
async fn send_all(mut body: Body, chunks: UnboundedSender<RpcResult<Bytes>>) {
    loop {
        let frame = tokio::select! {
            biased;
            () = chunks.closed() => return,
            frame = body.frame() => frame,
        };
        let chunk = match frame {
            None => return,
            Some(Ok(frame)) => frame
                .into_data()
                .map_err(|_| RpcError::internal("a response has trailers, which this network does not carry")),
            Some(Err(error)) => Err(RpcError::unavailable(error.to_string())),
        };
        // The client may give up at this very moment.
        let _ = chunks.send(chunk);
    }
}
