//! The budgets of a server's memory, as its limits size them for clients, for peers and for each address.

use std::sync::Arc;

use super::limits::Limits;
use crate::memory::{Budget, Holding, Memory, Shortage};

/// Messages that are still arriving on WebSockets may take this part of the room for bodies: by default 16 MiB.
const ARRIVING_PART: usize = 4;

/// Batches may take this part of the room for bodies once more: by default 32 MiB, or about 65,000 calls.
const BATCHES_PART: usize = 2;

/// A server that accepts only small bodies still gets many calls from clients that send them in batches.
const BATCHES_BYTES_MIN: usize = 8 << 20;

/// A budget keeps its last quarter for small reservations. With twice the size of the largest thing that it must hold,
/// that one still fits into the rest, and a second one can begin.
fn room_for(total_bytes: usize, largest_bytes: usize) -> usize {
    total_bytes.max(largest_bytes.saturating_mul(2))
}

impl Memory {
    /// The budgets of all clients together, which shrink during a `shortage`.
    pub(in crate::server) fn for_clients(limits: &Limits, shortage: Option<Shortage>) -> Self {
        Self::with_bodies(limits, limits.total_body_bytes, shortage)
    }

    /// The budgets of the peers. Clients cannot use up the room for their requests.
    pub(in crate::server) fn for_peers(limits: &Limits, clients: &Self) -> Self {
        Self {
            connections: Arc::clone(&clients.connections),
            streams: Arc::clone(&clients.streams),
            replies: Arc::clone(&clients.replies),
            // Peers bound their replies themselves, and no protocol converts those.
            reply_bytes_max: usize::MAX,
            ..Self::with_bodies(limits, limits.total_peer_body_bytes, None)
        }
    }

    fn with_bodies(limits: &Limits, total_body_bytes: usize, shortage: Option<Shortage>) -> Self {
        let budget = |holding, limit| Budget::shrinking(holding, limit, shortage);
        let replies = budget(Holding::Replies, limits.unread_reply_bytes);
        let arriving_bytes = room_for(total_body_bytes / ARRIVING_PART, limits.body_bytes);
        Self {
            connections: budget(Holding::Connections, limits.connection_bytes),
            bodies: budget(Holding::Bodies, room_for(total_body_bytes, limits.body_bytes)),
            arriving_messages: budget(Holding::Bodies, arriving_bytes),
            batches: budget(Holding::Batches, BATCHES_BYTES_MIN.max(total_body_bytes / BATCHES_PART)),
            decoded: budget(Holding::DecodedArguments, room_for(0, limits.decoded_bytes)),
            decoded_bytes_max: limits.decoded_bytes,
            streams: budget(Holding::Streams, limits.total_stream_bytes),
            reply_bytes_max: limits.single_reply_bytes,
            answer_bytes_max: limits.reply_bytes.min(limits.single_reply_bytes).min(replies.limit_for_large()),
            replies,
        }
    }

    /// The share of one address. What is reserved there counts in these budgets too.
    pub(in crate::server) fn share(&self, limits: &Limits) -> Self {
        let share = |budget: &Arc<Budget>, largest_bytes| {
            budget.share(room_for(limits.share_of_address(budget.limit()), largest_bytes))
        };
        Self {
            connections: share(&self.connections, 0),
            bodies: share(&self.bodies, limits.body_bytes),
            arriving_messages: share(&self.arriving_messages, limits.body_bytes),
            batches: share(&self.batches, 0),
            // This budget holds only two of the largest messages, which one address may send too.
            decoded: Arc::clone(&self.decoded),
            decoded_bytes_max: self.decoded_bytes_max,
            streams: share(&self.streams, 0),
            replies: share(&self.replies, limits.reply_bytes),
            reply_bytes_max: self.reply_bytes_max,
            answer_bytes_max: self.answer_bytes_max,
        }
    }
}
