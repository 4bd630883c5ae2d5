//! The Raft algorithm as a value: events go in, and what must be done about them comes out.
//!
//! A [`Core`] has no clock, no tasks and no I/O. A host gives it an [`Input`] and the time, and carries out the
//! [`Effects`]. So the algorithm reads like the paper, and a simulator can run it under every fault.
//!
//! | file | what it contains | Raft paper |
//! |---|---|---|
//! | `io`, `config` | inputs, effects and settings | |
//! | `rules` | the rules that keep a cluster safe, one question each | figure 3 |
//! | `node`, `log`, `size`, `voters` | what a node has in every role | figure 2, "State" |
//! | `election` | from follower to leader | 5.2, 5.4.1 |
//! | `follower` | how a node follows its leader | 5.3, 7 |
//! | `leader`, `commit` | what a leader does, to whom it hands over, and when entries are committed | 5.3, 5.4.2, 8 |
//! | `progress`, `replication`, `snapshot` | what a leader knows of another node, and sends it | 5.3, 7 |
//! | `read_queue`, `transfer` | reads without log entries, and the state of a handover | dissertation, 6.4 and 3.10 |
//! | `change`, `reconfiguration`, `reconfigure`, `settle` | changes of the membership | 6 |
//! | `membership`, `identity` | majorities, and whose messages a node accepts | |
//! | `link`, `timeouts` | what a node measures, and how long it waits | 5.6 |
//! | `view` | what a host may ask | |
//!
//! # Invariants
//!
//! - The core is deterministic: the same inputs at the same times give the same effects.
//! - A vote, an acknowledgement and the leader's own count of itself leave the core only after the disk has confirmed
//!   what they depend on (`node`).
//! - Compaction never pauses a node for a time that grows with its log (`log/entries`).
//! - Entries that the host has loaded from the disk are used only if the log still has their index and term.
#![deny(clippy::disallowed_methods, clippy::disallowed_types, clippy::wildcard_enum_match_arm)]

mod bugs;
mod change;
mod commit;
mod config;
mod election;
mod follower;
mod identity;
mod io;
mod leader;
mod link;
mod log;
mod membership;
mod node;
mod progress;
mod read_queue;
mod reconfiguration;
mod reconfigure;
mod replication;
mod rules;
mod settle;
mod size;
mod snapshot;
mod timeouts;
mod transfer;
mod view;
mod voters;

#[cfg(test)]
mod paper;
#[cfg(test)]
mod scripts;
#[cfg(test)]
mod seeded;

use election::Campaign;
use follower::ReorderBuffer;
use leader::Leadership;
use node::Node;

use crate::services::raft::{Entry, Index, NodeId, SnapshotMeta, StallArgs, Term};

pub use bugs::Bug;
pub use config::{LOG_CACHE_BYTES, RaftConfig};
pub use identity::{Admission, Receiver, SenderRefusal};
pub use io::{
    ChangeRefusal, ChangeResult, ClientRefusal, DiskSpace, Effects, EntrySpan, Event, Evicted, Input, MembershipChange,
    Op, Persist, Position, ProposalResult, RaftRole, ReadResult, Reply, Request, Restored, Sent, Time, Token,
};
pub use membership::{MEMBERS_MAX, URL_BYTES_MAX};
pub(crate) use size::entry_bytes;

/// How far the term in a message may be ahead of a node's own term.
///
/// A node follows every later term, and no term can follow the last one. So a single message with that term would leave
/// the cluster without a leader. Elections alone take decades to get this far ahead of a node that was away: 27 years
/// at one every 200 ms.
pub const TERM_JUMP_MAX: Term = 1 << 32;

/// One node of a cluster.
///
/// The same inputs at the same times have the same effects: there is no clock, no randomness except the seed in the
/// settings, and nothing that can fail.
///
/// ```
/// use traitwire_raft_core::core::{Core, Input, RaftConfig, RaftRole, Restored, Time};
/// use traitwire_raft_core::services::raft::Membership;
///
/// // A cluster of one elects itself once its vote is on its disk.
/// let config = RaftConfig::new(1, Membership::from_voters([1]), 42);
/// let mut core = Core::new(config, Restored::default(), Time(0));
/// let effects = core.step(core.next_deadline(), Input::Timeout);
/// assert_eq!(core.role(), RaftRole::Candidate);
///
/// let vote = effects.persist.expect("a candidate votes for itself");
/// core.step(core.next_deadline(), Input::Durable(vote.position));
/// assert_eq!(core.role(), RaftRole::Leader);
/// ```
#[derive(Clone, Debug)]
pub struct Core {
    node: Node,
    state: State,
    /// When this node campaigns if it does not lead. A busy leader postpones that: see [`Core::next_deadline`].
    election_at: Time,
    /// When this node last heard of the leader of its term, unless it has given up on that leader.
    leader_heard_at: Option<Time>,
    /// The snapshot that is being received, and how many bytes of it have arrived.
    receiving: Option<(SnapshotMeta, u64)>,
    /// Entries that have overtaken earlier ones.
    early: ReorderBuffer,
}

