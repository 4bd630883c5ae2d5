//! What a leader does once a membership is committed: leave a joint configuration, promote learners, demote voters that
//! have lost data, and step down if it is no longer a voter.
//!
//! [`Leadership::settle`] does all of it, and depends only on the log and on who answers. So a new leader continues
//! where its predecessor was interrupted.
//!
//! Nothing here waits. Each function looks at the newest membership and does the next step, or nothing if
//! that is not possible yet. Every commit and every heartbeat calls it again.

use std::collections::BTreeSet;

use super::io::{ChangeResult, DiskSpace, Event};
use super::leader::Leadership;
use super::node::Node;
use super::progress::Progress;
use super::reconfiguration::CatchUp;
use crate::services::raft::{Membership, NodeId};

impl Leadership {
    /// Takes over the changes that are in progress when this node begins to lead.
    pub(super) fn begin_reconfiguration(&mut self, node: &mut Node) {
        self.reconfiguration.is_unsettled = true;
        self.settle(node);
    }

    /// Makes `progress` contain exactly the nodes that receive the log. A member with a new incarnation is a new node.
    pub(super) fn follow_membership(&mut self, node: &Node) {
        let peers = replicated_to(node);
        self.progress.retain(|id, _| peers.contains(id));
        let next = node.log.last_index() + 1;
        let moment = self.moment(node);
        for id in &peers {
            let incarnation = node.membership().member(*id).and_then(|member| member.incarnation);
            let progress = self.progress.entry(*id);
            let progress = progress.or_insert_with(|| Progress::new(next, moment, incarnation));
            // A new incarnation starts over: nothing that its predecessor has acknowledged counts for it.
            if progress.is_replaced_by(incarnation) {
                *progress = Progress::new(next, moment, incarnation);
                self.reconfiguration.catch_ups.remove(id);
            }
            // Remembers the incarnation if none was known so far.
            progress.on_incarnation(incarnation);
        }
        self.reconfiguration.peers = peers.len();
        // Exactly the learners that are to become voters have a catch-up.
        let candidates: BTreeSet<_> = node.membership().candidates().collect();
        self.reconfiguration.catch_ups.retain(|id, _| candidates.contains(id));
        for id in candidates {
            self.reconfiguration.catch_ups.entry(id).or_insert_with(|| CatchUp::begin(node));
        }
        // `lost` holds the nodes to demote because they have lost data. That is done once they no longer vote.
        let is_voter = |id: &NodeId| node.membership().voters.contains(id);
        self.reconfiguration.lost.retain(is_voter);
    }

    /// Takes the next step once the newest membership is committed. Leaves a joint configuration. Otherwise it reports
    /// the change as done, dismisses removed nodes, and then either hands over if this node no longer votes, or demotes
    /// or promotes one node.
    pub(super) fn settle(&mut self, node: &mut Node) {
        // This is called for every reply, and nearly always there is nothing to do.
        if !self.reconfiguration.is_unsettled {
            return;
        }
        let index = node.membership_index();
        if !node.rules().may_settle(node.membership(), index, node.commit) {
            return;
        }
        if node.membership().is_joint() {
            self.leave_joint(node);
            return;
        }
        for token in std::mem::take(&mut self.reconfiguration.waiting) {
            node.effects.changes.push((token, ChangeResult::Done(index)));
        }
        // Removed nodes come before this node itself: if it leaves, it can no longer inform them.
        self.dismiss_removed(node);
        if !node.membership().voters.contains(&node.id()) && node.rules().removed_leader_leaves() {
            self.leave(node);
            return;
        }
        // Safety first: a voter that has lost data endangers what it had acknowledged, while a learner can
        // wait.
        self.demote_lost(node);
        self.promote(node);
        // More remains to be done if a membership was appended just now, or a node still waits for its change.
        self.reconfiguration.is_unsettled = node.membership_index() != index
            || !self.reconfiguration.catch_ups.is_empty()
            || !self.reconfiguration.lost.is_empty();
    }

    /// Appends the configuration that follows a joint one: the new voters alone.
    fn leave_joint(&mut self, node: &mut Node) {
        if !self.may_append(node) || !node.rules().leave_joint() {
            return;
        }
        // The successor of a joint configuration depends only on that configuration, so it does not matter which leader
        // appends it.
        let joint = node.membership();
        // The membership after leaving the joint one.
        let next = joint.left();
        // `incoming` is a demoted voter as it will be described from now on. If it has a new incarnation, what the old
        // one has acknowledged says nothing about it, so it gets a new `Progress`.
        if let Some(incoming) = joint.incoming.as_deref() {
            let old_incarnation = joint.member(incoming.id).and_then(|old| old.incarnation);
            if old_incarnation != incoming.incarnation {
                self.progress.remove(&incoming.id);
            }
        }
        self.append_membership(node, next);
    }

    /// Sends removed nodes one more message, from which they learn that the removal is committed, and forgets them.
    fn dismiss_removed(&mut self, node: &mut Node) {
        let members: BTreeSet<_> = members_to_replicate_to(node, node.membership()).collect();
        // `progress` has all members, so any further node in it has been removed.
        if self.progress.len() == members.len() {
            return;
        }
        let removed: Vec<_> = self.progress.keys().copied().filter(|id| !members.contains(id)).collect();
        for id in removed {
            self.heartbeat(node, id);
        }
        self.follow_membership(node);
    }

