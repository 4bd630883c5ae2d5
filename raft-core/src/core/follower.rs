//! How a node follows its leader: it takes entries and snapshots, and acknowledges what its disk has (Raft, 5.3 and 7).
//!
//! Each message names the entry before the first one that it carries. A follower accepts the message only if
//! its log contains that entry, with the same term. By induction, two logs that share an entry share
//! everything before it (the log matching property). So a single comparison is enough to compare whole logs.
//!
//! If the entry is missing, the follower replies with a hint: the term that it has there instead, and where
//! that term begins. The leader can then skip the whole term (Raft, 5.3, end).
//!
//! An entry that a follower has acknowledged counts for the leader's majority. It may therefore disappear
//! only if a later leader, which must have all committed entries, says so.

use super::config::NEAR_WINDOW_APPENDS;
use super::io::{DiskSpace, Event, Op, Reply, Token};
use super::size::entry_bytes;
use super::{Core, State};
use crate::services::raft::{
    AppendEntriesArgs, AppendEntriesReply, AppendOutcome, Conflict, Entry, Index, InstallSnapshotArgs,
    InstallSnapshotReply, NodeId, Round, SnapshotProgress, Term,
};

/// The most bytes of entries in messages that wait for others which they have overtaken.
const EARLY_BYTES_MAX: usize = 8 << 20;

/// Messages of this term's leader that have overtaken earlier ones.
///
/// They are processed as if they had arrived after those. Refused as a conflict, they would make the leader send
/// everything again.
#[derive(Clone, Debug, Default)]
pub(super) struct ReorderBuffer {
    /// The term in which a message of its leader has matched the log. Until then, one that does not match is how the
    /// leader searches for the last shared entry.
    matched_in: Term,
    waiting: Vec<EarlyAppend>,
}

/// A message in the [`ReorderBuffer`], with what is needed to reply to it.
#[derive(Clone, Debug)]
struct EarlyAppend {
    from: NodeId,
    token: Token,
    args: AppendEntriesArgs,
}

impl ReorderBuffer {
    fn bytes(&self) -> usize {
        self.waiting.iter().flat_map(|early| &early.args.entries).map(entry_bytes).sum()
    }
}

/// Entries.
impl Core {
    /// A message with entries, or a heartbeat without any (Raft, figure 2, `AppendEntries`).
    pub(super) fn on_append(&mut self, from: NodeId, token: Token, args: AppendEntriesArgs) {
        if !self.accept_leader(from, args.term) {
            self.reply_to_append(token, args.round, AppendOutcome::OldTerm);
            return;
        }
        // A leader begins with short messages, so only one that was heard before can be busy with a long one.
        // `busy_ms` is how much longer than usual it expects to be silent.
        let mut delay = args.delay.unwrap_or_default();
        if self.leader_heard_at.is_none() {
            delay.busy_ms = 0;
        }
        // The leader says how slow its links are, which lengthens this node's election timeout.
        self.node.links.on_delay(delay, self.node.now);
        self.on_leader_heard();
        self.take_append(from, token, args);
        // Messages that had overtaken this one may fit the log now.
        self.take_early();
    }

    /// Appends the entries of a message from this term's leader, advances the commit index, and replies. If the log
    /// lacks the entry before them, it replies with a conflict instead, or keeps a message that has overtaken others
    /// until those arrive.
    fn take_append(&mut self, from: NodeId, token: Token, args: AppendEntriesArgs) {
        if let Some(conflict) = self.conflict_with(&args) {
            // Committed entries are the same on all nodes. If the leader disagrees, one of the two has lost
            // data, which no protocol can repair.
            if conflict.prev_index <= self.node.commit && self.node.rules().enforce_invariants() {
                self.node.effects.events.push(Event::Contradicted { index: conflict.prev_index });
            }
            if self.is_early(&args, &conflict) {
                self.early.waiting.push(EarlyAppend { from, token, args });
            } else {
                self.reply_to_append(token, args.round, AppendOutcome::Conflict(conflict));
            }
            return;
        }
        // From now on, a gap in the log means that messages have overtaken each other.
        self.early.matched_in = self.node.term;
        // A node with a full disk takes no entries. The leader learns that from what the reply acknowledges.
        let takes_entries = !args.entries.is_empty() && self.node.disk == DiskSpace::Free;
        // Up to this index, the message shows that this log equals the leader's.
        let vouched_for = if takes_entries { args.prev_index + args.entries.len() as u64 } else { args.prev_index };
        if takes_entries {
            let is_accepted = self.take_entries(args.prev_index, args.entries);
            // No correct leader sends such entries. The reply acknowledges nothing and starts no search.
            if !is_accepted {
                self.reply_to_append(token, args.round, AppendOutcome::OldTerm);
                return;
            }
        }
        let rules = self.node.rules();
        // Entries after `vouched_for` may be from an earlier leader, so the commit index stops there.
        let committable = rules.committable(&self.node.log, vouched_for);
        self.node.commit = self.node.commit.max(args.commit.min(committable));
        if takes_entries {
            let outcome = AppendOutcome::Matched(vouched_for);
            let reply = AppendEntriesReply { term: self.node.term, round: args.round, outcome };
            self.node.reply_when_durable(token, Reply::Append(reply));
        } else {
            // This reply does not wait for entries to be written, so it acknowledges only what is durable already.
            let acknowledged = rules.acknowledged_by_heartbeat(&self.node.log, vouched_for);
            self.reply_to_append(token, args.round, AppendOutcome::Matched(acknowledged));
        }
    }

