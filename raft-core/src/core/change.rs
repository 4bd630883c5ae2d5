//! Computes the membership that results from a change. Nothing here depends on the state of a node.
//!
//! Every change of voters passes through a joint configuration (Raft, 6), which is left by [`Membership::left`].
//!
//! A new node joins in two steps. First it is a learner, which receives the log but does not count in
//! majorities. Once it has caught up, a joint configuration makes it a voter. An empty node that voted at
//! once would make majorities larger without being able to acknowledge anything, so that a single failure
//! could stop the cluster (dissertation, 4.2.1).
//!
//! Changes of one voter at a time would not need joint configurations. But to replace a node would then take
//! two changes, with an even number of voters between them, which tolerates no more failures than before. A
//! joint configuration replaces a node in one change.

use super::io::{ChangeRefusal, MembershipChange};
use super::membership::{MEMBERS_MAX, URL_BYTES_MAX};
use super::rules::Rules;
use crate::services::raft::{Goal, Member, Membership, NodeId};

/// What a change requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Nothing: the membership is already as requested.
    Nothing,
    /// This membership replaces the current one.
    Next(Box<Membership>),
}

impl Step {
    fn next(membership: Membership) -> Self {
        Self::Next(Box::new(membership))
    }
}

impl Membership {
    /// The first step of a change: the membership that the leader, node `own`, appends to its log, or `Step::Nothing`
    /// if the change is in effect already. Fails if it is not possible. `self` must not be joint, because only one
    /// change may be under way; the result may be.
    pub(super) fn changed(&self, change: &MembershipChange, own: NodeId, rules: Rules) -> Result<Step, ChangeRefusal> {
        assert!(!self.is_joint() || !rules.one_change_at_a_time(), "a change begins during another one");
        let step = match change {
            MembershipChange::Add(member) => self.with_added(member)?,
            MembershipChange::Promote(node) => self.with_goal_vote(*node)?,
            MembershipChange::Remove(node) => self.without(*node)?,
            MembershipChange::Rejoin(member) if rules.rejoin_as_learner() => self.with_rejoined(member, own)?,
            // Only a seeded bug gets here: the member would keep its vote, although it has lost its data.
            MembershipChange::Rejoin(member) => Step::next(self.with_record(member.clone())),
            MembershipChange::Describe { cluster_id, members } => {
                let mut next = self.clone();
                // A cluster that has an id keeps it.
                next.cluster_id = self.cluster_id.or(*cluster_id);
                for member in members {
                    next.describe(member)?;
                }
                if next == *self { Step::Nothing } else { Step::next(next) }
            }
        };
        match &step {
            Step::Next(next) if next.is_too_large() => Err(ChangeRefusal::TooLarge),
            Step::Next(_) | Step::Nothing => Ok(step),
        }
    }

    /// A membership is part of every snapshot and of the reply to many requests, so it must stay small.
    fn is_too_large(&self) -> bool {
        let mut described = self.members.iter().chain(self.incoming.as_deref());
        self.nodes().len() > MEMBERS_MAX || described.any(|member| member.url.len() > URL_BYTES_MAX)
    }

    /// Adds a learner. Its goal says what it becomes later; until then, majorities do not change, and no
    /// joint configuration is needed.
    fn with_added(&self, member: &Member) -> Result<Step, ChangeRefusal> {
        if self.has(member.id) {
            return Err(ChangeRefusal::Exists(member.id));
        }
        let mut next = self.clone();
        if let Goal::Replace(old) = member.goal {
            // Checked now, since the operator is waiting for an answer. When the learner has caught up, it would
            // be too late to report a mistake.
            if !self.is_voter(old) {
                return Err(ChangeRefusal::NoMember(old));
            }
            // The new node may run on the repaired machine of the old one, which then has no URL.
            let is_displaced = |known: &&mut Member| known.id == old && known.url == member.url;
            if let Some(displaced) = next.members.iter_mut().find(is_displaced) {
                displaced.url.clear();
            }
        }
        // No other member may have the same URL or incarnation.
        next.check_record(member)?;
        let mut next = next.with_record(member.clone());
        insert(&mut next.learners, member.id);
        Ok(Step::next(next))
    }

    /// Changes the goal of a learner. It becomes a voter when it has caught up, which may be at once or much
    /// later.
    fn with_goal_vote(&self, node: NodeId) -> Result<Step, ChangeRefusal> {
        if !self.learners.contains(&node) {
            return Err(ChangeRefusal::NoMember(node));
        }
        match self.goal(node) {
            Goal::Vote => Ok(Step::Nothing),
            Goal::Learn | Goal::Replace(_) => {
                let record = self.member(node).cloned().unwrap_or_else(|| unknown(node));
                Ok(Step::next(self.with_record(Member { goal: Goal::Vote, ..record })))
            }
        }
    }

