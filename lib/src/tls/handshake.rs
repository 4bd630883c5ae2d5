//! The server's side of a TLS handshake. A caller that is refused learns why, and so that nothing was executed.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::connection::TlsConnection;
use super::files::Tls;
use crate::error::RpcError;

/// The first byte of a TLS handshake.
const HANDSHAKE_RECORD: u8 = 22;

/// How long a refused caller may take to close its connection.
const LINGER_MAX: Duration = Duration::from_secs(1);

pub(super) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(tls: Tls, mut socket: S) -> io::Result<TlsConnection<S>> {
    let first = socket.read_u8().await?;
    if first != HANDSHAKE_RECORD {
        socket.write_all(plain_refusal().as_bytes()).await?;
        linger(socket).await;
        return Err(io::Error::other("the caller does not speak TLS: it needs an https:// URL"));
    }
    // The connection remembers these files, so that it notices a revocation that arrives during the handshake.
    let current = tls.current();
    let config = current.server.clone().ok_or_else(|| io::Error::other("there is no certificate any more"))?;
    let accepting = TlsAcceptor::from(config).accept_with(socket, |connection| {
        connection.read_tls(&mut &[first][..]).expect("an empty buffer has room for a byte");
    });
    match accepting.into_fallible().await {
        Ok(stream) => TlsConnection::new(stream, tls, current),
        Err((error, socket)) => {
            // rustls has sent an alert with the reason.
            linger(socket).await;
            Err(error)
        }
    }
}

/// The response to a request without TLS.
fn plain_refusal() -> String {
    let error = RpcError::invalid_argument("this port expects TLS: use an https:// URL");
    let body = serde_json::to_string(&error).expect("an error has string keys");
    let headers = format!("content-type: application/json\r\ncontent-length: {}\r\nconnection: close", body.len());
    format!("HTTP/1.1 400 Bad Request\r\n{headers}\r\n\r\n{body}")
}

/// Discards what a refused caller has already sent. Closing a socket with unread bytes resets the connection, and the
/// caller would then get that in place of the reason.
async fn linger<S: AsyncRead + AsyncWrite + Unpin>(mut socket: S) {
    let discard = async {
        socket.shutdown().await?;
        tokio::io::copy(&mut socket, &mut tokio::io::sink()).await
    };
    // The connection ends in any case.
    let _ = timeout(LINGER_MAX, discard).await;
}
