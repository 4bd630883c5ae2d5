//! How a leader brings its log to the other nodes (Raft, 5.3).
//!
//! It first searches for the last entry that both logs share, with one message at a time. Then it pipelines messages,
//! as many as the link carries. Evicted entries are loaded from the disk first. A node that needs compacted entries
//! receives a snapshot, see `snapshot`.
//!
//! Replies and failures drive everything. A reply that acknowledges entries opens the window for the next
//! ones. A conflict moves the search back. A failure repeats a message at once, a few times, and otherwise
//! the next heartbeat does. So a lost message costs a round trip and not an election timeout, and a node that
//! is down costs only one message per heartbeat.
//!
//! The leader never relies on what it has sent. What a node has is what its newest reply acknowledges.

use super::config::NEAR_WINDOW_APPENDS;
use super::io::{EntrySpan, Request, Time};
use super::leader::{Leadership, quorum_timeout_us};
use super::node::Node;
use super::progress::{Carried, ConflictOutcome, Progress, ProgressState, Repeat};
use super::size::entry_bytes;
use crate::services::raft::{
    AppendEntriesArgs, AppendEntriesReply, AppendOutcome, Conflict, Entry, Index, NodeId, Round,
};

/// How long a node's disk may take to write a piece of a snapshot before the piece counts as lost.
const PIECE_WRITE_US: u64 = 500_000;

/// A slow node may have one message in flight for each interval of this length that its replies take. Entries then do
/// not wait for a whole round trip.
const APPEND_INTERVAL_US: u64 = 1_000;

/// The entries of one message, and the index of the entry before them.
struct Append {
    prev_index: Index,
    entries: Vec<Entry>,
}

impl Append {
    fn empty(prev_index: Index) -> Self {
        Self { prev_index, entries: Vec::new() }
    }
}

/// Sending.
impl Leadership {
    /// Sends new entries: at once to a quorum, fastest nodes first. Small appends to the others are delayed, so that a
    /// later message carries several of them. This saves the followers work and costs no latency ("thrifty": Moraru and
    /// others, "There Is More Consensus in Egalitarian Parliaments", 2013). If the first nodes do not answer soon,
    /// others take their place.
    pub(super) fn replicate(&mut self, node: &mut Node) {
        let delay_us = node.config.append_delay_us();
        let mut ids: Vec<_> = self.progress.keys().copied().collect();
        // Nodes that have not answered for longer than the delay come last. Otherwise a node that has failed,
        // and was fast before, would stay in the quorum.
        ids.sort_by_key(|id| {
            let progress = &self.progress[id];
            let is_late = |since: Time| since.after_us(delay_us) <= node.now;
            (progress.inflight().oldest_sent_at().is_some_and(is_late), progress.rtt_us())
        });
        let mut quorum = vec![node.id()];
        for id in ids {
            let progress = &self.progress[&id];
            if *progress.state() != ProgressState::Replicate {
                self.maybe_send_append(node, id);
            } else if node.has_quorum(|voter| quorum.contains(&voter)) && is_small(progress, node) {
                // The quorum is complete without this node, and it lacks little. Its entries wait for a later message.
                let flush_at = node.now.after_us(delay_us);
                self.progress_mut(id).flush_by(flush_at);
            } else {
                // This node counts towards the quorum, which is complete once its members are a majority.
                quorum.push(id);
                self.maybe_send_append(node, id);
            }
        }
    }

    /// Sends every node a heartbeat, along with anything that is pending.
    pub(super) fn broadcast_heartbeat(&mut self, node: &mut Node) {
        let ids: Vec<_> = self.progress.keys().copied().collect();
        for id in ids {
            self.heartbeat(node, id);
        }
    }

    /// Sends entries or pieces of a snapshot, as far as the window allows.
    pub(super) fn maybe_send_append(&mut self, node: &mut Node, to: NodeId) {
        loop {
            let progress = self.progress_mut(to);
            let is_ready = match progress.state() {
                ProgressState::Probe | ProgressState::Snapshot { .. } => progress.is_ready(),
                ProgressState::Replicate => can_pipeline(progress, node, to),
            };
            if !is_ready {
                return;
            }
            let is_sent = self.send(node, to);
            if !is_sent {
                return;
            }
        }
    }

