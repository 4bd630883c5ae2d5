//! What a leader is: when it sends, when it serves reads, when it hands over, and when it must stop leading.
//!
//! `commit`, `replication`, `snapshot` and `reconfigure` add what it does about entries, snapshots and the membership.
//!
//! A leader sends something to every other node at least once in each heartbeat interval. These messages keep
//! the others from campaigning, they carry whatever is missing, and the replies show that the leader still
//! has a majority. A single counter, the *round*, numbers all messages of a term, so that each reply
//! identifies the message that it answers.

use std::collections::BTreeMap;

use super::io::{ClientRefusal, ReadResult, Request, Time, Token};
use super::node::Node;
use super::progress::{Moment, Progress};
use super::read_queue::ReadQueue;
use super::reconfiguration::Reconfiguration;
use super::transfer::Transfer;
use super::{Core, State};
use crate::services::raft::{Entry, Index, NodeId, Payload, Round, TimeoutNowArgs};

/// What a leader knows beyond what every node does.
///
/// Invariants:
/// - `progress` contains exactly the other nodes that receive the log.
/// - `round` is the newest one sent, and none is sent twice.
/// - `uncommitted_bytes` is the size of the entries in memory after the commit index.
#[derive(Clone, Debug)]
pub(super) struct Leadership {
    /// What this leader knows about each other node (Raft, figure 2, `nextIndex` and `matchIndex`).
    pub(super) progress: BTreeMap<NodeId, Progress>,
    /// The number of the newest message.
    pub(super) round: Round,
    pub(super) reads: ReadQueue,
    pub(super) transfer: Option<Transfer>,
    pub(super) reconfiguration: Reconfiguration,
    /// When to check next whether a majority still answers.
    quorum_check_at: Time,
    /// Limits how much memory clients can take while nothing is committed.
    pub(super) uncommitted_bytes: usize,
    /// Once the commit index is this high, everything that earlier leaders have committed is known.
    known_from: Index,
}

/// Whether a leader still reaches a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quorum {
    Held,
    Lost,
}

impl Leadership {
    /// Begins to lead after a won election. Appends a blank entry if some entries are not known to be committed, sends
    /// the first heartbeats, and continues any change of the membership.
    pub(super) fn begin(node: &mut Node) -> Self {
        // `known_from` starts at the commit index for a leader whose log ends there: it has every committed
        // entry, and nothing after them, so it knows what is committed.
        let mut leadership = Self {
            progress: BTreeMap::new(),
            round: 0,
            reads: ReadQueue::default(),
            transfer: None,
            reconfiguration: Reconfiguration::default(),
            quorum_check_at: node.now.after_us(quorum_timeout_us(node)),
            uncommitted_bytes: 0,
            known_from: node.commit,
        };
        // Fills `progress` with the nodes that receive the log.
        leadership.follow_membership(node);
        if node.rules().needs_blank_entry(&node.log, node.commit) {
            node.append(vec![Entry { term: node.term, payload: Payload::Blank }]);
            leadership.known_from = node.log.last_index();
        }
        // Entries of earlier leaders count, too: they take memory until they are committed.
        leadership.uncommitted_bytes = node.log.bytes(node.commit, node.log.last_index());
        // The first heartbeat comes at once, so that nobody else campaigns (Raft, 5.2).
        leadership.broadcast_heartbeat(node);
        leadership.begin_reconfiguration(node);
        leadership
    }

    /// The earliest of all deadlines: the host has only one timer for a core.
    pub(super) fn next_deadline(&self) -> Time {
        let messages = self.progress.values().map(Progress::deadline);
        let transfer = self.transfer.as_ref().map(Transfer::ends_at);
        messages.chain(transfer).fold(self.quorum_check_at, Time::min)
    }

