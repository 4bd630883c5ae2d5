//! What an empty node learns from a cluster before it joins: its id and the cluster's name.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use traitwire::Retry;
use traitwire::log::Excerpt;

use crate::cli::failure::Failure;
use crate::cli::http::HttpClient;
use crate::client::routing::on_new_connections;
use crate::services::member::{MemberErr, MemberList, Members as _, MembersStub};
use crate::services::raft::{ClusterId, NodeId};
use crate::url::ServerUrl;

/// How long the cluster may take to answer.
const ASK_TIME: Duration = Duration::from_secs(20);
/// The pause before it is asked again.
const PAUSE: Duration = Duration::from_millis(200);

/// The identity that the node gets.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Joining {
    pub(super) id: NodeId,
    pub(super) cluster: String,
    pub(super) cluster_id: ClusterId,
}

/// Lists the members at `url`, and derives the identity of this node from them. Keeps trying for `ASK_TIME`. `id` and
/// `cluster` are what the operator has asked for, if anything. This does not add the node to the cluster.
pub(super) async fn ask(
    url: &ServerUrl,
    id: Option<NodeId>,
    cluster: Option<&str>,
    http: &HttpClient,
) -> Result<Joining, Failure> {
    let stub =
        MembersStub::new(http.client(url.as_str()).retry(Retry::only_declared()).build().with(on_new_connections()));
    let end = Instant::now() + ASK_TIME;
    let mut is_reported = false;
    loop {
        match stub.list().await {
            // A load balancer may have chosen a node that waits to be added itself.
            Ok(list) if list.members.is_empty() && Instant::now() + PAUSE < end => {}
            Ok(list) => {
                return decide(&list, id, cluster)
                    .map_err(|problem| Failure::new(format!("--join {}: {problem}", Excerpt(url.as_str()))));
            }
            Err(error) => {
                let is_final = matches!(error, MemberErr::Unimplemented(_) | MemberErr::Denied(_));
                let error = error.to_string();
                let error = Excerpt(&error);
                if is_final || Instant::now() + PAUSE >= end {
                    let advice = "name a node that belongs to the cluster";
                    let url = Excerpt(url.as_str());
                    return Err(Failure::new(format!("--join {url}: cannot list the members: {error}; {advice}")));
                }
                if !is_reported {
                    is_reported = true;
                    let url = Excerpt(url.as_str());
                    let seconds = ASK_TIME.as_secs();
                    tracing::warn!("--join {url}: cannot list the members yet, trying for {seconds} s: {error}");
                }
            }
        }
        sleep(PAUSE).await;
    }
}

/// Checks the id and the cluster that the operator has asked for, if any, against the list. The default id is one above
/// the highest of the members.
fn decide(list: &MemberList, id: Option<NodeId>, cluster: Option<&str>) -> Result<Joining, String> {
    if let Some(cluster) = cluster
        && cluster != list.cluster
    {
        return Err(format!(
            "the node belongs to the cluster `{}`, not to `{}`: omit --cluster, or join another cluster",
            Excerpt(&list.cluster),
            Excerpt(cluster)
        ));
    }
    let Some(cluster_id) = list.cluster_id else {
        return Err(
            "the cluster has no id yet: first start all its members with this binary, or `member remove` those that \
                    do not return"
                .to_owned(),
        );
    };
    let ids = || list.members.iter().map(|member| member.id);
    if let Some(id) = id
        && ids().any(|member| member == id)
    {
        return Err(format!(
            "node {id} is already a member of the cluster: omit --id, and give the node no certificate with that id; \
             or, if this is node {id} and its data is lost, start it with --peers instead of --join"
        ));
    }
    let next = ids().max().unwrap_or(0).checked_add(1);
    let id = id.or(next).ok_or("there is no free id above those of the members: choose one with --id")?;
    Ok(Joining { id, cluster: list.cluster.clone(), cluster_id })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::member::{MemberInfo, MemberRole};

    fn list(ids: &[NodeId]) -> MemberList {
        let member = |id: &NodeId| MemberInfo {
            id: *id,
            incarnation: None,
            url: None,
            role: MemberRole::Voter,
            goal: None,
            behind: None,
            reachable: None,
        };
        MemberList {
            cluster: "c".to_owned(),
            cluster_id: Some(ClusterId(7)),
            node: 1,
            leader: Some(1),
            index: 1,
            joint: false,
            in_progress: None,
            members: ids.iter().map(member).collect(),
        }
    }

    #[test]
    fn a_node_takes_the_name_of_the_cluster_and_a_free_id() {
        let joining = |id| Ok(Joining { id, cluster: "c".to_owned(), cluster_id: ClusterId(7) });
        assert_eq!(decide(&list(&[1, 2, 3]), None, None), joining(4));
        assert_eq!(decide(&list(&[9, 2]), None, Some("c")), joining(10));
        assert_eq!(decide(&list(&[9, 2]), Some(3), None), joining(3));
        assert_eq!(decide(&list(&[u64::MAX]), Some(3), None), joining(3));
    }

    #[test]
    fn a_node_that_cannot_join_is_refused_with_the_reason() {
        let without_id = MemberList { cluster_id: None, ..list(&[1]) };
        for (list, id, cluster, reason) in [
            (list(&[1]), None, Some("d"), "belongs to the cluster `c`, not to `d`"),
            (without_id, None, None, "has no id yet"),
            (list(&[1, 2]), Some(2), None, "node 2 is already a member of the cluster"),
            (list(&[u64::MAX]), None, None, "choose one with --id"),
        ] {
            let refused = decide(&list, id, cluster).unwrap_err();
            assert!(refused.contains(reason), "{refused}");
        }
    }
}
