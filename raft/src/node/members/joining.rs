//! Decides which nodes can become members, from the answer of the node alone. It does no I/O.

use traitwire::log::Excerpt;

use crate::PROTOCOL;
use crate::outbound::protocol::Protocols;
use crate::program_name::program_name;
use crate::services::member::MemberErr;
use crate::services::raft::{ClusterId, Goal, IdentifyReply, Member, Membership, NodeId};
use crate::url::ServerUrl;

/// What the leader does to add a node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Joining {
    /// Nothing: the node is already a member, with this data directory and this URL.
    IsMember(NodeId),
    /// Completes the record of a member that was unreachable until now.
    Returns(Member),
    /// Adds the node.
    New(Member),
}

/// The cluster that the node joins.
pub(super) struct Cluster<'a> {
    pub(super) name: &'a str,
    pub(super) membership: &'a Membership,
    pub(super) leader: NodeId,
}

/// Why a node cannot join.
#[derive(Debug, PartialEq)]
pub(super) enum Refusal {
    Unsuitable(Unsuitable),
    /// It collides with this member.
    Exists(NodeId, Collision),
}

#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum Unsuitable {
    #[error(
        "it uses version {0} of the protocol, and the leader version {PROTOCOL}; start the same version of traitwire \
         there"
    )]
    Protocol(u32),
    #[error(
        "it belongs to the cluster `{}`, and this is `{}`; start it with `--cluster {}`",
        Excerpt(theirs),
        Excerpt(ours),
        Excerpt(ours)
    )]
    ClusterName { theirs: String, ours: String },
    #[error("it has no data directory; start it with `{} serve --join`", program_name())]
    NoDataDirectory,
    #[error(
        "it belongs to another cluster, {theirs}, and this one is {ours}; stop it, and start it with an empty data \
         directory and `--join`"
    )]
    ClusterId { theirs: ClusterId, ours: ClusterId },
    #[error(
        "it has data of a cluster that it has bootstrapped or left; stop it, and start it with an empty data directory \
         and `--join`"
    )]
    HasData,
    #[error("it could not reach node {0}, which has no URL; restart node {0} with `--peers {0}=URL`")]
    LeaderHasNoUrl(NodeId),
}

#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum Collision {
    #[error("it is reached at {0}")]
    DataDirectory(String),
    #[error("it has another data directory and runs at {0}")]
    Id(String),
    #[error("start the new node with another `--id`")]
    IdWithoutRecord,
    #[error("its URL is {url}, and it does not vote: run `member remove {id}` first")]
    UrlOfLearner { id: NodeId, url: String },
    #[error("its URL is {url}, where `member replace {id} URL` puts the new node in its place")]
    UrlOfVoter { id: NodeId, url: String },
}

impl Refusal {
    /// The error for the operator, who has named the node by this URL.
    pub(super) fn into_error(self, url: &ServerUrl) -> MemberErr {
        match self {
            Self::Unsuitable(cause) => MemberErr::Unsuitable { url: url.to_string(), reason: cause.to_string() },
            Self::Exists(id, collision) => MemberErr::Exists { id, reason: collision.to_string() },
        }
    }
}

/// Decides how to add the node at a URL, given its answer to `raft.identify`. `goal` is what it should become once it
/// has caught up.
pub(super) fn decide(
    cluster: &Cluster<'_>,
    url: &ServerUrl,
    node: &IdentifyReply,
    goal: Goal,
) -> Result<Joining, Refusal> {
    if !Protocols::OWN.contains(node.protocol) {
        return Err(Refusal::Unsuitable(Unsuitable::Protocol(node.protocol)));
    }
    if node.cluster != cluster.name {
        let cause = Unsuitable::ClusterName { theirs: node.cluster.clone(), ours: cluster.name.to_owned() };
        return Err(Refusal::Unsuitable(cause));
    }
    let Some(incarnation) = node.incarnation else { return Err(Refusal::Unsuitable(Unsuitable::NoDataDirectory)) };
    // The incarnation identifies the data directory, and so the node itself, whatever its id and URL are.
    let members = &cluster.membership.members;
    if let Some(known) = members.iter().find(|member| member.incarnation == Some(incarnation)) {
        return if is_at(known, url) {
            Ok(Joining::IsMember(known.id))
        } else {
            Err(Refusal::Exists(known.id, Collision::DataDirectory(known.url.clone())))
        };
    }
    if let Some(theirs) = node.cluster_id
        && let Some(ours) = cluster.membership.cluster_id
        && theirs != ours
    {
        return Err(Refusal::Unsuitable(Unsuitable::ClusterId { theirs, ours }));
    }
    // A log of another cluster, or of an earlier time in this one, cannot be continued.
    if node.has_data {
        return Err(Refusal::Unsuitable(Unsuitable::HasData));
    }
    // A node that listens on all addresses does not know by which one others reach it. Later, the new node may lead.
    if cluster.membership.member(cluster.leader).is_some_and(|member| member.url.is_empty()) {
        return Err(Refusal::Unsuitable(Unsuitable::LeaderHasNoUrl(cluster.leader)));
    }
    let member = Member { id: node.id, incarnation: Some(incarnation), url: url.to_string(), goal };
    check_id_and_url(cluster.membership, url, member)
}

/// Whether a member has this URL, however it is spelled.
pub(super) fn is_at(member: &Member, url: &ServerUrl) -> bool {
    member.url.parse::<ServerUrl>().is_ok_and(|own| own == *url)
}

