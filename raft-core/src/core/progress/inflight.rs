//! The messages that are in flight to a node.

use std::collections::VecDeque;

use super::super::io::Time;
use crate::services::raft::{Index, Round};

/// A message with entries or a piece of a snapshot that has no reply yet.
#[derive(Clone, Copy, Debug)]
struct Inflight {
    round: Round,
    /// The index of its last entry.
    last: Index,
    bytes: usize,
    /// The bytes that were in flight when it was sent, including its own.
    bytes_ahead: usize,
    sent_at: Time,
}

/// What a reply reveals about the link: this many bytes took this long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) struct Carried {
    pub(in super::super) bytes: usize,
    pub(in super::super) took_us: u64,
}

/// The messages that are in flight to a node, oldest first. Heartbeats are not among them.
///
/// Invariants:
/// - Rounds rise.
/// - `bytes` is the sum of the messages' bytes.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct Inflights {
    messages: VecDeque<Inflight>,
    bytes: usize,
}

impl Inflights {
    pub(super) fn add(&mut self, round: Round, last: Index, bytes: usize, now: Time) {
        self.bytes += bytes;
        self.messages.push_back(Inflight { round, last, bytes, bytes_ahead: self.bytes, sent_at: now });
    }

    /// Forgets all messages, because the leader will send their entries again or a snapshot instead.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// The node has replied to a round, and has the log up to `matched`. Returns what that reveals about the link, if
    /// the message had entries.
    pub(super) fn on_match(&mut self, round: Round, matched: Index, now: Time) -> Option<Carried> {
        let answered = self
            .messages
            .iter()
            .find(|message| message.round == round)
            .map(|message| Carried { bytes: message.bytes_ahead, took_us: now.0.saturating_sub(message.sent_at.0) });
        // By index, not by round: the reply to a heartbeat may overtake a large message that is still in flight.
        while let Some(message) = self.messages.pop_front_if(|message| message.last <= matched) {
            self.bytes -= message.bytes;
        }
        answered
    }

    /// The last entry in flight; 0 if there is none.
    pub(super) fn last_entry(&self) -> Index {
        self.messages.back().map_or(0, |message| message.last)
    }

    /// The bytes of all messages.
    pub(in super::super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// How long ago the message of a round was sent, if it is in flight.
    pub(in super::super) fn sent_ago_us(&self, round: Round, now: Time) -> Option<u64> {
        let message = self.messages.iter().find(|message| message.round == round)?;
        Some(now.0.saturating_sub(message.sent_at.0))
    }

    /// How long ago the oldest message was sent.
    pub(in super::super) fn oldest_sent_ago_us(&self, now: Time) -> Option<u64> {
        self.oldest_sent_at().map(|sent_at| now.0.saturating_sub(sent_at.0))
    }

    /// When the oldest message was sent.
    pub(in super::super) fn oldest_sent_at(&self) -> Option<Time> {
        self.messages.front().map(|message| message.sent_at)
    }

    /// Whether another message with entries may be sent. The first one always may, however large it is.
    pub(in super::super) fn has_window(&self, messages_max: usize, bytes_max: usize) -> bool {
        self.messages.is_empty() || (self.messages.len() < messages_max && self.bytes < bytes_max)
    }

    pub(super) fn check(&self) {
        // These pass all messages after each step, so only test builds run them.
        if cfg!(any(debug_assertions, test, feature = "bugs")) {
            assert!(self.messages.iter().is_sorted_by_key(|message| message.round), "messages are out of order");
            assert_eq!(self.bytes, self.messages.iter().map(|message| message.bytes).sum::<usize>());
        }
    }
}
