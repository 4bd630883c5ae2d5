//! The socket below a WebSocket, which limits what arrives of messages that are never complete.

use std::io::{Error, ErrorKind, IoSlice, Result};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::server::admission::budget::{Budget, Reservation};
use crate::server::state::ServerState;

/// Messages of up to this size can always arrive. By default, those of stubs are smaller.
pub(super) const SMALL_MESSAGE_BYTES: usize = 64 << 10;

/// What precedes the payload of a ping or a pong: two bytes and the mask.
const CONTROL_HEADER_BYTES: usize = 6;

pub(super) struct Incoming {
    socket: TokioIo<Upgraded>,
    state: ServerState,
    /// Where large messages count.
    budget: Arc<Budget>,
    /// What has arrived since the last complete message.
    bytes: usize,
    large: Option<LargeMessage>,
    /// Set whenever bytes arrive.
    pub(super) has_received: bool,
}

/// A message of more than [`SMALL_MESSAGE_BYTES`] that is not complete.
struct LargeMessage {
    reservation: Reservation,
    since: Instant,
    /// When the connection ends if the message is not complete by then.
    end: Pin<Box<Sleep>>,
}

impl Incoming {
    pub(super) fn new(socket: Upgraded, state: ServerState, budget: Arc<Budget>) -> Self {
        Self { socket: TokioIo::new(socket), state, budget, bytes: 0, large: None, has_received: false }
    }

    /// Begins to count again, because a message is complete.
    pub(super) fn end_message(&mut self) {
        self.bytes = 0;
        self.large = None;
    }

    /// Forgets a ping or a pong with this much payload, which is not a part of any other message.
    pub(super) fn end_control_message(&mut self, payload_bytes: usize) {
        self.bytes = self.bytes.saturating_sub(payload_bytes + CONTROL_HEADER_BYTES);
        if self.bytes <= SMALL_MESSAGE_BYTES {
            self.large = None;
        }
    }

    /// Counts bytes that have arrived. A large message needs room in the budget, and fails without it. It has the time
    /// limit of a body, which grows with its size.
    fn count(&mut self, bytes: usize) -> Result<()> {
        self.has_received = true;
        self.bytes += bytes;
        if self.bytes <= SMALL_MESSAGE_BYTES {
            return Ok(());
        }
        let no_room = || Error::other("the memory for large incoming messages is full");
        let limits = self.state.limits();
        let seconds = self.bytes / limits.body_bytes_per_second.max(1);
        let time = limits.body_timeout.saturating_add(Duration::from_secs(seconds as u64));
        let large = match &mut self.large {
            Some(large) => large,
            None => {
                // The reservation begins empty, and grows below to what has arrived.
                let reservation = self.budget.reserve(0).ok_or_else(no_room)?;
                let since = Instant::now();
                self.large.insert(LargeMessage { reservation, since, end: Box::pin(sleep_until(since + time)) })
            }
        };
        large.end.as_mut().reset(large.since + time);
        let missing = self.bytes.saturating_sub(large.reservation.bytes());
        let has_room = large.reservation.grow(missing);
        if has_room { Ok(()) } else { Err(no_room()) }
    }
}

impl AsyncRead for Incoming {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<Result<()>> {
        if let Some(large) = &mut self.large
            && large.end.as_mut().poll(context).is_ready()
        {
            return Poll::Ready(Err(Error::new(ErrorKind::TimedOut, "a message took too long to arrive")));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
        Poll::Ready(self.count(buffer.filled().len() - before))
    }
}

impl AsyncWrite for Incoming {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
