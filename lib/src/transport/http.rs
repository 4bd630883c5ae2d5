//! The HTTP/1.1 transport. A call that is sent alone is a `POST /{method}`; calls made at the same time are sent
//! together as a JSON-RPC batch.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::coalesce::Batcher;
use super::coalesce::limits::CoalesceLimits;
use super::http_client::HttpClient;
use super::interface::{Transport, with_timer};
use crate::call::Call;
use crate::error::RpcResult;

/// Sends calls over HTTP/1.1 with keep-alive. Clones share connections.
///
/// ```
/// use std::sync::Arc;
///
/// use traitwire::{HttpTransport, RpcClient};
///
/// // Each client has its own settings, but all of them share the connections of the transport.
/// fn client(transport: &HttpTransport) -> RpcClient {
///     RpcClient::with_transport(Arc::new(transport.clone())).build()
/// }
/// ```
#[derive(Clone)]
pub struct HttpTransport {
    pub(super) batcher: Arc<Batcher>,
}

impl HttpTransport {
    /// A transport to the server at `url`, such as `http://127.0.0.1:7101` or `unix:/run/greeter.sock`.
    pub fn new(url: &str, limits: CoalesceLimits) -> Self {
        Self { batcher: Batcher::new(HttpClient::new(url), limits) }
    }

    /// A transport whose requests are sent by `client`, which brings settings of its own.
    pub fn with_client(url: &str, client: reqwest::Client, limits: CoalesceLimits) -> Self {
        Self { batcher: Batcher::new(HttpClient::with_client(url, client), limits) }
    }

    /// A transport whose requests go through `network` instead of sockets, for tests.
    #[cfg(all(any(test, feature = "testing"), feature = "server"))]
    pub fn with_network(network: Arc<dyn crate::network::Network>, limits: CoalesceLimits) -> Self {
        Self { batcher: Batcher::new(HttpClient::with_network(network), limits) }
    }
}

impl Transport for HttpTransport {
    // Written without `async`, which would wrap the future of the batcher in one more.
    fn send<'transport, 'call>(&'transport self, call: Call) -> BoxFuture<'call, RpcResult<Bytes>>
    where
        'transport: 'call,
        Self: 'call,
    {
        if let Err(refusal) = self.batcher.client.cleartext.check(&call) {
            return Box::pin(std::future::ready(Err(refusal)));
        }
        if call.wants_stream() || call.sends_stream() {
            // A call with a stream gets a request of its own. No batch watches its deadline, so it needs a timer.
            return with_timer(call.deadline, Box::pin(self.batcher.open(call)));
        }
        self.batcher.send(call)
    }

    fn keeps_deadlines(&self) -> bool {
        true
    }
}

impl fmt::Debug for HttpTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpTransport").finish_non_exhaustive()
    }
}