    /// Removes a node. For a voter that takes a joint configuration, in which it still counts among the old
    /// voters. A learner just leaves.
    fn without(&self, node: NodeId) -> Result<Step, ChangeRefusal> {
        if self.voters.contains(&node) {
            let mut next = self.joint();
            next.voters.retain(|voter| *voter != node);
            return if next.voters.is_empty() { Err(ChangeRefusal::LastVoter) } else { Ok(Step::next(next)) };
        }
        if !self.has(node) {
            return Err(ChangeRefusal::NoMember(node));
        }
        let mut next = self.clone();
        next.learners.retain(|learner| *learner != node);
        next.members.retain(|member| member.id != node);
        // Its id may soon belong to another node, which nobody replaces.
        for member in &mut next.members {
            if member.goal == Goal::Replace(node) {
                member.goal = Goal::Vote;
            }
        }
        Ok(Step::next(next))
    }

    /// Readmits a member with a new incarnation. The old incarnation stops counting before the new one counts: it may
    /// already have voted in a later term, so that replacing one by the other would give one voter two votes.
    fn with_rejoined(&self, member: &Member, own: NodeId) -> Result<Step, ChangeRefusal> {
        let id = member.id;
        if !self.has(id) {
            return Err(ChangeRefusal::NoMember(id));
        }
        let known = self.member(id).and_then(|known| known.incarnation);
        // This incarnation has been admitted already, so at most its URL is new.
        if known.is_some() && known == member.incarnation {
            let mut next = self.clone();
            next.describe(member)?;
            return Ok(if next == *self { Step::Nothing } else { Step::next(next) });
        }
        // A leader that serves this request has not been wiped, so another node uses its id.
        if id == own {
            return Err(ChangeRefusal::Exists(id));
        }
        self.check_record(member)?;
        if self.voters.contains(&id) {
            // It becomes a learner, with the goal to vote again once it has caught up.
            return self.with_demoted(Member { goal: Goal::Vote, ..member.clone() }).map(Step::next);
        }
        // A learner keeps its goal.
        Ok(Step::next(self.with_record(Member { goal: self.goal(id), ..member.clone() })))
    }

    /// The joint configuration that turns a voter into a learner. `member` is the record that it has afterwards. Fails
    /// if it is the last voter.
    pub(super) fn with_demoted(&self, member: Member) -> Result<Self, ChangeRefusal> {
        let mut next = self.joint();
        next.voters.retain(|voter| *voter != member.id);
        // `incoming` is not a set of voters. It holds the member's next record until `left` installs it as a learner,
        // so that any leader can complete the change.
        next.incoming = Some(Box::new(member));
        if next.voters.is_empty() { Err(ChangeRefusal::LastVoter) } else { Ok(next) }
    }

    /// The joint configuration that turns a learner into a voter, and removes the voter that it replaces, if any.
    pub(super) fn with_promoted(&self, node: NodeId) -> Self {
        let mut next = self.joint();
        if let Goal::Replace(old) = self.goal(node) {
            next.voters.retain(|voter| *voter != old);
        }
        next.learners.retain(|learner| *learner != node);
        insert(&mut next.voters, node);
        next
    }

    /// The configuration that follows a joint one: only the new voters remain, and a demoted voter becomes a learner.
    pub(super) fn left(&self) -> Self {
        let mut next = Self { outgoing: Vec::new(), incoming: None, ..self.clone() };
        // `incoming` is the new record of the demoted voter.
        if let Some(incoming) = self.incoming.as_deref() {
            insert(&mut next.learners, incoming.id);
            next = next.with_record(incoming.clone());
        }
        // A replaced node that was wiped meanwhile is a learner by now, and leaves all the same.
        for member in next.members.iter().filter(|member| next.voters.contains(&member.id)) {
            if let Goal::Replace(old) = member.goal {
                next.learners.retain(|learner| *learner != old);
            }
        }
        // Descriptions of nodes that have left are dropped, or the membership would grow forever.
        let nodes = next.nodes();
        next.members.retain(|member| nodes.contains(&member.id));
        for member in &mut next.members {
            // A goal that has been reached, or has become pointless, is replaced by a plain one.
            if let Goal::Replace(old) = member.goal
                && (next.voters.contains(&member.id) || !nodes.contains(&old))
            {
                member.goal = Goal::Vote;
            }
        }
        next
    }

