//! Elections: which node leads, and which one replaces it. The simulator has the bounds on how long that takes.

use std::time::Duration;

use traitwire_raft_core::services::raft::NodeId;

use crate::common::network::NetworkConfig;
use crate::raft::cluster::{Cluster, ELECTION_TIMEOUT};
use crate::raft::witness::View;

/// How long a cluster without a majority is watched for a leader that it must not have.
const WITHOUT_QUORUM_TIME: Duration = Duration::from_millis(1_500);

/// Fails the test if any node enters a term after `term` within `time`.
async fn term_stays(cluster: &Cluster, term: u64, time: Duration) {
    let later = |view: &View| {
        view.nodes.iter().find(|(_, node)| node.seen.is_some_and(|seen| seen.1.term > term)).map(|(id, _)| *id)
    };
    let moved = cluster.client.0.within(time, later).await;
    assert_eq!(moved, None, "this node has left term {term} for no reason");
}

/// A leader that is cut off is replaced, and follows when it returns. Without a majority no node leads.
#[tokio::test]
async fn a_majority_has_a_leader_and_a_minority_has_none() {
    let cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    let (first, first_term) = cluster.leader().await;
    cluster.cut(first);
    let (second, second_term) = cluster.leader().await;
    assert!(second != first && second_term > first_term);

    // The earlier leader returns, and disturbs no one.
    cluster.heal(&[first]);
    assert_eq!(cluster.leader().await, (second, second_term));

    let third = cluster.others(&[second])[0];
    cluster.cut(second);
    cluster.cut(third);
    cluster.no_leader().await;
    cluster.stays_without_leader(WITHOUT_QUORUM_TIME).await;

    cluster.heal(&[third]);
    let (fourth, _) = cluster.leader().await;
    cluster.heal(&[second]);
    cluster.leader().await;
    assert_ne!(fourth, second, "it was cut off");
    cluster.finish().await;
}

/// The leader is killed repeatedly: `RAFT_KILLS` sets how often.
#[tokio::test]
async fn a_killed_leader_is_replaced() {
    let kills = crate::raft::count("RAFT_KILLS", 5);
    let mut cluster = Cluster::for_elections(5, NetworkConfig::reliable()).await;
    for _ in 0..kills {
        let (leader, term) = cluster.leader().await;
        cluster.kill(leader).await;
        let (_, next_term) = cluster.leader().await;
        assert!(next_term > term);
        cluster.restart(leader).await;
    }
    cluster.finish().await;
}

/// A leader that is stopped for a while, as when its machine pauses, is replaced. It follows when it continues.
#[tokio::test]
async fn a_leader_that_was_stopped_follows_when_it_wakes_up() {
    let cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    for round in 0..3 {
        let (leader, term) = cluster.leader().await;
        cluster.pause(leader).await;
        let (next, next_term) = cluster.leader().await;
        assert!(next != leader && next_term > term);
        cluster.agree(format!("without it, {round}"), 2).await;
        cluster.resume(leader).await;
        cluster.agree(format!("with it, {round}"), 3).await;
    }
    cluster.finish().await;
}

/// A leader whose own requests are lost is replaced, although it still answers those of others.
#[tokio::test]
async fn a_leader_that_can_only_answer_is_replaced() {
    let cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    let (mute, term) = cluster.leader().await;
    cluster.cut_from(mute);
    let replaced = |view: &View| {
        let state = |id: &NodeId| view.nodes[id].seen.map(|(_, state)| state);
        cluster.others(&[mute]).iter().find(|id| state(id).is_some_and(|it| it.leads && it.term > term)).copied()
    };
    let next = cluster.client.0.wait(ELECTION_TIMEOUT, "another leader", replaced).await;
    // It still gets what the others send.
    cluster.agree("with the mute one", 3).await;
    let (_, next_term) = cluster.leader().await;
    term_stays(&cluster, next_term, WITHOUT_QUORUM_TIME).await;
    assert_eq!(cluster.leader().await, (next, next_term));
    cluster.finish().await;
}
