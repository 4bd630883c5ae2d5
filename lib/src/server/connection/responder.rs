//! Sends one response on a stream of HTTP/2, and stops working on it when the caller resets the stream.

use std::future::poll_fn;
use std::task::Poll;

use axum::body::{Body, HttpBody as _};
use futures_util::FutureExt;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::{HeaderMap, Response, header};
use http_body_util::BodyExt;

use super::pending_writes::{Piece, WatchedBody};
use crate::server::response::HTTP1_HEADERS;

/// The sending half of a stream. It is reset if this is dropped before the response is complete.
pub(super) struct Responder {
    sender: SendResponse<Piece>,
    /// Whether the request has the method `HEAD`.
    omits_body: bool,
    /// The reason with which dropping this resets the stream. `None` once the response is complete.
    reset: Option<Reason>,
}

impl Responder {
    pub(super) fn new(sender: SendResponse<Piece>, omits_body: bool) -> Self {
        Self { sender, omits_body, reset: Some(Reason::CANCEL) }
    }

    /// Waits for `response` and sends it. `watch` wraps its body, so that a caller that stops reading is noticed. Fails
    /// as soon as the caller resets the stream.
    pub(super) async fn send(
        &mut self,
        mut response: impl Future<Output = Response<Body>> + Unpin,
        watch: impl FnOnce(Body) -> WatchedBody,
    ) -> Result<(), h2::Error> {
        let sender = &mut self.sender;
        let response = poll_fn(move |task| match response.poll_unpin(task) {
            Poll::Ready(response) => Poll::Ready(Ok(response)),
            Poll::Pending => sender.poll_reset(task).map(reset_error),
        });
        // Dropping `self` resets the stream with the reason in `self.reset`. So each step below first sets the reason
        // that the caller gets if the step fails or the task is aborted.
        let (mut head, body) = response.await?.into_parts();
        self.reset = Some(Reason::INTERNAL_ERROR);
        if let Some(bytes) = body.size_hint().exact().filter(|bytes| *bytes > 0) {
            head.headers.insert(header::CONTENT_LENGTH, bytes.into());
        }
        remove_forbidden(&mut head.headers);
        let is_complete = self.omits_body || body.is_end_stream();
        let stream = self.sender.send_response(Response::from_parts(head, ()), is_complete)?;
        if !is_complete {
            // If the task is aborted from here on, it is because the caller does not read. gRPC clients report this
            // reason as `RESOURCE_EXHAUSTED`. They would take `CANCEL` for their own act, and not reopen the stream.
            self.reset = Some(Reason::ENHANCE_YOUR_CALM);
            if let Err(error) = send_body(stream, watch(body)).await {
                self.reset = Some(Reason::INTERNAL_ERROR);
                return Err(error);
            }
        }
        self.reset = None;
        Ok(())
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        if let Some(reason) = self.reset {
            self.sender.send_reset(reason);
        }
    }
}

/// Sends the pieces of `body` as flow control allows, and then its trailers or its end. Fails if the body does, or if
/// the caller resets the stream.
async fn send_body(mut stream: SendStream<Piece>, mut body: WatchedBody) -> Result<(), h2::Error> {
    loop {
        // The body is polled even while the window is closed, because a call may run inside it.
        let next = poll_fn(|task| match body.frame().poll_unpin(task) {
            Poll::Ready(next) => Poll::Ready(next.transpose().map_err(|_| Reason::INTERNAL_ERROR.into())),
            Poll::Pending => stream.poll_reset(task).map(reset_error),
        });
        let piece = match next.await?.map(|frame| frame.into_data()) {
            Some(Ok(piece)) => piece,
            Some(Err(frame)) => {
                let mut trailers = frame.into_trailers().unwrap_or_default();
                remove_forbidden(&mut trailers);
                return stream.send_trailers(trailers);
            }
            // The body has ended without trailers, so an empty piece ends the stream.
            None => return stream.send_data(body.next_piece(), true),
        };
        // h2 would queue any amount. It grants a byte only while the window and its buffer have room.
        stream.reserve_capacity(1);
        while stream.capacity() == 0 {
            // The first `?` is for a stream that has closed, the second for an error of h2.
            poll_fn(|task| stream.poll_capacity(task)).await.ok_or(Reason::STREAM_CLOSED)??;
        }
        if body.is_end_stream() {
            return stream.send_data(piece, true);
        }
        stream.send_data(piece, false)?;
    }
}

/// The result of `poll_reset` as an error: the caller's reason for the reset, or why the connection has failed.
fn reset_error<T>(reset: Result<Reason, h2::Error>) -> Result<T, h2::Error> {
    Err(reset?.into())
}

/// Removes the headers that HTTP/2 forbids.
fn remove_forbidden(headers: &mut HeaderMap) {
    if headers.keys().any(|name| HTTP1_HEADERS.contains(name)) {
        for name in &HTTP1_HEADERS {
            headers.remove(name);
        }
    }
}
