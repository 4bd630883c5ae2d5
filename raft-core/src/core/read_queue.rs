//! The reads that wait for a leader to confirm its leadership (Raft dissertation, 6.4).
//!
//! A leader may have been deposed without knowing it. But if a majority answers a message that it sent after a read was
//! requested, then nobody else led at the time of the request, and the leader knows everything that was committed by
//! then. So a read costs a round of messages, which many reads can share, and no entry in the log.

use std::collections::VecDeque;

use super::io::Token;
use crate::services::raft::Round;

/// The reads that wait for confirmation.
///
/// Invariant: their rounds never fall from one to the next.
#[derive(Clone, Debug, Default)]
pub(super) struct ReadQueue {
    /// Each read with the newest round before it. Replies to later rounds confirm it.
    waiting: VecDeque<(Token, Round)>,
    /// The leader has asked for confirmation after this round, and does not have it yet.
    asked_after: Option<Round>,
}

impl ReadQueue {
    /// Adds a read that was requested after this round.
    pub(super) fn push(&mut self, token: Token, round: Round) {
        assert!(self.waiting.back().is_none_or(|(_, last)| *last <= round), "the rounds of reads fell");
        self.waiting.push_back((token, round));
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether neither a read nor the leader waits for a confirmation.
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.asked_after.is_none()
    }

    /// Whether to ask for confirmation now, after this round. While one is under way, further reads wait and share the
    /// next one.
    pub(super) fn begin_confirmation(&mut self, round: Round) -> bool {
        let begins = self.asked_after.is_none() && !self.waiting.is_empty();
        if begins {
            self.asked_after = Some(round);
        }
        begins
    }

    /// Takes the oldest read, if it was requested before this round.
    pub(super) fn pop_before(&mut self, confirmed: Round) -> Option<Token> {
        self.waiting.pop_front_if(|(_, round)| *round < confirmed).map(|(token, _)| token)
    }

    /// The leadership is confirmed for everything before this round. Returns whether a read needs another confirmation.
    ///
    /// A confirmed read may still be waiting, for an entry of this term to be committed. Asking again would not help
    /// it. And if this node alone is the majority, each answer would cause another question to all others.
    pub(super) fn on_confirmed(&mut self, confirmed: Round) -> bool {
        self.asked_after.take_if(|round| *round < confirmed);
        self.waiting.back().is_some_and(|(_, round)| *round >= confirmed)
    }

    /// Empties the queue.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Token> + use<> {
        std::mem::take(&mut self.waiting).into_iter().map(|(token, _)| token)
    }
}