    /// A joint configuration whose new voters are still the same as the old ones.
    fn joint(&self) -> Self {
        Self { outgoing: self.voters.clone(), ..self.clone() }
    }

    /// In a joint configuration: the node whose vote changes.
    pub(super) fn changing_voter(&self) -> Option<NodeId> {
        let is_new = |node: &NodeId| !self.outgoing.contains(node);
        let is_old = |node: &NodeId| !self.voters.contains(node);
        let new = self.voters.iter().copied().find(is_new);
        new.or_else(|| self.outgoing.iter().copied().find(is_old))
    }

    /// What a learner becomes once it has caught up.
    pub(super) fn goal(&self, node: NodeId) -> Goal {
        self.member(node).map_or(Goal::Learn, |member| member.goal)
    }

    /// The learners that will become voters.
    pub(super) fn candidates(&self) -> impl Iterator<Item = NodeId> {
        let is_candidate = |node: &NodeId| match self.goal(*node) {
            // A learner cannot catch up before the leader knows its incarnation.
            Goal::Vote | Goal::Replace(_) => self.is_bound(*node),
            Goal::Learn => false,
        };
        self.learners.iter().copied().filter(is_candidate)
    }

    /// Whether the incarnation of a node is known. Until then the leader sends it nothing, because any node with this
    /// id could answer. Clusters of earlier versions have no incarnations.
    pub(super) fn is_bound(&self, node: NodeId) -> bool {
        self.cluster_id.is_none() || self.member(node).is_some_and(|member| member.incarnation.is_some())
    }

    /// This membership with another record of a member. Records are sorted by id.
    fn with_record(&self, member: Member) -> Self {
        let mut next = self.clone();
        match next.members.binary_search_by_key(&member.id, |known| known.id) {
            Ok(place) => next.members[place] = member,
            Err(place) => next.members.insert(place, member),
        }
        next
    }

    /// Refuses a record that has the incarnation or the URL of another member.
    fn check_record(&self, member: &Member) -> Result<(), ChangeRefusal> {
        let clashes = |known: &&Member| {
            let same_incarnation = known.incarnation.is_some() && known.incarnation == member.incarnation;
            let same_url = !member.url.is_empty() && known.url == member.url;
            known.id != member.id && (same_incarnation || same_url)
        };
        match self.members.iter().find(clashes) {
            Some(known) => Err(ChangeRefusal::Exists(known.id)),
            None => Ok(()),
        }
    }

    /// Updates the description of a member. Its goal stays, and so does its incarnation once that is known.
    fn describe(&mut self, member: &Member) -> Result<(), ChangeRefusal> {
        let id = member.id;
        if !self.has(id) {
            return Err(ChangeRefusal::NoMember(id));
        }
        let known = self.member(id).cloned().unwrap_or_else(|| unknown(id));
        // Another incarnation is a node with another data directory, which must rejoin instead.
        if known.incarnation.is_some() && member.incarnation.is_some() && known.incarnation != member.incarnation {
            return Err(ChangeRefusal::Exists(id));
        }
        self.check_record(member)?;
        let incarnation = known.incarnation.or(member.incarnation);
        *self = self.with_record(Member { id, incarnation, url: member.url.clone(), goal: known.goal });
        Ok(())
    }
}

/// The record of a member that the membership names only by its id.
fn unknown(id: NodeId) -> Member {
    Member { id, incarnation: None, url: String::new(), goal: Goal::Learn }
}

