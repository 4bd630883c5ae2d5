//! What a node has in every role: its term, its vote, its log, and the ordered stream to its disk.
//!
//! Messages that depend on the disk are held here until it has confirmed the position that they need. This is the rule
//! "update stable storage before responding to RPCs" (Raft, figure 2), without a wait in the algorithm.
//!
//! Everything that a step changes on the disk forms one `Persist` with a *position*. The host writes them in
//! order and confirms positions. A message that reveals a term, a vote or an entry waits for the position of
//! that change. Messages that reveal nothing new leave at once, while the disk is still busy.

use super::config::RaftConfig;
use super::io::{DiskSpace, Effects, Event, Op, Persist, Position, Reply, Request, Restored, Time, Token};
use super::link::Links;
use super::log::Log;
use super::rules::Rules;
use crate::services::raft::{Entry, Index, Membership, NodeId, SnapshotMeta, Term};

/// The longest time that an election leaves for writing a vote.
const VOTE_WRITE_MAX_US: u64 = 2_000_000;

/// What a node has in every role.
///
/// Invariants:
/// - `term` and `commit` never fall; `voted_for` changes at most once in a term.
/// - `commit` is at least the last index of the snapshot and at most that of the log.
/// - `vote_position <= position` and `durable_position <= position`.
/// - Nothing in `held` waits for a position that is durable already.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) config: RaftConfig,
    /// Draws election timeouts, and nothing else.
    pub(super) random: fastrand::Rng,
    /// The time of the current step. It never goes back.
    pub(super) now: Time,
    /// The latest term that this node has heard of (Raft, figure 2, `currentTerm`).
    pub(super) term: Term,
    /// The candidate that has this node's vote in that term.
    pub(super) voted_for: Option<NodeId>,
    /// The leader of that term, if it is known. Clients are sent there.
    pub(super) leader: Option<NodeId>,
    pub(super) log: Log,
    /// The last entry that is known to be committed. It is not persisted, since a leader names it in each
    /// message.
    pub(super) commit: Index,
    /// The newest snapshot, from this node's own state machine or from a leader.
    pub(super) snapshot: Option<SnapshotMeta>,
    /// The memberships in the log with their indices, in order. The first one is that of the snapshot, or the one that
    /// the node started with, at index 0.
    pub(super) memberships: Vec<(Index, Membership)>,
    /// Whether the disk can take entries.
    pub(super) disk: DiskSpace,
    pub(super) links: Links,
    /// The position of the newest `Persist`. The current step has the next one if it persists anything.
    position: Position,
    durable_position: Position,
    /// The position of the newest term and vote.
    vote_position: Position,
    /// When they were handed to the disk.
    voted_at: Time,
    /// The position of the newest installed snapshot.
    install_position: Position,
    /// Entries up to here do not trail a snapshot, because some releases can no longer apply them.
    pub(super) obsolete: Index,
    /// How much of the later entries a leader keeps for nodes that lack them.
    pub(super) kept_log_bytes: usize,
    /// The last entry that the slowest client has, of those that read the log.
    pub(super) slowest_reader: Option<Index>,
    /// What waits for the disk, with the position that it needs.
    held: Vec<(Position, Held)>,
    /// What the current step persists.
    ops: Vec<Op>,
    /// What the current step has caused so far.
    pub(super) effects: Effects,
}

/// What waits until the disk has confirmed a position.
#[derive(Clone, Debug)]
pub(super) enum Held {
    /// A reply.
    Reply(Token, Reply),
    /// A request.
    Request(NodeId, Request),
    /// The vote that a candidate of this term gives itself.
    OwnVote(Term),
}

