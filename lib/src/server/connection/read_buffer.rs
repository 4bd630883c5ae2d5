//! Counts the read buffers of HTTP/1 connections, which grow with a large request and never shrink.
//!
//! A connection whose grown buffer finds no room is closed after its response. Its caller loses nothing by that.

use std::sync::{Arc, OnceLock};

use http::Request;
use hyper::body::Body;

use crate::memory::{Budget, Reservation};

/// What the buffer of each connection has anyway.
const INITIAL_BYTES: u64 = 8 << 10;

/// What a connection keeps after a large request, by the default limit of headers.
const GROWN_BYTES: usize = 96 << 10;

/// The room that the read buffer of one connection has got.
#[derive(Default)]
pub(super) struct ReadBuffer(OnceLock<Reservation>);

impl ReadBuffer {
    /// Whether the connection may stay open after `request`.
    pub(super) fn has_room_after(&self, request: &Request<impl Body>, budget: &Arc<Budget>) -> bool {
        if self.0.get().is_some() || is_small(request) {
            return true;
        }
        budget.reserve(GROWN_BYTES).is_ok_and(|room| self.0.set(room).is_ok())
    }
}

fn is_small(request: &Request<impl Body>) -> bool {
    let header_bytes: usize = request.headers().values().map(|value| value.len()).sum();
    let body_bytes = request.body().size_hint().upper();
    body_bytes.is_some_and(|body_bytes| body_bytes.saturating_add(header_bytes as u64) <= INITIAL_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::Holding;

    fn request(header_bytes: usize, body_bytes: usize) -> Request<String> {
        Request::post("/").header("cookie", "c".repeat(header_bytes)).body("b".repeat(body_bytes)).unwrap()
    }

    #[test]
    fn a_connection_stays_open_after_a_large_request_only_if_its_buffer_has_room() {
        let budget = Budget::shrinking(Holding::Bodies, 2 * GROWN_BYTES, None);
        let first = ReadBuffer::default();
        let second = ReadBuffer::default();
        assert!(first.has_room_after(&request(0, 60_000), &budget));
        assert!(first.has_room_after(&request(30_000, 0), &budget));
        for (header_bytes, body_bytes, expected) in [(4_000, 4_000, true), (30_000, 0, false), (0, 60_000, false)] {
            assert_eq!(second.has_room_after(&request(header_bytes, body_bytes), &budget), expected);
        }
        drop(first);
        assert!(second.has_room_after(&request(0, 60_000), &budget));
    }
}
