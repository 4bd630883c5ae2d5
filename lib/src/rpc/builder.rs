//! The settings of a client.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use http::{Extensions, HeaderMap, HeaderName, HeaderValue};

use super::pipeline::Pipeline;
use super::{RpcClient, Shared};
use crate::call::CLIENT_ID;
use crate::cleartext::Insecure;
use crate::error::Subject;
use crate::layer::Layer;
use crate::retry::Retry;
use crate::transport::Transport;
#[cfg(feature = "client")]
use crate::transport::{CoalesceLimits, HttpClientSource, HttpTransport, RoundRobinTransport, WebSocketTransport};

/// The default timeout of a call.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Builds an [`RpcClient`].
///
/// ```
/// use std::time::Duration;
///
/// use traitwire::http::{HeaderValue, header};
/// use traitwire::{Retry, RpcClient};
///
/// let client = RpcClient::builder("http://127.0.0.1:7101")
///     .client_id(7)
///     .timeout(Duration::from_secs(2))
///     .retry(Retry { max_retries: 5, ..Retry::default() })
///     .header(header::AUTHORIZATION, HeaderValue::from_static("Bearer sesame"))
///     .build();
/// assert_eq!(client.client_id(), 7);
/// ```
#[must_use]
pub struct RpcClientBuilder {
    target: Target,
    client_id: usize,
    headers: HeaderMap,
    extensions: Extensions,
    timeout: Duration,
    retry: Retry,
    layers: Vec<Arc<dyn Layer>>,
}

/// Where the calls go.
enum Target {
    Transport(Arc<dyn Transport>),
    #[cfg(feature = "client")]
    Http {
        urls: Vec<String>,
        client: Option<HttpClientSource>,
        limits: CoalesceLimits,
        websockets: usize,
    },
}

impl RpcClientBuilder {
    #[cfg(feature = "client")]
    pub(super) fn http(urls: Vec<String>) -> Self {
        Self::new(Target::Http { urls, client: None, limits: CoalesceLimits::default(), websockets: 0 })
    }

    pub(super) fn with_transport(transport: Arc<dyn Transport>) -> Self {
        Self::new(Target::Transport(transport))
    }

    fn new(target: Target) -> Self {
        Self {
            target,
            client_id: 0,
            headers: HeaderMap::new(),
            extensions: Extensions::new(),
            timeout: DEFAULT_TIMEOUT,
            retry: Retry::default(),
            layers: Vec::new(),
        }
    }

    /// Sets the id that is sent with every call. 0 by default.
    pub fn client_id(mut self, client_id: usize) -> Self {
        self.client_id = client_id;
        self
    }

    /// Adds a header to every call.
    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// Lets the header `Authorization` go to another machine without TLS, for a network that you trust. By default,
    /// such a call fails with `failed_precondition`, and nothing is sent.
    pub fn insecure(mut self) -> Self {
        self.extensions.insert(Insecure);
        self
    }

    /// Sets how long a call may take if its method does not declare a `timeout`. 10 s by default.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets how calls are retried.
    pub fn retry(mut self, retry: Retry) -> Self {
        self.retry = retry;
        self
    }

    /// Sets how calls that are made at the same time share HTTP requests.
    #[cfg(feature = "client")]
    pub fn coalesce(mut self, coalesce: CoalesceLimits) -> Self {
        if let Target::Http { limits, .. } = &mut self.target {
            *limits = coalesce;
        }
        self
    }

    /// Sends calls over up to `count` WebSockets, which costs less than HTTP. 0 by default.
    ///
    /// One is enough for most applications. More of them let a server with several cores work on more calls at once.
    /// Calls go over HTTP as long as no WebSocket is open, such as behind a proxy that accepts none, and if they have
    /// headers of their own or want a stream. The limits are those of [`RpcClientBuilder::coalesce`].
    ///
    /// ```
    /// # fn connect() -> traitwire::RpcClient {
    /// traitwire::RpcClient::builder("http://127.0.0.1:7101").websockets(1).build()
    /// # }
    /// ```
    #[cfg(feature = "client")]
    pub fn websockets(mut self, count: usize) -> Self {
        if let Target::Http { websockets, .. } = &mut self.target {
            *websockets = count;
        }
        self
    }