impl Node {
    /// A node that starts with the content of its disk. It knows only that the entries in its snapshot are
    /// committed. Whether later entries are, it learns from a leader, or by becoming one.
    pub(super) fn new(config: RaftConfig, restored: Restored, now: Time) -> Self {
        let commit = restored.snapshot.as_ref().map_or(0, |snapshot| snapshot.last_index);
        // What a snapshot covers is committed, and therefore also the membership that it names.
        let initial = match &restored.snapshot {
            Some(snapshot) => (snapshot.last_index, Membership::clone(&snapshot.membership)),
            None => (0, config.membership.clone()),
        };
        // A membership applies from when it is in the log, so those of uncommitted entries count, too.
        let later = restored.memberships().filter(|(index, _)| *index > commit);
        let memberships =
            std::iter::once(initial).chain(later.map(|(index, membership)| (index, membership.clone()))).collect();
        let Restored { term, voted_for, snapshot, base_index, base_term, evicted, entries } = restored;
        let node = Self {
            random: fastrand::Rng::with_seed(config.seed),
            config,
            now,
            term,
            voted_for,
            leader: None,
            log: Log::restored(base_index, base_term, evicted, entries),
            commit,
            snapshot,
            memberships,
            disk: DiskSpace::Free,
            links: Links::default(),
            position: 0,
            durable_position: 0,
            vote_position: 0,
            voted_at: now,
            install_position: 0,
            obsolete: 0,
            kept_log_bytes: 0,
            slowest_reader: None,
            held: Vec::new(),
            ops: Vec::new(),
            effects: Effects::default(),
        };
        assert!(node.log.last_index() >= commit, "the log ends before the snapshot");
        node
    }

    pub(super) fn id(&self) -> NodeId {
        self.config.id
    }

    /// The other nodes of the cluster.
    pub(super) fn others(&self) -> Vec<NodeId> {
        let mut nodes = self.membership().nodes();
        nodes.retain(|node| *node != self.id());
        nodes
    }

    /// The rules that this node goes by.
    pub(super) fn rules(&self) -> Rules {
        self.config.rules
    }

    /// Enters a later term, in which no candidate has this node's vote yet.
    pub(super) fn enter_term(&mut self, term: Term) {
        assert!(term > self.term, "the term did not grow");
        self.term = term;
        // This is `None`, except with a seeded bug.
        self.voted_for = self.rules().vote_in_new_term(self.voted_for);
        self.forget_leader();
        self.persist_vote();
    }

    /// Forgets the leader of this term. Any silence that it announced does not apply to the next leader.
    pub(super) fn forget_leader(&mut self) {
        self.leader = None;
        self.links.on_leader_gone();
    }

    /// Votes for a node in this term.
    pub(super) fn vote_for(&mut self, node: NodeId) {
        assert!(self.rules().may_vote_for(self.voted_for, node), "a second vote in one term");
        self.voted_for = Some(node);
        self.persist_vote();
    }

    /// Writes the term and the vote together: a vote is meaningless without its term.
    fn persist_vote(&mut self) {
        let voted_for = self.rules().vote_to_persist(self.voted_for);
        self.persist(Op::Vote { term: self.term, voted_for });
        self.vote_position = self.next_position();
        self.voted_at = self.now;
    }

    /// Adds entries at the end of the log.
    pub(super) fn append(&mut self, entries: Vec<Entry>) {
        // The log in memory changes at once, so that replication need not wait for the disk.
        let first = self.log.last_index() + 1;
        self.persist(Op::Append { first, entries: entries.clone() });
        let position = self.next_position();
        self.log.append(entries, position);
        // A membership among the new entries applies at once, before it is committed.
        for index in first..=self.log.last_index() {
            self.note_membership(index);
        }
    }

    /// Removes the entries from `first` on, which are not committed.
    pub(super) fn truncate(&mut self, first: Index) {
        assert!(first > self.commit || !self.rules().enforce_invariants(), "a committed entry was removed");
        self.persist(Op::Truncate(first));
        self.log.truncate(first);
        if self.membership_index() >= first && self.rules().truncation_undoes_membership() {
            // The node goes back to the membership before the removed one (Raft dissertation, 4.1). The one at index 0
            // is from the settings and always stays.
            self.memberships.retain(|(since, _)| *since < first || *since == 0);
            self.note_new_membership();
        }
        self.effects.events.push(Event::Truncated(first));
    }

