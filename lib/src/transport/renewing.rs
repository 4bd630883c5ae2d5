//! HTTP clients that are replaced while the process runs, and the transport that follows them.
//!
//! This is how a revoked certificate or a changed address reaches a client with open connections: later calls use a new
//! HTTP client, and so new connections.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use http::HeaderMap;
use reqwest::{Client, Url};

use super::dns::Host;
use super::http_client::http_client_builder;
use super::interface::Transport;
use crate::call::Call;
use crate::error::RpcResult;
use crate::sync::Mutex;

/// Returns the HTTP client for the next call.
type Latest = Arc<dyn Fn() -> Arc<Client> + Send + Sync>;

/// Makes a transport over an HTTP client, for calls with the given headers. The transport keeps deadlines.
type Connect = Arc<dyn Fn(Client, Arc<HeaderMap>) -> Arc<dyn Transport> + Send + Sync>;

/// Provides the HTTP client for [`RpcClientBuilder::http_client`](crate::RpcClientBuilder::http_client). A
/// [`reqwest::Client`] converts into a source that never changes.
#[derive(Clone)]
pub struct HttpClientSource {
    source: Source,
    /// Makes a source with a further check of servers, if this one knows how.
    checked: Option<Arc<dyn Fn(ServerCheck) -> HttpClientSource + Send + Sync>>,
    /// Makes the same source without its open connections, if this one knows how.
    reopen: Option<Arc<dyn Fn() -> HttpClientSource + Send + Sync>>,
}

/// Checks the URIs in the certificate of a server. The error says why it is refused.
pub(crate) type ServerCheck = Arc<dyn Fn(&[String]) -> Result<(), String> + Send + Sync>;

#[derive(Clone)]
enum Source {
    Fixed(Client),
    Renewing(Latest),
}

/// The clients that were opened after the address of a host had changed `moves` times.
struct Opened {
    moves: u64,
    latest: Latest,
}

impl HttpClientSource {
    /// A source that asks `latest` before each call. Once that returns another `Arc`, calls use new connections. Calls
    /// and streams that are under way finish on the old ones.
    pub fn renewing(latest: impl Fn() -> Arc<Client> + Send + Sync + 'static) -> Self {
        Self { source: Source::Renewing(Arc::new(latest)), checked: None, reopen: None }
    }

    /// A source whose clients also pass the URIs in the certificate of a server to `check`, and send nothing if that
    /// fails. Only a source from `Tls::renewing_http_client` can do that; any other is returned as it is.
    #[must_use]
    pub fn checking_servers(&self, check: impl Fn(&[String]) -> Result<(), String> + Send + Sync + 'static) -> Self {
        match &self.checked {
            Some(checked) => checked(Arc::new(check)),
            None => self.clone(),
        }
    }

    #[cfg(feature = "tls")]
    pub(crate) fn with_checks(self, checked: impl Fn(ServerCheck) -> Self + Send + Sync + 'static) -> Self {
        Self { checked: Some(Arc::new(checked)), ..self }
    }

    #[cfg(feature = "tls")]
    pub(crate) fn with_reopen(self, reopen: impl Fn() -> Self + Send + Sync + 'static) -> Self {
        Self { reopen: Some(Arc::new(reopen)), ..self }
    }

    /// An equal source that shares no connection with this one. `None` if the HTTP client is the application's own.
    #[doc(hidden)]
    pub fn without_connections(&self) -> Option<Self> {
        self.reopen.as_ref().map(|reopen| reopen())
    }

    /// A source of HTTP clients for the peer at `url`, with the settings of `source`, or the default ones for `None`.
    /// It keeps the last good addresses of the peer's host. When the host loses an address, it makes a new HTTP client
    /// with `reopen`, because open connections may lead to the wrong server.
    ///
    /// Returns `None` if the URL has no host name, or if the HTTP client is the application's own.
    #[doc(hidden)]
    pub fn keeping_addresses(source: Option<&Self>, url: &str) -> Option<Self> {
        // The source of an application's own client has no `reopen`.
        let reopen: Arc<dyn Fn() -> Self + Send + Sync> = match source {
            Some(source) => source.reopen.clone()?,
            None => Arc::new(|| http_client_builder().build().expect("the settings are constant").into()),
        };
        let host = Host::keep(Url::parse(url).ok()?.domain()?);
        let opened = Mutex::new(Opened { moves: host.note_call(), latest: reopen().into_latest() });
        Some(Self::renewing(move || {
            let mut opened = opened.lock();
            // This refreshes old addresses in the background, and counts how often the host has lost one.
            let moves = host.note_call();
            if moves != opened.moves {
                *opened = Opened { moves, latest: reopen().into_latest() };
            }
            (opened.latest)()
        }))
    }

    /// The source as a function that returns the HTTP client for the next call.
    fn into_latest(self) -> Latest {
        match self.source {
            Source::Renewing(latest) => latest,
            Source::Fixed(client) => {
                let client = Arc::new(client);
                Arc::new(move || Arc::clone(&client))
            }
        }
    }

    /// A transport over the clients of this source.
    pub(crate) fn transport(self, headers: Arc<HeaderMap>, connect: Connect) -> Arc<dyn Transport> {
        match self.source {
            Source::Fixed(client) => connect(client, headers),
            Source::Renewing(latest) => Arc::new(RenewingTransport::new(latest, connect, headers)),
        }
    }
}

impl From<Client> for HttpClientSource {
    fn from(client: Client) -> Self {
        Self { source: Source::Fixed(client), checked: None, reopen: None }
    }
}

impl fmt::Debug for HttpClientSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpClientSource").finish_non_exhaustive()
    }
}

/// Sends each call with the latest HTTP client.
struct RenewingTransport {
    latest: Latest,
    connect: Connect,
    headers: Arc<HeaderMap>,
    /// The client of the last call, and the transport over it.
    in_use: Mutex<(Arc<Client>, Arc<dyn Transport>)>,
}

impl RenewingTransport {
    fn new(latest: Latest, connect: Connect, headers: Arc<HeaderMap>) -> Self {
        let client = latest();
        let transport = connect(Client::clone(&client), Arc::clone(&headers));
        Self { latest, connect, headers, in_use: Mutex::new((client, transport)) }
    }

    /// The transport over the latest client. It is replaced if that client has changed since the last call.
    fn current(&self) -> Arc<dyn Transport> {
        let (client, transport) = &mut *self.in_use.lock();
        let latest = (self.latest)();
        if !Arc::ptr_eq(client, &latest) {
            *transport = (self.connect)(Client::clone(&latest), Arc::clone(&self.headers));
            *client = latest;
        }
        Arc::clone(transport)
    }
}

#[async_trait]
impl Transport for RenewingTransport {
    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        // Each call holds its transport, so one that was replaced closes its connections after the last reply.
        self.current().send(call).await
    }

    fn keeps_deadlines(&self) -> bool {
        true
    }

    fn for_headers(&self, headers: &Arc<HeaderMap>) -> Option<Arc<dyn Transport>> {
        Some(Arc::new(Self::new(Arc::clone(&self.latest), Arc::clone(&self.connect), Arc::clone(headers))))
    }
}
