//! Finds another cluster among the nodes of `--peers` that are not members.
//!
//! A restore makes a cluster of one node, which has no reason to call its old peers. If each host was restored, all of
//! them lead and acknowledge writes, and only asking shows it. The monitor's own probes cover the members.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;
use traitwire::CallOptions;

use crate::node::others::{ListedPeer, Others};
use crate::rsm::DynRsm;
use crate::services::raft::{ClusterId, NodeId};
use crate::services::rsm::{Rsm as _, RsmStub};
use crate::shared::problems::MachineProblem;

/// The pause between two rounds of questions.
const ASK_INTERVAL: Duration = Duration::from_secs(5);

/// How long a peer may take to answer, which includes opening a connection.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

/// What a round has learned about a peer.
#[derive(Clone, Copy)]
struct Answer<'a> {
    id: NodeId,
    url: &'a str,
    /// `None` if the peer is silent, or belongs to no cluster.
    cluster_id: Option<ClusterId>,
}

/// Keeps the problem up to date, until the task is aborted.
pub(super) async fn watch(rsm: Arc<DynRsm>, others: Arc<Others>) {
    if others.listed().is_empty() {
        return;
    }
    let raft = rsm.raft();
    loop {
        let members = raft.membership().borrow().membership.nodes();
        let text = match others.cluster_id() {
            // A node that is no member reports elsewhere what it waits for.
            Some(own) if members.contains(&raft.id()) => {
                let outsiders = others.listed().iter().filter(|peer| !members.contains(&peer.id));
                problem(own, &join_all(outsiders.map(ask)).await)
            }
            Some(_) | None => None,
        };
        raft.problems().set(raft.id(), MachineProblem::ForeignPeers, text);
        sleep(ASK_INTERVAL).await;
    }
}

async fn ask(peer: &ListedPeer) -> Answer<'_> {
    let stub = RsmStub::new(peer.client.with(CallOptions::new().timeout(ANSWER_TIME_MAX)));
    let cluster_id = stub.status().await.ok().and_then(|status| status.cluster_id);
    Answer { id: peer.id, url: &peer.url, cluster_id }
}

/// The problem of a node of the cluster `own`. Dead and wiped peers are none: they are what a right restore leaves.
fn problem(own: ClusterId, answers: &[Answer<'_>]) -> Option<String> {
    let describe = |Answer { id, url, cluster_id }: &Answer<'_>| {
        let other = cluster_id.filter(|other| *other != own)?;
        Some(format!("node {id} ({url}) has the cluster {other}"))
    };
    let foreign: Vec<_> = answers.iter().filter_map(describe).collect();
    if foreign.is_empty() {
        return None;
    }
    let foreign = foreign.join(", ");
    Some(format!(
        "--peers leads to another cluster, so clients may write to several that never share their data: {foreign}, \
         and this node has {own}. Keep one cluster, stop the other nodes, and add them to it with empty directories. \
         If the clusters are meant to be separate, correct --peers"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_peer_that_answers_for_another_cluster_is_a_problem() {
        let own = ClusterId(1);
        for (clusters, expected) in [
            ([None, None], &[][..]),
            ([Some(1), None], &[]),
            ([Some(1), Some(7)], &[3]),
            ([Some(7), None], &[2]),
            ([Some(7), Some(8)], &[2, 3]),
        ] {
            let answer =
                |(id, cluster): (NodeId, Option<u128>)| Answer { id, url: "u", cluster_id: cluster.map(ClusterId) };
            let answers: Vec<_> = (2..).zip(clusters).map(answer).collect();
            let text = problem(own, &answers);
            assert_eq!(text.is_some(), !expected.is_empty(), "{clusters:?}");
            let text = text.unwrap_or_default();
            let named: Vec<_> = [2, 3].into_iter().filter(|id| text.contains(&format!("node {id} (u)"))).collect();
            assert_eq!(named, expected, "{text}");
        }
    }
}
