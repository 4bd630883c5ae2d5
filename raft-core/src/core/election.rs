//! From follower to leader: pre-votes, votes, and when to refuse them (Raft, 5.2 and 5.4.1; dissertation, 4.2.3 and
//! 9.6).
//!
//! A node that hears of no leader for an election timeout asks for *pre-votes*: would the others vote for it?
//! Only with a majority of them does it start a new term. Otherwise each attempt of a node behind a broken
//! link would raise its term, and on its return that term would force a healthy leader to step down.
//!
//! Pre-votes alone do not protect a leader that a candidate cannot hear but others can. So nodes also refuse
//! to vote while they hear from their leader. The leader itself can lift this protection when it hands over.
//!
//! A vote is a promise that must survive a crash, so no reply leaves before the disk has it: see `node`.

use std::collections::{BTreeMap, BTreeSet};

use super::io::{RaftRole, Reply, Request, Sent, Token};
use super::leader::Leadership;
use super::{Core, State};
use crate::services::raft::{NodeId, Term, TimeoutNowArgs, TimeoutNowReply, VoteArgs, VoteReply};

/// The factor by which [`Core::hasten_election`] shortens the remaining wait.
const HASTE: u64 = 4;

/// What a candidate or pre-candidate knows.
#[derive(Clone, Debug, Default)]
pub(super) struct Campaign {
    /// The nodes that have granted their vote.
    votes: BTreeSet<NodeId>,
    /// How many requests have failed, by node.
    failures: BTreeMap<NodeId, u32>,
    /// Whether the leader has asked for the election, so that nodes vote although they have a leader.
    is_transfer: bool,
}

/// Campaigning.
impl Core {
    /// If the election timer has expired, restarts it and forgets the leader. Then tries to get elected, unless this
    /// node's last vote is still being written.
    pub(super) fn on_election_timeout(&mut self) {
        if self.node.now < self.next_deadline() {
            return;
        }
        self.restart_election_timer();
        // The timer runs even at a node that may not campaign. It may become a voter at any time, and its
        // timeout ends its belief in a leader that is gone.
        self.node.forget_leader();
        // No request would leave before the last vote is on the disk. If the disk is that slow, a new term would only
        // add another write to wait for.
        if self.node.vote_is_durable() {
            self.seek_leadership();
        }
    }

    /// Asks for votes or pre-votes, if this node may.
    pub(super) fn seek_leadership(&mut self) {
        if !self.node.may_campaign() {
            return;
        }
        // Only a seeded bug skips the pre-votes.
        if self.node.rules().protect_live_leader() {
            self.pre_campaign();
        } else {
            self.campaign(Campaign::default());
        }
    }

    /// Asks whether this node would win an election. A node that has merely lost its own links does not raise the term,
    /// and so deposes nobody when it returns (Raft dissertation, 9.6).
    fn pre_campaign(&mut self) {
        let votes = BTreeSet::from([self.node.id()]);
        self.state = State::PreCandidate(Campaign { votes, ..Campaign::default() });
        for to in self.node.others() {
            self.request_vote(to);
        }
        // A sole voter has its majority already.
        self.count_votes();
    }

    /// Starts the next term and asks for votes in it (Raft, 5.2).
    fn campaign(&mut self, campaign: Campaign) {
        let id = self.node.id();
        self.node.enter_term(self.node.term + 1);
        self.node.vote_for(id);
        // Forget the old leader: when it was heard, its partly received snapshot, and its appends that wait for
        // earlier ones.
        self.leader_heard_at = None;
        self.receiving = None;
        self.refuse_early();
        self.state = State::Candidate(campaign);
        self.restart_election_timer();
        // This node's own vote is not counted yet: it waits for the disk, like the requests to the others.
        self.node.hold_own_vote();
        for to in self.node.others() {
            self.request_vote(to);
        }
    }

    /// Asks a node for its vote, or for its pre-vote.
    fn request_vote(&mut self, to: NodeId) {
        if !self.node.membership().is_voter(to) {
            return;
        }
        let last_index = self.node.log.last_index();
        let last_term = self.node.log.last_term();
        let args = |term, transfer| VoteArgs { term, last_index, last_term, transfer };
        let request = match &self.state {
            State::PreCandidate(_) => Request::PreVote(args(self.node.term + 1, false)),
            State::Candidate(campaign) => Request::Vote(args(self.node.term, campaign.is_transfer)),
            State::Follower | State::Leader(_) => return,
        };
        self.node.request(to, request);
    }

