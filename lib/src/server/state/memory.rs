//! Which budgets the requests of a connection are charged to.

use std::sync::Arc;

use bytes::Bytes;

use super::ServerState;
use crate::error::RpcResult;
use crate::memory::{Budget, Memory, NoRoom, Reservation, UNCOUNTED_BYTES};
use crate::server::admission::bodies::Bodies;

impl ServerState {
    /// The budgets of this caller: those of the peers, the share of its address, or those of all clients.
    pub(in crate::server) fn memory(&self, is_peer: bool) -> &Arc<Memory> {
        match &self.quota {
            // Peers have their own limits, so no quota applies to them.
            _ if is_peer => &self.shared.peer_memory,
            Some(quota) => &quota.memory,
            None => &self.shared.memory,
        }
    }

    pub(in crate::server) fn is_short_of_memory(&self) -> bool {
        self.shared.shortage.is_some_and(|is_short| is_short())
    }

    /// The budget for the buffers of this connection.
    pub(in crate::server) fn connection_budget(&self) -> &Arc<Budget> {
        &self.memory(false).connections
    }

    /// The bodies of requests, which those of peers do not share with others.
    pub(in crate::server) fn bodies(&self, is_peer: bool) -> &Bodies {
        if is_peer { &self.shared.peer_bodies } else { &self.shared.bodies }
    }

    /// Reserves room for `bytes` of a body.
    pub(in crate::server) fn reserve_body(&self, is_peer: bool, bytes: usize) -> Result<Reservation, NoRoom> {
        self.bodies(is_peer).reserve(&self.memory(is_peer).bodies, bytes)
    }

    /// Counts a whole message among the request bodies until its last part is dropped, unless it is small.
    pub(in crate::server) fn count_body(&self, is_peer: bool, body: Bytes) -> RpcResult<Bytes> {
        if body.len() <= UNCOUNTED_BYTES {
            return Ok(body);
        }
        Ok(self.reserve_body(is_peer, body.len())?.attach_to(body))
    }
}
