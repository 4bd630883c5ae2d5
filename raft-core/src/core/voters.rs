//! Which membership applies at a node, and whose majority counts.
//!
//! A node keeps all memberships since its newest snapshot, and not only the newest one. If the newest entry
//! is removed, the one before it applies again. And a snapshot must name the membership after its own last
//! entry, which may not be the newest one.

use std::borrow::Cow;

use super::io::Event;
use super::node::Node;
use crate::services::raft::{Index, Membership, NodeId, Payload};

impl Node {
    /// The newest membership in the log, committed or not (Raft, 6). A node that waited for the commit could not tell
    /// when its old majority stops counting.
    pub(super) fn membership(&self) -> &Membership {
        let (_, membership) = self.memberships.last().expect("there is always the first one");
        membership
    }

    /// The membership after the entry at `index`.
    pub(super) fn membership_at(&self, index: Index) -> &Membership {
        let count = self.memberships.partition_point(|(since, _)| *since <= index);
        let (_, membership) = &self.memberships[count.max(1) - 1];
        membership
    }

    /// The index of the entry with the newest membership.
    pub(super) fn membership_index(&self) -> Index {
        self.memberships.last().map_or(0, |(since, _)| *since)
    }

    /// The memberships that are known to be committed, oldest first. A change begins only after the one before it is
    /// committed, so only the newest membership can be uncommitted. The first membership of a bootstrapped cluster,
    /// which follows an empty one, counts as committed at once, because no other node could lead and replace it.
    pub(super) fn committed_memberships(&self) -> &[(Index, Membership)] {
        // Whether the newest one is committed. If it is the only one, it is from a snapshot or from the settings.
        let is_committed = match &self.memberships[..] {
            [.., (_, before), (newest, _)] => *newest <= self.commit || before.nodes().is_empty(),
            _ => true,
        };
        if is_committed { &self.memberships } else { &self.memberships[..self.memberships.len() - 1] }
    }

    /// The membership before the newest one, if it is still known.
    pub(super) fn membership_before(&self) -> Option<&Membership> {
        self.memberships.iter().rev().nth(1).map(|(_, membership)| membership)
    }

    /// The highest number that a majority of the voters has reached. `reached` returns the number of a node.
    pub(super) fn quorum_value(&self, reached: impl Fn(NodeId) -> u64) -> u64 {
        self.deciding().quorum_value(reached)
    }

    /// Whether the nodes for which `has` is true are a majority of the voters.
    pub(super) fn has_quorum(&self, has: impl Fn(NodeId) -> bool) -> bool {
        self.deciding().has_quorum(has)
    }

    /// The membership whose majorities decide.
    fn deciding(&self) -> Cow<'_, Membership> {
        let committed = || self.committed_memberships().last().map(|(_, committed)| committed);
        self.rules().deciding(self.membership(), committed)
    }

    /// Whether the newest membership names this node, with its incarnation, as a voter.
    pub(super) fn is_voter(&self) -> bool {
        let newest = self.membership();
        newest.is_voter(self.id()) && self.is_named_by(newest)
    }

    /// Whether a membership names this node, and not another incarnation with the same id.
    pub(super) fn is_named_by(&self, membership: &Membership) -> bool {
        let known = membership.member(self.id()).and_then(|member| member.incarnation);
        // In a cluster without an id, members have no incarnations yet, and an id alone identifies a node.
        let is_same = match known {
            Some(known) => self.config.incarnation == Some(known),
            None => membership.cluster_id.is_none(),
        };
        is_same && membership.has(self.id())
    }

    /// Whether this node may campaign. It must be a voter, and some committed membership must name it as a member.
    ///
    /// A node that catches up reads memberships that were replaced long ago, and must not act on them. A voter that an
    /// uncommitted entry removes from a joint configuration may still campaign: it may be the only node with the whole
    /// log, and then no other node can win (Raft dissertation, 4.2.2).
    pub(super) fn may_campaign(&self) -> bool {
        let committed = self.committed_memberships();
        let is_committed = committed.len() == self.memberships.len();
        let was_voter = |before: &Membership| {
            let is_leaving_joint = !is_committed && before.is_joint();
            is_leaving_joint && before.is_voter(self.id()) && self.is_named_by(before)
        };
        let votes = self.is_voter() || self.membership_before().is_some_and(was_voter);
        let is_committed_member = committed.iter().any(|(_, membership)| self.is_named_by(membership));
        let is_electable = votes && is_committed_member;
        // The second argument matters only with a seeded bug.
        self.rules().may_campaign(is_electable, self.membership().is_voter(self.id()))
    }

    /// Applies the membership in the entry at `index`, if it contains one.
    pub(super) fn note_membership(&mut self, index: Index) {
        let Some(entry) = self.log.get(index) else { return };
        match &entry.payload {
            Payload::Membership(membership) => {
                let membership = Membership::clone(membership);
                self.memberships.push((index, membership));
                self.note_new_membership();
            }
            Payload::Blank | Payload::Command(_) => {}
        }
    }

    /// Reports that entries after `before` are committed, and a membership if one is among them.
    pub(super) fn note_commit_after(&mut self, before: Index) {
        self.effects.events.push(Event::Committed(self.commit));
        // The first membership is that of a snapshot, or the one that the node was started with.
        let is_entry = self.memberships.len() > 1;
        if is_entry && (before + 1..=self.commit).contains(&self.membership_index()) {
            self.note_new_membership();
        }
    }

    /// Reports, once a step, that the newest membership has changed.
    pub(super) fn note_new_membership(&mut self) {
        if !self.effects.events.contains(&Event::Membership) {
            self.effects.events.push(Event::Membership);
        }
    }
}