    /// Does whatever is due: checks the quorum, ends a transfer that takes too long, sends heartbeats, and continues a
    /// change of the membership. After `Quorum::Lost`, the caller must step down.
    pub(super) fn on_timeout(&mut self, node: &mut Node) -> Quorum {
        if self.quorum_check_at <= node.now {
            self.quorum_check_at = node.now.after_us(node.config.heartbeat_us());
            if !self.has_quorum(node) && node.rules().step_down_without_quorum() {
                return Quorum::Lost;
            }
        }
        // A transfer that takes too long ends, so that clients are served again.
        self.transfer.take_if(|transfer| transfer.ends_at() <= node.now);
        let ids: Vec<_> = self.progress.keys().copied().collect();
        for id in ids {
            // `on_tick` says whether a message to this node is due. Each node has its own schedule, because distant
            // nodes need fewer heartbeats.
            if self.progress_mut(id).on_tick(node.now) {
                self.heartbeat(node, id);
            }
        }
        self.settle(node);
        Quorum::Held
    }

    /// Whether a majority has answered recently. A leader that reaches none cannot commit anything, and clients that
    /// reach it are better off looking for another one (Raft dissertation, 6.2).
    fn has_quorum(&self, node: &Node) -> bool {
        let timeout_us = quorum_timeout_us(node);
        // When each node will count as unreachable. The quorum holds while that is in the future for a majority.
        let unreachable_at = |id| {
            if id == node.id() {
                return Time::NEVER.0;
            }
            self.progress.get(&id).map_or(0, |progress| progress.unreachable_at(timeout_us).0)
        };
        Time(node.quorum_value(unreachable_at)) > node.now
    }

    /// A stalled follower counts toward the quorum of a leader for as long as one that has just answered.
    pub(super) fn excuse_stalled(&mut self, node: &Node, from: NodeId) {
        if let Some(progress) = self.progress.get_mut(&from) {
            progress.excuse_until(node.now.after_us(quorum_timeout_us(node)));
        }
    }

    /// Whether a node has answered this leader recently.
    pub(super) fn is_active(&self, node: &Node, id: NodeId) -> bool {
        self.progress.get(&id).is_some_and(|progress| progress.is_active(quorum_timeout_us(node), node.now))
    }

    pub(super) fn progress_mut(&mut self, node: NodeId) -> &mut Progress {
        self.progress.get_mut(&node).expect("only nodes that receive the log are sent anything")
    }

    /// This point in the leadership.
    pub(super) fn moment(&self, node: &Node) -> Moment {
        Moment { now: node.now, round: self.round }
    }

    /// Checks the invariants of a leader.
    pub(super) fn check(&self, node: &Node) {
        assert_eq!(node.leader, Some(node.id()), "a leader follows another node");
        for progress in self.progress.values() {
            progress.check(self.round);
        }
        if node.rules().enforce_invariants() {
            assert!(
                node.log.last_index() > node.commit || self.uncommitted_bytes == 0,
                "committed entries count as uncommitted"
            );
            self.check_reconfiguration(node);
        }
    }
}

/// Reads (Raft dissertation, 6.4); see [`ReadQueue`].
impl Leadership {
    /// A client wants to read. The read is served once a majority has confirmed this leader, which may be at
    /// once for a leader that is a majority by itself.
    pub(super) fn read(&mut self, node: &mut Node, token: Token) {
        if self.reads.len() >= node.config.reads_max {
            node.effects.reads.push((token, ReadResult::Refused(ClientRefusal::TooMuch)));
            return;
        }
        // The round is that of the newest message so far. Only replies to later ones prove that this node
        // still led when the read was requested.
        self.reads.push(token, self.round);
        self.confirm_leadership(node);
        self.release_reads(node);
    }

    /// Asks the others to confirm this leader, if a read needs that.
    fn confirm_leadership(&mut self, node: &mut Node) {
        if self.reads.begin_confirmation(self.round) {
            self.broadcast_heartbeat(node);
        }
    }

