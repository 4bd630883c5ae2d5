//! Partitioned networks: the majority decides, and no node ever applies a record of the minority.

use serde_json::Value;
use traitwire_raft_core::services::raft::NodeId;

use crate::common::network::NetworkConfig;
use crate::raft::cluster::Cluster;

/// Partitions the leader and `companions` followers from the others, and returns them.
async fn part_with_leader(cluster: &Cluster, companions: usize) -> Vec<NodeId> {
    let (leader, _) = cluster.leader().await;
    let minority: Vec<_> = [leader].into_iter().chain(cluster.others(&[leader])).take(companions + 1).collect();
    cluster.partition(&minority);
    minority
}

fn was_committed(cluster: &Cluster, record: &str) -> bool {
    cluster.see(|view| view.records().contains(&Value::from(record)))
}

/// Of two leaders at the same time, only the one with a majority commits. Calls across the partition hang.
#[tokio::test]
async fn the_leader_of_a_minority_commits_nothing() {
    for (nodes, companions) in [(3, 0), (5, 1)] {
        let cluster = Cluster::start(nodes, NetworkConfig::reliable().with_hanging_cuts()).await;
        cluster.agree("all", nodes).await;
        let minority = part_with_leader(&cluster, companions).await;
        let place = cluster.submit_to(minority[0], "of the minority").await.expect("it leads still");
        let index = cluster.agree("of the majority", nodes - companions - 1).await;
        assert_eq!(index, place.index, "both are in the same place");
        cluster.heal(&minority);
        cluster.agree("all again", nodes).await;
        assert_eq!(cluster.committed(index), Some("of the majority".into()));
        assert!(!was_committed(&cluster, "of the minority"));
        cluster.finish().await;
    }
}
