//! Receives the body of a response within the client's limit, and explains why a connection has failed.

use std::cell::Cell;

use bytes::{Bytes, BytesMut};
use reqwest::Response;

use crate::error::{Code, RpcError, RpcResult};
use crate::log::with_causes;

/// The limit of a reply for a client that sets none.
pub(super) const DEFAULT_REPLY_BYTES: usize = 64 << 20;

thread_local! {
    /// What takes the place of the default limit of replies on this thread, if it is lower.
    static DEFAULT_BYTES_MAX: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// Lowers the default limit of the replies that this thread reads. A node does that for the threads of its worker,
/// whose many attempts must fit into its memory together.
pub fn lower_default_reply_bytes(bytes: usize) {
    DEFAULT_BYTES_MAX.set(bytes);
}

/// The limit of a reply that this thread reads, for a client with the limit `configured`.
pub(super) fn reply_bytes_max(configured: usize) -> usize {
    if configured == DEFAULT_REPLY_BYTES { configured.min(DEFAULT_BYTES_MAX.get()) } else { configured }
}

/// Reads the body of a response, which may have at most `max_bytes`.
pub(super) async fn read_body(mut response: Response, max_bytes: usize) -> RpcResult<Bytes> {
    let Some(first) = next_chunk(&mut response).await? else { return Ok(Bytes::new()) };
    check_reply_bytes(first.len(), max_bytes)?;
    // Most bodies arrive in one chunk, which is returned without a copy.
    let Some(second) = next_chunk(&mut response).await? else { return Ok(first) };
    let mut body = BytesMut::from(first);
    let mut next = Some(second);
    while let Some(chunk) = next {
        check_reply_bytes(body.len() + chunk.len(), max_bytes)?;
        body.extend_from_slice(&chunk);
        next = next_chunk(&mut response).await?;
    }
    Ok(body.freeze())
}

/// The next chunk of a body; `None` at its end.
pub(super) async fn next_chunk(response: &mut Response) -> RpcResult<Option<Bytes>> {
    response.chunk().await.map_err(|error| connection_error(&error))
}

/// Refuses a reply that is larger than the client accepts.
pub(super) fn check_reply_bytes(bytes: usize, max_bytes: usize) -> RpcResult<()> {
    let max_bytes = reply_bytes_max(max_bytes);
    if bytes <= max_bytes {
        return Ok(());
    }
    let message = format!(
        "a reply has more than {max_bytes} bytes, the client's limit: raise `CoalesceLimits::max_reply_bytes` or ask \
         for less"
    );
    Err(RpcError::new(Code::ResourceExhausted, message))
}

/// The error of calls whose connection could not be opened or broke.
pub(super) fn connection_error(error: &reqwest::Error) -> RpcError {
    let call_error = RpcError::unavailable(with_advice(with_causes(error)));
    // Without a connection, no byte of the request can have reached a server.
    let is_unsent = error.is_connect() || error.is_builder() || is_refused_by_alert(&call_error);
    if is_unsent { call_error.not_executed() } else { call_error }
}

/// Whether the server has refused the handshake after this client took it for complete.
pub(super) fn is_refused_by_alert(error: &RpcError) -> bool {
    error.is_refused_handshake() && error.message().contains("fatal alert")
}

/// What an error means, if its text does not say that.
const ADVICE: [(&str, &str); 11] = [
    ("alert: CertificateRequired", "the server needs a certificate of this client (`TlsFiles`, or --cert and --key)"),
    ("alert: CertificateExpired", "the certificate of this client has expired"),
    ("alert: CertificateRevoked", "the certificate of this client is revoked"),
    ("alert: UnknownCA", "the server does not trust the CA of this client's certificate"),
    ("alert: DecryptError", "the server does not trust the CA of this client's certificate"),
    ("certificate: Revoked", "the certificate of the server is revoked"),
    ("certificate: Expired", "the certificate of the server has expired"),
    ("certificate: UnknownIssuer", "this client does not trust the CA of the server (`TlsFiles`, or --ca)"),
    ("certificate: BadSignature", "this client does not trust the CA of the server (`TlsFiles`, or --ca)"),
    ("invalid HTTP version", "the server may expect an https:// URL"),
    ("message of type InvalidContentType", "the server may expect an http:// URL"),
];

/// The text of an error, with advice if there is any.
pub(crate) fn with_advice(mut text: String) -> String {
    if let Some((_, advice)) = ADVICE.iter().find(|(part, _)| text.contains(part)) {
        text.push_str(": ");
        text.push_str(advice);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_lowers_only_the_default_limit() {
        assert!(check_reply_bytes(101, DEFAULT_REPLY_BYTES).is_ok());
        lower_default_reply_bytes(100);
        assert!(check_reply_bytes(100, DEFAULT_REPLY_BYTES).is_ok());
        assert!(check_reply_bytes(101, DEFAULT_REPLY_BYTES).unwrap_err().message().contains("100"));
        assert!(check_reply_bytes(101, 200).is_ok());
    }
}
