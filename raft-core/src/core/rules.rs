//! The rules that keep a cluster safe and live, each as one question that the algorithm asks.
//!
//! They stand in one place so that tests can break them one at a time: with the feature `bugs`, [`Rules`] may carry a
//! [`Bug`], and the rule that this bug breaks gives a wrong answer. Without the feature there is no bug to carry, and
//! every rule is exactly what its documentation says.

use std::borrow::Cow;

use super::bugs::Bug;
use super::io::{Position, Reply};
use super::log::Log;
use crate::services::raft::{AppendEntriesArgs, Index, Membership, NodeId, Round, SnapshotMeta, Term};

/// The rules that a node goes by.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rules {
    #[cfg(feature = "bugs")]
    bug: Option<Bug>,
}

/// The bug that a node runs with, if any.
impl Rules {
    #[cfg(feature = "bugs")]
    /// The rules with one of them broken.
    pub(super) const fn with_bug(bug: Option<Bug>) -> Self {
        Self { bug }
    }

    #[cfg(feature = "bugs")]
    fn has(self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    #[cfg(not(feature = "bugs"))]
    const fn has(self, _: Bug) -> bool {
        false
    }

    /// Whether the node stops when it finds a broken invariant. With a bug it goes on, so that a test has to find the
    /// damage from outside.
    pub(super) const fn enforce_invariants(self) -> bool {
        #[cfg(feature = "bugs")]
        return self.bug.is_none();
        #[cfg(not(feature = "bugs"))]
        true
    }
}

/// Elections (Raft, 5.2 and 5.4.1; dissertation, 4.2.3 and 9.6).
impl Rules {
    /// A node has one vote in a term, or two candidates could each have a majority. It may give the same vote again,
    /// since the first reply may be lost.
    pub(super) fn may_vote_for(self, voted_for: Option<NodeId>, candidate: NodeId) -> bool {
        voted_for.is_none_or(|voted_for| voted_for == candidate) || self.has(Bug::VoteTwice)
    }

    /// The vote with which a node enters a new term: none.
    pub(super) fn vote_in_new_term(self, vote_before: Option<NodeId>) -> Option<NodeId> {
        if self.has(Bug::KeepVoteInNewTerm) { vote_before } else { None }
    }

    /// What is written to the disk as the vote. A node that forgot its vote in a crash could vote again in the same
    /// term.
    pub(super) fn vote_to_persist(self, voted_for: Option<NodeId>) -> Option<NodeId> {
        if self.has(Bug::ForgetVote) { None } else { voted_for }
    }

    /// Whether a candidate's log is at least as up to date as one's own: the later last term wins, and in the same term
    /// the longer log. Every majority contains a node with all committed entries, and that node refuses a candidate
    /// that lacks one.
    pub(super) fn is_up_to_date(self, candidate: (Term, Index), own: (Term, Index)) -> bool {
        if self.has(Bug::CompareLogsByLength) {
            return candidate.1 >= own.1;
        }
        if self.has(Bug::CompareLogsByTerm) {
            return candidate.0 >= own.0;
        }
        candidate >= own
    }

    /// Whether a leader that is alive is protected: nodes refuse to vote against it, and ask for pre-votes before they
    /// raise the term. Without that, a node that returns from a partition would depose a healthy leader.
    pub(super) fn protect_live_leader(self) -> bool {
        !self.has(Bug::NoStickiness)
    }

    /// Whether a request for a vote restarts the election timer. Only a vote that is granted does: otherwise a
    /// candidate that cannot win would keep all others from trying.
    pub(super) fn any_vote_request_restarts_timer(self) -> bool {
        self.has(Bug::RestartTimerOnAnyVoteRequest)
    }

    /// A node campaigns if it is electable, and not merely because the newest membership names it: that one may be an
    /// uncommitted or long outdated entry.
    pub(super) fn may_campaign(self, is_electable: bool, is_named: bool) -> bool {
        if self.has(Bug::CampaignOnUncommittedMembership) { is_named } else { is_electable }
    }
}

/// What must be on the disk first.
impl Rules {
    /// The position that a reply waits for: that of the newest term and vote, both of which the reply may reveal.
    pub(super) fn position_before_reply(self, reply: &Reply, vote_position: Position) -> Position {
        let is_early = self.has(Bug::AnswerVoteBeforeDurable) && matches!(reply, Reply::Vote(_));
        if is_early { 0 } else { vote_position }
    }

    /// The position that a reply about the log waits for: that of everything so far. The leader counts what is
    /// acknowledged, so a crash must not take it back.
    pub(super) fn position_before_log_reply(self, newest_position: Position) -> Position {
        if self.has(Bug::AnswerAppendBeforeDurable) { 0 } else { newest_position }
    }

