//! Names of earlier releases that have successors. `docs/reference/rust-renames.md` lists what has no alias.

use std::sync::Arc;

use crate::retry::Retry;
use crate::rpc::RpcClientBuilder;
#[cfg(feature = "server")]
use crate::server::{HttpServer, HttpService};
#[cfg(feature = "client")]
use crate::transport::CoalesceLimits;
use crate::transport::{InProcessTransport, Transport};

/// The former name of [`InProcessTransport`].
#[deprecated(note = "use `InProcessTransport`")]
pub type InProcess = InProcessTransport;

impl RpcClientBuilder {
    /// Sends calls through `transport` instead of HTTP.
    #[deprecated(note = "start with `RpcClient::with_transport`")]
    pub fn transport(self, transport: Arc<dyn Transport>) -> Self {
        self.replace_transport(transport)
    }
}

impl Retry {
    /// The former name of [`Retry::only_declared`].
    #[deprecated(note = "use `Retry::only_declared`")]
    pub fn never() -> Self {
        Self::only_declared()
    }
}

#[cfg(feature = "client")]
impl CoalesceLimits {
    /// The former name of [`CoalesceLimits::disabled`].
    #[deprecated(note = "use `CoalesceLimits::disabled`")]
    pub fn off() -> Self {
        Self::disabled()
    }
}

#[cfg(feature = "server")]
impl HttpService {
    /// A router whose fallback answers every path and every protocol.
    #[deprecated(note = "use `router`: `route_layer` skips this router, and its batches get past guards by path")]
    pub fn into_router(self) -> axum::Router {
        axum::Router::new().fallback_service(self)
    }
}

#[cfg(feature = "server")]
impl HttpServer {
    /// A router whose fallback answers every path and every protocol.
    #[deprecated(
        note = "use `into_service().router()`: `route_layer` skips this router, and its batches get past guards by path"
    )]
    pub fn into_router(self) -> axum::Router {
        axum::Router::new().fallback_service(self.into_service())
    }
}
