//! Recognizes a TLS handshake that has failed. Only the text of rustls survives the layers of an HTTP client.

/// One side has refused the other. A server sends these alerts only before it reads a request, although with TLS 1.3
/// the client may have sent one by then.
const REFUSALS: [&str; 8] = [
    "invalid peer certificate",
    "corrupt message of type InvalidContentType",
    "fatal alert: AccessDenied",
    "fatal alert: BadCertificate",
    "fatal alert: Certificate",
    "fatal alert: DecryptError",
    "fatal alert: UnknownCA",
    "fatal alert: UnsupportedCertificate",
];

/// Whether the text of a connection's error says that its handshake was refused.
pub(crate) fn is_refusal(text: &str) -> bool {
    REFUSALS.iter().any(|refusal| text.contains(refusal))
}
