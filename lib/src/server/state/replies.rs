//! Replies that callers have not read yet, and large ones, which cost much.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use super::ServerState;
use crate::error::{RpcError, RpcResult};
use crate::memory::{Budget, Reservation, UNCOUNTED_BYTES};

/// How long after a large reply further ones are expected.
const LARGE_REPLY_MEMORY: Duration = Duration::from_secs(1);

/// The error of a call whose reply is too large, or whose batch has too large replies.
pub(in crate::server) fn reply_too_large(limit: usize) -> RpcError {
    let message =
        format!("the reply, or those of the batch together, would exceed {limit} bytes, the limit of this server");
    // The call has run. Only its reply is withheld.
    RpcError::resource_exhausted(message).maybe_executed()
}

impl ServerState {
    /// Notes that a large reply was made.
    pub(in crate::server) fn on_large_reply(&self) {
        // One is added because 0 stands for no large reply.
        self.shared.large_reply_ms.store(self.now_ms() + 1, Ordering::Relaxed);
    }

    /// Whether the next replies may be large, because a recent one was.
    pub(in crate::server) fn expects_large_replies(&self) -> bool {
        let last = self.shared.large_reply_ms.load(Ordering::Relaxed);
        last > 0 && u128::from(self.now_ms().saturating_sub(last)) < LARGE_REPLY_MEMORY.as_millis()
    }

    /// The milliseconds since the server started. The upper bound leaves room to add to them.
    fn now_ms(&self) -> u64 {
        u64::try_from(self.shared.since.elapsed().as_millis()).unwrap_or(u64::MAX >> 1)
    }

    /// Counts a reply among the unread ones until it is dropped, unless it is small.
    pub(in crate::server) fn count_reply(&self, reply: Bytes) -> RpcResult<Bytes> {
        if reply.len() <= UNCOUNTED_BYTES {
            return Ok(reply);
        }
        Ok(self.reserve_reply(reply.len())?.attach_to(reply))
    }

    /// Reserves room for a reply until its caller has read it. Fails if the reply is too large or there is no room. In
    /// the second case it may also close a connection whose caller has stopped reading.
    pub(in crate::server) fn reserve_reply(&self, bytes: usize) -> RpcResult<Reservation> {
        let reply_bytes = self.limits().reply_bytes;
        if bytes > reply_bytes {
            return Err(reply_too_large(reply_bytes));
        }
        let counted = self.shared.memory.replies.counted_size(bytes);
        let limit = match self.unread_replies().reserve(counted) {
            Ok(reservation) => return Ok(reservation),
            Err(no_room) => no_room.limit,
        };
        // This reply is lost, but later ones may find room.
        self.shared.connections.close_most_stalled();
        let message = format!(
            "callers have not read {limit} bytes of replies, the limit of this server: the call has run, \
             and its reply is dropped"
        );
        Err(RpcError::resource_exhausted(message).maybe_executed())
    }

    /// Whether there is room for one more reply, which may then exceed the budget. If not, it may close a connection
    /// whose caller has stopped reading.
    pub(in crate::server) fn has_room_for_reply(&self) -> bool {
        let is_full = self.unread_replies().check_not_full().is_err();
        // Thousands of streams may wait, and each search looks at all connections.
        if is_full && self.shared.stall_searches.permit().is_some() {
            self.shared.connections.close_most_stalled();
        }
        !is_full
    }

    /// Refuses a batch as a whole while the unread replies exceed their limit. Small errors are sent even then, so the
    /// refusals of thousands of single calls would add to the excess.
    pub(in crate::server) fn check_room_for_batch(&self) -> RpcResult<()> {
        let Err(no_room) = self.unread_replies().check_room_for_unchecked() else { return Ok(()) };
        self.shared.connections.close_most_stalled();
        Err(no_room.into())
    }

    /// Counts a reply among the unread ones even if that exceeds the limit.
    pub(in crate::server) fn reserve_reply_unchecked(&self, bytes: usize) -> Reservation {
        self.unread_replies().reserve_unchecked(bytes)
    }

    /// The budget for this caller's replies: the share of its address, which is a part of the server's, or all of that.
    fn unread_replies(&self) -> &Arc<Budget> {
        &self.memory(false).replies
    }
}