    /// Whether to keep a message that has overtaken earlier ones, instead of replying with a conflict. Its entries must
    /// lie beyond the end of the log, an earlier message of this term must have matched the log, and the queue of such
    /// messages must have room.
    fn is_early(&self, args: &AppendEntriesArgs, conflict: &Conflict) -> bool {
        // A leader's log only grows in its term, and so does the part of it that this node has. So what is missing
        // before the message is on its way. A conflict with term 0 means that this log ends before `prev_index`.
        let is_beyond_the_log = conflict.term == 0 && !args.entries.is_empty();
        let bytes: usize = args.entries.iter().map(entry_bytes).sum();
        // As many may wait as a leader with these settings pipelines.
        let waiting_max = self.node.config.inflight_appends_max.max(NEAR_WINDOW_APPENDS);
        let has_matched = self.early.matched_in == self.node.term;
        let has_room = || self.early.waiting.len() < waiting_max && self.early.bytes() + bytes <= EARLY_BYTES_MAX;
        is_beyond_the_log && has_matched && has_room()
    }

    /// Processes the messages that were waiting for entries which have arrived now.
    fn take_early(&mut self) {
        loop {
            let last_index = self.node.log.last_index();
            let next = self.early.waiting.iter().position(|early| early.args.prev_index <= last_index);
            let Some(place) = next else { return };
            let EarlyAppend { from, token, args } = self.early.waiting.remove(place);
            self.take_append(from, token, args);
        }
    }

    /// The term has changed, so the messages of its former leader are outdated.
    pub(super) fn refuse_early(&mut self) {
        for EarlyAppend { token, args, .. } in std::mem::take(&mut self.early.waiting) {
            self.reply_to_append(token, args.round, AppendOutcome::OldTerm);
        }
    }

    fn reply_to_append(&mut self, token: Token, round: Round, outcome: AppendOutcome) {
        let term = self.node.term;
        self.node.reply(token, Reply::Append(AppendEntriesReply { term, round, outcome }));
    }

    /// Whether a message comes from the leader of this node's term or a later one. If so, this node follows it.
    pub(super) fn accept_leader(&mut self, from: NodeId, term: Term) -> bool {
        if term < self.node.term {
            return false;
        }
        if term > self.node.term {
            self.follow(term);
        }
        // Hearing of a leader ends a campaign in the same term: the others have elected that leader.
        match self.state {
            // A term has one leader (Raft, 5.2), so a node that claims to be a second one is not believed.
            State::Leader(_) => return false,
            State::PreCandidate(_) | State::Candidate(_) => self.state = State::Follower,
            State::Follower => {}
        }
        self.node.leader = Some(from);
        true
    }

    /// The leader is alive, so this node waits for its next message.
    pub(super) fn on_leader_heard(&mut self) {
        self.leader_heard_at = Some(self.node.now);
        self.restart_election_timer();
    }

    /// Where the log differs from the leader's, if it does not contain the entry before those of the message.
    fn conflict_with(&self, args: &AppendEntriesArgs) -> Option<Conflict> {
        let log = &self.node.log;
        let prev_index = args.prev_index;
        // Compacted entries are committed, so the leader has them, too.
        if prev_index < log.base_index() || self.node.rules().contains_previous(log, args) {
            return None;
        }
        // The hint is this log's term at `prev_index` and where that term begins, or term 0 and the next free index if
        // the log is too short.
        Some(match log.term_at(prev_index) {
            Some(term) => Conflict { prev_index, term, first_index: log.first_index_of_run(prev_index) },
            None => Conflict { prev_index, term: 0, first_index: log.last_index() + 1 },
        })
    }