    /// Sends at least one message, so that the node hears of the leader.
    pub(super) fn heartbeat(&mut self, node: &mut Node, to: NodeId) {
        let round = self.round;
        let progress = self.progress_mut(to);
        match progress.state() {
            // Entries that may still be in flight are not sent again: either their reply comes, or the news that they
            // failed. If they have been compacted meanwhile, the next arm begins a snapshot without waiting.
            ProgressState::Probe if progress.awaits_reply() && progress.next() > node.log.base_index() => {}
            ProgressState::Probe => {
                self.send(node, to);
            }
            ProgressState::Replicate => self.maybe_send_append(node, to),
            ProgressState::Snapshot { .. } => {
                let awaits_reply = progress.awaits_reply();
                let in_flight_us = progress.inflight().oldest_sent_ago_us(node.now);
                let may_take_us = node.arrives_within_us(to, progress.inflight().bytes()) + PIECE_WRITE_US;
                let is_late = awaits_reply && in_flight_us.is_none_or(|us| us >= may_take_us);
                if is_late && let Some(late_us) = in_flight_us {
                    // The piece is sent again, and shorter. If the first one arrives after all, its reply says so.
                    node.links.get_mut(to).on_bulk_failure(late_us);
                }
                // A piece may take long to arrive, so a short message goes first.
                self.send_heartbeat(node, to);
                if !awaits_reply || is_late {
                    self.send(node, to);
                }
            }
        }
        // Each message takes a round, so an unchanged one means that nothing was sent above.
        if self.round == round {
            self.send_heartbeat(node, to);
        }
    }

    /// Sends the next entries or the next piece of a snapshot. Returns false if the entries must be loaded first.
    fn send(&mut self, node: &mut Node, to: NodeId) -> bool {
        let progress = self.progress_mut(to);
        let next = progress.next();
        let is_in_log = next > node.log.base_index();
        if matches!(progress.state(), ProgressState::Snapshot { .. }) || !is_in_log {
            progress.drop_loaded();
            self.send_snapshot(node, to);
            return true;
        }
        // A message that takes long blocks the heartbeats behind it, so a slow link gets small messages.
        let bytes_max = node.config.append_bytes_max.min(node.window_bytes(to));
        let entries = if let Some(span) = node.log.evicted(next) {
            // Evicted entries are only on the disk. The host reads them, one load at a time, and `on_loaded` goes on.
            let Some(entries) = progress.loaded(node.config.append_entries_max, bytes_max) else {
                if progress.begin_load() {
                    node.effects.loads.push((to, span));
                }
                return false;
            };
            entries
        } else {
            progress.drop_loaded();
            node.log.slice(next, node.config.append_entries_max, bytes_max)
        };
        self.send_entries(node, to, next - 1, entries);
        true
    }

    /// The host has read evicted entries from the disk for a node. Sends them, or drops them if the log has changed.
    pub(super) fn on_loaded(&mut self, node: &mut Node, to: NodeId, span: EntrySpan, mut entries: Vec<Entry>) {
        let Some(progress) = self.progress.get_mut(&to) else { return };
        // The load may have begun when this node led in an earlier term, and the entries may have been replaced since.
        // If the last one is still in the log, so are those before it (Raft, 5.3).
        let last = span.first + entries.len() as u64 - 1;
        if node.log.term_at(last) != Some(span.term) {
            entries.clear();
        }
        progress.on_loaded(span, entries);
        self.maybe_send_append(node, to);
    }

    /// Sends an append without entries.
    ///
    /// Its previous entry is usually the one before `next`, so that the reply tells whether the node has it. While
    /// pipelined entries may still be on their way, it is the last acknowledged one, because the heartbeat may overtake
    /// them and must not cause a conflict. During the transfer of a snapshot it is index 0.
    fn send_heartbeat(&mut self, node: &mut Node, to: NodeId) {
        let progress = self.progress_mut(to);
        let known = match progress.state() {
            ProgressState::Probe => progress.next() - 1,
            ProgressState::Replicate if is_arriving(progress, node, to) => progress.matched(),
            // The entries in flight should have arrived. The reply tells whether they have.
            ProgressState::Replicate => progress.next() - 1,
            ProgressState::Snapshot { .. } => 0,
        };
        // The term of a compacted entry is unknown, so index 0 takes its place, which every log contains.
        let prev_index = if known < node.log.base_index() { 0 } else { known };
        let bytes = progress.inflight().bytes();
        self.send_append(node, to, Append::empty(prev_index), bytes);
    }

