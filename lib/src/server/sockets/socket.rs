//! The socket of a connection. It notes whether the caller reads what is written, and gives up on callers that do not.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

use super::listener::Listener;
use super::receive_buffer::PendingSize;
use super::table::{Connection, Connections, OpenConnection};
use super::{buffers, drain};

/// How many bytes a caller must read within the time for a write. A few bytes now and then do not count as progress.
const PROGRESS_BYTES: usize = 64 << 10;

/// How long a connection keeps reading after a request was answered before its body was read. If the socket were closed
/// at once, a caller that is still sending would see a broken connection instead of the answer.
const LINGER: Duration = Duration::from_secs(1);

/// How many bytes are read at once while lingering.
const LINGER_BYTES: usize = 8 << 10;

/// Pieces of up to this size together are copied and sent at once, because `send` costs less than `writev`.
const JOINED_BYTES_MAX: usize = 512;

/// A socket that reports to its [`Connection`].
pub(in crate::server) struct Socket<S> {
    socket: S,
    connection: Arc<Connection>,
    all_connections: Arc<Connections>,
    write_timeout: Duration,
    /// Set while the caller does not read.
    stall: Option<Stall>,
    /// Whether its shutdown has begun. A flush then no longer shows that the caller reads.
    is_closing: bool,
    /// Set while the socket goes on reading after its shutdown: see [`LINGER`].
    linger: Option<Pin<Box<Sleep>>>,
    /// What was read to learn the protocol, and is read again.
    read_ahead: Vec<u8>,
    /// How the socket follows its task to another runtime.
    register_here: fn(&mut S) -> io::Result<()>,
    tcp_socket: fn(&mut S) -> Option<&TcpStream>,
    receive_buffer: Option<PendingSize>,
}

struct Stall {
    timer: Pin<Box<Sleep>>,
    /// The bytes written since the timer was set.
    bytes: usize,
}

impl<S> Socket<S> {
    /// Wraps a socket that a listener `L` has accepted. Without `receive_bytes`, the system sizes its receive buffer.
    pub(in crate::server) fn new<L: Listener<Connection = S>>(
        mut socket: S,
        open: &OpenConnection,
        write_timeout: Duration,
        receive_bytes: Option<usize>,
    ) -> Self {
        if let Some(tcp) = L::tcp_socket(&mut socket) {
            buffers::limit_unsent(tcp);
        }
        Self {
            socket,
            connection: Arc::clone(&open.connection),
            all_connections: Arc::clone(&open.all),
            write_timeout,
            stall: None,
            is_closing: false,
            linger: None,
            read_ahead: Vec::new(),
            register_here: L::register_here,
            tcp_socket: L::tcp_socket,
            receive_buffer: receive_bytes.map(PendingSize::new),
        }
    }

    /// Waits until the system has sent the last bytes. Until then the caller is one that does not read.
    fn poll_sent(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(tcp) = (self.tcp_socket)(&mut self.socket) else { return Poll::Ready(Ok(())) };
        if buffers::poll_sent(tcp, context).is_pending() {
            return self.check_progress(context, Poll::Pending).map_ok(drop);
        }
        self.end_stall();
        Poll::Ready(Ok(()))
    }

    fn end_stall(&mut self) {
        if self.stall.is_some() {
            self.stall = None;
            self.connection.set_stalled(false);
            self.note_unwritten(0);
        }
    }

    /// Registers the socket with the runtime to which its task has moved.
    #[cold]
    fn follow_task(&mut self, context: &Context<'_>) {
        self.connection.has_moved.store(false, Ordering::Relaxed);
        if let Err(error) = (self.register_here)(&mut self.socket) {
            tracing::debug!(%error, "a socket stays registered with another thread");
        }
        // A write may be waiting for the old registration.
        context.waker().wake_by_ref();
    }

    fn note_unwritten(&self, bytes: usize) {
        self.connection.unwritten_bytes.store(bytes as u64, Ordering::Relaxed);
    }

    /// Passes on the result of a write, or fails if the caller has not read for too long.
    ///
    /// A write that must wait begins a stall, which lasts until a flush completes. During a stall, the caller must read
    /// `PROGRESS_BYTES` within each `write_timeout`.
    fn check_progress(
        &mut self,
        context: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        match written {
            Poll::Ready(Ok(bytes)) => {
                if let Some(stall) = &mut self.stall {
                    stall.bytes += bytes;
                    if stall.bytes >= PROGRESS_BYTES {
                        stall.bytes = 0;
                        stall.timer.as_mut().reset(stall_deadline(self.write_timeout));
                        // The stall goes on until a flush, but its time counts from this progress.
                        self.connection.set_stalled(true);
                    }
                }
                written
            }
            Poll::Pending => {
                let stall = self.stall.get_or_insert_with(|| {
                    self.connection.set_stalled(true);
                    Stall { timer: Box::pin(sleep(self.write_timeout)), bytes: 0 }
                });
                ready!(stall.timer.as_mut().poll(context));
                Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the caller does not read its reply")))
            }
            Poll::Ready(Err(_)) => written,
        }
    }
}

