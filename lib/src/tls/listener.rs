//! A listener whose connections speak TLS.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use axum::extract::ConnectInfo;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, oneshot};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};

use super::connection::TlsConnection;
use super::files::{Tls, TlsError, uris};
use super::handshake;
use crate::log::{LogThrottle, brief};
use crate::server::sockets::descriptors;
use crate::server::{ClientCertificate, ConnectionInfo, Listener};

/// How long a caller may take for its handshake.
const HANDSHAKE_TIME: Duration = Duration::from_secs(5);

/// The greatest number of handshakes at the same time. Beyond that, connections wait, and handshakes that have taken
/// longer than `STALLED_AFTER` are given up: legitimate callers need a few milliseconds.
const HANDSHAKES_MAX: usize = 512;
const STALLED_AFTER: Duration = Duration::from_millis(250);

/// The limit on open files, divided by this, also limits the number of handshakes. They have file descriptors of their
/// own, and never take those of clients or of a node's log.
const DESCRIPTORS_PER_HANDSHAKE: usize = 4;

/// How often failed handshakes are logged.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

const CALLER_LEFT: [io::ErrorKind; 3] =
    [io::ErrorKind::UnexpectedEof, io::ErrorKind::ConnectionReset, io::ErrorKind::BrokenPipe];

/// Accepts connections that speak TLS; see [`Tls::listener`].
///
/// Handlers and layers find the certificate of a caller as a [`ClientCertificate`] in the extensions of its calls.
#[derive(Debug)]
pub struct TlsListener<L: Listener> {
    inner: L,
    tls: Tls,
    max_handshakes: usize,
    /// Handshakes outlive a call of `accept`, so that cancelling it loses no connection and a slow caller delays no
    /// other.
    handshakes: Mutex<Handshakes<L::Connection>>,
}

type Accepted<S> = (TlsConnection<S>, ConnectionInfo);

#[derive(Debug)]
struct Handshakes<S> {
    thread: HandshakeThread,
    running: JoinSet<io::Result<Accepted<S>>>,
    /// The handshakes in `running`, oldest first, each with the time from which it counts as stalled. Some may have
    /// ended.
    oldest: VecDeque<(Instant, AbortHandle)>,
}

/// A thread for handshakes. Their computations take long enough that a flood of them would hold up everything else.
#[derive(Debug)]
struct HandshakeThread {
    runtime: Handle,
    /// The thread ends when this is dropped.
    _running: oneshot::Sender<()>,
}

impl HandshakeThread {
    /// Starts a thread with a runtime for handshakes. It ends when the result is dropped, which closes the channel that
    /// the thread waits on.
    fn start() -> io::Result<Self> {
        // This runtime needs no I/O driver: sockets stay registered with the runtime that accepted them.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let handle = runtime.handle().clone();
        let (running, ended) = oneshot::channel();
        std::thread::Builder::new().name("handshakes".to_owned()).spawn(move || runtime.block_on(ended))?;
        Ok(Self { runtime: handle, _running: running })
    }
}

impl Tls {
    /// Wraps the connections of `listener` in TLS.
    ///
    /// # Errors
    /// If there is no certificate, or the thread for handshakes cannot be started.
    pub fn listener<L: Listener>(&self, listener: L) -> Result<TlsListener<L>, TlsError> {
        if self.current().server.is_none() {
            return Err(TlsError::Incomplete("a server needs a certificate and its key"));
        }
        let thread = HandshakeThread::start().map_err(TlsError::Thread)?;
        let handshakes = Handshakes { thread, running: JoinSet::new(), oldest: VecDeque::new() };
        // With nothing reserved, `for_connections` is the limit on open files.
        let max_handshakes = (descriptors::for_connections(0) / DESCRIPTORS_PER_HANDSHAKE).clamp(1, HANDSHAKES_MAX);
        Ok(TlsListener { inner: listener, tls: self.clone(), max_handshakes, handshakes: Mutex::new(handshakes) })
    }
}

impl<L: Listener> Listener for TlsListener<L> {
    type Connection = TlsConnection<L::Connection>;

    fn local_address(&self) -> Option<IpAddr> {
        self.inner.local_address()
    }

