//! Whom a server admits at all: which callers, and at which of its addresses.

use std::net::IpAddr;

use http::request::Parts;
use http::{Extensions, HeaderMap};

use super::ServerState;
use crate::error::{RpcError, RpcResult};
use crate::server::admission::source::RequestSource;

/// Accepts or refuses a caller by the headers of its request and the extensions of its connection.
pub(in crate::server) type CredentialsCheck = Box<dyn Fn(&HeaderMap, &Extensions) -> RpcResult<()> + Send + Sync>;

/// Accepts or refuses an address of the server itself. The error says why, and what to do.
pub(in crate::server) type AddressCheck = Box<dyn Fn(IpAddr) -> Result<(), String> + Send + Sync>;

impl ServerState {
    /// Whether [`HttpServer::require_credentials`](crate::HttpServer::require_credentials) was called.
    pub(in crate::server) fn requires_credentials(&self) -> bool {
        self.shared.credentials_check.is_some()
    }

    /// Fails for the request of a stranger. The listener for monitoring has no TLS, so it asks for no credentials.
    #[inline]
    pub(in crate::server) fn check_credentials(&self, source: RequestSource<'_>, head: &Parts) -> RpcResult<()> {
        match &self.shared.credentials_check {
            Some(check) if !self.only_monitoring => {
                check(&head.headers, source.extensions.map_or(&head.extensions, |extensions| extensions))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Fails if the server must not answer at this address of its own. One that is unknown, as that of a Unix socket,
    /// passes.
    pub(in crate::server) fn check_address(&self, address: Option<IpAddr>) -> Result<(), String> {
        match (&self.shared.address_check, address) {
            (Some(check), Some(address)) if !self.only_monitoring => check(address),
            _ => Ok(()),
        }
    }

    /// Counts the request of a stranger in the metrics, as a failed call of no known method.
    pub(in crate::server) fn count_stranger(&self, refusal: &RpcError) {
        if let Some(metrics) = &self.shared.metrics {
            metrics.begin(None).end(&Err(refusal.clone()));
        }
    }
}