/// A node's role, with what it knows in that role only.
#[derive(Clone, Debug)]
enum State {
    Follower,
    PreCandidate(Campaign),
    Candidate(Campaign),
    Leader(Box<Leadership>),
}

/// What a host gives to the state machine next.
#[derive(Clone, Debug, PartialEq)]
pub enum Committed {
    /// Committed entries, in order.
    Entries {
        /// The index of the first one.
        first: Index,
        /// At least one.
        entries: Vec<Entry>,
    },
    /// The state in this snapshot, which replaces entries that are compacted.
    Snapshot(SnapshotMeta),
}

impl Core {
    /// A node that starts with what its disk contains.
    ///
    /// # Panics
    /// If `restored` contradicts itself, such as by a log that ends before the snapshot: see [`Restored`].
    pub fn new(config: RaftConfig, restored: Restored, now: Time) -> Self {
        let mut node = Node::new(config, restored, now);
        // The 0 is the time that votes still need to reach the disks, which only a candidate allows for.
        let election_at = now.after_us(node.draw_election_timeout_us(0));
        Self {
            node,
            state: State::Follower,
            election_at,
            leader_heard_at: None,
            receiving: None,
            early: ReorderBuffer::default(),
        }
    }

    /// Processes an input at the time `now`, and returns what the host must do about it.
    pub fn step(&mut self, now: Time, input: Input) -> Effects {
        // If the host's clock goes back, time stands still here: deadlines that have passed must not return.
        self.node.now = self.node.now.max(now);
        // Drop old entries from memory if the log exceeds its cache. They stay on the disk.
        self.node.evict();
        // Events are derived from the difference that a step makes, so that no transition can forget to
        // report itself.
        let state_before = self.state_event();
        let commit_before = self.node.commit;
        match input {
            Input::Timeout => self.on_timeout(),
            Input::Request { from, token, request } => self.on_request(from, token, request),
            Input::Reply { from, reply } => self.on_reply(from, reply),
            Input::Stalled { from, args } => self.on_stalled(from, args),
            Input::Failed { to, sent } => self.on_failed(to, sent),
            Input::RoundTrip { with, us } => self.node.on_round_trip(with, us),
            Input::SnapshotGone { to, sent } => self.on_snapshot_gone(to, sent),
            Input::Loaded { to, span, entries } => self.on_loaded(to, span, entries),
            Input::Propose(commands) => self.on_propose(commands),
            Input::Read(token) => self.on_read(token),
            Input::Durable(position) => self.on_durable(position),
            Input::SnapshotSaved(snapshot) => self.on_snapshot_saved(snapshot),
            Input::SnapshotGivenUp => self.receiving = None,
            Input::Disk(space) => self.on_disk(space),
            Input::Transfer(to) => self.on_transfer(to),
            Input::Change { token, change } => self.on_change(token, &change),
            Input::Found(membership) => self.on_bootstrap(membership),
        }
        // A leader cannot step down while it processes an input, so it only notes that it must.
        // `has_left` says so for a leader that is no longer a voter.
        if matches!(&self.state, State::Leader(leadership) if leadership.reconfiguration.has_left) {
            self.step_down();
        }
        if self.state_event() != state_before {
            self.node.effects.events.push(self.state_event());
        }
        assert!(self.node.commit >= commit_before, "the commit index fell");
        if self.node.commit != commit_before {
            // This adds the events for the new commit index, and for a membership that is committed with it.
            self.node.note_commit_after(commit_before);
        }
        let effects = self.node.take_effects();
        self.check();
        effects
    }

    /// When the host must report [`Input::Timeout`].
    pub fn next_deadline(&self) -> Time {
        match &self.state {
            // The leader may have announced that it will be silent while a large message is in flight.
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => {
                self.election_at.after_us(self.node.links.leader_busy_us())
            }
            State::Leader(leadership) => leadership.next_deadline(),
        }
    }

