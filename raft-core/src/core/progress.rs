//! What a leader knows about one other node, and how each message and each reply changes that.
//!
//! The three states are those of etcd's implementation. *Probe* is careful: the leader does not know what the
//! node has, so it sends one message and waits. *Replicate* is optimistic: the logs agree, so messages follow
//! each other, and a lost one leads back to `Probe`. *Snapshot* replaces entries that no longer exist.
//!
//! Replies may be late, repeated or reordered, so each transition first decides whether a reply is news. The
//! round of the message that it answers tells when the node said so, relative to everything else that was
//! sent.

mod backfill;
mod inflight;
mod snapshot;
mod view;

use super::io::Time;
use crate::services::raft::{Incarnation, Index, Round, SnapshotMeta};

use backfill::Backfill;
pub(super) use inflight::Carried;
use inflight::Inflights;
pub(super) use snapshot::PieceOutcome;

/// How the leader sends to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ProgressState {
    /// The leader looks for the last entry that both logs share, with one message at a time.
    Probe,
    /// The logs agree before `next`, so messages are pipelined.
    Replicate,
    /// The node needs entries that are compacted, and receives a snapshot instead.
    Snapshot {
        /// Which snapshot.
        snapshot: SnapshotMeta,
        /// The offset of the next piece.
        offset: u64,
    },
}

/// What the next message waits for in `Probe` and `Snapshot`, where one message is in flight at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    /// Nothing: it can be sent.
    Nothing,
    /// The reply to the message of this round, or the news that there will be none.
    Reply(Round),
    /// The next heartbeat, because sending earlier would not help.
    Heartbeat,
}

/// A point in a leadership: the time, and the newest round that the leader has sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    pub(super) now: Time,
    pub(super) round: Round,
}

/// What a conflict means for the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConflictOutcome {
    /// Nothing new: it belongs to an earlier search.
    Outdated,
    /// The search for the shared entries goes on from another index.
    Probing,
    /// The search goes on, and the node no longer has entries that it had acknowledged.
    LostData,
}

/// What to send again after a message has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repeat {
    Nothing,
    Heartbeat,
    Append,
}

/// What a leader knows about one other node.
///
/// Only the methods below change it, each for one kind of event. Invariants:
/// - `matched < next`. The node has the leader's log up to `matched` on its disk.
/// - `answered` never falls.
#[derive(Clone, Debug)]
pub(super) struct Progress {
    /// The node's incarnation, if it is known.
    incarnation: Option<Incarnation>,
    /// Replies to messages up to this round come from another incarnation.
    born: Round,
    /// The last entry that the node is known to have in common with the leader, on its disk.
    matched: Index,
    /// The newest round whose reply confirmed `matched`.
    matched_round: Round,
    /// Messages after this round were sent when `matched` was known.
    known_since: Round,
    /// The first entry of the next message.
    next: Index,
    state: ProgressState,
    /// The newest round that the node has answered in this term.
    answered: Round,
    /// When the node last answered in this term.
    answered_at: Time,
    /// Until then the node is excused for being silent, because much is in flight to it, or it is stalled.
    busy_until: Time,
    /// When the next heartbeat is due.
    heartbeat_at: Time,
    /// The newest message that was sent to the node.
    newest_round: Round,
    /// When to send entries or a commit that still wait for a message to carry them.
    flush_at: Time,
    /// How many messages have failed since the last success or heartbeat.
    failures: u32,
    waits_for: Wait,
    /// Failures and conflicts of messages before this round belong to an earlier search.
    probing_since: Round,
    /// How long replies to messages with entries take, smoothed; 0 before the first one.
    rtt_us: u64,
    /// In `Snapshot`: when the transfer last made progress.
    piece_at: Time,
    /// The messages with entries, or the piece of a snapshot, that have no reply yet.
    inflight: Inflights,
    backfill: Backfill,
}

impl Progress {
    /// Nothing is known about the node yet, so the search starts at the end of the leader's log, before `next`.
    pub(super) fn new(next: Index, at: Moment, incarnation: Option<Incarnation>) -> Self {
        Self {
            incarnation,
            born: at.round,
            matched: 0,
            matched_round: 0,
            known_since: Round::MAX,
            next,
            state: ProgressState::Probe,
            answered: 0,
            answered_at: at.now,
            busy_until: Time(0),
            heartbeat_at: at.now,
            newest_round: 0,
            flush_at: Time::NEVER,
            failures: 0,
            waits_for: Wait::Nothing,
            probing_since: 0,
            rtt_us: 0,
            piece_at: at.now,
            inflight: Inflights::default(),
            backfill: Backfill::Idle,
        }
    }

