//! Replicas whose states differ: a majority decides which state is right, and nodes whose state cannot be used end with
//! a message.

use std::sync::atomic::Ordering;

use traitwire_raft::FatalError;
use traitwire_raft::rsm::RsmConfig;
use traitwire_raft::services::rsm::Agreement;
use traitwire_raft_core::services::raft::{Command, NodeId};

use super::cluster::Cluster;

const MANY: u64 = 1_000;

fn ids(cluster: &Cluster) -> Vec<NodeId> {
    cluster.nodes.keys().copied().collect()
}

fn agreement(cluster: &Cluster, id: NodeId) -> Option<Agreement> {
    cluster.nodes[&id].state_check().map(|check| check.agreement)
}

fn make_wrong(cluster: &Cluster, id: NodeId, by: u64) {
    cluster.nodes[&id].peek(|count| count.wrong.store(by, Ordering::Relaxed));
}

/// In clusters of three and five, a node with a wrong state ends, whichever it is. The others go on with the right
/// state, also after a restart of all nodes. The restart also repairs the wrong node, if only its memory was wrong.
#[tokio::test]
async fn a_node_that_is_wrong_ends_and_the_majority_goes_on() {
    for (nodes, is_leader, others_wrong) in [(3, true, 0), (3, false, 0), (5, true, 1), (5, false, 1)] {
        let mut cluster = Cluster::with_nodes(nodes, RsmConfig::default());
        cluster.add(1).await;
        let leader = cluster.leader().await.raft().id();
        let mut wrong: Vec<_> = ids(&cluster).into_iter().filter(|id| *id != leader).collect();
        wrong.truncate(if is_leader { others_wrong } else { others_wrong + 1 });
        if is_leader {
            wrong.push(leader);
        }
        for (by, id) in (1..).zip(&wrong) {
            make_wrong(&cluster, *id, by);
        }
        let uncertain = cluster.add_ones(MANY).await;
        for id in &wrong {
            let failure = cluster.failure(*id).await;
            let FatalError::Diverged { agreed, .. } = &failure else { panic!("{failure}") };
            assert!(wrong.iter().all(|id| !agreed.contains(id)), "{agreed:?} are right, not {wrong:?}");
            assert_eq!(agreement(&cluster, *id), Some(Agreement::Differs));
        }
        let count = cluster.add(1).await;
        let possible = MANY + 2 - uncertain..=MANY + 2;
        assert!(possible.contains(&count), "{nodes} nodes, the leader is wrong: {is_leader}: {count}");
        for id in ids(&cluster).into_iter().filter(|id| !wrong.contains(id)) {
            cluster.until("agreement", |it| agreement(it, id) == Some(Agreement::Agreed)).await;
        }
        cluster.restart().await;
        assert_eq!(cluster.add(1).await, count + 1);
        cluster.all_count(count + 1).await;
    }
}

/// If no majority has the same state, none of them is known to be right. No node ends, the leader reports the problem,
/// and it takes no snapshot of a state that may be wrong.
#[tokio::test]
async fn without_a_majority_nobody_ends() {
    let cluster = Cluster::start(RsmConfig { snapshot_log_bytes: 50_000, snapshot_ratio: 1 });
    cluster.add(1).await;
    (1..=2).for_each(|id| make_wrong(&cluster, id, id));
    cluster.add_ones(MANY).await;
    let leader = cluster.leader().await.raft().id();
    cluster.until("the leader says so", |it| agreement(it, leader) == Some(Agreement::Disputed)).await;
    cluster.add_ones(MANY).await;
    assert_eq!(cluster.leader().await.raft().status().snapshot_index, 0);
    assert!(cluster.nodes.values().all(|node| node.raft().status().commit_index > MANY));
}

/// A leader does not spread a wrong state by a snapshot: it takes none while the other nodes that it hears of have
/// another state. So a node that was away receives the log, and is part of the majority that decides against the
/// leader.
#[tokio::test]
async fn a_wrong_state_is_not_sent_to_others() {
    let cluster = Cluster::start(RsmConfig { snapshot_log_bytes: 2_000, snapshot_ratio: 1 });
    cluster.add(1).await;
    let leader = cluster.leader().await.raft().id();
    let away = ids(&cluster).into_iter().find(|id| *id != leader).unwrap();
    cluster.cut(away);
    make_wrong(&cluster, leader, 1);
    for _ in 0..10 {
        cluster.add_ones(100).await;
        // Longer than a snapshot waits for the others.
        tokio::time::sleep(std::time::Duration::from_millis(150)).await;
    }
    assert!(cluster.nodes[&leader].raft().status().commit_index > 1_000);
    cluster.heal();
    let uncertain = cluster.add_ones(MANY).await;
    assert!(matches!(cluster.failure(leader).await, FatalError::Diverged { .. }));
    let count = cluster.add(1).await;
    assert!((MANY + 1_002 - uncertain..=MANY + 1_002).contains(&count), "{count}");
}

/// Every node skips what somebody else has written to the log, also after a restart.
#[tokio::test]
async fn an_entry_that_is_not_a_command_is_skipped() {
    let mut cluster = Cluster::start(RsmConfig::default());
    cluster.add(1).await;
    let leader = cluster.leader().await;
    let deep = format!("{}{}", "[".repeat(100), "]".repeat(100));
    for text in [
        "7",
        "null",
        "{}",
        "[]",
        "\"text\"",
        "\"\\ud800\"",
        "1e999",
        r#"{"id":1}"#,
        r#"{"id":-1,"action":"open_session"}"#,
        r#"{"id":18446744073709551616,"action":{"run":{"command":1}}}"#,
        &deep,
    ] {
        leader.raft().submit(Command::from_json(text.to_owned()).unwrap()).await.unwrap();
    }
    assert_eq!(cluster.add(1).await, 2);
    cluster.all_count(2).await;
    cluster.restart().await;
    assert_eq!(cluster.add(1).await, 3);
    cluster.all_count(3).await;
}
