//! Keeps the replies of all sessions within their memory.

use super::replies::Replies;
use super::{Session, Sessions};
use crate::services::raft::Index;
use crate::services::rsm::Ticket;

/// The greatest size of all kept replies while the log has no limits.
pub(super) const REPLY_BYTES_MAX: usize = 64 << 20;

/// A session's share is this part of the limit in the log. So four followers can forward commands at once.
const SHARE_PART: usize = 4;

/// Commands that were in flight may take the replies to this many times their limit. Further ones lose their text.
const OVERSHOOT_FACTOR_MAX: usize = 2;

/// How many bytes the replies of all sessions may have, and how they count when a command is applied.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::rsm) enum ReplyLimit {
    /// The log has no limits.
    None,
    /// Each counts with its length in this binary, as in version 5 of `rsm`.
    ByLength(usize),
    /// Each counts the same, so that all releases decide alike.
    ByCount(usize),
}

/// What all nodes decide alike.
impl Sessions {
    /// Returns whether there is room for the reply to a command, and ends other sessions to make it.
    pub(super) fn make_room(&mut self, request_id: &Ticket, limit: ReplyLimit) -> bool {
        match limit {
            ReplyLimit::None => self.make_room_without_limits(request_id.session),
            ReplyLimit::ByLength(limit) => self.make_room_within(limit, request_id, Replies::bytes),
            ReplyLimit::ByCount(limit) => self.make_room_within(limit, request_id, Replies::counted_bytes),
        }
    }

    /// A session that holds its share must wait until its client has fetched some replies. Its oldest unanswered
    /// command still runs, because no later reply can be dropped before that one is answered. Idle sessions end while
    /// all together are too large.
    fn make_room_within(&mut self, limit: usize, request_id: &Ticket, size: fn(&Replies) -> usize) -> bool {
        let share = limit / SHARE_PART;
        let own = &self.by_id[&request_id.session];
        let is_oldest = request_id.number <= own.answered_below;
        if size(&own.replies) >= share && !is_oldest {
            return false;
        }
        while self.exceeds(limit, size) {
            // The session of this command was used last, and its share alone is within the limit. So it never ends.
            let holders = self.by_id.iter().filter(|(_, session)| size(&session.replies) > 0);
            let Some((&idlest, _)) = holders.min_by_key(|(_, session)| session.last_used) else { break };
            self.end(idlest);
        }
        true
    }

    /// Whether the replies are beyond their limit. The last replies of a session may take it beyond its share. That
    /// excess does not count against the other sessions, whose clients may be just as busy.
    fn exceeds(&self, limit: usize, size: fn(&Replies) -> usize) -> bool {
        // This only spares the sum below, which cannot be larger.
        if self.reply_bytes <= limit / Replies::COUNTED_PER_BYTE_MAX {
            return false;
        }
        let counted = |session: &Session| size(&session.replies).min(limit / SHARE_PART);
        self.by_id.values().map(counted).sum::<usize>() > limit
    }

    /// The rule while the log has no limits: ends the session with the most bytes of replies for as long as all replies
    /// together are too large. Returns whether there is room then for another reply of session `id`. There is none if
    /// its own replies are the largest.
    fn make_room_without_limits(&mut self, id: Index) -> bool {
        while self.reply_bytes >= REPLY_BYTES_MAX {
            let largest = self.by_id.iter().max_by_key(|(_, session)| session.replies.bytes());
            match largest {
                Some((&largest_id, _)) if largest_id != id => self.end(largest_id),
                Some(_) | None => return false,
            }
        }
        true
    }
}

/// What each node decides by the lengths in its own binary. None of it changes whether a committed command runs.
impl Sessions {
    /// Whether any session may hold its share of this limit.
    pub(in crate::rsm) fn is_room_short(&self, limit: u64) -> bool {
        self.reply_bytes as u64 >= limit / SHARE_PART as u64
    }

    /// Whether a leader lets the command with this request id into the log.
    pub(in crate::rsm) fn admits(&self, request_id: &Ticket, limit: u64) -> bool {
        let Some(session) = self.by_id.get(&request_id.session) else { return true };
        let answered_below = request_id.answered_below.max(session.answered_below);
        let is_oldest = request_id.number <= answered_below;
        is_oldest || (session.replies.bytes_from(answered_below) as u64) < limit / SHARE_PART as u64
    }

    /// Whether the text of the next reply of a session has room.
    pub(super) fn has_room_for_text(&self, session: &Session, number: u64, limit: usize) -> bool {
        let is_oldest = number <= session.answered_below;
        let is_within_share = session.replies.bytes() < limit / SHARE_PART;
        is_oldest || is_within_share || self.reply_bytes < limit.saturating_mul(OVERSHOOT_FACTOR_MAX)
    }

    /// Drops the texts of the sessions that have been idle longest, while all together are too large.
    pub(super) fn drop_idle_texts(&mut self, limit: usize) {
        if self.reply_bytes <= limit || !self.exceeds(limit, Replies::bytes) {
            return;
        }
        let mut by_use: Vec<(Index, Index)> = Vec::new();
        for (id, session) in &self.by_id {
            if session.replies.bytes() > session.replies.counted_bytes() {
                by_use.push((session.last_used, *id));
            }
        }
        by_use.sort_unstable();
        for (_, id) in by_use {
            if let Some(session) = self.by_id.get_mut(&id) {
                self.reply_bytes -= session.replies.drop_texts();
            }
            if !self.exceeds(limit, Replies::bytes) {
                return;
            }
        }
    }
}
