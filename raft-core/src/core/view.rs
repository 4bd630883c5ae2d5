//! What a host may ask a core between two steps. Nothing here changes anything.
//!
//! The host must not depend on the fields of a core, which change with the algorithm. Tests and the simulator
//! use the same functions as the driver, so they see nothing that a real host does not see.

use std::time::Duration;

use super::config::RaftConfig;
use super::io::{EntrySpan, RaftRole, Request, Time};
use super::leader::quorum_timeout_us;
use super::{Committed, Core, State};
use crate::services::raft::{Entry, Index, Member, Membership, NodeId, SnapshotMeta, Term};

impl Core {
    /// What the state machine needs next after the entry `after`: committed entries of about `bytes_max` bytes, or a
    /// snapshot if they are compacted. `None` if nothing more is committed, if that snapshot is not on the disk yet, or
    /// if the next entry is [evicted](Self::evicted).
    pub fn committed(&self, after: Index, bytes_max: usize) -> Option<Committed> {
        if after < self.node.log.base_index() {
            // The state machine reads the snapshot from the disk.
            if !self.node.snapshot_is_durable() {
                return None;
            }
            return self.node.snapshot.clone().map(Committed::Snapshot);
        }
        let count = usize::try_from(self.node.commit.saturating_sub(after)).unwrap_or(usize::MAX);
        let entries = self.node.log.slice(after + 1, count, bytes_max);
        if entries.is_empty() {
            return None;
        }
        Some(Committed::Entries { first: after + 1, entries })
    }

    /// Describes a snapshot of the state after the entry at `index`. `None` if that entry is compacted, not committed,
    /// or not yet on this node's disk.
    pub fn snapshot_meta(&self, index: Index) -> Option<SnapshotMeta> {
        let rules = self.node.rules();
        // `last_in_snapshot` is the last entry on this node's disk.
        let is_safe = index > 0 && index <= self.node.commit.min(rules.last_in_snapshot(&self.node.log));
        if !is_safe {
            return None;
        }
        let last_term = self.node.log.term_at(index)?;
        let membership = Box::new(self.node.membership_at(rules.membership_in_snapshot(index)).clone());
        Some(SnapshotMeta { last_index: index, last_term, membership })
    }

    /// Describes the state after the entry at `index`, which this node has applied in an earlier run. So that entry is
    /// committed, although no leader may have said so since. `None` if it is compacted.
    #[doc(hidden)]
    pub fn applied_meta(&self, index: Index) -> Option<SnapshotMeta> {
        let last_term = self.node.log.term_at(index)?;
        Some(SnapshotMeta {
            last_index: index,
            last_term,
            membership: Box::new(self.node.membership_at(index).clone()),
        })
    }

    /// The settings.
    pub fn config(&self) -> &RaftConfig {
        &self.node.config
    }

    /// How long after its last answer a node still counts as alive.
    pub fn alive_for(&self) -> Duration {
        Duration::from_micros(quorum_timeout_us(&self.node))
    }

    /// This node.
    pub fn id(&self) -> NodeId {
        self.node.id()
    }

    /// The other nodes of the cluster.
    pub fn others(&self) -> Vec<NodeId> {
        self.node.others()
    }

    /// The node's role.
    pub fn role(&self) -> RaftRole {
        match &self.state {
            State::Follower => RaftRole::Follower,
            State::PreCandidate(_) => RaftRole::PreCandidate,
            State::Candidate(_) => RaftRole::Candidate,
            State::Leader(_) => RaftRole::Leader,
        }
    }

    /// The node's term.
    pub fn term(&self) -> Term {
        self.node.term
    }

    /// Whether the disk has that term. Until then a crash may undo it, so the host must not reveal it.
    pub fn term_is_durable(&self) -> bool {
        self.node.vote_is_durable()
    }

    /// The candidate that has the node's vote in its term.
    pub fn voted_for(&self) -> Option<NodeId> {
        self.node.voted_for
    }

    /// The leader of this term, if it is known.
    pub fn leader(&self) -> Option<NodeId> {
        self.node.leader
    }

    /// The last entry that is known to be committed.
    pub fn commit_index(&self) -> Index {
        self.node.commit
    }

    /// The index of the last entry.
    pub fn last_index(&self) -> Index {
        self.node.log.last_index()
    }

    /// The last entry that this node's disk has confirmed.
    pub fn durable_index(&self) -> Index {
        self.node.log.durable_index()
    }

    /// Whether this node leads, and its own disk cannot commit anything before a follower has answered. Its host may
    /// then put off [`Input::Durable`](super::Input::Durable) until the next message or deadline, and save a wake-up.
    pub fn awaits_followers(&self) -> bool {
        let State::Leader(leadership) = &self.state else { return false };
        let commit = self.node.commit;
        let last = self.node.log.last_index();
        // Even if this node's disk had the whole log, a majority would have nothing beyond the commit index.
        commit < last && leadership.quorum_match(&self.node, last) <= commit
    }