    /// Installs a complete snapshot, which replaces the entries that it covers (Raft, 7). Later entries stay only if
    /// the log has the snapshot's last entry. The membership and the commit index follow the snapshot.
    pub(super) fn install(&mut self, snapshot: SnapshotMeta) {
        let index = snapshot.last_index;
        let term = snapshot.last_term;
        let before = self.membership().clone();
        // Whether the newest membership was known to be committed.
        let was_committed = self.committed_memberships().len() == self.memberships.len();
        let keep_suffix = self.rules().keep_entries_after(&self.log, &snapshot);
        self.persist(Op::Install { snapshot: snapshot.clone(), keep_suffix });
        let position = self.next_position();
        self.install_position = position;
        if keep_suffix {
            self.log.compact(index);
            self.memberships.retain(|(since, _)| *since > index);
        } else {
            if self.log.last_index() > index {
                self.effects.events.push(Event::Truncated(index + 1));
            }
            self.log.reset(index, term, position);
            self.memberships.clear();
        }
        self.memberships.insert(0, (index, Membership::clone(&snapshot.membership)));
        // The membership in a snapshot is committed, so this is news even if the same one was in the log before.
        if *self.membership() != before || !was_committed {
            self.note_new_membership();
        }
        self.commit = self.commit.max(index);
        self.snapshot = Some(snapshot);
    }

