//! Which connections a full server closes to make room.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Connection, PROTECTED_PEERS_MAX, STALL_MAX};

/// Closes up to `count` of the connections that matter least, and at least one. Returns `false` if none may be closed.
pub(super) fn evict(open: &mut HashMap<u64, Arc<Connection>>, count: usize) -> bool {
    let peers = open.values().filter(|one| one.is_peer()).count();
    let protects_peers = peers <= PROTECTED_PEERS_MAX;
    // Connections without a successful call go first, so that strangers displace each other and not the clients.
    let rank = |one: &Connection| Some((one.has_succeeded.load(Ordering::Relaxed), one.eviction_rank(protects_peers)?));
    let mut candidates: Vec<_> = open.iter().filter_map(|(id, one)| Some((rank(one)?, *id))).collect();
    if candidates.is_empty() {
        return false;
    }
    let last = count.clamp(1, candidates.len()) - 1;
    candidates.select_nth_unstable(last);
    for (_, id) in &candidates[..=last] {
        if let Some(one) = open.remove(id) {
            one.abort();
        }
    }
    true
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
    /// What closing this connection would cost: lower ranks are closed first. `None` if it must not be closed.
    fn eviction_rank(&self, protects_peers: bool) -> Option<(Evictable, u64)> {
        if protects_peers && self.is_peer() {
            return None;
        }
        let active_us = self.active_us.load(Ordering::Relaxed);
        let stalled_us = self.stalled_us.load(Ordering::Relaxed);
        if stalled_us > 0 {
            return self.is_stuck().then_some((Evictable::Stalled, stalled_us));
        }
        if self.requests.load(Ordering::Relaxed) > 0 && !self.is_quiet.load(Ordering::Relaxed) {
            let is_long = Duration::from_micros(self.now_us().saturating_sub(active_us)) >= STALL_MAX;
            let is_slow =
                is_long && self.arriving_bodies.load(Ordering::Relaxed) >= self.requests.load(Ordering::Relaxed);
            return is_slow.then_some((Evictable::SlowBody, active_us));
        }
        let has_served = self.has_served.load(Ordering::Relaxed);
        Some((if has_served { Evictable::Idle } else { Evictable::Unused }, active_us))
    }
}