    /// Searches for the last shared entry, starting before `next`.
    fn become_probe(&mut self, next: Index, at: Moment) {
        self.state = ProgressState::Probe;
        self.next = next.max(self.matched + 1);
        self.waits_for = Wait::Nothing;
        self.probing_since = at.round + 1;
        self.inflight.clear();
    }

    /// Pipelines messages. What is in flight already is not sent again.
    fn become_replicate(&mut self) {
        if let ProgressState::Snapshot { .. } = self.state {
            self.inflight.clear();
        }
        self.state = ProgressState::Replicate;
        self.next = self.inflight.last_entry().max(self.matched) + 1;
        self.waits_for = Wait::Nothing;
    }
}

/// What the leader sends.
impl Progress {
    /// A message was sent. Any message tells the node that its leader is alive, so the next heartbeat is due later.
    pub(super) fn on_sent(&mut self, round: Round, next_heartbeat_at: Time) {
        self.newest_round = round;
        self.heartbeat_at = next_heartbeat_at;
    }

    /// The message was an append, which names the commit index and takes along what was waiting.
    pub(super) fn on_flushed(&mut self) {
        self.flush_at = Time::NEVER;
    }

    /// Notes that the message just sent carries entries up to `last`, or none (and no bytes) because the node has them
    /// all.
    pub(super) fn on_sent_entries(&mut self, last: Index, bytes: usize, now: Time) {
        if self.state == ProgressState::Probe {
            self.waits_for = Wait::Reply(self.newest_round);
        }
        if bytes > 0 {
            if self.state == ProgressState::Replicate {
                self.next = last + 1;
            }
            self.inflight.add(self.newest_round, last, bytes, now);
        }
    }

    /// The node cannot be expected to answer before this time.
    pub(super) fn excuse_until(&mut self, time: Time) {
        self.busy_until = self.busy_until.max(time);
    }

    /// What is still in flight excuses the node at most until this time.
    pub(super) fn limit_excuse(&mut self, time: Time) {
        self.busy_until = self.busy_until.min(time);
    }

    /// Entries or a commit wait at most until this time for a message that carries them.
    pub(super) fn flush_by(&mut self, time: Time) {
        if self.state == ProgressState::Replicate {
            self.flush_at = self.flush_at.min(time);
        }
    }

    /// Whether a message is due. A heartbeat that is due lets failed messages be repeated again.
    pub(super) fn on_tick(&mut self, now: Time) -> bool {
        if self.heartbeat_at <= now {
            self.failures = 0;
            return true;
        }
        self.flush_at <= now
    }
}

/// What the node replies.
impl Progress {
    /// The node has replied to a round. Returns false if that cannot be a reply to this leader: the round was never
    /// sent, or went to an earlier incarnation.
    pub(super) fn on_answer(&mut self, round: Round, at: Moment) -> bool {
        if round <= self.born || round > at.round {
            return false;
        }
        self.answered = self.answered.max(round);
        self.answered_at = at.now;
        true
    }

    /// Notes that the node has the leader's log up to `matched` on its disk, and switches to `Replicate` if that ends a
    /// search or makes a snapshot needless. `base_index` is where the leader's log begins. Returns a measurement of the
    /// link if the message of `round` was still in flight.
    pub(super) fn on_match(&mut self, round: Round, matched: Index, base_index: Index, at: Moment) -> Option<Carried> {
        if matched > self.matched {
            // If a message sent from now on conflicts with these entries, the node has lost data.
            self.known_since = at.round;
        }
        // A reply that comes late names less than what is known already.
        if matched >= self.matched {
            self.matched = matched;
            self.matched_round = self.matched_round.max(round);
        }
        // In `Replicate`, `next` is usually ahead already, because of the messages in flight.
        self.next = self.next.max(self.matched + 1);
        self.failures = 0;
        let carried = self.inflight.on_match(round, self.matched, at.now);
        if let Some(Carried { took_us, .. }) = carried {
            // A moving average, in which the new sample counts for an eighth.
            self.rtt_us = if self.rtt_us == 0 { took_us } else { (7 * self.rtt_us + took_us) / 8 };
        }
        // A node that has what follows the base needs no snapshot any more. It may have received the entries
        // from an earlier leader. A match at 0 proves nothing, because every log contains that index.
        let agrees = match &self.state {
            // Only the reply to a message of the current search ends that search.
            ProgressState::Probe => round >= self.probing_since,
            ProgressState::Snapshot { .. } => self.matched >= base_index && self.matched > 0,
            ProgressState::Replicate => false,
        };
        if agrees {
            self.become_replicate();
        }
        carried
    }

