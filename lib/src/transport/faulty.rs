//! A transport for tests that loses and delays calls. The same seed causes the same faults.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

use super::interface::Transport;
use crate::call::Call;
use crate::error::{RpcError, RpcResult};
use crate::sync::Mutex;

/// What a [`FaultyTransport`] does to calls.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    /// The share of requests that are lost, from 0 to 1. The server never sees them.
    pub request_loss: f64,
    /// The share of replies that are lost, from 0 to 1. The server has executed the request.
    pub reply_loss: f64,
    /// The longest delay before a request is sent. The actual delay is random.
    pub max_delay: Duration,
}

/// Adds [`Faults`] to another transport.
///
/// ```
/// use std::sync::Arc;
///
/// use traitwire::{Executed, Faults, FaultyTransport, InProcessTransport, RpcClient, RpcResult};
///
/// #[traitwire::service]
/// trait Shop: Send + Sync {
///     async fn order(&self, item: String) -> RpcResult<u32>;
/// }
///
/// struct Counter;
///
/// #[traitwire::service]
/// impl Shop for Counter {
///     async fn order(&self, _item: String) -> RpcResult<u32> {
///         Ok(1)
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let server = Arc::new(InProcessTransport::new(Arc::new(ShopServer::new(Counter))));
/// let faults = Faults { reply_loss: 1.0, ..Faults::default() };
/// let transport = Arc::new(FaultyTransport::new(server, faults, 42));
/// let shop = ShopStub::new(RpcClient::with_transport(transport).build());
///
/// let error = shop.order("tea".to_owned()).await.expect_err("every reply is lost");
/// assert_eq!(error.executed(), Executed::Unknown, "the order may have been placed");
/// # }
/// ```
pub struct FaultyTransport {
    inner: Arc<dyn Transport>,
    faults: Faults,
    random: Mutex<fastrand::Rng>,
}

impl FaultyTransport {
    /// Adds `faults` to `inner`. The `seed` decides which calls they hit.
    pub fn new(inner: Arc<dyn Transport>, faults: Faults, seed: u64) -> Self {
        Self { inner, faults, random: Mutex::new(fastrand::Rng::with_seed(seed)) }
    }

    fn draw_faults(&self) -> CallFaults {
        let mut random = self.random.lock();
        CallFaults {
            request_lost: random.f64() < self.faults.request_loss,
            reply_lost: random.f64() < self.faults.reply_loss,
            delay: self.faults.max_delay.mul_f64(random.f64()),
        }
    }
}

/// The faults that hit one call.
struct CallFaults {
    request_lost: bool,
    reply_lost: bool,
    delay: Duration,
}

#[async_trait]
impl Transport for FaultyTransport {
    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        let CallFaults { request_lost, reply_lost, delay } = self.draw_faults();
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        // Both losses look the same to a caller, so both give the same error.
        if request_lost {
            return Err(RpcError::unavailable("no reply"));
        }
        let reply = self.inner.send(call).await;
        if reply_lost { Err(RpcError::unavailable("no reply")) } else { reply }
    }
}

impl fmt::Debug for FaultyTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultyTransport").field("faults", &self.faults).finish_non_exhaustive()
    }
}
