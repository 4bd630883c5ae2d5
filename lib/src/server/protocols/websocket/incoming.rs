//! The socket below a WebSocket, which limits the size, the memory and the time of a message that is arriving.
//!
//! The library allocates the length that a frame announces as soon as it sees the head. So it gets the head of a large
//! frame only once that length is reserved, and until then the connection is not read (backpressure).

use std::io::{Error, IoSlice, Result};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use tokio_websockets::CloseCode;

use super::Disconnect;
use super::frames::{Frames, SMALL_MESSAGE_BYTES};
use crate::memory::{Budget, Reservation};
use crate::server::state::ServerState;

/// How often a message that waits for room looks again.
const ROOM_PAUSE: Duration = Duration::from_millis(5);

pub(super) struct Incoming {
    socket: TokioIo<Upgraded>,
    state: ServerState,
    /// Where large messages count.
    budget: Arc<Budget>,
    message_bytes_max: usize,
    frames: Frames,
    large: Option<LargeMessage>,
    /// What has been read, and waits until its message has room.
    withheld: Bytes,
    status: Status,
    /// Set whenever bytes arrive.
    pub(super) has_received: bool,
}

enum Status {
    Open,
    /// A message has exceeded a limit, and the caller has yet to learn that.
    Refused(Disconnect),
    /// The rest is read and discarded, so that a caller that is still sending can read the reason afterwards.
    Closing,
}

/// A message of more than [`SMALL_MESSAGE_BYTES`] that the library has not returned yet.
struct LargeMessage {
    reservation: Reservation,
    since: Instant,
    arrived_bytes: usize,
    /// When the connection ends if the message is not complete by then.
    end: Pin<Box<Sleep>>,
    /// When it looks for room again.
    pause: Pin<Box<Sleep>>,
}

impl Incoming {
    pub(super) fn new(socket: Upgraded, state: ServerState, budget: Arc<Budget>, is_stub: bool) -> Self {
        let limit = state.limits().body_bytes;
        Self {
            socket: TokioIo::new(socket),
            state,
            budget,
            // A stub joins small calls into one message without knowing the limit, so even a low limit must admit that.
            message_bytes_max: if is_stub { limit.max(SMALL_MESSAGE_BYTES) } else { limit },
            frames: Frames::default(),
            large: None,
            withheld: Bytes::new(),
            status: Status::Open,
            has_received: false,
        }
    }

    /// Notes that the library has returned a message. Returns whether that was a large one, whose room is free now.
    /// The library has then read nothing beyond it.
    pub(super) fn end_message(&mut self) -> bool {
        // The small messages before a large one may be returned while that is arriving.
        self.frames.message_bytes() == 0 && self.large.take().is_some()
    }

    /// Why the last read has failed, if a message has exceeded a limit.
    pub(super) fn take_refusal(&mut self) -> Option<Disconnect> {
        match std::mem::replace(&mut self.status, Status::Closing) {
            Status::Refused(refusal) => Some(refusal),
            Status::Open | Status::Closing => None,
        }
    }

    fn refuse(&mut self, code: CloseCode, reason: String) -> Error {
        self.status = Status::Refused(Disconnect::Closed(code, reason));
        self.large = None;
        self.withheld.clear();
        Error::other("a message exceeds a limit")
    }

    /// Reads from the socket, and follows the frames in what has arrived.
    fn poll_frames(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<Result<()>> {
        let before = buffer.filled().len();
        let socket = (&mut self.socket).take(self.frames.readable_bytes() as u64);
        ready!(pin!(socket).poll_read(context, buffer))?;
        let arrived = &buffer.filled()[before..];
        self.has_received = true;
        if self.frames.follow(arrived) > self.message_bytes_max {
            let reason = format!("a message is larger than {} bytes, the limit of this server", self.message_bytes_max);
            return Poll::Ready(Err(self.refuse(CloseCode::MESSAGE_TOO_BIG, reason)));
        }
        if self.frames.message_bytes() > SMALL_MESSAGE_BYTES {
            self.count_large(arrived.len());
        }
        Poll::Ready(Ok(()))
    }

    /// Counts bytes of a large message. It has the time limit of a body, which grows with what has arrived.
    fn count_large(&mut self, bytes: usize) {
        let large = self.large.get_or_insert_with(|| LargeMessage {
            reservation: self.budget.empty_reservation(),
            since: Instant::now(),
            arrived_bytes: 0,
            end: Box::pin(sleep_until(Instant::now())),
            pause: Box::pin(sleep(ROOM_PAUSE)),
        });
        large.arrived_bytes += bytes;
        let limits = self.state.limits();
        let seconds = large.arrived_bytes / limits.body_bytes_per_second.max(1);
        let time = limits.body_timeout.saturating_add(Duration::from_secs(seconds as u64));
        large.end.as_mut().reset(large.since + time);
    }

    /// Waits until what the current message has announced is reserved.
    fn poll_room(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(large) = &mut self.large else { return Poll::Ready(()) };
        let missing = self.frames.message_bytes().saturating_sub(large.reservation.bytes());
        while missing > 0 && large.reservation.grow(missing).is_err() {
            ready!(large.pause.as_mut().poll(context));
            large.pause.as_mut().reset(Instant::now() + ROOM_PAUSE);
        }
        Poll::Ready(())
    }

    /// Fails once the time of a large message is over.
    fn check_time(&mut self, context: &mut Context<'_>) -> Result<()> {
        if self.large.as_mut().is_none_or(|large| large.end.as_mut().poll(context).is_pending()) {
            return Ok(());
        }
        if self.withheld.is_empty() {
            return Err(self.refuse(CloseCode::POLICY_VIOLATION, "a message took too long to arrive".to_owned()));
        }
        let limit = self.budget.whole().limit();
        let reason = format!("arriving messages fill the {limit} bytes that this server holds for them");
        Err(self.refuse(CloseCode::SERVICE_OVERLOAD, reason))
    }

    /// Discards all that arrives, up to the end of the connection.
    fn poll_end(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<Result<()>> {
        let before = buffer.filled().len();
        loop {
            ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
            if buffer.filled().len() == before {
                return Poll::Ready(Ok(()));
            }
            buffer.set_filled(before);
        }
    }
}

impl AsyncRead for Incoming {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<Result<()>> {
        if !matches!(self.status, Status::Open) {
            return self.poll_end(context, buffer);
        }
        self.check_time(context)?;
        if self.withheld.is_empty() {
            let before = buffer.filled().len();
            ready!(self.poll_frames(context, buffer))?;
            if self.poll_room(context).is_ready() {
                return Poll::Ready(Ok(()));
            }
            self.withheld = Bytes::copy_from_slice(&buffer.filled()[before..]);
            buffer.set_filled(before);
            // The timer of a message that has just begun is not running yet.
            self.check_time(context)?;
        }
        ready!(self.poll_room(context));
        let count = self.withheld.len().min(buffer.remaining());
        buffer.put_slice(&self.withheld.split_to(count));
        Poll::Ready(Ok(()))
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