    /// A leader that the committed membership does not name as a voter hands over, or stops at once if no other node
    /// can take over (Raft dissertation, 4.2.2).
    fn leave(&mut self, node: &mut Node) {
        // `hands_over` records that a transfer was tried, so there is only one attempt.
        if self.transfer.is_none() && !self.reconfiguration.hands_over {
            self.reconfiguration.hands_over = true;
            self.begin_transfer(node, None);
        }
        // If no transfer could begin, or it has timed out, the core steps down at the end of this step.
        self.reconfiguration.has_left = self.transfer.is_none();
    }

    /// Makes a voter of the first learner that has caught up. This only appends the joint configuration, and only if
    /// enough nodes answer to commit it.
    fn promote(&mut self, node: &mut Node) {
        let ids: Vec<_> = self.reconfiguration.catch_ups.keys().copied().collect();
        for id in ids {
            if !self.has_caught_up(node, id) || !self.may_begin_own_change(node) {
                continue;
            }
            // One node at a time, so that a failure during the change concerns only one.
            let joint = node.membership().with_promoted(id);
            if self.check_majority(node, &joint, None).is_ok() {
                self.append_membership(node, joint);
                return;
            }
        }
    }

    /// Whether the leader may begin a change that nobody has requested.
    fn may_begin_own_change(&mut self, node: &mut Node) -> bool {
        let is_settled = !node.membership().is_joint() && node.membership_index() <= node.commit;
        if !is_settled || !self.may_append(node) {
            return false;
        }
        // This comes last, because it may append a blank entry.
        self.may_begin_change(node)
    }

    /// Whether the log may grow: not during a transfer, whose successor must catch up, and not on a full disk.
    fn may_append(&self, node: &Node) -> bool {
        self.transfer.is_none() && node.disk == DiskSpace::Free
    }

    /// Whether a learner has caught up, and is still there.
    fn has_caught_up(&mut self, node: &Node, id: NodeId) -> bool {
        let Some(matched) = self.progress.get(&id).map(Progress::matched) else { return false };
        let is_active = self.is_active(node, id);
        let Some(catch_up) = self.reconfiguration.catch_ups.get_mut(&id) else { return false };
        catch_up.advance(node, matched, is_active)
    }

    /// Demotes a voter that has lost data. Like one whose directory was wiped, it does not vote until it has caught up.
    fn demote_lost(&mut self, node: &mut Node) {
        let lost: Vec<_> = self.reconfiguration.lost.iter().copied().collect();
        for id in lost {
            if !self.may_begin_own_change(node) {
                return;
            }
            let Some(member) = node.membership().member(id).cloned() else { continue };
            // This fails for the last voter. The node that has lost data does not count for the majorities.
            let demoted = node.membership().with_demoted(member);
            if let Ok(joint) = demoted
                && self.check_majority(node, &joint, Some(id)).is_ok()
            {
                self.append_membership(node, joint);
                return;
            }
        }
    }

    /// Reports that a node no longer has entries that it had acknowledged. A voter is marked for `demote_lost`, and a
    /// learner begins to catch up again. In a cluster that does not know its members' incarnations nobody is demoted.
    pub(super) fn on_lost_data(&mut self, node: &mut Node, id: NodeId) {
        let membership = node.membership();
        // Only a cluster with an id knows the incarnations.
        if membership.cluster_id.is_some() && membership.voters.contains(&id) {
            self.reconfiguration.lost.insert(id);
            self.reconfiguration.is_unsettled = true;
        }
        if let Some(catch_up) = self.reconfiguration.catch_ups.get_mut(&id) {
            *catch_up = CatchUp::begin(node);
        }
        node.effects.events.push(Event::LostData(id));
    }

    /// Ends the requests for changes when this node stops leading. The next leader may complete the change, or never
    /// see it.
    pub(super) fn give_up_changes(&mut self, node: &mut Node) {
        for token in std::mem::take(&mut self.reconfiguration.waiting) {
            node.effects.changes.push((token, ChangeResult::Unknown));
        }
    }

    pub(super) fn check_reconfiguration(&self, node: &Node) {
        let Self { progress, reconfiguration, .. } = self;
        assert_eq!(progress.len(), reconfiguration.peers, "`progress` does not follow the membership");
        assert!(!progress.contains_key(&node.id()), "a leader sends its log to itself");
        let has_change = node.membership().is_joint() || node.membership_index() > node.commit;
        assert!(!has_change || reconfiguration.is_unsettled, "nobody continues the change in progress");
        assert!(reconfiguration.waiting.len() <= 1, "two changes are in progress");
    }
}

/// The other members that receive the log: those whose incarnation is known. Without an incarnation, any node could
/// answer in a member's place.
fn members_to_replicate_to(node: &Node, membership: &Membership) -> impl Iterator<Item = NodeId> + use<> {
    let mut nodes = membership.nodes();
    nodes.retain(|id| *id != node.id() && membership.is_bound(*id));
    nodes.into_iter()
}

/// The other nodes that receive the log: the members, and while the newest membership is not committed also those of
/// the one before. A removed node must learn of its removal, and may still be needed to commit it.
fn replicated_to(node: &Node) -> BTreeSet<NodeId> {
    let mut nodes: BTreeSet<_> = members_to_replicate_to(node, node.membership()).collect();
    if node.membership_index() > node.commit
        && let Some(before) = node.membership_before()
    {
        nodes.extend(members_to_replicate_to(node, before));
    }
    nodes
}
