//! The system calls that bound the buffers of a TCP socket. Linux charges those to the cgroup of the process, and no
//! budget of the server counts them. Other systems keep their defaults.

pub(super) use self::system::{discard_unsent, duplicate, has_unsent, limit_received, limit_unsent, poll_sent};

#[cfg(target_os = "linux")]
mod system {
    use std::io;
    use std::task::{Context, Poll, ready};
    use std::time::Duration;

    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    use socket2::SockRef;
    use tokio::io::Interest;
    use tokio::net::TcpStream;

    /// How much the system keeps beyond the bytes in flight. By default that is megabytes, which a server would produce
    /// for every caller that has stopped reading.
    const UNSENT_BYTES_MAX: u32 = 32 << 10;

    pub(in crate::server) fn limit_unsent(socket: &TcpStream) {
        log_failure(SockRef::from(socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX));
    }

    pub(in crate::server) fn limit_received(socket: &TcpStream, bytes: usize) {
        // Linux doubles the size, for its bookkeeping.
        log_failure(SockRef::from(socket).set_recv_buffer_size(bytes / 2));
    }

    /// Waits until the system has sent all that was written. It would otherwise keep that for minutes after the socket
    /// is closed, beyond the limit of connections.
    pub(in crate::server) fn poll_sent(socket: &TcpStream, context: &mut Context<'_>) -> Poll<()> {
        // `try_io` forgets that the socket was writable, so that the next round waits.
        while has_unsent(socket) && ready!(socket.poll_write_ready(context)).is_ok() {
            let check = || if has_unsent(socket) { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) };
            if socket.try_io(Interest::WRITABLE, check).is_ok() {
                break;
            }
        }
        Poll::Ready(())
    }

    /// Lets the socket end with a reset if it has unsent bytes, which frees them at once.
    pub(in crate::server) fn discard_unsent(socket: &TcpStream) {
        if has_unsent(socket) {
            log_failure(SockRef::from(socket).set_linger(Some(Duration::ZERO)));
        }
    }

    /// With a limit of one unsent byte, a socket is writable only if it has none. One that has failed has none either.
    pub(in crate::server) fn has_unsent(socket: &TcpStream) -> bool {
        let mut sockets = [PollFd::new(socket, PollFlags::OUT)];
        SockRef::from(socket).set_tcp_notsent_lowat(1).is_ok()
            && poll(&mut sockets, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })) == Ok(0)
    }

    /// Another handle, which keeps the socket open.
    pub(in crate::server) fn duplicate(socket: &TcpStream) -> io::Result<std::net::TcpStream> {
        SockRef::from(socket).try_clone().map(Into::into)
    }

    fn log_failure(result: io::Result<()>) {
        if let Err(error) = result {
            tracing::debug!(%error, "cannot bound the buffers of a socket");
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::io;
    use std::task::{Context, Poll};

    use tokio::net::TcpStream;

    pub(in crate::server) fn limit_unsent(_: &TcpStream) {}

    pub(in crate::server) fn limit_received(_: &TcpStream, _: usize) {}

    pub(in crate::server) fn poll_sent(_: &TcpStream, _: &mut Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }

    pub(in crate::server) fn discard_unsent(_: &TcpStream) {}

    pub(in crate::server) fn has_unsent(_: &TcpStream) -> bool {
        false
    }

    pub(in crate::server) fn duplicate(_: &TcpStream) -> io::Result<std::net::TcpStream> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