    /// Sends the entries after `prev_index`; none if the node has them all.
    fn send_entries(&mut self, node: &mut Node, to: NodeId, prev_index: Index, entries: Vec<Entry>) {
        let bytes: usize = entries.iter().map(entry_bytes).sum();
        let last = prev_index + entries.len() as u64;
        // Messages on one connection are carried in order, so this one arrives only after those that are in
        // flight.
        let bytes_ahead = self.progress_mut(to).inflight().bytes() + bytes;
        if node.busy_us(to, bytes) > 0 {
            // A message that takes long is announced, or the node would mistake the silence for a failed leader.
            self.send_append(node, to, Append::empty(prev_index), bytes_ahead);
        }
        self.send_append(node, to, Append { prev_index, entries }, bytes_ahead);
        let progress = self.progress_mut(to);
        progress.on_sent_entries(last, bytes, node.now);
        if bytes > 0 {
            // The node does not count as unreachable while the entries fill its link.
            excuse_while_busy(progress, node, to);
        }
    }

    /// Sends one `append_entries`, which also says how long the link will be busy with `bytes_ahead`.
    fn send_append(&mut self, node: &mut Node, to: NodeId, append: Append, bytes_ahead: usize) {
        let Append { prev_index, entries } = append;
        let delay = node.link_delay(to, bytes_ahead);
        let round = self.next_round(node, to);
        self.progress_mut(to).on_flushed();
        // The term is known for the base, too, and index 0 has term 0.
        let prev_term = node.log.term_at(prev_index).unwrap_or(0);
        let args =
            AppendEntriesArgs { term: node.term, round, prev_index, prev_term, entries, commit: node.commit, delay };
        node.request(to, Request::Append(args));
    }

    /// Numbers a message that is being sent. Each message has its own round, which identifies late and repeated
    /// replies.
    pub(super) fn next_round(&mut self, node: &Node, to: NodeId) -> Round {
        self.round += 1;
        let round = self.round;
        self.progress_mut(to).on_sent(round, node.now.after_us(node.heartbeat_us(to)));
        round
    }

    /// The bytes in flight to a node.
    pub(super) fn inflight_bytes(&self, to: NodeId) -> usize {
        self.progress.get(&to).map_or(0, |progress| progress.inflight().bytes())
    }
}

/// Replies and failures.
impl Leadership {
    /// A node has answered entries or a heartbeat. Any answer shows that it is alive and accepts this leader,
    /// which counts for reads and for the check of the quorum, whatever it says about the log.
    pub(super) fn on_append_reply(&mut self, node: &mut Node, from: NodeId, reply: &AppendEntriesReply) {
        if !self.on_answer(node, from, reply.round) {
            return;
        }
        match &reply.outcome {
            AppendOutcome::Matched(index) => self.on_match(node, from, reply.round, *index),
            AppendOutcome::Conflict(conflict) => self.on_conflict(node, from, reply.round, conflict),
            AppendOutcome::OldTerm => {}
        }
        let moment = self.moment(node);
        // The leader no longer tracks the node if this reply has committed its removal.
        if let Some(progress) = self.progress.get_mut(&from) {
            // Does nothing unless the entries of this round are still unacknowledged, as on a full disk.
            progress.on_not_taken(reply.round, moment);
        }
    }

    /// Notes that a node has answered. Returns false if that cannot be a reply to this leader.
    pub(super) fn on_answer(&mut self, node: &Node, from: NodeId, round: Round) -> bool {
        let moment = self.moment(node);
        self.progress.get_mut(&from).is_some_and(|progress| progress.on_answer(round, moment))
    }

    /// A node shares the leader's log up to `index`. That may commit entries, and opens the window for more
    /// messages.
    fn on_match(&mut self, node: &mut Node, from: NodeId, round: Round, index: Index) {
        let moment = self.moment(node);
        let progress = self.progress_mut(from);
        // No node shares more than there is, whatever a reply claims.
        let acknowledged = index.min(node.log.last_index());
        // This is `acknowledged`, except with a seeded bug.
        let matched = node.rules().matched(acknowledged, progress.next());
        let carried = progress.on_match(round, matched, node.log.base_index(), moment);
        measure(node, from, carried);
        self.on_progress(node, from);
    }

    /// Acts on the news that a node has more of the log: commits what that allows, sends the node more, and continues a
    /// transfer of the leadership to it.
    pub(super) fn on_progress(&mut self, node: &mut Node, from: NodeId) {
        let progress = self.progress_mut(from);
        // With less in flight, the node has less reason to be silent.
        progress.limit_excuse(node.now.after_us(node.busy_us(from, progress.inflight().bytes())));
        self.advance_commit(node);
        // That may have committed the removal of this very node.
        if self.progress.contains_key(&from) {
            self.maybe_send_append(node, from);
            self.continue_transfer(node, from);
        }
    }