/// However a connection ends, its unsent bytes stay within the limits of the server.
impl<S> Drop for Socket<S> {
    fn drop(&mut self) {
        // A server that stops leaves them to the system, so that the last replies may still arrive.
        if self.connection.is_server_stopping.load(Ordering::Relaxed) {
            return;
        }
        let Some(tcp) = (self.tcp_socket)(&mut self.socket) else { return };
        if self.connection.is_aborted() {
            return buffers::discard_unsent(tcp);
        }
        let deadline = match &self.stall {
            Some(stall) => stall.timer.deadline(),
            None => stall_deadline(self.write_timeout),
        };
        drain::keep_until_sent(tcp, deadline, &self.all_connections);
    }
}

/// When `timeout` ends if it begins now. One that is too long for the clock ends in 136 years.
fn stall_deadline(timeout: Duration) -> Instant {
    let now = Instant::now();
    now.checked_add(timeout).unwrap_or(now + Duration::from_secs(u64::from(u32::MAX)))
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.connection.has_moved.load(Ordering::Relaxed) {
            self.follow_task(context);
        }
        if self.read_ahead.is_empty() {
            return self.poll_read_socket(context, buffer);
        }
        let count = self.read_ahead.len().min(buffer.remaining());
        let rest = self.read_ahead.split_off(count);
        buffer.put_slice(&self.read_ahead);
        self.read_ahead = rest;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> Socket<S> {
    /// Reads, and limits the receive buffer before it would grow. That of a peer may grow, since it can be far away.
    fn poll_read_socket(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        if let Some(size) = self.receive_buffer.take_if(|size| size.is_due_before(room))
            && !self.connection.is_peer()
            && let Some(tcp) = (self.tcp_socket)(&mut self.socket)
        {
            buffers::limit_received(tcp, size.bytes);
        }
        let read = Pin::new(&mut self.socket).poll_read(context, buffer);
        if let Some(size) = &mut self.receive_buffer {
            size.note_read(room - buffer.remaining());
        }
        read
    }

    /// Waits until it is clear whether the caller begins with `prefix`. No byte is used up.
    pub(in crate::server) async fn begins_with(&mut self, prefix: &[u8]) -> io::Result<bool> {
        use tokio::io::AsyncReadExt;
        // Enough for most requests, which then need no second read.
        self.read_ahead.reserve(1 << 10);
        while self.read_ahead.len() < prefix.len() && prefix.starts_with(&self.read_ahead) {
            let read = self.socket.read_buf(&mut self.read_ahead).await?;
            if read == 0 {
                break;
            }
        }
        Ok(self.read_ahead.starts_with(prefix))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(context, bytes);
        if written.is_pending() {
            self.note_unwritten(bytes.len());
        }
        self.check_progress(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // Small slices are copied into one buffer, because `send` costs less than `writev`.
        let bytes = slices.iter().map(|slice| slice.len()).sum();
        if bytes <= JOINED_BYTES_MAX {
            let mut joined = [0; JOINED_BYTES_MAX];
            let copied = io::Write::write_vectored(&mut &mut joined[..], slices)?;
            return self.poll_write(context, &joined[..copied]);
        }
        let written = Pin::new(&mut self.socket).poll_write_vectored(context, slices);
        if written.is_pending() {
            self.note_unwritten(bytes);
        }
        self.check_progress(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    /// Flushes, and then ends a stall: hyper calls this only after it has written everything. TLS may still hold the
    /// last bytes, so a flush that must wait counts like a write that must wait.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.socket).poll_flush(context);
        if flushed.is_pending() {
            return self.check_progress(context, Poll::Pending).map_ok(drop);
        }
        if !self.is_closing {
            self.end_stall();
        }
        flushed
    }

    /// Closes the sending half. If the caller may still be sending a body, reads and discards it for up to `LINGER`.
    /// Otherwise that caller would see a broken connection instead of the answer.
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let lingers = self.connection.has_unread_body();
        // With a timer, an earlier poll has closed the sending half already.
        if self.linger.is_none() {
            self.is_closing = true;
            ready!(self.poll_sent(context))?;
            ready!(Pin::new(&mut self.socket).poll_shutdown(context))?;
            if !lingers {
                return Poll::Ready(Ok(()));
            }
        }
        let mut linger = self.linger.take().unwrap_or_else(|| Box::pin(sleep(LINGER)));
        let mut scratch = [0; LINGER_BYTES];
        while linger.as_mut().poll(context).is_pending() {
            let mut buffer = ReadBuf::new(&mut scratch);
            match Pin::new(&mut self.socket).poll_read(context, &mut buffer) {
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => {}
                // The caller has closed its half too, or the socket has failed.
                Poll::Ready(_) => break,
                Poll::Pending => {
                    self.linger = Some(linger);
                    return Poll::Pending;
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures_util::FutureExt;
    use tokio::io::{AsyncWriteExt, BufWriter, DuplexStream, duplex};

    use super::*;
    use crate::server::sockets::listener::ConnectionInfo;

    struct Buffered;

    impl Listener for Buffered {
        type Connection = BufWriter<DuplexStream>;

        async fn accept(&self) -> io::Result<(Self::Connection, ConnectionInfo)> {
            std::future::pending().await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_reply_in_the_buffer_of_a_lower_layer_is_unread() {
        let open = Connections::new().add(1).unwrap();
        let (ours, _theirs) = duplex(1);
        let mut socket = Socket::new::<Buffered>(BufWriter::new(ours), &open, Duration::from_secs(1), None);
        socket.write_all(b"reply").await.unwrap();
        assert!(socket.flush().now_or_never().is_none());
        assert!(!open.connection.is_idle());
        assert_eq!(socket.flush().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
