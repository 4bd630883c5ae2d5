//! Per-call options.

use std::fmt;
use std::time::Duration;

use http::{Extensions, HeaderMap, HeaderName, HeaderValue};

use crate::call::{CLIENT_ID, Call, is_forwarded};
use crate::cleartext::Insecure;
use crate::error::{RpcError, Subject};
use crate::idempotency::{self, IDEMPOTENCY_KEY, IDEMPOTENCY_LIFETIME};
use crate::log::HeaderNames;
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
#[derive(Clone, Default)]
#[must_use]
pub struct CallOptions {
    pub(crate) timeout: Option<Duration>,
    pub(crate) retry: Option<Retry>,
    pub(crate) headers: HeaderMap,
    pub(crate) extensions: Extensions,
    /// The error of all calls, if the idempotency key cannot be sent.
    pub(crate) invalid_key: Option<RpcError>,
    /// Set by [`CallOptions::forwarding`].
    pub(crate) subject: Option<Subject>,
}

impl CallOptions {
    /// No options.
    pub fn new() -> Self {
        Self::default()
    }

    /// The headers and extensions of `call`, for the calls that a transport makes on its behalf. `None` if there are
    /// none. The clients of such a transport keep their own [`CLIENT_ID`].
    pub fn from_call(call: &Call) -> Option<Self> {
        // `is_forwarded` excludes the headers that belong to one connection, such as `Host`.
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

    /// Lets the header `Authorization` go to another machine without TLS, as
    /// [`RpcClientBuilder::insecure`](crate::RpcClientBuilder::insecure) does.
    pub fn insecure(self) -> Self {
        self.extension(Insecure)
    }

    /// Sets an idempotency key of 1 to 255 bytes. A replicated service runs a command only once for each key, and
    /// answers repetitions with the first reply, even those of another process. Queries and plain services ignore it.
    ///
    /// Use a new key for each operation. A call with a key has an HTTP request of its own. If the key is not a valid
    /// header value, the call fails with `invalid_argument`.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use traitwire::CallOptions;
    ///
    /// let once = CallOptions::new().idempotency_key("invoice-204").idempotency_lifetime(Duration::from_secs(600));
    /// ```
    pub fn idempotency_key(mut self, key: impl AsRef<str>) -> Self {
        match idempotency::header_value(key.as_ref()) {
            Ok(value) => {
                self.headers.insert(IDEMPOTENCY_KEY.clone(), value);
                self.invalid_key = None;
            }
            Err(error) => self.invalid_key = Some(error),
        }
        self
    }

    /// Sets how long the idempotency key is kept, rounded up to whole seconds and at least one. This can shorten the
    /// time that the service declares, but not extend it.
    pub fn idempotency_lifetime(self, lifetime: Duration) -> Self {
        let seconds = lifetime.as_secs().saturating_add(u64::from(lifetime.subsec_nanos() > 0));
        self.header(IDEMPOTENCY_LIFETIME.clone(), seconds.max(1).into())
    }

    /// Says that the calls forward the one that a handler is serving, as those of a gateway do. They inherit its
    /// deadline, and if the handler returns their error, that keeps its promise of "not executed".
    ///
    /// This is right only for a handler that has no other effect. Otherwise its caller may repeat that effect.
    ///
    /// ```
    /// use traitwire::{CallOptions, RpcResult};
    ///
    /// #[traitwire::service]
    /// trait Mail: Send + Sync {
    ///     async fn send(&self, to: String) -> RpcResult<()>;
    /// }
    ///
    /// struct Gateway(MailStub);
    ///
    /// #[traitwire::service]
    /// impl Mail for Gateway {
    ///     async fn send(&self, to: String) -> RpcResult<()> {
    ///         self.0.with(CallOptions::new().forwarding()).send(to).await
    ///     }
    /// }
    /// ```
    pub fn forwarding(mut self) -> Self {
        self.subject = Some(Subject::ThisCall);
        self
    }

    /// Adds a value for the layers of the client; see [`Call::extensions`](crate::Call::extensions).
    pub fn extension<T: Clone + Send + Sync + 'static>(mut self, value: T) -> Self {
        self.extensions.insert(value);
        self
    }
}

impl fmt::Debug for CallOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallOptions")
            .field("timeout", &self.timeout)
            .field("retry", &self.retry)
            .field("headers", &HeaderNames(&self.headers))
            .finish_non_exhaustive()
    }
}