    /// The node's log does not contain the entry at `prev_index`, which came before those of a message. The search goes
    /// on before `next`, in the state `Probe`, unless the result is `Outdated`.
    pub(super) fn on_conflict(&mut self, round: Round, prev_index: Index, next: Index, at: Moment) -> ConflictOutcome {
        // A conflict is outdated if its message belongs to an earlier search, or the search has moved below it since.
        let is_news = round >= self.probing_since && prev_index < self.next;
        if !is_news || matches!(self.state, ProgressState::Snapshot { .. }) {
            return ConflictOutcome::Outdated;
        }
        let mut outcome = ConflictOutcome::Probing;
        // The node denies an entry that it has acknowledged. The rounds tell which of the two replies is the newer one.
        if prev_index <= self.matched {
            if round <= self.matched_round {
                // The acknowledgement is newer: the missing entry has arrived since. The entries of the refused message
                // must be sent again, but only if they still count as in flight.
                if self.inflight.sent_ago_us(round, at.now).is_none() {
                    return ConflictOutcome::Outdated;
                }
            } else {
                // The node has lost what it had acknowledged, or the network has reordered messages. Assuming too
                // little costs a message. Assuming too much would leave the node behind forever.
                self.matched = 0;
                if round > self.known_since {
                    // The message was sent when the acknowledgement was known, so the order is certain.
                    outcome = ConflictOutcome::LostData;
                }
            }
        }
        self.become_probe(next, at);
        outcome
    }

    /// The node has answered this round. If its entries are still not acknowledged, they arrived and were not taken,
    /// because the disk of the node is full, say. Sending them again at once would not help, so the node goes back to
    /// `Probe` until the next heartbeat. Otherwise nothing changes.
    pub(super) fn on_not_taken(&mut self, round: Round, at: Moment) {
        if self.inflight.sent_ago_us(round, at.now).is_some() {
            self.become_probe(self.matched + 1, at);
            self.waits_for = Wait::Heartbeat;
        }
    }

    /// Notes that the message of `round` got no reply, and returns what the caller must send again at once. After
    /// `retries_max` repetitions, nothing is repeated until the next heartbeat.
    pub(super) fn on_failed(&mut self, round: Round, retries_max: u32, at: Moment) -> Repeat {
        // `inflight` tracks only messages with entries or a piece of a snapshot.
        let was_in_flight = self.inflight.sent_ago_us(round, at.now).is_some();
        let is_awaited = match &self.state {
            ProgressState::Probe | ProgressState::Snapshot { .. } => self.waits_for == Wait::Reply(round),
            ProgressState::Replicate => was_in_flight,
        };
        // A node that is down fails each message at once, so repeating without a limit would be a busy loop.
        let may_repeat = self.failures < retries_max;
        if !is_awaited {
            // Nothing waits for this reply: it was a heartbeat, or a message that a later one has superseded. Only a
            // heartbeat is repeated, and only if no newer message makes up for it.
            if was_in_flight || self.newest_round != round || !may_repeat {
                return Repeat::Nothing;
            }
            self.failures += 1;
            return Repeat::Heartbeat;
        }
        if self.state == ProgressState::Replicate {
            // The messages after it will not fit the node's log either.
            self.become_probe(self.matched + 1, at);
        }
        self.inflight.clear();
        if !may_repeat {
            self.waits_for = Wait::Heartbeat;
            return Repeat::Nothing;
        }
        self.failures += 1;
        self.waits_for = Wait::Nothing;
        Repeat::Append
    }

    /// Remembers the incarnation that the membership names for the node, unless one is known already.
    pub(super) fn on_incarnation(&mut self, incarnation: Option<Incarnation>) {
        self.incarnation = self.incarnation.or(incarnation);
    }
}