    /// Serves the reads that were requested before a message that a majority has answered. Sends another round of
    /// heartbeats if later reads need one.
    pub(super) fn release_reads(&mut self, node: &mut Node) {
        if self.reads.is_idle() {
            return;
        }
        let rules = node.rules();
        let answered = |id| {
            // The leader confirms every round itself.
            let answered =
                if id == node.id() { Round::MAX } else { self.progress.get(&id).map_or(0, Progress::answered) };
            rules.confirming_round(answered)
        };
        // The newest round that a majority has answered. The two rules change their argument only with a seeded bug.
        let confirmed = rules.confirmed_before(node.quorum_value(answered));
        // A new leader may not know yet what its predecessors have committed, and a read must see all of it.
        if rules.knows_all_committed(node.commit, self.known_from) {
            while let Some(token) = self.reads.pop_before(confirmed) {
                node.effects.reads.push((token, ReadResult::Ready(node.commit)));
            }
        }
        // True if a read came too late for the confirmed round, and so needs another one.
        if self.reads.on_confirmed(confirmed) {
            self.confirm_leadership(node);
        }
    }

    /// Refuses all reads that wait, because this node no longer leads.
    pub(super) fn refuse_reads(&mut self, node: &mut Node) {
        let leader = node.leader.filter(|leader| *leader != node.id());
        for token in self.reads.take_all() {
            node.effects.reads.push((token, ReadResult::Refused(ClientRefusal::NotLeader(leader))));
        }
    }
}

/// Handing over; see [`Transfer`].
impl Leadership {
    /// Begins to hand over: to this node, or to the one with the longest matching log among those that answered
    /// recently. Does nothing if there is no such node, or `to` is not a voter that answered recently.
    pub(super) fn begin_transfer(&mut self, node: &mut Node, to: Option<NodeId>) {
        let timeout_us = node.election_timeout_us();
        let can_lead = |id: &NodeId| {
            let is_reachable = |progress: &Progress| progress.has_answered_within(timeout_us, node.now);
            node.membership().voters.contains(id) && self.progress.get(id).is_some_and(is_reachable)
        };
        // The longest matching log needs the fewest entries before the transfer, during which clients wait.
        let chosen = match to {
            Some(id) => Some(id).filter(can_lead),
            None => self.progress.keys().copied().filter(can_lead).max_by_key(|id| self.progress[id].matched()),
        };
        let Some(to) = chosen else { return };
        self.transfer = Some(Transfer::new(to, node.now.after_us(timeout_us)));
        self.maybe_send_append(node, to);
        self.continue_transfer(node, to);
    }

    /// A node has more of the log. A successor that has all of it is asked to campaign.
    pub(super) fn continue_transfer(&mut self, node: &mut Node, with: NodeId) {
        let has_all = self.progress.get(&with).is_some_and(|progress| progress.matched() == node.log.last_index());
        if !has_all {
            return;
        }
        let Some(transfer) = &mut self.transfer else { return };
        // True only if `with` is the successor, and has not been asked yet.
        if transfer.on_complete_log(with) {
            node.request(with, Request::TimeoutNow(TimeoutNowArgs { term: node.term }));
        }
    }

    /// The successor has not answered the request to campaign. Repeats the request, at most `retries_max` times.
    pub(super) fn on_transfer_failed(&mut self, node: &mut Node, to: NodeId) {
        let Some(transfer) = &mut self.transfer else { return };
        if transfer.on_failed(to, node.config.retries_max) {
            node.request(to, Request::TimeoutNow(TimeoutNowArgs { term: node.term }));
        }
    }
}

/// How long a leader continues without a majority: at least as long as its followers may take to notice its absence.
pub(super) fn quorum_timeout_us(node: &Node) -> u64 {
    2 * node.election_timeout_us()
}

impl Core {
    pub(super) fn on_read(&mut self, token: Token) {
        match &mut self.state {
            State::Leader(leadership) => leadership.read(&mut self.node, token),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => {
                let refused = ReadResult::Refused(ClientRefusal::NotLeader(self.node.leader));
                self.node.effects.reads.push((token, refused));
            }
        }
    }

    pub(super) fn on_transfer(&mut self, to: Option<NodeId>) {
        match &mut self.state {
            State::Leader(leadership) => leadership.begin_transfer(&mut self.node, to),
            // There is nothing to hand over.
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => {}
        }
    }
}
