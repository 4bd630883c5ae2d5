//! What every transport implements.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::HeaderMap;
use tokio::time::{Instant, timeout_at};

use crate::call::Call;
use crate::error::{RpcError, RpcResult};

/// Carries calls to a server and their replies back.
///
/// A transport reports whether a failed call may have been executed
/// ([`RpcError::executed`](crate::RpcError::executed)): `No` only if no byte of the call can have reached a server. It
/// need not enforce the deadline, since the client does that, unless [`Transport::keeps_deadlines`] says otherwise.
///
/// ```
/// use std::sync::Arc;
///
/// use traitwire::{Bytes, Call, RpcClient, RpcResult, Transport, async_trait};
///
/// /// Logs every call on its way to another transport.
/// struct Logged(Arc<dyn Transport>);
///
/// #[async_trait]
/// impl Transport for Logged {
///     async fn send(&self, call: Call) -> RpcResult<Bytes> {
///         println!("{} {}", call.method, String::from_utf8_lossy(&call.arguments));
///         self.0.send(call).await
///     }
/// }
///
/// # fn connect(transport: Arc<dyn Transport>) -> RpcClient {
/// RpcClient::with_transport(Arc::new(Logged(transport))).build()
/// # }
/// ```
#[async_trait]
pub trait Transport: Send + Sync {
    /// Sends the call and waits for its reply.
    ///
    /// It is called within a tokio runtime, and may send the call before the returned future is polled. A caller that
    /// drops the future no longer wants the reply.
    async fn send(&self, call: Call) -> RpcResult<Bytes>;

    /// Whether the transport itself ends calls at their deadlines. Otherwise the client sets a timer for each.
    fn keeps_deadlines(&self) -> bool {
        false
    }

    /// A transport to the same server for calls with these headers, if it sends the headers once for a connection and
    /// not with each call. See [`RpcClient::with_own_connections`](crate::RpcClient::with_own_connections).
    fn for_headers(&self, _headers: &Arc<HeaderMap>) -> Option<Arc<dyn Transport>> {
        None
    }
}

/// Ends a call at its deadline, with a timer of its own.
pub(crate) fn with_timer(
    deadline: Option<Instant>,
    reply: BoxFuture<'_, RpcResult<Bytes>>,
) -> BoxFuture<'_, RpcResult<Bytes>> {
    let Some(deadline) = deadline else { return reply };
    Box::pin(async move { timeout_at(deadline, reply).await.unwrap_or_else(|_| Err(no_reply_in_time())) })
}

/// The error of a call whose deadline has passed.
pub(super) fn no_reply_in_time() -> RpcError {
    RpcError::deadline_exceeded("no reply within the deadline")
}