    /// The index before the first entry: that of the last compacted one.
    pub fn base_index(&self) -> Index {
        self.node.log.base_index()
    }

    /// The term of the entry at `index`, if the log contains it or it is the last compacted one.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.node.log.term_at(index)
    }

    /// What to read from the disk if the entry at `index` is in the log and not in memory: it, and the durable entries
    /// of its term after it. They need not be committed.
    pub fn evicted(&self, index: Index) -> Option<EntrySpan> {
        self.node.log.evicted(index)
    }

    /// The entry at `index`, if the log contains it and has not evicted it.
    pub fn entry(&self, index: Index) -> Option<&Entry> {
        self.node.log.get(index)
    }

    /// The newest snapshot.
    pub fn snapshot(&self) -> Option<&SnapshotMeta> {
        self.node.snapshot.as_ref()
    }

    /// The newest membership in the log, committed or not.
    pub fn membership(&self) -> &Membership {
        self.node.membership()
    }

    /// The index of the entry with that membership; 0 for the one that a node starts with.
    pub fn membership_index(&self) -> Index {
        self.node.membership_index()
    }

    /// The newest membership that is known to be committed, and its index.
    pub fn committed_membership(&self) -> (Index, &Membership) {
        let (index, membership) = self.node.committed_memberships().last().expect("the first one is committed");
        (*index, membership)
    }

    /// Whether the newest membership names this node as a voter, and not another incarnation of it.
    pub fn is_voter(&self) -> bool {
        self.node.is_voter()
    }

    /// Whether this node, and not another incarnation of it, is a member: both in the newest membership and in the
    /// newest one that is known to be committed. The next leader may lack an uncommitted one, and then the node has to
    /// ask to be added again.
    pub fn is_member(&self) -> bool {
        let (_, committed) = self.committed_membership();
        self.node.is_named_by(self.membership()) && self.node.is_named_by(committed)
    }

    /// Whether this node may campaign: as a voter, and one that a committed membership names.
    pub fn may_campaign(&self) -> bool {
        self.node.may_campaign()
    }

    /// For a leader: the voters that have lost data and are not demoted to learners yet.
    pub fn lost_data(&self) -> Vec<NodeId> {
        match &self.state {
            State::Leader(leadership) => leadership.reconfiguration.lost.iter().copied().collect(),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => Vec::new(),
        }
    }

    /// The members that the newest membership has removed.
    pub fn leaving_members(&self) -> Vec<Member> {
        let Some(before) = self.node.membership_before() else { return Vec::new() };
        before.members.iter().filter(|member| !self.membership().has(member.id)).cloned().collect()
    }

    /// The other nodes that may be sent messages: the members, and those that are leaving.
    pub fn peers(&self) -> Vec<NodeId> {
        let mut peers = self.node.membership().nodes();
        if let Some(before) = self.node.membership_before() {
            peers.extend(before.nodes());
        }
        peers.sort_unstable();
        peers.dedup();
        peers.retain(|node| *node != self.id());
        peers
    }

    /// Whether the node has neither entries nor a snapshot.
    pub fn log_is_empty(&self) -> bool {
        self.node.log.last_index() == 0
    }

    /// For a leader: the last entry that another node is known to share, and when that node last answered.
    pub fn progress(&self, node: NodeId) -> Option<(Index, Time)> {
        match &self.state {
            State::Leader(leadership) => {
                leadership.progress.get(&node).map(|progress| (progress.matched(), progress.answered_at()))
            }
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => None,
        }
    }

    /// For a leader: how long another node has been silent, in microseconds.
    pub fn silent_us(&self, node: NodeId) -> Option<u64> {
        let (_, answered_at) = self.progress(node)?;
        Some(self.node.now.0.saturating_sub(answered_at.0))
    }

    /// How long the host should wait for the reply to a request that it has just received, in microseconds. After that
    /// it reports [`Input::Failed`](super::Input::Failed).
    pub fn time_limit_us(&self, to: NodeId, request: &Request) -> u64 {
        // Only a leader's bulky messages queue up behind each other. 0 bytes would select the limit for small ones.
        let bytes = match &self.state {
            State::Leader(leadership) if request.is_bulk() => leadership.inflight_bytes(to).max(1),
            State::Leader(_) | State::Follower | State::PreCandidate(_) | State::Candidate(_) => 0,
        };
        self.node.links.get(to).time_limit_us(bytes)
    }

    /// The bytes in the next piece of a snapshot for this node: what the link carries in about half a second.
    pub fn piece_bytes(&self, to: NodeId) -> usize {
        self.node.piece_bytes(to)
    }

    /// The recent round trip to this node in microseconds, if it has ever answered.
    pub fn round_trip_us(&self, to: NodeId) -> Option<u64> {
        self.node.links.get(to).round_trip(self.node.now)
    }

    /// Whether this node is sending a snapshot, which the host must keep readable.
    pub fn sends_snapshot(&self) -> bool {
        match &self.state {
            State::Leader(leadership) => leadership.oldest_sent_snapshot().is_some(),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => false,
        }
    }
}