    /// A request for a vote got no reply. It is repeated at once, a few times: if half of all messages are lost,
    /// waiting for the next election timeout would leave the cluster without a leader for long.
    pub(super) fn on_vote_failed(&mut self, to: NodeId, sent: Sent) {
        let (campaign, wanted) = match &mut self.state {
            State::PreCandidate(campaign) => (campaign, Sent::PreVote(self.node.term + 1)),
            State::Candidate(campaign) => (campaign, Sent::Vote(self.node.term)),
            State::Follower | State::Leader(_) => return,
        };
        let failures = campaign.failures.entry(to).or_default();
        // A request of an earlier attempt is not worth repeating.
        if sent == wanted && *failures < self.node.config.retries_max {
            *failures += 1;
            self.request_vote(to);
        }
    }

    /// A node has answered a pre-vote. The term in a granted one is the term that this node wants to start,
    /// which tells late replies to earlier attempts apart.
    pub(super) fn on_pre_vote_reply(&mut self, from: NodeId, reply: &VoteReply) {
        if let State::PreCandidate(campaign) = &mut self.state
            && reply.granted
            && reply.term == self.node.term + 1
        {
            campaign.votes.insert(from);
            self.count_votes();
        }
    }

    /// A node has answered a request for its vote. Replies of other terms never get here.
    pub(super) fn on_vote_reply(&mut self, from: NodeId, reply: &VoteReply) {
        if let State::Candidate(campaign) = &mut self.state
            && reply.granted
        {
            campaign.votes.insert(from);
            self.count_votes();
        }
    }

    /// Postpones the next election if less than a whole timeout is left. This node's newest vote has just become
    /// durable, so other nodes only learn of it now. The timeout counts from this point, however slow the disk is.
    pub(super) fn on_vote_durable(&mut self) {
        let is_candidate = self.role() == RaftRole::Candidate;
        // A candidate's voters have yet to write their votes, and its own write is the estimate of how long that takes.
        let write_us = if is_candidate { self.node.vote_took_us() } else { 0 };
        let enough_us = self.node.election_timeout_us() + write_us;
        if self.node.voted_for.is_some() && self.election_at < self.node.now.after_us(enough_us) {
            self.election_at = self.node.now.after_us(self.node.draw_election_timeout_us(write_us));
        }
    }

    /// A candidate's vote for itself is durable.
    pub(super) fn on_own_vote(&mut self, term: Term) {
        let id = self.node.id();
        if let State::Candidate(campaign) = &mut self.state
            && term == self.node.term
        {
            campaign.votes.insert(id);
            self.count_votes();
        }
    }

    /// Takes the next step if a majority agrees: from pre-candidate to candidate, or from candidate to
    /// leader.
    fn count_votes(&mut self) {
        // In a joint configuration this takes two majorities, one of the old and one of the new voters.
        let wins = |campaign: &Campaign| self.node.has_quorum(|node| campaign.votes.contains(&node));
        match &self.state {
            State::PreCandidate(campaign) if wins(campaign) => self.campaign(Campaign::default()),
            State::Candidate(campaign) if wins(campaign) => {
                self.node.leader = Some(self.node.id());
                self.state = State::Leader(Box::new(Leadership::begin(&mut self.node)));
            }
            State::Follower | State::PreCandidate(_) | State::Candidate(_) | State::Leader(_) => {}
        }
    }

    /// The leader asks this node to take over (Raft dissertation, 3.10).
    pub(super) fn on_timeout_now(&mut self, from: NodeId, token: Token, args: &TimeoutNowArgs) {
        let is_from_leader = args.term == self.node.term && self.node.leader == Some(from);
        let campaigns = is_from_leader && self.node.may_campaign();
        if campaigns {
            // The leader itself wants the election, so there is nothing to find out by pre-votes.
            self.campaign(Campaign { is_transfer: true, ..Campaign::default() });
        }
        let reply = TimeoutNowReply { term: self.node.term, campaigns };
        self.node.reply(token, Reply::TimeoutNow(reply));
    }
}