    /// A node lacks the entry before those of a message, so the logs differ earlier. Sends from an earlier index,
    /// unless the reply is outdated.
    fn on_conflict(&mut self, node: &mut Node, from: NodeId, round: Round, conflict: &Conflict) {
        let moment = self.moment(node);
        let next = next_after_conflict(node, conflict);
        let progress = self.progress_mut(from);
        // Entries that have been in flight for long may have been too much for the link, so its window shrinks.
        if let Some(in_flight_us) = progress.inflight().oldest_sent_ago_us(node.now) {
            node.links.get_mut(from).on_bulk_failure(in_flight_us);
        }
        match progress.on_conflict(round, conflict.prev_index, next, moment) {
            ConflictOutcome::Outdated => return,
            ConflictOutcome::Probing => {}
            // The leader relied on these entries when it counted majorities, so this node must not vote until
            // it has them again.
            ConflictOutcome::LostData => self.on_lost_data(node, from),
        }
        self.maybe_send_append(node, from);
    }

    /// A message got no reply. Repeats it at once if the node's `Progress` allows that, and shrinks the window of the
    /// link if entries took long to fail.
    pub(super) fn on_send_failed(&mut self, node: &mut Node, to: NodeId, round: Round) {
        let moment = self.moment(node);
        let Some(progress) = self.progress.get_mut(&to) else { return };
        if let Some(took_us) = progress.inflight().sent_ago_us(round, node.now) {
            node.links.get_mut(to).on_bulk_failure(took_us);
        }
        match progress.on_failed(round, node.config.retries_max, moment) {
            Repeat::Nothing => {}
            Repeat::Heartbeat => self.send_heartbeat(node, to),
            Repeat::Append => self.maybe_send_append(node, to),
        }
    }
}

/// Learns about the link to a node from a reply.
pub(super) fn measure(node: &mut Node, from: NodeId, carried: Option<Carried>) {
    if let Some(Carried { bytes, took_us }) = carried {
        node.links.get_mut(from).on_bulk(bytes, took_us);
    }
}

/// Postpones the time at which a node counts as unreachable. While much is in flight to a node, its silence does not
/// mean that it is unreachable. What is sent to a node that has been silent for long adds nothing to its excuse, or new
/// commands and repetitions would keep extending it.
pub(super) fn excuse_while_busy(progress: &mut Progress, node: &Node, to: NodeId) {
    let busy_us = node.busy_us(to, progress.inflight().bytes());
    if busy_us > 0 && node.now <= progress.answered_at().after_us(quorum_timeout_us(node)) {
        progress.excuse_until(node.now.after_us(busy_us));
    }
}

/// Where to search next for the last shared entry. Each reply rules out a whole term, so the search takes one message
/// per term and not one per entry (Raft, 5.3, end).
fn next_after_conflict(node: &Node, conflict: &Conflict) -> Index {
    let Conflict { prev_index, term, first_index } = *conflict;
    // Term 0 means that the follower's log ends before `prev_index`.
    if term == 0 {
        return first_index.min(prev_index);
    }
    match node.log.last_index_up_to_term(term) {
        // Both logs have entries of that term: they agree at most up to the leader's last one.
        Some(last) if node.log.term_at(last) == Some(term) => (last + 1).min(prev_index),
        // The leader has none. They agree at most before the follower's first one, and before the leader's first one of
        // a later term.
        Some(last) => first_index.min(last + 1).min(prev_index),
        // The leader has only later terms. The shared entries are compacted, so the node needs a snapshot.
        None => node.log.base_index(),
    }
}

/// Whether the oldest entries in flight to a node may still be on their way.
fn is_arriving(progress: &Progress, node: &Node, to: NodeId) -> bool {
    let may_take_us = node.arrives_within_us(to, progress.inflight().bytes());
    progress.inflight().oldest_sent_ago_us(node.now).is_some_and(|in_flight_us| in_flight_us < may_take_us)
}

/// Whether the entries that a node misses are not worth a message of their own.
fn is_small(progress: &Progress, node: &Node) -> bool {
    let sent = progress.next() - 1;
    let last = node.log.last_index();
    let config = &node.config;
    last - sent < config.eager_append_entries && node.log.bytes(sent, last) < config.eager_append_bytes
}

/// In `Replicate`: whether there are entries to send, and the link has room for them.
fn can_pipeline(progress: &Progress, node: &Node, to: NodeId) -> bool {
    let bytes_max = node.config.inflight_bytes_max.min(2 * node.window_bytes(to));
    let appends = usize::try_from(progress.rtt_us() / APPEND_INTERVAL_US).unwrap_or(usize::MAX);
    let appends_max = appends.max(NEAR_WINDOW_APPENDS).min(node.config.inflight_appends_max);
    progress.next() <= node.log.last_index() && progress.inflight().has_window(appends_max, bytes_max)
}