/// Admits a node unless its id or its URL belongs to a member. There are two exceptions. A node with both the id and
/// the URL of a member that was never reached is that member. And a replacement may have the URL of the member that it
/// replaces.
fn check_id_and_url(membership: &Membership, url: &ServerUrl, member: Member) -> Result<Joining, Refusal> {
    let members = &membership.members;
    if let Some(known) = members.iter().find(|known| known.id == member.id) {
        // A member has no incarnation until it is reached for the first time.
        return if known.incarnation.is_none() && is_at(known, url) {
            Ok(Joining::Returns(member))
        } else {
            Err(Refusal::Exists(member.id, Collision::Id(known.url.clone())))
        };
    }
    // A cluster of an earlier version has members without a record.
    if membership.has(member.id) {
        return Err(Refusal::Exists(member.id, Collision::IdWithoutRecord));
    }
    if let Some(known) = members.iter().find(|known| is_at(known, url)) {
        // Only the replacement of a member may have its URL.
        if member.goal == Goal::Replace(known.id) {
            // The new member spells the URL like the one that it replaces.
            return Ok(Joining::New(Member { url: known.url.clone(), ..member }));
        }
        let id = known.id;
        let url = url.to_string();
        let collision = if membership.voters.contains(&id) {
            Collision::UrlOfVoter { id, url }
        } else {
            Collision::UrlOfLearner { id, url }
        };
        return Err(Refusal::Exists(id, collision));
    }
    Ok(Joining::New(member))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::raft::Incarnation;

    fn member(id: NodeId) -> Member {
        let incarnation = Some(Incarnation(id.into()));
        Member { id, incarnation, url: format!("http://node-{id}:1"), goal: Goal::Vote }
    }

    fn membership() -> Membership {
        let members = (1..=3).map(member).collect();
        Membership { cluster_id: Some(ClusterId(1)), members, ..Membership::from_voters(1..=3) }
    }

    fn node(id: NodeId) -> IdentifyReply {
        IdentifyReply {
            cluster: "c".to_owned(),
            protocol: PROTOCOL,
            id,
            incarnation: Some(Incarnation(u128::from(id) + 100)),
            ..IdentifyReply::default()
        }
    }

    fn check(url: &str, node: &IdentifyReply) -> Result<Joining, Refusal> {
        check_in(&membership(), url, node, Goal::Vote)
    }

    fn check_in(membership: &Membership, url: &str, node: &IdentifyReply, goal: Goal) -> Result<Joining, Refusal> {
        let cluster = Cluster { name: "c", membership, leader: 1 };
        decide(&cluster, &url.parse().unwrap(), node, goal)
    }

    #[test]
    fn a_new_node_can_have_the_url_of_the_one_that_it_replaces() {
        let url = "http://node-2:1";
        let admitted = |goal| check_in(&membership(), url, &node(4), goal);
        let new =
            Member { url: url.to_owned(), incarnation: Some(Incarnation(104)), goal: Goal::Replace(2), ..member(4) };
        assert_eq!(admitted(Goal::Replace(2)), Ok(Joining::New(new)));
        for goal in [Goal::Vote, Goal::Learn, Goal::Replace(3)] {
            assert_eq!(admitted(goal), Err(Refusal::Exists(2, Collision::UrlOfVoter { id: 2, url: url.to_owned() })));
        }
    }

    /// The new node could never reach the leader, once that follows another one.
    #[test]
    fn a_cluster_whose_leader_has_no_url_does_not_grow() {
        let mut alone = Membership { members: vec![member(1)], ..membership() };
        alone.members[0].url.clear();
        let refused = check_in(&alone, "http://node-4:1", &node(4), Goal::Vote).unwrap_err();
        assert_eq!(refused, Refusal::Unsuitable(Unsuitable::LeaderHasNoUrl(1)));
    }

    #[test]
    fn an_empty_node_is_admitted_and_a_member_stays_one() {
        let url = "http://node-4:1";
        let new = Member { incarnation: Some(Incarnation(104)), ..member(4) };
        assert_eq!(check(url, &node(4)), Ok(Joining::New(new.clone())));
        let joins = IdentifyReply { joins: true, cluster_id: Some(ClusterId(1)), ..node(4) };
        assert_eq!(check(url, &joins), Ok(Joining::New(new)));
        let known = IdentifyReply { incarnation: Some(Incarnation(2)), has_data: true, ..node(2) };
        assert_eq!(check("http://node-2:1/", &known), Ok(Joining::IsMember(2)));
    }

    #[test]
    fn other_nodes_are_refused_with_the_reason() {
        let url = "http://node-4:1";
        for (node, expected) in [
            (IdentifyReply { protocol: PROTOCOL + 1, ..node(4) }, Unsuitable::Protocol(PROTOCOL + 1)),
            (
                IdentifyReply { cluster: "d".into(), ..node(4) },
                Unsuitable::ClusterName { theirs: "d".into(), ours: "c".into() },
            ),
            (IdentifyReply { incarnation: None, ..node(4) }, Unsuitable::NoDataDirectory),
            (IdentifyReply { has_data: true, ..node(4) }, Unsuitable::HasData),
            (
                IdentifyReply { cluster_id: Some(ClusterId(9)), ..node(4) },
                Unsuitable::ClusterId { theirs: ClusterId(9), ours: ClusterId(1) },
            ),
        ] {
            assert_eq!(check(url, &node), Err(Refusal::Unsuitable(expected)));
        }
        let moved = IdentifyReply { incarnation: Some(Incarnation(2)), ..node(2) };
        for (url, node, id, expected) in [
            (url, node(3), 3, Collision::Id(member(3).url)),
            ("http://node-2:1", node(4), 2, Collision::UrlOfVoter { id: 2, url: member(2).url }),
            ("http://node-2:9", moved, 2, Collision::DataDirectory(member(2).url)),
        ] {
            assert_eq!(check(url, &node), Err(Refusal::Exists(id, expected)));
        }
    }
}