    /// Appends the entries that the log does not have, and removes those that contradict them (Raft, 5.3). Returns
    /// false, and leaves the log as it is, if that would remove a committed entry or make the terms fall. No correct
    /// leader asks for either.
    fn take_entries(&mut self, prev_index: Index, mut entries: Vec<Entry>) -> bool {
        let log = &self.node.log;
        // An entry with the same index and term is the same entry, so it need not be written again. Entries up to the
        // log's base are in a snapshot, so they count as known although their terms can no longer be compared.
        let is_known =
            |(index, entry): &(Index, &Entry)| *index <= log.base_index() || log.term_at(*index) == Some(entry.term);
        let known = (prev_index + 1..).zip(&entries).take_while(is_known).count();
        entries.drain(..known);
        let first_new = if entries.is_empty() { None } else { Some(prev_index + 1 + known as u64) };
        // `replace_from` returns `first_new`, so this returns if nothing is new. Only the seeded bug
        // `TruncateWithoutConflict` goes on with no entries.
        let Some(first) = self.node.rules().replace_from(log, prev_index, first_new) else { return true };
        // Terms never fall in a log. That must be checked here, because the terms up to the base were not compared.
        let falls = |entry: &Entry| log.term_at(first - 1).is_none_or(|before| before > entry.term);
        if entries.first().is_some_and(falls) {
            return false;
        }
        if first <= self.node.log.last_index() {
            // Invariants are always enforced, except in a test that has seeded a bug.
            if first <= self.node.commit && self.node.rules().enforce_invariants() {
                self.node.effects.events.push(Event::Contradicted { index: first });
                return false;
            }
            self.node.truncate(first);
        }
        if !entries.is_empty() {
            self.node.append(entries);
        }
        true
    }
}

/// Snapshots.
impl Core {
    /// A piece of a snapshot (Raft, figure 13, `InstallSnapshot`).
    pub(super) fn on_snapshot(&mut self, from: NodeId, token: Token, args: InstallSnapshotArgs) {
        let last_index = args.snapshot.last_index;
        let round = args.round;
        let progress = if self.accept_leader(from, args.term) {
            self.on_leader_heard();
            let progress = self.take_piece(args);
            // An installed snapshot may have filled the gap before appends that are waiting.
            self.take_early();
            progress
        } else {
            SnapshotProgress::OldTerm
        };
        // Any other reply tells the leader what this node has, so it waits for the disk.
        let is_promise = progress != SnapshotProgress::OldTerm;
        let reply = Reply::Snapshot(InstallSnapshotReply { term: self.node.term, round, last_index, progress });
        if is_promise && self.node.rules().write_snapshot_before_reply() {
            self.node.reply_when_durable(token, reply);
        } else {
            self.node.reply(token, reply);
        }
    }

    /// Takes the next piece of a snapshot, and installs the snapshot once it is complete. Returns the offset that is
    /// needed next, or `Installed`, which is also the answer if all entries of the snapshot are committed here already.
    fn take_piece(&mut self, args: InstallSnapshotArgs) -> SnapshotProgress {
        let InstallSnapshotArgs { snapshot, offset, data, last, .. } = args;
        let rules = self.node.rules();
        if rules.is_outdated(&snapshot, self.node.commit) {
            return SnapshotProgress::Installed;
        }
        // Pieces must arrive in order. A piece that does not fit is not kept: the reply names the offset that
        // is needed next.
        let received = match &self.receiving {
            Some((receiving, received)) if *receiving == snapshot => *received,
            Some((receiving, _)) if rules.is_late_piece(receiving, &snapshot) => {
                // A late piece of an older snapshot must not discard what has arrived of the newer one.
                return SnapshotProgress::Next(0);
            }
            Some(_) | None => 0,
        };
        if offset != received || self.node.disk == DiskSpace::Full {
            return SnapshotProgress::Next(received);
        }
        let received = received + data.0.len() as u64;
        self.node.persist(Op::SnapshotPiece { snapshot: snapshot.clone(), offset, data, last });
        if last {
            self.receiving = None;
            self.node.install(snapshot);
            SnapshotProgress::Installed
        } else {
            self.receiving = Some((snapshot, received));
            SnapshotProgress::Next(received)
        }
    }
}
