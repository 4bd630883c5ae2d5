//! Decides which nodes can become members, from the answer of the node alone. It does no I/O.

use traitwire::log::Excerpt;

use crate::PROTOCOL;
use crate::outbound::protocol::Protocols;
use crate::program_name::program_name;
use crate::services::member::MemberErr;
use crate::services::raft::{Goal, IdentifyReply, Member, Membership, NodeId};
use crate::url::ServerUrl;

/// What the leader does to add a node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Admission {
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

/// Decides how to add the node at a URL, given its answer to `raft.identify`. `goal` is what it should become once it
/// has caught up. The error tells the operator why it cannot join.
pub(super) fn admit(
    cluster: &Cluster<'_>,
    url: &ServerUrl,
    node: &IdentifyReply,
    goal: Goal,
) -> Result<Admission, MemberErr> {
    let unsuitable = |reason: String| MemberErr::Unsuitable { url: url.to_string(), reason };
    let exists = |id: NodeId, reason: String| MemberErr::Exists { id, reason };
    if !Protocols::OWN.contains(node.protocol) {
        return Err(unsuitable(format!(
            "it uses version {} of the protocol, and the leader version {PROTOCOL}; start the same version of \
             traitwire there",
            node.protocol
        )));
    }
    if node.cluster != cluster.name {
        return Err(unsuitable(format!(
            "it belongs to the cluster `{}`, and this is `{}`; start it with `--cluster {}`",
            Excerpt(&node.cluster),
            Excerpt(cluster.name),
            Excerpt(cluster.name)
        )));
    }
    let Some(incarnation) = node.incarnation else {
        return Err(unsuitable(format!("it has no data directory; start it with `{} serve --join`", program_name())));
    };
    // The incarnation identifies the data directory, and so the node itself, whatever its id and URL are.
    let members = &cluster.membership.members;
    if let Some(known) = members.iter().find(|member| member.incarnation == Some(incarnation)) {
        return if is_at(known, url) {
            Ok(Admission::IsMember(known.id))
        } else {
            Err(exists(known.id, format!("it is reached at {}", known.url)))
        };
    }
    if let Some(theirs) = node.cluster_id
        && let Some(ours) = cluster.membership.cluster_id
        && theirs != ours
    {
        return Err(unsuitable(format!(
            "it belongs to another cluster, {theirs}, and this one is {ours}; stop it, and start it with an empty \
             data directory and \
             `--join`"
        )));
    }
    // A log of another cluster, or of an earlier time in this one, cannot be continued.
    if node.has_data {
        return Err(unsuitable(
            "it has data of a cluster that it has bootstrapped or left; stop it, and start it with an empty data \
             directory and `--join`"
                .to_owned(),
        ));
    }
    // A node that listens on all addresses does not know by which one others reach it. Later, the new node may lead.
    let leader = cluster.leader;
    if cluster.membership.member(leader).is_some_and(|member| member.url.is_empty()) {
        return Err(unsuitable(format!(
            "it could not reach node {leader}, which has no URL; restart node {leader} with `--peers {leader}=URL`"
        )));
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
fn check_id_and_url(membership: &Membership, url: &ServerUrl, member: Member) -> Result<Admission, MemberErr> {
    let exists = |id: NodeId, reason: String| MemberErr::Exists { id, reason };
    let members = &membership.members;
    if let Some(known) = members.iter().find(|known| known.id == member.id) {
        // A member has no incarnation until it is reached for the first time.
        return if known.incarnation.is_none() && is_at(known, url) {
            Ok(Admission::Returns(member))
        } else {
            Err(exists(member.id, format!("it has another data directory and runs at {}", known.url)))
        };
    }
    // A cluster of an earlier version has members without a record.
    if membership.has(member.id) {
        return Err(exists(member.id, "start the new node with another `--id`".to_owned()));
    }
    if let Some(known) = members.iter().find(|known| is_at(known, url)) {
        // Only the replacement of a member may have its URL.
        if member.goal == Goal::Replace(known.id) {
            // The new member spells the URL like the one that it replaces.
            return Ok(Admission::New(Member { url: known.url.clone(), ..member }));
        }
        let id = known.id;
        if !membership.voters.contains(&id) {
            return Err(exists(id, format!("its URL is {url}, and it does not vote: run `member remove {id}` first")));
        }
        return Err(exists(
            id,
            format!("its URL is {url}, where `member replace {id} URL` puts the new node in its place"),
        ));
    }
    Ok(Admission::New(member))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::raft::{ClusterId, Incarnation};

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

    fn check(url: &str, node: &IdentifyReply) -> Result<Admission, String> {
        check_in(&membership(), url, node, Goal::Vote)
    }

    fn check_in(membership: &Membership, url: &str, node: &IdentifyReply, goal: Goal) -> Result<Admission, String> {
        let cluster = Cluster { name: "c", membership, leader: 1 };
        admit(&cluster, &url.parse().unwrap(), node, goal).map_err(|error| error.to_string())
    }

    #[test]
    fn a_new_node_can_have_the_url_of_the_one_that_it_replaces() {
        let url = "http://node-2:1";
        let admitted = |goal| check_in(&membership(), url, &node(4), goal);
        let new =
            Member { url: url.to_owned(), incarnation: Some(Incarnation(104)), goal: Goal::Replace(2), ..member(4) };
        assert_eq!(admitted(Goal::Replace(2)), Ok(Admission::New(new)));
        for goal in [Goal::Vote, Goal::Learn, Goal::Replace(3)] {
            assert!(admitted(goal).unwrap_err().contains("`member replace 2 URL`"));
        }
    }

    /// The new node could never reach the leader, once that follows another one.
    #[test]
    fn a_cluster_whose_leader_has_no_url_does_not_grow() {
        let mut alone = Membership { members: vec![member(1)], ..membership() };
        alone.members[0].url.clear();
        let refused = check_in(&alone, "http://node-4:1", &node(4), Goal::Vote).unwrap_err();
        assert!(refused.contains("restart node 1 with `--peers 1=URL`"), "{refused}");
    }

    #[test]
    fn an_empty_node_is_admitted_and_a_member_stays_one() {
        let url = "http://node-4:1";
        let new = Member { incarnation: Some(Incarnation(104)), ..member(4) };
        assert_eq!(check(url, &node(4)), Ok(Admission::New(new.clone())));
        let joins = IdentifyReply { joins: true, cluster_id: Some(ClusterId(1)), ..node(4) };
        assert_eq!(check(url, &joins), Ok(Admission::New(new)));
        let known = IdentifyReply { incarnation: Some(Incarnation(2)), has_data: true, ..node(2) };
        assert_eq!(check("http://node-2:1/", &known), Ok(Admission::IsMember(2)));
    }

    #[test]
    fn other_nodes_are_refused_with_the_reason() {
        let url = "http://node-4:1";
        for (url, node, reason) in [
            (url, IdentifyReply { protocol: PROTOCOL + 1, ..node(4) }, "uses version 2"),
            (url, IdentifyReply { cluster: "d".to_owned(), ..node(4) }, "the cluster `d`, and this is `c`"),
            (url, IdentifyReply { incarnation: None, ..node(4) }, "no data directory"),
            (url, IdentifyReply { has_data: true, ..node(4) }, "it has data"),
            (url, IdentifyReply { cluster_id: Some(ClusterId(9)), ..node(4) }, "another cluster, 0000"),
            (url, node(3), "node 3 is a member already: it has another data directory"),
            ("http://node-2:1", node(4), "node 2 is a member already: its URL is http://node-2:1"),
            (
                "http://node-2:9",
                IdentifyReply { incarnation: Some(Incarnation(2)), ..node(2) },
                "node 2 is a member already: it is reached at http://node-2:1",
            ),
        ] {
            let refused = check(url, &node).unwrap_err();
            assert!(refused.contains(reason), "{refused}");
        }
    }
}
