//! What the table knows about connections of HTTP/2, which have many requests at a time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Connection, Connections};

/// From this number of requests that wait for their caller on, a connection may be closed to make room for others.
const WAITING_REQUESTS_MIN: usize = 16;

impl Connections {
    /// Closes the connection with the most requests that wait for their bodies, or for their caller to read.
    pub(in crate::server) fn close_most_waiting(&self) {
        let waiting = |one: &Connection| match one.is_stuck() {
            _ if one.is_aborted() => 0,
            true => one.requests(),
            false => one.arriving_bodies.load(Ordering::Relaxed),
        };
        let open = self.open();
        if let Some(one) = open.values().max_by_key(|one| waiting(one)).filter(|it| waiting(it) >= WAITING_REQUESTS_MIN)
        {
            one.abort();
        }
    }
}

impl Connection {
    /// How many requests are open.
    pub(in crate::server) fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }

    /// How long it has had no request.
    pub(in crate::server) fn idle_for(&self) -> Duration {
        let since = self.active_us.load(Ordering::Relaxed);
        Duration::from_micros(if self.requests() == 0 { self.now_us().saturating_sub(since) } else { 0 })
    }
}
