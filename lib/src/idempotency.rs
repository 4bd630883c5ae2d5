//! The headers of idempotency keys, and what a service that keeps keys needs from the call that it serves.

use http::{HeaderName, HeaderValue};

use crate::call::CallContext;
use crate::error::{RpcError, RpcResult};
use crate::log::Excerpt;

/// The header with a key under which a replicated service runs a command only once; see
/// [`CallOptions::idempotency_key`](crate::CallOptions::idempotency_key).
pub static IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// The header with the number of seconds for which an [`IDEMPOTENCY_KEY`] must be kept.
pub static IDEMPOTENCY_LIFETIME: HeaderName = HeaderName::from_static("idempotency-lifetime");

/// The header that is `true` in the reply to a call whose [`IDEMPOTENCY_KEY`] was known, so that it did not run again.
pub static IDEMPOTENT_REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");

/// A key as the value of its header. HTTP strips spaces around a value, and proxies drop empty headers.
pub(crate) fn header_value(key: &str) -> RpcResult<HeaderValue> {
    let arrives_unchanged = !key.is_empty() && key.trim_ascii() == key;
    if arrives_unchanged && let Ok(value) = HeaderValue::from_str(key) {
        return Ok(value);
    }
    Err(RpcError::invalid_argument(format!(
        "the idempotency key `{}` cannot be sent: it must not be empty, contain control characters, or begin or end \
         with a space",
        Excerpt(key)
    )))
}

impl CallContext {
    /// Whether the headers also belong to other calls: those of the same JSON-RPC batch or WebSocket.
    #[doc(hidden)]
    pub fn shares_headers(&self) -> bool {
        self.shares_headers
    }

    /// Sends the response headers of a call with one reply in native gRPC, after which its client does not retry it
    /// (gRFC A6). Reply headers that are added later become trailers. Does nothing for other calls.
    ///
    /// Returns once the connection has tried to write them. It does not wait for a client that does not read.
    #[doc(hidden)]
    pub async fn send_reply_headers(&self) {
        if let Some(headers) = &self.reply_headers {
            std::future::poll_fn(|task| headers.poll_sent(task)).await;
        }
    }

    /// Lets the retry policy of a gRPC client repeat this call after any error, if it has an [`IDEMPOTENCY_KEY`].
    #[doc(hidden)]
    pub fn allow_retries(&self) {
        if let Some(headers) = &self.reply_headers
            && self.headers.contains_key(&IDEMPOTENCY_KEY)
        {
            headers.allow_retries();
        }
    }
}