    fn max_pending(&self) -> usize {
        self.max_handshakes + self.inner.max_pending()
    }

    fn register_here(connection: &mut Self::Connection) -> io::Result<()> {
        L::register_here(connection.socket())
    }

    fn tcp_socket(connection: &mut Self::Connection) -> Option<&tokio::net::TcpStream> {
        L::tcp_socket(connection.socket())
    }

    /// Accepts sockets and starts their handshakes, until any handshake succeeds, and returns that connection. The
    /// others continue in the background. Fails only if the inner listener does.
    async fn accept(&self) -> io::Result<Accepted<L::Connection>> {
        static THROTTLE: LogThrottle = LogThrottle::new(LOG_INTERVAL);
        let mut handshakes = self.handshakes.lock().await;
        loop {
            // While there is no room for another handshake, no socket is accepted.
            let full_until = handshakes.full_until(self.max_handshakes);
            tokio::select! {
                accepted = self.inner.accept(), if full_until.is_none() => match accepted {
                    Ok((socket, info)) => handshakes.begin(self.tls.clone(), socket, info),
                    Err(error) => {
                        // The process may have no file descriptors left.
                        handshakes.give_up_oldest();
                        return Err(error);
                    }
                },
                () = sleep_until(full_until.unwrap_or_else(Instant::now)), if full_until.is_some() => {
                    handshakes.give_up_oldest();
                }
                // The outer result is that of the task, and the inner one that of its handshake.
                Some(ended) = handshakes.running.join_next() => match ended {
                    Ok(Ok(accepted)) => return Ok(accepted),
                    // Health checks of load balancers, and clients that exit while they probe a node.
                    Ok(Err(error)) if CALLER_LEFT.contains(&error.kind()) => {
                        tracing::debug!("a caller left during the TLS handshake: {}", brief(error));
                    }
                    // A failed handshake concerns one caller, so it is logged and the listener continues.
                    Ok(Err(error)) => {
                        if let Some(suppressed) = THROTTLE.permit() {
                            tracing::warn!(suppressed, "refused a connection: {}", brief(error));
                        }
                    }
                    // It was given up.
                    Err(_) => {}
                },
            }
        }
    }
}

impl<S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin + 'static> Handshakes<S> {
    /// When the oldest handshake is given up to make room; `None` if there is room.
    fn full_until(&mut self, max: usize) -> Option<Instant> {
        self.oldest.retain(|(_, handshake)| !handshake.is_finished());
        // A handshake that has ended or was given up may hold its socket until it is joined, so it still counts.
        if self.running.len() < max {
            return None;
        }
        match self.oldest.front() {
            Some((stalled_at, _)) if self.oldest.len() >= max => Some(*stalled_at),
            // Joining the handshakes that have ended will make room, so none needs to be given up yet.
            _ => Some(Instant::now() + STALLED_AFTER),
        }
    }

    fn give_up_oldest(&mut self) {
        if let Some((_, oldest)) = self.oldest.pop_front() {
            oldest.abort();
        }
    }

    /// Starts a handshake on the thread for handshakes.
    fn begin(&mut self, tls: Tls, socket: S, info: ConnectionInfo) {
        let task = self.running.spawn_on(handshake(tls, socket, info), &self.thread.runtime);
        self.oldest.push_back((Instant::now() + STALLED_AFTER, task));
    }
}

/// Completes a handshake, and adds the caller's certificate to `info` if there is one. The error names the caller, if
/// it has an IP address.
async fn handshake<S>(tls: Tls, socket: S, mut info: ConnectionInfo) -> io::Result<Accepted<S>>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    let accepted = timeout(HANDSHAKE_TIME, handshake::accept(tls, socket)).await;
    let accepted =
        accepted.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake takes too long")));
    let caller = info.extensions.get::<ConnectInfo<SocketAddr>>();
    let connection = accepted.map_err(|error| match caller {
        Some(ConnectInfo(address)) => io::Error::new(error.kind(), format!("{address}: {error}")),
        None => error,
    })?;
    if let Some(certificate) = connection.certificate() {
        info.extensions.insert(ClientCertificate::new(uris(certificate)));
    }
    Ok((connection, info))
}
