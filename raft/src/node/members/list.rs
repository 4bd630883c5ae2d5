//! Lists the members of the cluster as a node sees them.

use std::time::Duration;

use crate::core::{Core, RaftRole};
use crate::services::member::{ChangeStep, MemberAddress, MemberChange, MemberInfo, MemberList, MemberRole};
use crate::services::raft::{Goal, Index, Member, Membership, NodeId};

/// Lists show a member as unreachable if it has not answered the leader for this long.
const REACHABLE_WITHIN: Duration = Duration::from_secs(1);

/// The list of members, from the state of the Raft core. `url` returns the URL that this node uses for another one.
pub(super) fn list(cluster: String, core: &Core, url: impl Fn(NodeId) -> Option<String>) -> MemberList {
    let membership = core.membership();
    let leads = core.role() == RaftRole::Leader;
    let info = |id: NodeId| {
        let member = membership.member(id);
        let is_learner = membership.learners.contains(&id) && !membership.is_voter(id);
        // Only a leader knows how far the members have come.
        let mut behind = None;
        let mut reachable = None;
        if leads && id == core.id() {
            behind = Some(0);
            reachable = Some(true);
        } else if let Some((matched, _)) = core.progress(id) {
            behind = Some(entries_behind(core, matched));
            reachable = core.silent_us(id).map(|silent_us| Duration::from_micros(silent_us) < REACHABLE_WITHIN);
        }
        MemberInfo {
            id,
            incarnation: member.and_then(|member| member.incarnation),
            url: member.map(|member| member.url.clone()).or_else(|| url(id)),
            role: role(membership, core.leader(), id),
            goal: is_learner.then(|| member.map_or(Goal::Learn, |member| member.goal)),
            behind,
            reachable,
        }
    };
    MemberList {
        cluster,
        cluster_id: membership.cluster_id,
        node: core.id(),
        leader: core.leader(),
        index: core.membership_index(),
        joint: membership.is_joint(),
        in_progress: in_progress(membership),
        members: membership.nodes().into_iter().map(info).collect(),
    }
}

/// How many entries a member lacks whose log matches the leader's up to `matched`. For a member without entries, the
/// snapshot counts as one, because a restore skips trillions of indexes.
fn entries_behind(core: &Core, matched: Index) -> u64 {
    // `base_index` is the last entry that a snapshot has replaced.
    let from = if matched == 0 { core.base_index().saturating_sub(1) } else { matched };
    core.last_index().saturating_sub(from)
}

fn role(membership: &Membership, leader: Option<NodeId>, id: NodeId) -> MemberRole {
    if leader == Some(id) {
        MemberRole::Leader
    } else if membership.voters.contains(&id) {
        MemberRole::Voter
    } else if membership.outgoing.contains(&id) {
        MemberRole::Outgoing
    } else {
        MemberRole::Learner
    }
}

/// The change that is in progress.
fn in_progress(membership: &Membership) -> Option<MemberChange> {
    if membership.is_joint() {
        return Some(MemberChange { id: changing(membership), step: ChangeStep::Joint });
    }
    let catches_up = |member: &&Member| {
        membership.learners.contains(&member.id) && matches!(member.goal, Goal::Vote | Goal::Replace(_))
    };
    let learner = membership.members.iter().find(catches_up)?;
    Some(MemberChange { id: Some(learner.id), step: ChangeStep::CatchingUp })
}

/// The member that a joint configuration adds, removes or brings back.
fn changing(membership: &Membership) -> Option<NodeId> {
    let Membership { voters, outgoing, incoming, .. } = membership;
    if let Some(returning) = incoming {
        return Some(returning.id);
    }
    // `voters` are the new voters, and `outgoing` all the previous ones. A replacement names the one that joins.
    let joins = voters.iter().find(|voter| !outgoing.contains(voter));
    let leaves = outgoing.iter().find(|voter| !voters.contains(voter));
    joins.or(leaves).copied()
}

/// These members with their URLs.
pub(super) fn addresses(list: &MemberList, ids: &[NodeId]) -> Vec<MemberAddress> {
    let url = |id| list.members.iter().find(|member| member.id == id).and_then(|member| member.url.clone());
    ids.iter().map(|id| MemberAddress { id: *id, url: url(*id) }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn learner(id: NodeId, goal: Goal) -> Member {
        Member { id, incarnation: None, url: format!("http://node-{id}:1"), goal }
    }

    #[test]
    fn the_change_in_progress_is_named() {
        let check = |membership: &Membership, id, step| {
            assert_eq!(in_progress(membership), Some(MemberChange { id, step }), "{membership:?}");
        };
        let three = || Membership::from_voters([1, 2, 3]);
        assert_eq!(in_progress(&three()), None);
        let with = |goal| Membership { learners: vec![4], members: vec![learner(4, goal)], ..three() };
        assert_eq!(in_progress(&with(Goal::Learn)), None);
        check(&with(Goal::Vote), Some(4), ChangeStep::CatchingUp);
        check(&with(Goal::Replace(2)), Some(4), ChangeStep::CatchingUp);
        let joint = |voters: [NodeId; 3]| Membership { outgoing: vec![1, 2, 3], ..Membership::from_voters(voters) };
        check(&joint([1, 3, 4]), Some(4), ChangeStep::Joint);
        let leaves = Membership { outgoing: vec![1, 2, 3], ..Membership::from_voters([1, 3]) };
        check(&leaves, Some(2), ChangeStep::Joint);
        let back = Membership { incoming: Some(Box::new(learner(2, Goal::Vote))), ..leaves };
        check(&back, Some(2), ChangeStep::Joint);
    }

    #[test]
    fn roles_are_those_of_the_newest_membership() {
        let membership =
            Membership { outgoing: vec![1, 2, 3], learners: vec![5], ..Membership::from_voters([2, 3, 4]) };
        let roles = (1..=5).map(|id| role(&membership, Some(2), id));
        use MemberRole::{Leader, Learner, Outgoing, Voter};
        assert_eq!(roles.collect::<Vec<_>>(), [Outgoing, Leader, Voter, Voter, Learner]);
    }
}