/// Voting.
impl Core {
    /// Another node asks whether it would get this node's vote (Raft dissertation, 9.6). The answer binds
    /// this node to nothing.
    pub(super) fn on_pre_vote(&mut self, token: Token, args: &VoteArgs) {
        // Does nothing, except with a seeded bug.
        self.note_vote_request();
        // A pre-vote promises nothing: it changes neither term nor vote, and a node may grant it to several
        // candidates.
        let needs_leader = args.term > self.node.term && !self.has_live_leader();
        let granted = needs_leader && self.is_up_to_date(args);
        if needs_leader && !granted {
            self.hasten_election();
        }
        // A grant names the requested term, so that the sender can tell which of its attempts it is for.
        let term = if granted { args.term } else { self.node.term };
        self.node.reply(token, Reply::PreVote(VoteReply { term, granted }));
    }

    /// Another node misses the leader too, but its log is too short to win this node's vote. That is common, because a
    /// leader sends to a quorum first. So this node campaigns sooner. It keeps a part of its random wait, since others
    /// may have been asked at the same moment.
    fn hasten_election(&mut self) {
        // Only the first campaign after a leader's failure is hastened. Later ones need all their randomness, and a
        // node that has voted must give its candidate time to win.
        if self.node.leader.is_some() && self.leader_heard_at.is_some() {
            // Gives up on the leader, so that further pre-votes do not shorten the wait again.
            self.leader_heard_at = None;
            let left_us = self.election_at.0.saturating_sub(self.node.now.0);
            self.election_at = self.election_at.min(self.node.now.after_us(left_us / HASTE));
        }
    }

    /// A candidate asks for this node's vote (Raft, figure 2, `RequestVote`).
    pub(super) fn on_vote(&mut self, from: NodeId, token: Token, args: &VoteArgs) {
        // Does nothing, except with a seeded bug.
        self.note_vote_request();
        // A node that still hears from its leader does not even enter the candidate's term, since that would depose the
        // leader. The exception is a `transfer`, in which the leader itself has asked for this election.
        let disturbs = self.has_live_leader() && !args.transfer;
        if args.term > self.node.term && !disturbs {
            // The term comes first. The log decides only about the vote in it.
            self.follow(args.term);
        }
        let is_free = self.node.rules().may_vote_for(self.node.voted_for, from);
        // The checks of figure 2: the term is current, no other candidate has the vote, and the log is up to date. In
        // addition a leader always refuses, because it has voted for itself in this term.
        let granted = args.term == self.node.term && is_free && !self.leads() && self.is_up_to_date(args);
        if granted {
            if self.node.voted_for != Some(from) {
                self.node.vote_for(from);
            }
            // A voter gives its candidate time to win. A node that refuses does not wait for it.
            self.restart_election_timer();
        }
        self.node.reply(token, Reply::Vote(VoteReply { term: self.node.term, granted }));
    }

    /// The hook of a seeded bug. A request for a vote must not restart the timer by itself, or a candidate that cannot
    /// win would keep the others from campaigning.
    fn note_vote_request(&mut self) {
        if self.node.rules().any_vote_request_restarts_timer() {
            self.restart_election_timer();
        }
    }

    fn leads(&self) -> bool {
        matches!(self.state, State::Leader(_))
    }

    /// Whether there is a leader as far as this node knows. Then it refuses to vote: the candidate has lost contact
    /// with a leader that the others still hear, and would only disturb them (Raft dissertation, 4.2.3).
    fn has_live_leader(&self) -> bool {
        // A leader that has announced a long message may be silent for that much longer.
        let timeout_us = self.node.election_timeout_us() + self.node.links.leader_busy_us();
        let is_recent = |heard_at: super::Time| self.node.now < heard_at.after_us(timeout_us);
        let is_heard = self.node.leader.is_some() && self.leader_heard_at.is_some_and(is_recent);
        self.node.rules().protect_live_leader() && (self.leads() || is_heard)
    }

    /// Whether a candidate's log contains everything that this node's log may have committed (Raft, 5.4.1).
    fn is_up_to_date(&self, args: &VoteArgs) -> bool {
        let own = (self.node.log.last_term(), self.node.log.last_index());
        self.node.rules().is_up_to_date((args.last_term, args.last_index), own)
    }
}
