//! What the two ends of a WebSocket agree on.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The subprotocol of stubs. It is JSON-RPC, with these differences:
///
/// - An array of requests is not a batch, but many calls in one message. Each reply is sent as soon as it is ready,
///   in an array with any others that are ready by then.
/// - The server announces with [`CLOSING`] that it will close the connection, and goes on answering until the client
///   has closed it.
pub(crate) const STUB_PROTOCOL: &str = "traitwire.stub";

/// The notification that the client should make its next calls elsewhere.
pub(crate) const CLOSING: &str = r#"{"jsonrpc":"2.0","method":"rpc.closing"}"#;

/// The method that ends subscriptions, and calls whose callers have given up.
pub(crate) const CANCEL: &str = "rpc.cancel";

/// A stub's message with at least this many calls is a wave. The server answers it without waiting for the next one, so
/// that both sides work at the same time. Fewer calls are not worth a system call of their own.
pub(crate) const WAVE_CALLS_MIN: usize = 8;

/// What is hashed together with the key of the client.
const GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// The answer to a client's key, which proves that the server speaks WebSocket (RFC 6455, section 4.2.2).
pub(crate) fn accept_key(key: &[u8]) -> String {
    let mut hash = sha1_smol::Sha1::new();
    hash.update(key);
    hash.update(GUID);
    STANDARD.encode(hash.digest().bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example in RFC 6455, section 1.3.
    #[test]
    fn the_key_is_answered_as_the_standard_says() {
        assert_eq!(accept_key(b"dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }
}