    /// A deadline has passed. Leaders and other nodes have different ones.
    fn on_timeout(&mut self) {
        match &mut self.state {
            State::Leader(leadership) => {
                if leadership.on_timeout(&mut self.node) == leader::Quorum::Lost {
                    self.step_down();
                }
            }
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => self.on_election_timeout(),
        }
    }

    /// A request of another node. Each has its own function, which compares the terms first.
    fn on_request(&mut self, from: NodeId, token: Token, request: Request) {
        match request {
            Request::PreVote(args) => self.on_pre_vote(token, &args),
            Request::Vote(args) => self.on_vote(from, token, &args),
            Request::Append(args) => self.on_append(from, token, args),
            Request::Snapshot(args) => self.on_snapshot(from, token, args),
            Request::TimeoutNow(args) => self.on_timeout_now(from, token, &args),
        }
    }

    /// A reply of another node. It may be late, repeated or out of order, and this node may have changed its
    /// role or term since it sent the request. So the term decides first whether it still matters.
    fn on_reply(&mut self, from: NodeId, reply: Reply) {
        let term = match &reply {
            Reply::PreVote(reply) | Reply::Vote(reply) => reply.term,
            Reply::Append(reply) => reply.term,
            Reply::Snapshot(reply) => reply.term,
            Reply::TimeoutNow(reply) => reply.term,
        };
        // A granted pre-vote names the term that it is for, which no node has entered yet.
        let is_granted_pre_vote = matches!(&reply, Reply::PreVote(reply) if reply.granted);
        // No correct node is this far ahead.
        if term > self.node.term.saturating_add(TERM_JUMP_MAX) {
            return;
        }
        // A later term means that this node has missed an election: it becomes a follower (Raft, 5.1).
        if term > self.node.term && !is_granted_pre_vote {
            self.follow(term);
            return;
        }
        // The reply answers a request of an earlier term, in which this node may have had another role.
        if self.node.rules().ignore_reply(term, self.node.term) {
            return;
        }
        match (&mut self.state, reply) {
            (_, Reply::PreVote(reply)) => self.on_pre_vote_reply(from, &reply),
            (_, Reply::Vote(reply)) => self.on_vote_reply(from, &reply),
            (State::Leader(leadership), Reply::Append(reply)) => {
                leadership.on_append_reply(&mut self.node, from, &reply);
            }
            (State::Leader(leadership), Reply::Snapshot(reply)) => {
                leadership.on_snapshot_reply(&mut self.node, from, &reply);
            }
            // The leadership of this term has ended, or the reply says nothing new.
            (State::Follower | State::PreCandidate(_) | State::Candidate(_), Reply::Append(_) | Reply::Snapshot(_))
            | (_, Reply::TimeoutNow(_)) => {}
        }
    }

    /// Another node is alive but stalled, so its silence is no reason for an election. Only timers change: the notice
    /// says nothing about the sender's log, and does not show that the sender has heard from this node.
    fn on_stalled(&mut self, from: NodeId, args: StallArgs) {
        if args.term != self.node.term {
            return;
        }
        if let State::Leader(leadership) = &mut self.state {
            leadership.excuse_stalled(&self.node, from);
        } else if args.leads && self.accept_leader(from, args.term) {
            self.on_leader_heard();
        }
    }

    /// A request got no reply. The other node may have processed it all the same, so repeating it must be
    /// harmless. It is, since all messages of the algorithm are idempotent (Raft, 5.5).
    fn on_failed(&mut self, to: NodeId, sent: Sent) {
        self.node.links.get_mut(to).on_failure();
        // Only a seeded bug switches this rule off.
        if !self.node.rules().repeat_failed_messages() {
            return;
        }
        match (&mut self.state, sent) {
            (State::PreCandidate(_) | State::Candidate(_), Sent::PreVote(_) | Sent::Vote(_)) => {
                self.on_vote_failed(to, sent);
            }
            (State::Leader(leadership), Sent::Append(term, round) | Sent::Snapshot(term, round))
                if term == self.node.term =>
            {
                leadership.on_send_failed(&mut self.node, to, round);
            }
            (State::Leader(leadership), Sent::TimeoutNow(term)) if term == self.node.term => {
                leadership.on_transfer_failed(&mut self.node, to);
            }
            // The request belongs to an earlier role or term.
            (
                State::Follower | State::PreCandidate(_) | State::Candidate(_) | State::Leader(_),
                Sent::PreVote(_) | Sent::Vote(_) | Sent::Append(..) | Sent::Snapshot(..) | Sent::TimeoutNow(_),
            ) => {}
        }
    }

