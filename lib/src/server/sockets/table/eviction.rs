//! Which connections a full server closes to make room.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Connection, Connections, PROTECTED_PEERS_MAX, STALL_MAX};

/// This part of the limit of connections may be evicted and not yet closed.
const UNCLOSED_PART: usize = 16;

impl Connections {
    /// Waits until few evicted connections are left. Each gives up its place at once, but keeps its socket until its
    /// task runs, and a busy server could accept new ones faster than that.
    pub(in crate::server) async fn until_evicted_are_closed(&self) {
        loop {
            // This comes before the check, or a wake-up could be lost.
            let closed = self.closed.notified();
            let evicted = self.unclosed.load(Ordering::Relaxed).saturating_sub(self.len());
            if evicted <= self.limit.load(Ordering::Relaxed) / UNCLOSED_PART {
                return;
            }
            closed.await;
        }
    }
}

/// Closes up to `count` of the connections that matter least, and at least one. Returns `false` if none may be closed.
pub(super) fn evict(open: &mut HashMap<u64, Arc<Connection>>, count: usize) -> bool {
    let peers = open.values().filter(|connection| connection.is_peer()).count();
    let protects_peers = peers <= PROTECTED_PEERS_MAX;
    let mut candidates = Vec::new();
    for (id, connection) in open.iter() {
        if let Some(rank) = connection.eviction_rank(protects_peers) {
            candidates.push((rank, *id));
        }
    }
    if candidates.is_empty() {
        return false;
    }
    let last = count.clamp(1, candidates.len()) - 1;
    // This moves the lowest ranks to the front, without sorting all.
    candidates.select_nth_unstable(last);
    for (_, id) in &candidates[..=last] {
        if let Some(connection) = open.remove(id) {
            connection.abort();
        }
    }
    true
}

/// What closing a connection would cost. Ranks are compared field by field, and the lowest is closed first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Connections without a successful call go first, so that strangers displace each other and not the clients.
    has_succeeded: bool,
    kind: Evictable,
    /// Since when it has been of that kind, in microseconds after the server's start.
    since_us: u64,
}

/// The kinds of connections that may be closed to make room. The first kinds are closed first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evictable {
    /// It has never been used.
    Unused,
    /// It has no request at the moment.
    Idle,
    /// Its caller does not read its reply.
    Stalled,
    /// Its caller sends its body slowly.
    SlowBody,
}

impl Connection {
    /// The place of this connection in the order of closing. `None` if it must not be closed: it belongs to a protected
    /// peer or may turn out to, or it is in use and its caller has not held it up for long.
    fn eviction_rank(&self, protects_peers: bool) -> Option<Rank> {
        if (protects_peers && self.is_peer()) || self.is_on_probation() {
            return None;
        }
        let has_succeeded = self.has_succeeded.load(Ordering::Relaxed);
        let active_us = self.active_us.load(Ordering::Relaxed);
        let stalled_us = self.stalled_us.load(Ordering::Relaxed);
        if stalled_us > 0 {
            return self.is_stuck().then_some(Rank { has_succeeded, kind: Evictable::Stalled, since_us: stalled_us });
        }
        if self.requests.load(Ordering::Relaxed) > 0 && !self.is_quiet.load(Ordering::Relaxed) {
            let is_long = Duration::from_micros(self.now_us().saturating_sub(active_us)) >= STALL_MAX;
            // A request whose body has arrived may be running, and must not lose its connection.
            let only_awaits_bodies =
                self.arriving_bodies.load(Ordering::Relaxed) >= self.requests.load(Ordering::Relaxed);
            let is_slow = is_long && only_awaits_bodies;
            return is_slow.then_some(Rank { has_succeeded, kind: Evictable::SlowBody, since_us: active_us });
        }
        let kind = if self.has_served.load(Ordering::Relaxed) { Evictable::Idle } else { Evictable::Unused };
        Some(Rank { has_succeeded, kind, since_us: active_us })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn an_evicted_connection_counts_until_its_task_has_ended() {
        let connections = Connections::new();
        let evicted = connections.add(1).unwrap();
        let _newer = connections.add(1).unwrap();
        let mut closed = pin!(connections.until_evicted_are_closed());
        assert!(closed.as_mut().now_or_never().is_none());
        drop(evicted);
        assert!(closed.now_or_never().is_some());
    }
}
