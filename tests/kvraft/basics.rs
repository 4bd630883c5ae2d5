//! What the cluster promises while at most one thing goes wrong.

use std::time::Instant;

use traitwire::{KVError, KvClient};

use crate::common::kv_cluster::Cluster;
use crate::common::network::NetworkConfig;
use crate::common::wait::soon;

/// Without faults, each result is exact.
#[tokio::test]
async fn puts_and_gets_are_exact() {
    let cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    let client = cluster.client();
    assert_eq!(soon(client.get("k")).await, Err(KVError::NoKey));
    assert_eq!(soon(client.put("k", "x", 3)).await, Err(KVError::NoKey));
    for version in 0..20 {
        assert_eq!(soon(client.put("k", &version.to_string(), version)).await, Ok(()));
    }
    assert_eq!(soon(client.put("k", "late", 3)).await, Err(KVError::Version));
    assert_eq!(soon(client.get("k")).await, Ok(("19".to_owned(), 20)));
    cluster.finish().await;
}

/// Five clients work on five nodes at the same time.
#[tokio::test]
async fn clients_work_at_the_same_time() {
    let cluster = Cluster::start(5, NetworkConfig::reliable()).await;
    let clients = (0..5).map(|_| cluster.client()).collect();
    cluster.load_until(100, clients, 3).await;
    cluster.finish().await;
}

/// The leader is killed. The next put succeeds, and nothing is lost.
#[tokio::test]
async fn the_service_goes_on_without_its_leader() {
    let mut cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    let client = cluster.client();
    assert_eq!(soon(client.put("k", "before", 0)).await, Ok(()));
    let leader = cluster.leader().await;
    cluster.kill(leader).await;
    assert_eq!(soon(client.put("k", "after", 1)).await, Ok(()));
    assert_eq!(soon(client.get("k")).await, Ok(("after".to_owned(), 2)));
    cluster.restart(leader).await;
    cluster.finish().await;
}

/// The same when the leader hangs: its connections stay open, so nothing reports that it is gone.
#[tokio::test]
async fn the_service_goes_on_while_its_leader_hangs() {
    let cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    let client = cluster.client();
    assert_eq!(soon(client.put("k", "before", 0)).await, Ok(()));
    let leader = cluster.leader().await;
    cluster.machines.running[&leader].signal("STOP").await;
    assert_eq!(soon(client.put("k", "after", 1)).await, Ok(()));
    cluster.machines.running[&leader].signal("CONT").await;
    cluster.finish().await;
}

/// The same for a client that knows only one node, which does not lead and passes calls on.
#[tokio::test]
async fn one_node_is_enough_to_know() {
    let mut cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    let leader = cluster.leader().await;
    let client = cluster.client_of(cluster.others(leader)[0]);
    assert_eq!(soon(client.put("k", "before", 0)).await, Ok(()));
    cluster.kill(leader).await;
    // A put that was on its way to the old leader may have been done by it.
    assert!(matches!(soon(client.put("k", "after", 1)).await, Ok(()) | Err(KVError::Maybe)));
    assert_eq!(soon(client.get("k")).await, Ok(("after".to_owned(), 2)));
    cluster.restart(leader).await;
    cluster.finish().await;
}

/// All nodes are killed and started again, three times. Values and versions are kept.
#[tokio::test]
async fn everything_survives_a_crash_of_all_nodes() {
    let mut cluster = Cluster::start(5, NetworkConfig::reliable()).await;
    let client = cluster.client();
    for round in 0..3 {
        for key in ["a", "b", "c"] {
            assert_eq!(soon(client.put(key, &format!("{key}{round}"), round)).await, Ok(()));
        }
        cluster.restart_all().await;
        for key in ["a", "b", "c"] {
            assert_eq!(soon(client.get(key)).await, Ok((format!("{key}{round}"), round + 1)));
        }
    }
    cluster.finish().await;
}

/// Sequential puts succeed. The time that each takes is printed; benchmarks judge it.
#[tokio::test]
async fn puts_one_after_the_other() {
    const PUTS: u64 = 200;
    let cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    let client = cluster.client();
    assert_eq!(soon(client.put("k", "first", 0)).await, Ok(()));
    let began = Instant::now();
    for version in 1..=PUTS {
        assert_eq!(soon(client.put("k", "next", version)).await, Ok(()));
    }
    println!("{PUTS} puts took {:?} each", began.elapsed() / u32::try_from(PUTS).unwrap());
    cluster.finish().await;
}
