//! Charges the read buffer of an HTTP/1 connection before hyper grows it, since it never shrinks.
//!
//! The buffer grows for two reasons. After a read that fills it, hyper reads more at once; that only saves time, so
//! without room the reads stay short. And the head of a request must fit into it as a whole; without room for that,
//! the request is refused.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use crate::memory::{Budget, NoRoom, Reservation};
use crate::server::sockets::table::Connection;

/// The longest read that does not fill the first buffer of hyper.
const SHORT_READ_BYTES: usize = (8 << 10) - 1;

/// With long reads, the head of a request, a chunk of its body and the next read can each keep a whole buffer.
const BUFFERS_AT_ONCE: usize = 3;

/// A socket from which hyper reads only as much as it has room for.
pub(super) struct Intake<S> {
    socket: S,
    connection: Arc<Connection>,
    /// What the buffer may take beyond its first size.
    room: Reservation,
    /// The room with which hyper may read as it likes.
    long_read_bytes: usize,
    /// What has been read since the last request.
    head_bytes: usize,
    /// Why a head was not read to its end.
    refusal: Option<NoRoom>,
}

impl<S> Intake<S> {
    /// `buffer_bytes_max` is the limit that hyper has for its buffer.
    pub(super) fn new(socket: S, connection: Arc<Connection>, budget: &Arc<Budget>, buffer_bytes_max: usize) -> Self {
        Self {
            socket,
            connection,
            room: budget.empty_reservation(),
            long_read_bytes: buffer_bytes_max.saturating_mul(BUFFERS_AT_ONCE),
            head_bytes: 0,
            refusal: None,
        }
    }

    /// The socket, and the refusal that its caller is owed if a read has failed for lack of room.
    pub(super) fn into_parts(self) -> (S, Option<NoRoom>) {
        (self.socket, self.refusal)
    }

    /// Makes room for one more read of a long head.
    #[cold]
    fn extend_head(&mut self) -> io::Result<()> {
        // The buffer doubles when it grows.
        let needed = 2 * (self.head_bytes + SHORT_READ_BYTES);
        let budget = self.room.budget();
        // A head that has got room once may finish, so that many long heads cannot all fail halfway.
        let checked = if self.room.bytes() == 0 { budget.check_not_full() } else { budget.check_not_exceeded() };
        if let Err(no_room) = checked
            && needed > self.room.bytes()
        {
            self.refusal = Some(no_room);
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        self.room.raise_unchecked(needed);
        self.connection.has_long_head.store(true, Ordering::Relaxed);
        Ok(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Intake<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // A WebSocket counts its own buffers.
        if this.room.bytes() >= this.long_read_bytes || this.connection.has_left_http() {
            return Pin::new(&mut this.socket).poll_read(context, buffer);
        }
        let is_head = this.connection.requests() == 0;
        if is_head && this.head_bytes >= SHORT_READ_BYTES {
            this.extend_head()?;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut (&mut this.socket).take(SHORT_READ_BYTES as u64)).poll_read(context, buffer))?;
        let read = buffer.filled().len() - before;
        this.head_bytes = if is_head { this.head_bytes + read } else { 0 };
        if !is_head && read == SHORT_READ_BYTES && this.room.budget().is_ample() {
            this.room.raise_unchecked(this.long_read_bytes);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Intake<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.head_bytes = 0;
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // A response is being written, so what has been read was a whole head.
        self.head_bytes = 0;
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures_util::FutureExt;
    use tokio::io::{Repeat, repeat};

    use super::*;
    use crate::memory::Holding;
    use crate::server::sockets::table::Connections;

    const BUFFER_BYTES: usize = 32 << 10;

    fn intake(budget: &Arc<Budget>) -> Intake<Repeat> {
        let open = Connections::new().add(1).unwrap();
        Intake::new(repeat(b'a'), Arc::clone(&open.connection), budget, BUFFER_BYTES)
    }

    fn read(intake: &mut Intake<Repeat>) -> Option<usize> {
        intake.read(&mut vec![0; BUFFER_BYTES]).now_or_never().unwrap().ok()
    }

    #[test]
    fn a_body_is_read_in_long_steps_only_while_room_is_ample() {
        let budget = Budget::new(Holding::Connections, 200 << 10);
        let mut open = Vec::new();
        for expected in [BUFFER_BYTES, SHORT_READ_BYTES] {
            let mut intake = intake(&budget);
            let _request = intake.connection.begin_request();
            assert_eq!([read(&mut intake), read(&mut intake)], [Some(SHORT_READ_BYTES), Some(expected)]);
            assert_eq!(budget.used(), 3 * BUFFER_BYTES);
            open.push(intake);
        }
    }

    #[test]
    fn a_long_head_is_charged_before_it_is_read() {
        let budget = Budget::new(Holding::Connections, 60 << 10);
        let mut first = intake(&budget);
        for reads_charged in [0, 4, 6, 8] {
            assert_eq!((read(&mut first), budget.used()), (Some(SHORT_READ_BYTES), reads_charged * SHORT_READ_BYTES));
        }
        let mut second = intake(&budget);
        assert_eq!([read(&mut second), read(&mut second)], [Some(SHORT_READ_BYTES), None]);
        assert_eq!(second.into_parts().1, Some(budget.no_room()));
        drop(first);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn a_refusal_in_a_shortage_names_the_limit_that_applies() {
        let budget = Budget::shrinking(Holding::Connections, 80 << 10, Some(|| true));
        let _others = budget.reserve_unchecked(11 << 10);
        let mut intake = intake(&budget);
        assert_eq!([read(&mut intake), read(&mut intake)], [Some(SHORT_READ_BYTES), None]);
        assert_eq!(intake.into_parts().1.unwrap().limit, 10 << 10);
    }
}
