//! Whether a server takes batches.
//!
//! A batch goes to the root of the server's URL, where an application may have a guard, a page of its own, or nothing.
//! Calls that were sent there could not be repeated, since such an answer does not say that they have not run. So a
//! client first posts an empty batch, and sends calls there only once a JSON-RPC server has answered that.

use std::sync::atomic::{AtomicU8, Ordering};

use http::{HeaderMap, StatusCode};
use serde_json::Value;

use crate::call::{BATCHES, NO_BATCHES};

/// What a client knows of its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BatchSupport {
    /// The client must ask before it sends a batch.
    Unknown,
    Confirmed,
    /// The server has marked its last reply as that of a router without batches.
    Refused,
}

impl BatchSupport {
    /// Whether a response comes from a router that runs no batches.
    pub(super) fn is_refused_in(headers: &HeaderMap) -> bool {
        headers.get(&BATCHES) == Some(&NO_BATCHES)
    }

    /// What is known after a response with this head. Middleware that refuses a request does not add the mark, so only
    /// a success without it shows that another release now answers.
    pub(super) fn after_response(self, status: StatusCode, headers: &HeaderMap) -> Self {
        if Self::is_refused_in(headers) {
            return Self::Refused;
        }
        if self == Self::Refused && status.is_success() { Self::Unknown } else { self }
    }
}

/// Whether a JSON-RPC server has written this answer to an empty batch: an error, or no replies.
pub(super) fn is_json_rpc(body: &[u8]) -> bool {
    serde_json::from_slice::<Value>(body).is_ok_and(|answer| answer.is_array() || answer.get("jsonrpc").is_some())
}

/// A [`BatchSupport`] that all calls share without a lock.
pub(super) struct SharedBatchSupport(AtomicU8);

impl SharedBatchSupport {
    const ALL: [BatchSupport; 3] = [BatchSupport::Unknown, BatchSupport::Confirmed, BatchSupport::Refused];

    pub(super) fn new(support: BatchSupport) -> Self {
        Self(AtomicU8::new(support as u8))
    }

    pub(super) fn get(&self) -> BatchSupport {
        Self::ALL[usize::from(self.0.load(Ordering::Relaxed))]
    }

    pub(super) fn set(&self, support: BatchSupport) {
        self.0.store(support as u8, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::BatchSupport::{Confirmed, Refused, Unknown};
    use super::*;

    #[test]
    fn the_mark_counts_until_a_call_succeeds_without_it() {
        let marked = HeaderMap::from_iter([(BATCHES.clone(), NO_BATCHES.clone())]);
        let unmarked = HeaderMap::new();
        for (before, status, headers, after) in [
            (Unknown, StatusCode::OK, &marked, Refused),
            (Confirmed, StatusCode::BAD_REQUEST, &marked, Refused),
            (Refused, StatusCode::UNAUTHORIZED, &unmarked, Refused),
            (Refused, StatusCode::OK, &unmarked, Unknown),
            (Unknown, StatusCode::OK, &unmarked, Unknown),
            (Confirmed, StatusCode::BAD_GATEWAY, &unmarked, Confirmed),
        ] {
            let shared = SharedBatchSupport::new(before);
            assert_eq!(shared.get().after_response(status, headers), after, "{before:?} {status}");
        }
    }

    #[test]
    fn a_page_of_the_application_is_not_json_rpc() {
        for (body, expected) in [
            (r#"{"jsonrpc":"2.0","id":null,"error":{"code":-32600,"message":"empty"}}"#, true),
            ("[]", true),
            (r#"{"message":"sign in"}"#, false),
            ("<!doctype html>", false),
            ("", false),
        ] {
            assert_eq!(is_json_rpc(body.as_bytes()), expected, "{body}");
        }
    }
}
