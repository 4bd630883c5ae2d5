//! Quotas per IP address, which keep the callers at one address from starving all others.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};

use axum::extract::ConnectInfo;
use bytes::Bytes;
use http::Extensions;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{ServerState, Shared};
use crate::error::{RpcError, RpcResult};
use crate::server::admission::budget::{Budget, UNCOUNTED_BYTES};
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
    pub(super) bodies: Arc<Budget>,
    pub(super) unread_replies: Arc<Budget>,
}

impl Quota {
    /// The quota of one address: `percent_per_address` of the server's limits on calls, streams, bodies and replies.
    fn new(limits: &Limits, unread_replies: &Arc<Budget>) -> Self {
        let part = |limit: usize| limit.saturating_mul(limits.percent_per_address.min(100)).div_ceil(100);
        // A budget keeps its last quarter for small reservations. With twice the size of the largest body or reply,
        // that one still fits into the rest.
        let bytes = |total: usize, largest: usize| part(total).max(largest.saturating_mul(2));
        Self {
            calls: Arc::new(Semaphore::new(part(limits.concurrent_calls))),
            streams: Arc::new(Semaphore::new(part(limits.streams.min(Semaphore::MAX_PERMITS)))),
            client_streams: Arc::new(Semaphore::new(part(limits.client_streams.min(Semaphore::MAX_PERMITS)))),
            bodies: Budget::new(bytes(limits.total_body_bytes, limits.body_bytes)),
            // What is reserved in this budget counts in that of the server too.
            unread_replies: unread_replies.part(bytes(limits.unread_reply_bytes, limits.reply_bytes)),
        }
    }
}

impl Callers {
    /// The quota of the caller whose connection has these extensions. `None` if there is no limit for it: it is on the
    /// same machine, or has no address.
    pub(super) fn quota(
        &self,
        connection: &Extensions,
        limits: &Limits,
        unread_replies: &Arc<Budget>,
    ) -> Option<Arc<Quota>> {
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
        let quota = Arc::new(Quota::new(limits, unread_replies));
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
        let Shared { callers, limits, unread_replies, peer_check, .. } = &*self.shared;
        Self {
            quota: callers.quota(extensions, limits, unread_replies),
            // Without a check, any caller may claim to be a peer.
            may_be_peer: peer_check.as_ref().is_none_or(|is_peer| is_peer(extensions)),
            has_succeeded: Some(Arc::clone(&connection.has_succeeded)),
            ..self.clone()
        }
    }

    /// Counts a body that has arrived among those of its caller, until it is dropped.
    pub(in crate::server) fn count_body(&self, body: Bytes) -> RpcResult<Bytes> {
        let Some(quota) = &self.quota else { return Ok(body) };
        if body.len() <= UNCOUNTED_BYTES {
            return Ok(body);
        }
        let reservation =
            quota.bodies.reserve(body.len()).ok_or_else(|| quota_exceeded("request bodies").not_executed())?;
        Ok(reservation.attach_to(body))
    }

    /// Large messages on WebSockets that are still arriving. They have a budget of their own, since nothing tells which
    /// of them will ever be complete.
    pub(in crate::server) fn unfinished_messages(&self, is_peer: bool) -> &Arc<Budget> {
        if is_peer { &self.shared.unfinished_peer_messages } else { &self.shared.unfinished_messages }
    }

    /// Makes room for a stream until the permit is dropped.
    pub(in crate::server) fn stream_permit(&self) -> RpcResult<StreamPermit> {
        if !self.shared.connections.has_room_for_stream(self.open_streams()) {
            let message = "streams take all connections that this server has for them: try again later";
            return Err(RpcError::resource_exhausted(message));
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
        let unread = Budget::new(limits.unread_reply_bytes);
        let quota = |address| callers.quota(&connection(address), &limits, &unread);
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
