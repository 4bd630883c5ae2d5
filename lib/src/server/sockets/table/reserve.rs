//! The connections that a full server keeps for its peers.
//!
//! Only its first request shows who has opened a connection. So when all others are in use, a few more are accepted *on
//! probation*. One of a peer then becomes an ordinary connection, and that of a client is refused and closed.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Connection, Connections, OpenConnection};
use crate::error::RpcError;

impl Connections {
    /// Adds a connection on probation, after [`Connections::add`] has failed. If `reserve` connections are beyond the
    /// limit already, it displaces the oldest one on probation. Returns `None` if there is none.
    pub(in crate::server) fn add_on_probation(self: &Arc<Self>, reserve: usize) -> Option<OpenConnection> {
        let mut open = self.open();
        if open.len() >= self.limit.load(Ordering::Relaxed).saturating_add(reserve) {
            let oldest = on_probation(&open).min()?;
            open.remove(&oldest)?.abort();
        }
        let added = self.insert(&mut open);
        added.connection.is_beyond_limit.store(true, Ordering::Relaxed);
        Some(added)
    }

    /// The answer to a client whose connection is on probation.
    pub(in crate::server) fn refusal(&self) -> RpcError {
        let limit = self.limit.load(Ordering::Relaxed);
        let message = format!("{limit} connections are in use, the limit of this server: try again later");
        RpcError::resource_exhausted(message).not_executed()
    }
}

impl Connection {
    #[inline]
    pub(in crate::server) fn is_on_probation(&self) -> bool {
        self.is_beyond_limit.load(Ordering::Relaxed) && !self.is_peer()
    }
}

/// The ids of the connections on probation.
pub(super) fn on_probation(open: &HashMap<u64, Arc<Connection>>) -> impl Iterator<Item = u64> {
    open.iter().filter(|(_, connection)| connection.is_on_probation()).map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn connections_on_probation_displace_only_each_other() {
        let all = Connections::new();
        let client = all.add(1).unwrap();
        let _request = client.connection.begin_request();
        let [first, second] = [(); 2].map(|()| all.add_on_probation(2).unwrap());
        assert!(all.add(1).is_none(), "a client has taken the place of one on probation");

        let third = all.add_on_probation(2).unwrap();
        assert_eq!([&client, &first, &second].map(|open| open.connection.is_aborted()), [false, true, false]);

        drop(client);
        let _next_client = all.add(1).expect("those on probation do not count");
        second.connection.set_peer();
        third.connection.set_peer();
        assert!(all.add_on_probation(2).is_none(), "the reserve has a bound");
    }
}
