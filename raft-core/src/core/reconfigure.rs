//! Requests to change the membership: which ones a leader accepts, and how the first membership of a cluster comes
//! about.
//!
//! There is one change at a time, never before an entry of the leader's own term is committed, and every change of
//! voters passes through a joint configuration (Raft, 6). What follows once a membership is committed is in `settle`.
//!
//! The conditions are checked in an order that gives the most useful refusal first. A refused change has no
//! effect, so the operator can simply try again.

use super::change::Step;
use super::io::{ChangeRefusal, ChangeResult, DiskSpace, MembershipChange, Token};
use super::leader::Leadership;
use super::node::Node;
use super::size::entry_bytes;
use super::{Core, State};
use crate::services::raft::{Entry, Membership, NodeId, Payload};

impl Core {
    /// An operator, or a node that wants to rejoin, requests a change. Only a leader can make it.
    pub(super) fn on_change(&mut self, token: Token, change: &MembershipChange) {
        let outcome = match &mut self.state {
            State::Leader(leadership) => leadership.change(&mut self.node, token, change),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => {
                Err(ChangeRefusal::NotLeader(self.node.leader))
            }
        };
        if let Err(refusal) = outcome {
            self.node.effects.changes.push((token, ChangeResult::Refused(refusal)));
        }
    }

    /// Bootstraps a cluster. Its first entry has term 1, in which no other node can lead, because no other node has a
    /// membership yet.
    pub(super) fn on_bootstrap(&mut self, membership: Membership) {
        let id = self.node.id();
        // A node that has ever taken part in a cluster must not bootstrap another one: it may have voted, or hold
        // committed entries.
        let is_new =
            self.node.log.last_index() == 0 && self.node.term == 0 && self.node.membership().nodes().is_empty();
        if !is_new || !membership.voters.contains(&id) || membership.problem().is_some() {
            return;
        }
        self.node.enter_term(1);
        self.node.vote_for(id);
        let payload = Payload::Membership(Box::new(membership));
        self.node.append(vec![Entry { term: 1, payload }]);
        // This node campaigns at once. It is the only node with a log, so there is nothing to wait for.
        self.restart_election_timer();
        self.seek_leadership();
    }
}

impl Leadership {
    /// Begins a change. After `Ok`, its result comes in `Effects::changes` under `token`: once it is committed, or at
    /// once if there is nothing to change. After an error nothing is reported there yet.
    fn change(&mut self, node: &mut Node, token: Token, change: &MembershipChange) -> Result<(), ChangeRefusal> {
        if self.transfer.is_some() {
            return Err(ChangeRefusal::Transferring);
        }
        if node.disk == DiskSpace::Full {
            return Err(ChangeRefusal::DiskFull);
        }
        if !self.may_begin_change(node) {
            return Err(ChangeRefusal::NotReady);
        }
        check_no_other_change(node, change)?;
        // The new membership is computed from the newest one, which is committed by now.
        let step = node.membership().changed(change, node.id(), node.rules())?;
        // Any other step means that the membership is as requested already.
        let Step::Next(next) = step else {
            node.effects.changes.push((token, ChangeResult::Done(node.membership_index())));
            return Ok(());
        };
        let dead = match change {
            // The old incarnation counts until the joint configuration is left, and never answers.
            MembershipChange::Rejoin(member) => Some(member.id),
            MembershipChange::Add(_)
            | MembershipChange::Promote(_)
            | MembershipChange::Remove(_)
            | MembershipChange::Describe { .. } => None,
        };
        // A joint configuration cannot be undone: once it is in the log, the cluster needs both majorities to
        // make any progress. So the leader makes sure that they exist.
        if next.is_joint() {
            self.check_majority(node, &next, dead)?;
        }
        self.reconfiguration.waiting.push(token);
        self.append_membership(node, *next);
        Ok(())
    }

    /// Whether a change may begin, which takes a committed entry of the leader's own term. If the log has no entry of
    /// that term, a blank one is appended, so that the answer will soon be yes.
    pub(super) fn may_begin_change(&mut self, node: &mut Node) -> bool {
        if node.rules().may_begin_change(node.log.term_at(node.commit), node.term) {
            return true;
        }
        if node.log.last_term() != node.term {
            self.append(node, Payload::Blank);
        }
        false
    }

    /// Checks that enough nodes are active to commit a joint configuration and to go on after it: a majority of the old
    /// voters and one of the new voters. The node `dead` does not count, even if it answers.
    pub(super) fn check_majority(
        &self,
        node: &Node,
        joint: &Membership,
        dead: Option<NodeId>,
    ) -> Result<(), ChangeRefusal> {
        let is_reachable = |id| id == node.id() || (Some(id) != dead && self.is_active(node, id));
        if joint.has_quorum(is_reachable) {
            return Ok(());
        }
        let mut missing = joint.nodes();
        missing.retain(|id| joint.is_voter(*id) && !is_reachable(*id));
        Err(ChangeRefusal::NoMajority { missing })
    }

    /// Appends a membership, which applies at once and has to be settled once it is committed.
    pub(super) fn append_membership(&mut self, node: &mut Node, membership: Membership) {
        self.reconfiguration.is_unsettled = true;
        self.append(node, Payload::Membership(Box::new(membership)));
    }

    /// Appends an entry that no client has proposed, a blank one or a membership, and sends it to the other nodes.
    fn append(&mut self, node: &mut Node, payload: Payload) {
        let entry = Entry { term: node.term, payload };
        self.uncommitted_bytes += entry_bytes(&entry);
        node.append(vec![entry]);
        // A membership applies from when it is in the log, committed or not.
        self.follow_membership(node);
        self.replicate(node);
    }
}

/// Refuses a change while another one is in progress: a majority after the second one need not overlap with one before
/// the first.
fn check_no_other_change(node: &Node, change: &MembershipChange) -> Result<(), ChangeRefusal> {
    if !node.rules().one_change_at_a_time() {
        return Ok(());
    }
    let membership = node.membership();
    if membership.is_joint() || node.membership_index() > node.commit {
        return Err(ChangeRefusal::InProgress { node: changing_node(node) });
    }
    let about = match change {
        MembershipChange::Add(member) => member.id,
        MembershipChange::Promote(node) | MembershipChange::Remove(node) => *node,
        // These do not wait for a learner to catch up, which may take long: a wiped member must stop voting, and a
        // member that has moved must be found.
        MembershipChange::Rejoin(_) | MembershipChange::Describe { .. } => return Ok(()),
    };
    // A candidate is a learner that is catching up to become a voter. Until it is one, only changes about it pass.
    match membership.candidates().next() {
        Some(candidate) if candidate != about => Err(ChangeRefusal::InProgress { node: Some(candidate) }),
        Some(_) | None => Ok(()),
    }
}

/// The node that the change in progress is about, if it is about one.
fn changing_node(node: &Node) -> Option<NodeId> {
    let newest = node.membership();
    if newest.is_joint() {
        return newest.changing_voter();
    }
    let before = node.membership_before()?;
    // The newest membership leaves a joint configuration, and so completes the change that began with it.
    if before.is_joint() {
        return before.changing_voter();
    }
    let has_changed = |id: &NodeId| {
        newest.is_voter(*id) != before.is_voter(*id)
            || newest.learners.contains(id) != before.learners.contains(id)
            || newest.member(*id) != before.member(*id)
    };
    newest.nodes().into_iter().chain(before.nodes()).find(has_changed)
}
