//! The last response on an idle connection of HTTP/1.1, which has nothing like the GOAWAY of HTTP/2.
//!
//! A request may be on its way when a server closes an idle connection, and its caller cannot tell that from a crash
//! during the call. So the server refuses the next request in advance. A client that has sent none drops the
//! connection. Clients must ask for this, because some would read the response much later, in place of reconnecting.

use std::io;

use http::{HeaderMap, header};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use super::SHUTDOWN_STALL_MAX;
use crate::call::FAREWELL;
use crate::error::RpcError;
use crate::server::admission::content::list_items;
use crate::server::response::error_json;

/// Whether the caller that has sent these headers expects a farewell.
pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    list_items(headers, &header::CONNECTION).any(|option| option.as_bytes().eq_ignore_ascii_case(FAREWELL.as_bytes()))
}

/// Refuses the next request, and closes the connection.
pub(super) async fn refuse(socket: impl AsyncRead + AsyncWrite + Unpin, error: &RpcError) {
    close_after(socket, &response(error)).await;
}

/// Writes `last_words`, and closes the connection. A caller that is still sending gets time to read them.
pub(super) async fn close_after(mut socket: impl AsyncRead + AsyncWrite + Unpin, last_words: &[u8]) {
    let closing = async {
        // This fails after a response with `Connection: close`. Then only reading is left.
        let _ = send(&mut socket, last_words).await;
        tokio::io::copy(&mut socket, &mut tokio::io::sink()).await
    };
    // The connection closes either way, so neither an error nor the timeout matters.
    let _ = tokio::time::timeout(SHUTDOWN_STALL_MAX, closing).await;
}

/// Closes a connection whose file descriptor is needed now.
pub(super) fn at_once(mut socket: impl AsyncWrite + Unpin) {
    let error = RpcError::unavailable("the server has closed an idle connection").not_executed();
    // The caller gets only what the socket takes without waiting.
    let _ = futures_util::FutureExt::now_or_never(send(&mut socket, &response(&error)));
}

/// Writes `bytes`, and closes the sending half of the socket.
async fn send(socket: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    socket.write_all(bytes).await?;
    socket.shutdown().await
}

fn response(error: &RpcError) -> Vec<u8> {
    let body = error_json(error);
    let head = format!(
        "HTTP/1.1 {}\r\nconnection: close\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n",
        error.http_status(),
        body.len()
    );
    [head.as_bytes(), &body].concat()
}
