//! Where connections come from.

use std::any::Any;
use std::io;
use std::net::{IpAddr, SocketAddr};
#[cfg(unix)]
use std::os::fd::AsFd as _;

use axum::extract::ConnectInfo;
use http::Extensions;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

/// Accepts connections for [`HttpServer::serve`](crate::HttpServer::serve). Tokio's `TcpListener` and `UnixListener`
/// are listeners; implement this trait for others, such as one that speaks TLS.
///
/// ```
/// use std::io;
///
/// use tokio::net::{TcpListener, TcpStream};
/// use traitwire::{ConnectionInfo, Listener};
///
/// /// The name of the data centre that a connection comes from, which handlers find in their context.
/// #[derive(Clone)]
/// struct DataCentre(&'static str);
///
/// struct Labelled(TcpListener, DataCentre);
///
/// impl Listener for Labelled {
///     type Connection = TcpStream;
///
///     async fn accept(&self) -> io::Result<(TcpStream, ConnectionInfo)> {
///         let (socket, mut info) = Listener::accept(&self.0).await?;
///         info.extensions.insert(self.1.clone());
///         Ok((socket, info))
///     }
/// }
/// ```
pub trait Listener: Send + Sync {
    /// A connection: a stream of bytes in both directions.
    type Connection: AsyncRead + AsyncWrite + Send + Unpin + 'static;

    /// Waits for the next connection.
    ///
    /// # Errors
    /// If a connection cannot be accepted at the moment. The server logs the error, pauses and tries again.
    fn accept(&self) -> impl Future<Output = io::Result<(Self::Connection, ConnectionInfo)>> + Send;

    /// The IP address that it is bound to, if it has one. A node without certificates refuses to serve at one that
    /// other machines can reach.
    fn local_address(&self) -> Option<IpAddr> {
        None
    }

    /// The most connections that the listener holds before it returns them, such as during handshakes. The server
    /// leaves file descriptors for them.
    fn max_pending(&self) -> usize {
        0
    }

    /// Registers a connection with the current runtime, after a server with [threads](crate::HttpServer::threads) has
    /// moved it there. Without this, the runtime that has accepted it passes on each of its events, which is slower.
    ///
    /// # Errors
    /// If it stays registered where it was.
    fn register_here(connection: &mut Self::Connection) -> io::Result<()> {
        let _ = connection;
        Ok(())
    }

    /// The TCP socket below a connection. The server bounds its buffers, which count toward the memory of a container.
    /// By default this finds a connection that is a `TcpStream`. A listener that wraps those of another passes it on.
    fn tcp_socket(connection: &mut Self::Connection) -> Option<&TcpStream> {
        <dyn Any>::downcast_ref(connection)
    }
}

/// What a [`Listener`] knows about a connection.
#[derive(Clone, Debug, Default)]
pub struct ConnectionInfo {
    /// The address of the server that the caller has connected to, if the network has IP addresses. For a loopback
    /// address, the server checks the header `Host`: see [`HttpServer::allow_host`](crate::HttpServer::allow_host).
    pub local_address: Option<IpAddr>,
    /// Values that go with every call of the connection, such as the caller's address: see
    /// [`Call::extensions`](crate::Call::extensions).
    pub extensions: Extensions,
}

/// The certificate with which a caller has identified itself.
///
/// A listener that has checked it puts it into the extensions of the connection, where layers and handlers find it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertificate {
    uris: Vec<String>,
}

impl ClientCertificate {
    /// A certificate whose subject has these URIs.
    pub fn new(uris: Vec<String>) -> Self {
        Self { uris }
    }

    /// The URIs of the subject, such as `spiffe://example/node/1`.
    pub fn uris(&self) -> &[String] {
        &self.uris
    }
}

impl Listener for TcpListener {
    type Connection = TcpStream;

    async fn accept(&self) -> io::Result<(TcpStream, ConnectionInfo)> {
        let (socket, peer) = Self::accept(self).await?;
        // Replies are small and somebody waits for each, so none may be held back to fill a packet.
        if let Err(error) = socket.set_nodelay(true) {
            tracing::debug!(%error, "cannot set TCP_NODELAY");
        }
        let local_address = socket.local_addr().ok().map(|address| address.ip());
        let mut extensions = Extensions::new();
        extensions.insert(ConnectInfo::<SocketAddr>(peer));
        Ok((socket, ConnectionInfo { local_address, extensions }))
    }

    fn local_address(&self) -> Option<IpAddr> {
        self.local_addr().ok().map(|address| address.ip())
    }

    #[cfg(unix)]
    fn register_here(socket: &mut Self::Connection) -> io::Result<()> {
        *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
        Ok(())
    }
}

#[cfg(unix)]
impl Listener for tokio::net::UnixListener {
    type Connection = tokio::net::UnixStream;

    async fn accept(&self) -> io::Result<(Self::Connection, ConnectionInfo)> {
        let (socket, _peer) = Self::accept(self).await?;
        let mut extensions = Extensions::new();
        // Which process and which user are at the other end.
        if let Ok(credentials) = socket.peer_cred() {
            extensions.insert(ConnectInfo(credentials));
        }
        Ok((socket, ConnectionInfo { local_address: None, extensions }))
    }

    fn register_here(socket: &mut Self::Connection) -> io::Result<()> {
        *socket = tokio::net::UnixStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
        Ok(())
    }
}