    /// The index that the immediate reply to a heartbeat acknowledges: at most the last durable entry.
    pub(super) fn acknowledged_by_heartbeat(self, log: &Log, vouched_for: Index) -> Index {
        if self.has(Bug::AnswerHeartbeatBeforeDurable) {
            return vouched_for;
        }
        vouched_for.min(log.durable_index())
    }

    /// Whether the reply to a piece of a snapshot waits for the disk.
    pub(super) fn write_snapshot_before_reply(self) -> bool {
        !self.has(Bug::AnswerInstallBeforeDurable)
    }

    /// How far a leader counts its own log: as far as its own disk has it, like that of any other node.
    pub(super) fn own_match(self, log: &Log) -> Index {
        if self.has(Bug::CountSelfBeforeDurable) { log.last_index() } else { log.durable_index() }
    }
}

/// Replication (Raft, 5.3).
impl Rules {
    /// Whether a log contains the entry before those of a message. By induction the logs are then equal up to there.
    pub(super) fn contains_previous(self, log: &Log, args: &AppendEntriesArgs) -> bool {
        let term = log.term_at(args.prev_index);
        let is_unchecked =
            self.has(Bug::SkipPrevTermCheck) || self.has(Bug::HeartbeatSkipsPrevCheck) && args.entries.is_empty();
        term == Some(args.prev_term) || is_unchecked && term.is_some()
    }

    /// From where a follower replaces its log with what a message brings: from the first entry that it does not have.
    /// If there is none, the log stays as it is. A message that comes late and is shorter than the log must not remove
    /// entries that were acknowledged since.
    pub(super) fn replace_from(self, log: &Log, prev_index: Index, first_new: Option<Index>) -> Option<Index> {
        if first_new.is_none() && self.has(Bug::TruncateWithoutConflict) {
            return Some(log.last_index().min(prev_index + 1));
        }
        first_new
    }

    /// How far a follower may commit after a message: to the last entry that this message vouches for. What comes
    /// after it may be from an earlier leader.
    pub(super) fn committable(self, log: &Log, vouched_for: Index) -> Index {
        if self.has(Bug::CommitByLastIndex) { log.last_index() } else { vouched_for }
    }

    /// How far a follower's log matches the leader's: as far as its reply says, not up to the next entry to send.
    pub(super) fn matched(self, acknowledged: Index, next: Index) -> Index {
        if self.has(Bug::MatchFromNext) { next - 1 } else { acknowledged }
    }

    /// Whether a reply of an earlier term is ignored. Another leader may have overwritten the node's entries since.
    pub(super) fn ignore_reply(self, reply_term: Term, own_term: Term) -> bool {
        reply_term < own_term && !self.has(Bug::BelieveOldReplies)
    }

    /// Whether a message that got no answer is repeated at once, rather than with the next heartbeat.
    pub(super) fn repeat_failed_messages(self) -> bool {
        !self.has(Bug::NoRetry)
    }
}

/// Commits and reads (Raft, 5.4.2 and 8; dissertation, 6.2 and 6.4).
impl Rules {
    /// Whether an entry is committed once a majority has it. Only entries of the leader's own term are: an older
    /// one on a majority can still be overwritten (figure 8). It is committed together with the first newer one.
    pub(super) fn commits_by_counting(self, entry_term: Option<Term>, leader_term: Term) -> bool {
        entry_term == Some(leader_term) || self.has(Bug::CommitOldTermByCounting)
    }

    /// Whether a new leader appends a blank entry: if it does not know whether all entries of its log are committed.
    /// Those of earlier terms cannot be committed by themselves, and clients may wait for them.
    pub(super) fn needs_blank_entry(self, log: &Log, commit: Index) -> bool {
        log.last_index() > commit && !self.has(Bug::NoBlankEntry)
    }

    /// Whether a leader knows everything that earlier leaders have committed, which a read must see.
    pub(super) fn knows_all_committed(self, commit: Index, known_from: Index) -> bool {
        commit >= known_from || self.has(Bug::ReadBeforeOwnCommit)
    }

    /// The newest round by which a node has confirmed a leader: the newest one that it has answered.
    pub(super) fn confirming_round(self, answered: Round) -> Round {
        if self.has(Bug::ReadWithoutQuorum) { Round::MAX } else { answered }
    }

    /// The round before which all reads are confirmed: `answered`, the newest one that a majority has answered.
    pub(super) fn confirmed_before(self, answered: Round) -> Round {
        let excess = if self.has(Bug::ReadConfirmedByOldRound) { 3 } else { 0 };
        answered.saturating_add(excess)
    }