    /// Removes entries that a saved snapshot covers. Some stay:
    /// - The trailing entries, for followers that are a little behind. They count back from the snapshot's last index,
    ///   or from `behind`, the last entry of a node for which the log is kept.
    /// - Those after `sent`, the last index of an older snapshot that is being sent, if they take at most
    ///   `transfer_bytes_max`. The receiver of that snapshot needs them next.
    pub(super) fn compact(&mut self, snapshot: SnapshotMeta, sent: Option<Index>, behind: Option<Index>) {
        let newest = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.last_index);
        // Snapshots are saved in the background, so this one may be outdated by one that a leader has sent.
        if snapshot.last_index <= newest || snapshot.last_index > self.commit {
            return;
        }
        let RaftConfig { trailing_entries, trailing_bytes_max, .. } = self.config;
        let last_trailing = behind.unwrap_or(snapshot.last_index);
        // The last entry to remove.
        let mut index = self.log.before_trailing(last_trailing, trailing_entries, trailing_bytes_max);
        // Obsolete entries, which some releases can no longer apply, do not trail. They go if the snapshot covers them.
        index = index.max(self.obsolete.min(snapshot.last_index));
        // A transfer may take minutes. If the entries after it were removed meanwhile, its receiver would
        // need yet another snapshot, and might never catch up.
        if let Some(sent) = sent
            && sent < index
            && self.log.estimate_bytes_after(sent) <= self.config.transfer_bytes_max
        {
            index = sent;
        }
        if index > self.log.base_index() {
            let term = self.log.term_at(index).expect("committed entries after the base are in the log");
            self.persist(Op::Compact { index, term });
            self.log.compact(index);
        }
        let membership = Membership::clone(&snapshot.membership);
        self.memberships.retain(|(since, _)| *since > snapshot.last_index);
        self.memberships.insert(0, (snapshot.last_index, membership));
        self.snapshot = Some(snapshot);
    }

    /// The last entry that the slowest reader has, if those after it are in the log, and take no more than a leader
    /// would keep for a member.
    pub(super) fn reader_behind(&self, index: Index) -> Option<Index> {
        let last = self.slowest_reader.filter(|last| (self.log.base_index()..index).contains(last))?;
        let bytes_max = self.kept_log_bytes.max(self.config.transfer_bytes_max);
        if self.log.estimate_bytes_after(last) <= bytes_max { Some(last) } else { None }
    }

    /// Frees the memory of old entries.
    pub(super) fn evict(&mut self) {
        self.log.evict(self.commit, self.config.log_cache_bytes);
    }

    /// Whether the newest snapshot is on the disk.
    pub(super) fn snapshot_is_durable(&self) -> bool {
        self.install_position <= self.durable_position
    }

    /// Whether the newest term and vote are on the disk.
    pub(super) fn vote_is_durable(&self) -> bool {
        self.vote_position <= self.durable_position
    }

    /// How long the disk has needed for the newest term and vote, which it has just confirmed.
    pub(super) fn vote_took_us(&self) -> u64 {
        self.now.0.saturating_sub(self.voted_at.0).min(VOTE_WRITE_MAX_US)
    }

    /// Adds an operation to what the current step persists.
    pub(super) fn persist(&mut self, op: Op) {
        self.ops.push(op);
    }

    /// The position of what the current step persists.
    fn next_position(&self) -> Position {
        self.position + 1
    }

    /// The position of everything so far, including the current step.
    pub(super) fn position_now(&self) -> Position {
        if self.ops.is_empty() { self.position } else { self.next_position() }
    }

    /// Replies once the term and the vote are durable, since every reply reveals the term.
    pub(super) fn reply(&mut self, token: Token, reply: Reply) {
        let position = self.rules().position_before_reply(&reply, self.vote_position);
        self.hold(position, Held::Reply(token, reply));
    }

    /// Replies once everything so far is durable, because the reply is about the log.
    pub(super) fn reply_when_durable(&mut self, token: Token, reply: Reply) {
        // This includes the current step: the reply acknowledges what the step has just appended.
        let position = self.rules().position_before_log_reply(self.position_now());
        self.hold(position, Held::Reply(token, reply));
    }

    /// Sends once the term and the vote are durable.
    pub(super) fn request(&mut self, to: NodeId, request: Request) {
        self.hold(self.vote_position, Held::Request(to, request));
    }

    /// Counts a candidate's vote for itself once it is durable, like any other vote.
    pub(super) fn hold_own_vote(&mut self) {
        self.held.push((self.vote_position, Held::OwnVote(self.term)));
    }

    /// Holds a message until the disk has confirmed a position, or sends it at once if it already has.
    fn hold(&mut self, position: Position, held: Held) {
        if position > self.durable_position {
            self.held.push((position, held));
        } else {
            self.release(held);
        }
    }

    fn release(&mut self, held: Held) {
        match held {
            Held::Reply(token, reply) => self.effects.replies.push((token, reply)),
            Held::Request(to, request) => self.effects.requests.push((to, request)),
            Held::OwnVote(_) => unreachable!("a node's own vote is counted, not sent"),
        }
    }

    /// The disk has confirmed everything up to `position`. Returns the terms in which this node's vote for itself
    /// counts now. Sends the messages that were held for that position.
    pub(super) fn confirm(&mut self, position: Position) -> Vec<Term> {
        assert!(position <= self.position, "the disk confirmed what it never received");
        self.durable_position = self.durable_position.max(position);
        self.log.confirm(position);
        let mut own_votes = Vec::new();
        // In the order in which they were held, so that the receiver sees them in order, too.
        let released: Vec<_> = self.held.extract_if(.., |(at, _)| *at <= position).collect();
        for (_, held) in released {
            match held {
                Held::OwnVote(term) => own_votes.push(term),
                Held::Reply(..) | Held::Request(..) => self.release(held),
            }
        }
        own_votes
    }

    /// Ends a step: what it persists gets a position.
    pub(super) fn take_effects(&mut self) -> Effects {
        if !self.ops.is_empty() {
            self.position += 1;
            let persist = Persist { position: self.position, ops: std::mem::take(&mut self.ops) };
            self.effects.persist = Some(persist);
        }
        std::mem::take(&mut self.effects)
    }

    /// Checks the invariants.
    pub(super) fn check(&self) {
        if !self.rules().enforce_invariants() {
            return;
        }
        let snapshot = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.last_index);
        assert!(self.commit >= snapshot, "the snapshot contains uncommitted entries");
        assert!(self.commit <= self.log.last_index(), "committed entries are missing in the log");
        assert!(self.log.base_index() <= snapshot, "compacted entries are not covered by a snapshot");
        assert!(self.log.durable_index() <= self.log.last_index(), "durable entries are missing in the log");
        assert!(self.log.last_term() <= self.term, "the log is of a later term than the node");
        assert!(self.durable_position <= self.position, "the disk is ahead of what it received");
        assert!(self.vote_position <= self.position, "the vote has a position that does not exist yet");
        assert!(self.memberships.is_sorted_by_key(|(since, _)| since), "the memberships are out of order");
        self.links.check();
        assert!(
            self.held.iter().all(|(position, _)| *position > self.durable_position),
            "a message is held although the disk has what it needs"
        );
    }
}
