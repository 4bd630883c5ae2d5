//! Per-call options.

use std::time::Duration;

use http::{Extensions, HeaderMap, HeaderName, HeaderValue};

use crate::call::{CLIENT_ID, Call, is_forwarded};
use crate::retry::Retry;

/// Per-call options. They take precedence over the settings of the client and the method.
///
/// Every generated stub has the method `with`, which returns a stub for calls with these options. It shares everything
/// else with the original, such as its connections, and is cheap to make.
///
/// ```
/// use std::time::Duration;
///
/// use traitwire::http::{HeaderValue, header};
/// use traitwire::{CallOptions, Code, RpcResult};
///
/// #[traitwire::service]
/// trait Reports: Send + Sync {
///     #[rpc(read_only)]
///     async fn monthly(&self, month: u8) -> RpcResult<String>;
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let reports = ReportsStub::connect("http://127.0.0.1:9");
/// let options = CallOptions::new()
///     .timeout(Duration::from_secs(60))
///     .header(header::AUTHORIZATION, HeaderValue::from_static("Bearer sesame"));
/// let reply = reports.with(options).monthly(12).await;
/// assert_eq!(reply.map_err(|error| error.code()), Err(Code::Unavailable), "nobody listens on this port");
/// # }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct CallOptions {
    pub(crate) timeout: Option<Duration>,
    pub(crate) retry: Option<Retry>,
    pub(crate) headers: HeaderMap,
    pub(crate) extensions: Extensions,
}

impl CallOptions {
    /// No options.
    pub fn new() -> Self {
        Self::default()
    }

    /// The headers and extensions of `call`, for the calls that a transport makes on its behalf. `None` if there are
    /// none. The clients of such a transport keep their own [`CLIENT_ID`].
    pub fn from_call(call: &Call) -> Option<Self> {
        let is_kept = |name: &HeaderName| *name != CLIENT_ID && is_forwarded(name);
        if call.extensions.is_empty() && !call.headers.keys().any(is_kept) {
            return None;
        }
        let kept = call.headers.iter().filter(|(name, _)| is_kept(name));
        let headers = kept.map(|(name, value)| (name.clone(), value.clone())).collect();
        Some(Self { headers, extensions: Extensions::clone(&call.extensions), ..Self::default() })
    }

    /// Sets how long a call may take, including its retries.
    ///
    /// A call that runs out of time may still take effect: see [`RpcError::executed`](crate::RpcError::executed).
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets how often and when a failed call is retried. Calls of methods that are neither `read_only` nor `idempotent`
    /// are never retried.
    pub fn retry(mut self, retry: Retry) -> Self {
        self.retry = Some(retry);
        self
    }

    /// Adds a header, in place of one of the same name that the client sends.
    ///
    /// Only calls with equal headers share a request. A header that differs for each call therefore prevents batching.
    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// Adds a value for the layers of the client; see [`Call::extensions`](crate::Call::extensions).
    pub fn extension<T: Clone + Send + Sync + 'static>(mut self, value: T) -> Self {
        self.extensions.insert(value);
        self
    }
}
