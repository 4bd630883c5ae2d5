//! The messages of a connection. Sending never waits for the caller to read, so that calls go on meanwhile.

use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use tokio::time::timeout;
use tokio_websockets::{CloseCode, Limits, Message, ServerBuilder, WebSocketStream};

use super::Disconnect;
use super::incoming::Incoming;
use crate::memory::UNCOUNTED_BYTES;
use crate::server::state::ServerState;

/// How long a caller may take to confirm that the connection is closed.
const CLOSE_MAX: Duration = Duration::from_millis(500);

pub(super) struct Socket {
    /// `None` only while it is replaced.
    inner: Option<WebSocketStream<Incoming>>,
    state: ServerState,
    /// The bytes queued since the last complete flush.
    unsent_bytes: usize,
}

impl Socket {
    pub(super) fn new(socket: Incoming, state: ServerState) -> Self {
        Self { inner: Some(read_messages(socket)), state, unsent_bytes: 0 }
    }

    fn inner(&mut self) -> &mut WebSocketStream<Incoming> {
        self.inner.as_mut().expect("it is put back at once")
    }

    /// Replaces the library's side of the connection, which must have nothing left to write. What it has read is lost.
    fn renew(&mut self) {
        self.inner = self.inner.take().map(|inner| read_messages(inner.into_inner()));
    }

    /// The bytes that the caller may not have read yet.
    pub(super) fn unsent_bytes(&self) -> usize {
        self.unsent_bytes
    }

    /// Sends a text that is counted among the unread replies already, or that is small.
    pub(super) fn send_counted(&mut self, text: Bytes) -> Result<(), Disconnect> {
        self.start_send(text.len(), Message::text(text))
    }

    /// Queues a message of this size, and flushes as much as the system takes.
    fn start_send(&mut self, bytes: usize, message: Message) -> Result<(), Disconnect> {
        self.unsent_bytes += bytes;
        self.inner().start_send_unpin(message)?;
        // What the system does not take now leaves when the caller reads.
        match self.poll_sent(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(sent) => sent,
            Poll::Pending => Ok(()),
        }
    }

    /// Sends a text, and counts it until it has left.
    pub(super) fn send(&mut self, text: Bytes) -> Result<(), Disconnect> {
        let is_small = text.len() <= UNCOUNTED_BYTES;
        let counted = if is_small { text } else { self.state.reserve_reply_unchecked(text.len()).attach_to(text) };
        self.send_counted(counted)
    }

    pub(super) fn ping(&mut self) -> Result<(), Disconnect> {
        // A ping has no payload, but only a count above 0 causes a flush.
        self.start_send(1, Message::ping(""))
    }

    /// Whether any bytes have arrived since the last call. A large message may take long to be complete.
    pub(super) fn take_has_received(&mut self) -> bool {
        std::mem::take(&mut self.inner().get_mut().has_received)
    }

    /// Waits until all output has been flushed.
    pub(super) fn poll_sent(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Disconnect>> {
        if self.unsent_bytes > 0 {
            ready!(self.inner().poll_flush_unpin(context))?;
            self.unsent_bytes = 0;
        }
        Poll::Ready(Ok(()))
    }

    /// Waits for the next message; `None` at the end of the connection. While the caller does not read, neither does
    /// the server.
    pub(super) fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Message>, Disconnect>> {
        ready!(self.poll_sent(context))?;
        let message = match ready!(self.inner().poll_next_unpin(context)).transpose() {
            Ok(message) => message,
            Err(error) => {
                let Some(refusal) = self.inner().get_mut().take_refusal() else {
                    return Poll::Ready(Err(error.into()));
                };
                // After an error of its socket, the library would not send the reason.
                self.renew();
                return Poll::Ready(Err(refusal));
            }
        };
        let is_data = message.as_ref().is_some_and(|message| message.is_text() || message.is_binary());
        // The library would keep the buffer of its largest frame for as long as the connection lasts.
        if is_data && self.inner().get_mut().end_message() {
            self.renew();
        }
        // The library has queued a pong, which must leave before more is read. Any count above 0 makes `poll_sent`
        // flush it.
        if message.as_ref().is_some_and(Message::is_ping) {
            self.unsent_bytes += 1;
        }
        Poll::Ready(Ok(message))
    }

    /// Answers the caller who has closed the connection, or tells it what was wrong.
    pub(super) async fn finish(&mut self) {
        // The caller may be gone already.
        let _ = timeout(CLOSE_MAX, self.inner().close()).await;
    }

    /// Flushes all output and closes the connection.
    pub(super) async fn close(&mut self, code: CloseCode, reason: &str) {
        // The caller may be gone already.
        let _ = self.inner().send(Message::close(Some(code), reason)).await;
        self.finish().await;
    }
}

/// Speaks the protocol on a socket, which limits the size of messages itself.
fn read_messages(socket: Incoming) -> WebSocketStream<Incoming> {
    ServerBuilder::new().limits(Limits::unlimited()).serve(socket)
}