    /// The host could not send a piece, because a newer snapshot has replaced the one that it belongs to.
    fn on_snapshot_gone(&mut self, to: NodeId, sent: Sent) {
        if let (State::Leader(leadership), Sent::Snapshot(term, round)) = (&mut self.state, sent)
            && term == self.node.term
        {
            leadership.on_snapshot_gone(&mut self.node, to, round);
        }
    }

    fn on_loaded(&mut self, to: NodeId, span: EntrySpan, entries: Vec<Entry>) {
        if let State::Leader(leadership) = &mut self.state {
            leadership.on_loaded(&mut self.node, to, span, entries);
        }
    }

    /// The state machine has been saved, so the log can be compacted (Raft, 7). Each node does this by
    /// itself, without the leader.
    fn on_snapshot_saved(&mut self, snapshot: SnapshotMeta) {
        let reader = self.node.reader_behind(snapshot.last_index);
        let State::Leader(leadership) = &self.state else {
            self.node.compact(snapshot, None, reader);
            return;
        };
        // A leader keeps entries that other nodes still need.
        // They need those after `sent`, the last index of a snapshot in transfer, and after `behind`, the last entry of
        // the slowest node that can still catch up from the log.
        let sent = leadership.oldest_sent_snapshot();
        let member = leadership.furthest_behind(&self.node, snapshot.last_index);
        let behind = [member, reader].into_iter().flatten().min();
        self.node.compact(snapshot, sent, behind);
    }

    /// The disk has confirmed a position. That releases messages, and may make this node a leader or commit
    /// entries.
    fn on_durable(&mut self, position: Position) {
        let vote_was_durable = self.node.vote_is_durable();
        // This releases the messages that waited for the disk, and returns the terms of the votes for this node itself.
        let own_votes = self.node.confirm(position);
        if !vote_was_durable && self.node.vote_is_durable() {
            self.on_vote_durable();
        }
        // A candidate counts its vote for itself only now that the disk has it.
        for term in own_votes {
            self.on_own_vote(term);
        }
        if let State::Leader(leadership) = &mut self.state {
            // This node's own disk has more of the log.
            leadership.advance_commit(&mut self.node);
        }
    }

    /// The disk has become full, or has space again.
    fn on_disk(&mut self, space: DiskSpace) {
        self.node.disk = space;
        if space == DiskSpace::Full {
            // The disk may not have kept the last piece of a snapshot, so the transfer starts over.
            self.receiving = None;
            // A node that can still write makes a better leader.
            // So a leader hands over, to the node with the longest matching log.
            self.on_transfer(None);
        }
    }

    /// Becomes a follower, and enters `term` if that is later than the node's own. Only a former leader starts its
    /// election timer here. Any other node restarts it when it hears from a leader or grants a vote.
    fn follow(&mut self, term: Term) {
        if term > self.node.term {
            self.node.enter_term(term);
            self.leader_heard_at = None;
            self.receiving = None;
            // Appends of the former leader may still wait in `early`. They are answered as outdated.
            self.refuse_early();
        }
        self.step_down();
    }

    /// Becomes a follower in the same term. A leader refuses its waiting reads, and reports the outcome of its waiting
    /// changes of the membership as unknown.
    fn step_down(&mut self) {
        match std::mem::replace(&mut self.state, State::Follower) {
            State::Leader(mut leadership) => {
                leadership.refuse_reads(&mut self.node);
                leadership.give_up_changes(&mut self.node);
                if self.node.leader == Some(self.node.id()) {
                    self.node.leader = None;
                }
                self.restart_election_timer();
            }
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => {}
        }
    }

    /// Draws a new random timeout each time, so that two nodes that have split the votes rarely do so again
    /// (Raft, 5.2).
    fn restart_election_timer(&mut self) {
        // The 0 is the time that votes still need to reach the disks, which only a candidate allows for.
        self.election_at = self.node.now.after_us(self.node.draw_election_timeout_us(0));
    }

    fn state_event(&self) -> Event {
        Event::State { role: self.role(), term: self.node.term, leader: self.node.leader }
    }

    /// Checks the invariants after each step. That is cheap, and a node that breaks one must stop before it does harm.
    fn check(&self) {
        self.node.check();
        match &self.state {
            State::Leader(leadership) => leadership.check(&self.node),
            State::Candidate(_) => {
                assert_eq!(self.node.voted_for, Some(self.node.id()), "a candidate did not vote for itself");
            }
            State::Follower | State::PreCandidate(_) => {}
        }
    }
}