/// Adds a node to a sorted list, unless it is there already.
fn insert(nodes: &mut Vec<NodeId>, node: NodeId) {
    if let Err(place) = nodes.binary_search(&node) {
        nodes.insert(place, node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::raft::{ClusterId, Incarnation};

    fn member(id: NodeId, incarnation: u128, goal: Goal) -> Member {
        Member { id, incarnation: Some(Incarnation(incarnation)), url: format!("http://n{incarnation}"), goal }
    }

    fn cluster(voters: &[NodeId]) -> Membership {
        let members = voters.iter().map(|id| member(*id, (*id).into(), Goal::Vote)).collect();
        Membership { cluster_id: Some(ClusterId(7)), members, ..Membership::from_voters(voters.iter().copied()) }
    }

    fn change(membership: &Membership, change: &MembershipChange) -> Result<Step, ChangeRefusal> {
        membership.changed(change, 1, Rules::default())
    }

    fn next(membership: &Membership, it: &MembershipChange) -> Membership {
        match change(membership, it) {
            Ok(Step::Next(next)) => {
                assert_eq!(next.problem(), None);
                *next
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_new_node_learns_and_then_votes_in_a_joint_configuration() {
        let learning = next(&cluster(&[1, 2]), &MembershipChange::Add(member(3, 3, Goal::Vote)));
        assert_eq!((learning.voters.as_slice(), learning.learners.as_slice()), (&[1, 2][..], &[3][..]));
        assert_eq!(learning.candidates().collect::<Vec<_>>(), [3]);
        let joint = learning.with_promoted(3);
        assert_eq!((joint.voters.as_slice(), joint.outgoing.as_slice()), (&[1, 2, 3][..], &[1, 2][..]));
        assert_eq!(joint.left(), cluster(&[1, 2, 3]));
    }

    #[test]
    fn a_replaced_node_leaves_with_the_joint_configuration() {
        let learning = next(&cluster(&[1, 2, 3]), &MembershipChange::Add(member(4, 4, Goal::Replace(2))));
        let joint = learning.with_promoted(4);
        assert_eq!((joint.voters.as_slice(), joint.outgoing.as_slice()), (&[1, 3, 4][..], &[1, 2, 3][..]));
        assert!(joint.member(2).is_some(), "it is still sent what it needs");
        assert_eq!(joint.left(), cluster(&[1, 3, 4]));
    }

    /// The machine of the old node was repaired, and the new node has its URL.
    #[test]
    fn a_new_node_can_have_the_url_of_the_one_that_it_replaces() {
        let at_old = |goal| Member { url: "http://n2".to_owned(), ..member(4, 4, goal) };
        let learning = next(&cluster(&[1, 2, 3]), &MembershipChange::Add(at_old(Goal::Replace(2))));
        assert_eq!(learning.member(2).map(|it| it.url.as_str()), Some(""));
        let left = learning.with_promoted(4).left();
        assert_eq!((left.voters.as_slice(), left.member(4)), (&[1, 3, 4][..], Some(&at_old(Goal::Vote))));
        for goal in [Goal::Vote, Goal::Replace(3)] {
            assert_eq!(
                change(&cluster(&[1, 2, 3]), &MembershipChange::Add(at_old(goal))),
                Err(ChangeRefusal::Exists(2))
            );
        }
    }

    /// It comes back without its data while the new node catches up.
    #[test]
    fn a_node_that_was_wiped_while_it_is_replaced_leaves_all_the_same() {
        let learning = next(&cluster(&[1, 2, 3]), &MembershipChange::Add(member(4, 4, Goal::Replace(2))));
        let wiped = next(&learning, &MembershipChange::Rejoin(member(2, 22, Goal::Learn))).left();
        assert_eq!((wiped.voters.as_slice(), wiped.learners.as_slice()), (&[1, 3][..], &[2, 4][..]));
        assert_eq!(wiped.goal(4), Goal::Replace(2));
        assert_eq!(wiped.with_promoted(4).left(), cluster(&[1, 3, 4]));
        // If it is removed meanwhile, its id is free for another node.
        assert_eq!(next(&wiped, &MembershipChange::Remove(2)).goal(4), Goal::Vote);
        // It may also be the first to catch up.
        assert_eq!(wiped.with_promoted(2).left().with_promoted(4).left(), cluster(&[1, 3, 4]));
    }

    #[test]
    fn a_removed_voter_counts_until_the_joint_configuration_is_left() {
        let joint = next(&cluster(&[1, 2, 3]), &MembershipChange::Remove(3));
        assert_eq!((joint.voters.as_slice(), joint.outgoing.as_slice()), (&[1, 2][..], &[1, 2, 3][..]));
        assert_eq!(joint.left(), cluster(&[1, 2]));
        let learning = next(&cluster(&[1, 2]), &MembershipChange::Add(member(3, 3, Goal::Learn)));
        assert_eq!(next(&learning, &MembershipChange::Remove(3)), cluster(&[1, 2]));
    }

    /// The old incarnation counts until the joint configuration is left, and the new one does not count before it has
    /// caught up.
    #[test]
    fn a_wiped_voter_comes_back_as_a_learner() {
        let joint = next(&cluster(&[1, 2, 3]), &MembershipChange::Rejoin(member(3, 33, Goal::Learn)));
        assert_eq!((joint.voters.as_slice(), joint.outgoing.as_slice()), (&[1, 2][..], &[1, 2, 3][..]));
        assert_eq!(joint.member(3).and_then(|it| it.incarnation), Some(Incarnation(3)));
        let left = joint.left();
        assert_eq!((left.voters.as_slice(), left.learners.as_slice()), (&[1, 2][..], &[3][..]));
        assert_eq!(left.member(3), Some(&member(3, 33, Goal::Vote)));
        // Wiped once more, it is a learner already.
        let again = next(&left, &MembershipChange::Rejoin(member(3, 34, Goal::Learn)));
        assert_eq!((again.is_joint(), again.member(3)), (false, Some(&member(3, 34, Goal::Vote))));
    }

    #[test]
    fn a_description_changes_urls_and_nothing_else() {
        let before = cluster(&[1, 2]);
        let moved = Member { url: "http://moved".to_owned(), ..member(2, 2, Goal::Learn) };
        let describe = |member: &Member| MembershipChange::Describe {
            cluster_id: Some(ClusterId(8)),
            members: vec![member.clone()],
        };
        let after = next(&before, &describe(&moved));
        assert_eq!(after.member(2).map(|it| (it.url.as_str(), it.goal)), Some(("http://moved", Goal::Vote)));
        assert_eq!(after.cluster_id, Some(ClusterId(7)));
        assert_eq!(next(&before, &MembershipChange::Rejoin(moved.clone())), after);
        assert_eq!(change(&after, &describe(&moved)), Ok(Step::Nothing));
        assert_eq!(change(&after, &MembershipChange::Rejoin(moved)), Ok(Step::Nothing));
    }

    #[test]
    fn a_cluster_of_an_earlier_version_gets_an_id_and_members() {
        let members = [1, 2].map(|id| member(id, id.into(), Goal::Vote)).to_vec();
        let named = next(
            &Membership::from_voters([1, 2]),
            &MembershipChange::Describe { cluster_id: Some(ClusterId(7)), members },
        );
        assert_eq!((named.cluster_id, named.members.len(), named.voters.len()), (Some(ClusterId(7)), 2, 2));
    }

    #[test]
    fn what_makes_no_sense_is_refused_with_the_reason() {
        use ChangeRefusal::{Exists, LastVoter, NoMember, TooLarge};
        let three = next(&cluster(&[1, 2]), &MembershipChange::Add(member(3, 3, Goal::Learn)));
        let check = |it: MembershipChange, refusal| assert_eq!(change(&three, &it), Err(refusal), "{it:?}");
        check(MembershipChange::Add(member(2, 9, Goal::Vote)), Exists(2));
        check(MembershipChange::Add(member(4, 3, Goal::Vote)), Exists(3));
        check(MembershipChange::Add(Member { url: "http://n2".to_owned(), ..member(4, 4, Goal::Vote) }), Exists(2));
        check(MembershipChange::Add(member(4, 4, Goal::Replace(3))), NoMember(3));
        check(MembershipChange::Add(Member { url: "x".repeat(2_049), ..member(4, 4, Goal::Vote) }), TooLarge);
        check(MembershipChange::Promote(2), NoMember(2));
        check(MembershipChange::Promote(4), NoMember(4));
        check(MembershipChange::Remove(4), NoMember(4));
        check(MembershipChange::Rejoin(member(4, 4, Goal::Vote)), NoMember(4));
        check(MembershipChange::Rejoin(member(1, 9, Goal::Vote)), Exists(1));
        let members = vec![member(2, 9, Goal::Vote)];
        check(MembershipChange::Describe { cluster_id: None, members }, Exists(2));
        assert_eq!(change(&cluster(&[1]), &MembershipChange::Remove(1)), Err(LastVoter));
        let full = cluster(&(1..=64).collect::<Vec<_>>());
        assert_eq!(change(&full, &MembershipChange::Add(member(65, 65, Goal::Learn))), Err(TooLarge));
    }

    /// It is not known yet which node has that id, so it receives nothing.
    #[test]
    fn a_learner_that_was_never_reached_is_not_promoted() {
        let absent = Member { incarnation: None, ..member(3, 3, Goal::Vote) };
        let waiting = next(&cluster(&[1, 2]), &MembershipChange::Add(absent));
        assert_eq!((waiting.candidates().count(), waiting.is_bound(3)), (0, false));
        let bound = next(&waiting, &MembershipChange::Rejoin(member(3, 3, Goal::Learn)));
        assert_eq!((bound.candidates().collect::<Vec<_>>(), bound.is_bound(3)), (vec![3], true));
    }
}