    /// Sends HTTP requests with a [`reqwest::Client`] that has settings of its own, such as proxies, timeouts and TLS.
    #[cfg(feature = "client")]
    pub fn http_client(mut self, http: impl Into<HttpClientSource>) -> Self {
        if let Target::Http { client, .. } = &mut self.target {
            *client = Some(http.into());
        }
        self
    }

    /// Puts a layer around every call, inside the layers that were added before.
    pub fn layer(mut self, layer: impl Layer + 'static) -> Self {
        self.layers.push(Arc::new(layer));
        self
    }

    /// Builds the client.
    #[must_use]
    pub fn build(self) -> RpcClient {
        let mut headers = self.headers;
        headers.insert(CLIENT_ID.clone(), HeaderValue::from(self.client_id));
        let headers = Arc::new(headers);
        let transport: Arc<dyn Transport> = match self.target {
            Target::Transport(transport) => transport,
            #[cfg(feature = "client")]
            Target::Http { urls, client, limits, websockets } => {
                let connect = |url: &String| http_transport(url, client.clone(), &limits, &headers, websockets);
                // A single server needs no transport that takes turns.
                match &urls[..] {
                    [url] => connect(url),
                    urls => Arc::new(RoundRobinTransport::new(urls.iter().map(connect))),
                }
            }
        };
        RpcClient {
            shared: Arc::new(Shared {
                client_id: self.client_id,
                headers,
                extensions: Arc::new(self.extensions),
                default_timeout: self.timeout,
                timeout: None,
                retry: None,
                invalid_key: None,
                subject: Subject::OtherCall,
                pipeline: Arc::new(Pipeline::new(self.retry, self.layers, transport)),
            }),
        }
    }
}

/// The transport to one server. `source` provides its HTTP client; without one, that has the default settings.
///
/// It sends calls over at most `websockets` WebSockets, each of which is opened with `headers`. With 0, all calls are
/// HTTP requests.
#[cfg(feature = "client")]
fn http_transport(
    url: &str,
    source: Option<HttpClientSource>,
    limits: &CoalesceLimits,
    headers: &Arc<HeaderMap>,
    websockets: usize,
) -> Arc<dyn Transport> {
    let limits = limits.clone();
    let Some(source) = source else {
        return with_websockets(HttpTransport::new(url, limits), Arc::clone(headers), websockets);
    };
    let url = url.to_owned();
    // The source calls this again whenever it replaces its HTTP client, as after a certificate is renewed.
    let connect = move |client, headers| {
        let http = HttpTransport::with_client(&url, client, limits.clone());
        with_websockets(http, headers, websockets)
    };
    source.transport(Arc::clone(headers), Arc::new(connect))
}

#[cfg(feature = "client")]
fn with_websockets(http: HttpTransport, headers: Arc<HeaderMap>, count: usize) -> Arc<dyn Transport> {
    match count {
        0 => Arc::new(http),
        count => Arc::new(WebSocketTransport::new(http, headers, count)),
    }
}

impl fmt::Debug for RpcClientBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without the headers, which may hold secrets.
        f.debug_struct("RpcClientBuilder")
            .field("target", &self.target)
            .field("client_id", &self.client_id)
            .field("timeout", &self.timeout)
            .field("retry", &self.retry)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transport(_) => f.write_str("Transport"),
            #[cfg(feature = "client")]
            Self::Http { urls, limits, websockets, .. } => f
                .debug_struct("Http")
                .field("url", &urls.join(", "))
                .field("limits", limits)
                .field("websockets", websockets)
                .finish_non_exhaustive(),
        }
    }
}
