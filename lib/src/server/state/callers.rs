//! Quotas per IP address, which keep the callers at one address from starving all others.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};

use axum::extract::ConnectInfo;
use http::Extensions;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{ServerState, Shared};
use crate::error::{RpcError, RpcResult};
use crate::memory::Memory;
use crate::server::admission::limits::Limits;
use crate::server::sockets::table::Connection;
use crate::sync::Mutex;

/// The callers that have connections.
#[derive(Default)]
pub(super) struct Callers(Mutex<HashMap<IpAddr, Weak<Quota>>>);

/// What callers with one address have left.
pub(super) struct Quota {
    pub(super) calls: Arc<Semaphore>,
    pub(super) streams: Arc<Semaphore>,
    client_streams: Arc<Semaphore>,
    pub(super) memory: Arc<Memory>,
}

impl Quota {
    /// The quota of one address: `percent_per_address` of the server's limits on calls, streams and memory.
    fn new(limits: &Limits, memory: &Memory) -> Self {
        let permits =
            |limit: usize| Arc::new(Semaphore::new(limits.share_of_address(limit.min(Semaphore::MAX_PERMITS))));
        Self {
            calls: permits(limits.concurrent_calls),
            streams: permits(limits.streams),
            client_streams: permits(limits.client_streams),
            memory: Arc::new(memory.share(limits)),
        }
    }
}

impl Callers {
    /// The quota of the caller whose connection has these extensions. `None` if there is no limit for it: it is on the
    /// same machine, or has no address.
    pub(super) fn quota(&self, connection: &Extensions, limits: &Limits, memory: &Memory) -> Option<Arc<Quota>> {
        let ConnectInfo(address) = connection.get::<ConnectInfo<SocketAddr>>()?;
        let address = address.ip().to_canonical();
        if address.is_loopback() {
            return None;
        }
        let mut quotas = self.0.lock();
        if let Some(quota) = quotas.get(&address).and_then(Weak::upgrade) {
            return Some(quota);
        }
        // Callers that have disconnected leave stale entries, which are removed when the next one is added.
        quotas.retain(|_, quota| quota.strong_count() > 0);
        let quota = Arc::new(Quota::new(limits, memory));
        quotas.insert(address, Arc::downgrade(&quota));
        Some(quota)
    }
}

/// The error of a caller that has taken its quota.
pub(super) fn quota_exceeded(what: &str) -> RpcError {
    RpcError::resource_exhausted(format!(
        "callers at this address have reached their share of the {what} of this server: try again later"
    ))
}

/// Room for a stream, among those of its caller and among all.
pub(in crate::server) struct StreamPermit {
    _own: Option<OwnedSemaphorePermit>,
    _all: OwnedSemaphorePermit,
}

impl ServerState {
    /// The same server for a connection with these extensions.
    pub(in crate::server) fn for_connection(&self, connection: &Connection, extensions: &Extensions) -> Self {
        let Shared { callers, limits, memory, peer_check, .. } = &*self.shared;
        Self {
            quota: callers.quota(extensions, limits, memory),
            // Without a check, any caller may claim to be a peer.
            may_be_peer: peer_check.as_ref().is_none_or(|is_peer| is_peer(extensions)),
            has_succeeded: Some(Arc::clone(&connection.has_succeeded)),
            ..self.clone()
        }
    }

    /// Makes room for a stream until the permit is dropped.
    pub(in crate::server) fn stream_permit(&self) -> RpcResult<StreamPermit> {
        let open = self.open_streams();
        if !self.shared.connections.has_room_for_stream(open) {
            return Err(RpcError::resource_exhausted(format!(
                "{open} streams take all connections that this server has for them: try again later"
            )));
        }
        let own = self.quota.as_ref().map(|quota| &quota.streams);
        StreamPermit::new(own, &self.shared.streams, self.limits().streams, "streams")
    }

    /// Makes room for a stream from the caller until the permit is dropped.
    pub(in crate::server) fn client_stream_permit(&self) -> RpcResult<StreamPermit> {
        let own = self.quota.as_ref().map(|quota| &quota.client_streams);
        StreamPermit::new(own, &self.shared.client_streams, self.limits().client_streams, "streams from callers")
    }
}

impl StreamPermit {
    /// Takes a permit of the caller's quota, if it has one, and one of the server. `limit` and `what` are for errors.
    fn new(own: Option<&Arc<Semaphore>>, all: &Arc<Semaphore>, limit: usize, what: &str) -> RpcResult<Self> {
        let own = match own {
            Some(own) => Some(Arc::clone(own).try_acquire_owned().map_err(|_| quota_exceeded(what))?),
            None => None,
        };
        let permit = Arc::clone(all).try_acquire_owned().map_err(|_| {
            RpcError::resource_exhausted(format!("{limit} {what} are open, the limit of this server: try again later"))
        })?;
        Ok(Self { _own: own, _all: permit })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn connection(address: &str) -> Extensions {
        let mut extensions = Extensions::new();
        extensions.insert(ConnectInfo::<SocketAddr>(address.parse().unwrap()));
        extensions
    }

    #[test]
    fn connections_from_one_address_have_one_share() {
        let callers = Callers::default();
        let limits = Limits::default().concurrent_calls(3);
        let memory = Memory::for_clients(&limits, None);
        let quota = |address| callers.quota(&connection(address), &limits, &memory);
        let first = quota("10.0.0.1:1").unwrap();
        assert_eq!(first.calls.available_permits(), 2, "half, and the rest of the division");
        assert!(Arc::ptr_eq(&first, &quota("10.0.0.1:2").unwrap()));
        assert!(Arc::ptr_eq(&first, &quota("[::ffff:10.0.0.1]:3").unwrap()), "the same address in IPv6");
        assert!(!Arc::ptr_eq(&first, &quota("10.0.0.2:1").unwrap()));
        for address in ["127.0.0.1:1", "127.0.0.9:1", "[::1]:1"] {
            assert!(quota(address).is_none(), "{address}");
        }
        drop(first);
        quota("10.0.0.3:1").unwrap();
        assert_eq!(callers.0.lock().len(), 1, "those that have gone are forgotten");
    }
}
