//! What the table knows about connections of HTTP/2, which have many requests at a time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Connection, Connections};

/// From this number of requests that wait for their caller on, a connection may be closed to make room for others.
const WAITING_REQUESTS_MIN: usize = 16;

impl Connections {
    /// Closes the connection with the most requests that wait for their bodies, or for their caller to read. Closes
    /// none if even that connection has fewer than `WAITING_REQUESTS_MIN` of them.
    pub(in crate::server) fn close_most_waiting(&self) {
        let open = self.open();
        let Some(connection) = open.values().max_by_key(|connection| connection.waiting_requests()) else { return };
        if connection.waiting_requests() >= WAITING_REQUESTS_MIN {
            connection.abort();
        }
    }
}

impl Connection {
    /// How many requests wait for the caller: all if it does not read, and otherwise those whose bodies are arriving.
    fn waiting_requests(&self) -> usize {
        if self.is_aborted() {
            // It is closing already, so closing it would free nothing more.
            0
        } else if self.is_stuck() {
            self.requests()
        } else {
            self.arriving_bodies.load(Ordering::Relaxed)
        }
    }

    /// How long it has had no request.
    pub(in crate::server) fn idle_for(&self) -> Duration {
        let since = self.active_us.load(Ordering::Relaxed);
        if self.requests() > 0 {
            return Duration::ZERO;
        }
        Duration::from_micros(self.now_us().saturating_sub(since))
    }
}