    /// Whether a leader that does not reach a majority steps down, so that its clients look for another one.
    pub(super) fn step_down_without_quorum(self) -> bool {
        !self.has(Bug::NoCheckQuorum)
    }
}

/// Snapshots (Raft, 7).
impl Rules {
    /// Whether a received snapshot contains nothing new. A state must never be replaced by an older one.
    pub(super) fn is_outdated(self, snapshot: &SnapshotMeta, commit: Index) -> bool {
        snapshot.last_index <= commit && !self.has(Bug::InstallOldSnapshot)
    }

    /// Whether a piece belongs to an older snapshot than the one that is being received, and so comes late.
    pub(super) fn is_late_piece(self, receiving: &SnapshotMeta, piece_of: &SnapshotMeta) -> bool {
        receiving.last_index > piece_of.last_index && !self.has(Bug::LatePieceRestarts)
    }

    /// Whether the entries after an installed snapshot stay: only if the log contains the snapshot's last entry. If it
    /// does not, they follow another history.
    pub(super) fn keep_entries_after(self, log: &Log, snapshot: &SnapshotMeta) -> bool {
        if self.has(Bug::DropSuffixOnInstall) {
            return false;
        }
        if self.has(Bug::KeepSuffixOnInstall) {
            return log.last_index() > snapshot.last_index;
        }
        log.term_at(snapshot.last_index) == Some(snapshot.last_term)
    }

    /// The last entry that a snapshot of this node's state may cover: the last one on its own disk. After a crash, a
    /// snapshot that is ahead of the disk would be of a later term than the node.
    pub(super) fn last_in_snapshot(self, log: &Log) -> Index {
        if self.has(Bug::SnapshotAheadOfDisk) { Index::MAX } else { log.durable_index() }
    }

    /// The index whose membership a snapshot names: that of its last entry. A later membership may never be committed.
    pub(super) fn membership_in_snapshot(self, last_index: Index) -> Index {
        if self.has(Bug::SnapshotWithNewestMembership) { Index::MAX } else { last_index }
    }
}

/// Changes of the membership (Raft, 6; dissertation, 4).
impl Rules {
    /// The membership whose majorities decide: the newest one in the log, committed or not. `committed` is the newest
    /// one that is known to be committed.
    pub(super) fn deciding<'a>(
        self,
        newest: &'a Membership,
        committed: impl FnOnce() -> Option<&'a Membership>,
    ) -> Cow<'a, Membership> {
        if self.has(Bug::UseCommittedMembership) {
            return Cow::Borrowed(committed().unwrap_or(newest));
        }
        if self.has(Bug::LearnersCount) {
            let voters = newest.voters.iter().chain(&newest.learners).copied().collect();
            return Cow::Owned(Membership { voters, ..newest.clone() });
        }
        if self.has(Bug::CountOnlyNewMajority) {
            return Cow::Owned(Membership { outgoing: Vec::new(), ..newest.clone() });
        }
        Cow::Borrowed(newest)
    }

    /// Whether a membership is reverted when its entry is removed from the log.
    pub(super) fn truncation_undoes_membership(self) -> bool {
        !self.has(Bug::ForgetMembershipOnTruncate)
    }

    /// Whether a leader may begin a change: once an entry of its own term is committed. Until then, a change by an
    /// earlier leader may still be decided, and its majorities need not overlap with the new ones (Ongaro's note of
    /// 2015 on single-server changes).
    pub(super) fn may_begin_change(self, committed_term: Option<Term>, leader_term: Term) -> bool {
        committed_term == Some(leader_term) || self.has(Bug::ChangeWithoutOwnTerm)
    }

    /// Whether changes are made one at a time.
    pub(super) fn one_change_at_a_time(self) -> bool {
        !self.has(Bug::SecondChangeDuringFirst)
    }

    /// Whether a leader may act on the newest membership: once that is committed.
    pub(super) fn may_settle(self, membership: &Membership, index: Index, commit: Index) -> bool {
        index <= commit || membership.is_joint() && self.has(Bug::LeaveJointBeforeCommit)
    }

    /// Whether a committed joint configuration is left.
    pub(super) fn leave_joint(self) -> bool {
        !self.has(Bug::NeverLeaveJoint)
    }

    /// Whether a leader that the committed membership does not name as a voter stops leading.
    pub(super) fn removed_leader_leaves(self) -> bool {
        !self.has(Bug::RemovedLeaderStays)
    }

    /// Whether a voter that returns with an empty directory stops voting until it has caught up. It has forgotten its
    /// votes and its entries, which others may count on.
    pub(super) fn rejoin_as_learner(self) -> bool {
        !self.has(Bug::RejoinKeepsVoter)
    }

    /// Whether messages between different clusters are refused.
    pub(super) fn separate_clusters(self) -> bool {
        !self.has(Bug::AcceptOtherCluster)
    }

    /// Whether messages from or to another incarnation of a node are refused.
    pub(super) fn separate_incarnations(self) -> bool {
        !self.has(Bug::AcceptOtherIncarnation)
    }
}
