//! Clients work while nodes crash, lose their links and come back, at random.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::task::JoinSet;
use traitwire_raft_core::services::raft::NodeId;

use crate::common::network::NetworkConfig;
use crate::raft::client::{AGREEMENT_TIMEOUT, Client};
use crate::raft::cluster::Cluster;
use crate::raft::witness::{Process, View};

/// The network loses and delays messages, duplicates requests, and delivers replies seconds late and out of order.
#[tokio::test]
async fn what_clients_saw_committed_survives_churn_and_messages_out_of_order() {
    const CLIENTS: u32 = 3;
    const ROUNDS: u32 = 14;
    const ROUND_TIME: Duration = Duration::from_millis(450);
    let mut cluster = Cluster::for_elections(5, NetworkConfig::lossy().with_duplicates().with_late_replies()).await;
    let mut random = crate::common::random();
    let stop = Arc::new(AtomicBool::new(false));
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        clients.spawn(submit_until(cluster.client.clone(), number, Arc::clone(&stop)));
    }
    for _ in 0..ROUNDS {
        disturb(&mut cluster, &mut random).await;
        tokio::time::sleep(ROUND_TIME).await;
    }
    stop.store(true, Ordering::Relaxed);
    cluster.heal(&cluster.ids());
    for id in cluster.ids() {
        cluster.bring_back(id).await;
    }
    let seen = clients.join_all().await;
    cluster.agree("after the churn", 5).await;
    let records: BTreeSet<_> = cluster.see(View::records).iter().map(Value::to_string).collect();
    for (client, seen) in seen.into_iter().enumerate() {
        assert!(!seen.is_empty(), "client {client} has committed nothing");
        let lost: Vec<_> = seen.iter().filter(|record| !records.contains(&record.to_string())).collect();
        assert!(lost.is_empty(), "client {client} saw these committed: {lost:?}");
    }
    cluster.finish().await;
}

/// Cuts off, kills or stops a node, or brings one back, or does several of these.
async fn disturb(cluster: &mut Cluster, random: &mut fastrand::Rng) {
    let ids = cluster.ids();
    let mut any = |share: f64| (random.f64() < share).then(|| random.choice(ids.iter().copied()).unwrap());
    let cut = any(0.2);
    let back = any(0.7);
    let killed = any(0.3);
    let stopped = any(0.1);
    if let Some(id) = cut {
        cluster.cut(id);
    }
    if let Some(id) = back {
        cluster.bring_back(id).await;
        cluster.heal(&[id]);
    }
    let runs = |id: &NodeId, cluster: &Cluster| cluster.process(*id) == Process::Running;
    if let Some(id) = killed.filter(|id| runs(id, cluster)) {
        cluster.kill(id).await;
    }
    if let Some(id) = stopped.filter(|id| runs(id, cluster)) {
        cluster.pause(id).await;
    }
}

/// Submits records until `stop` is set, and returns those that it saw committed, at least one.
async fn submit_until(client: Client, number: u32, stop: Arc<AtomicBool>) -> Vec<Value> {
    let mut committed = Vec::new();
    let mut last_chance = None;
    for count in 0_u32.. {
        if stop.load(Ordering::Relaxed) {
            let chance = *last_chance.get_or_insert_with(|| Instant::now() + AGREEMENT_TIMEOUT);
            if !committed.is_empty() || Instant::now() >= chance {
                break;
            }
        }
        let record = Value::from(format!("client {number}, {count}"));
        let patience = Instant::now() + Duration::from_secs(1);
        if client.try_agree(&record, 1, patience).await.is_some() {
            committed.push(record);
        }
    }
    committed
}

/// A node whose process stands still, while the others go on, catches up once it runs again.
#[tokio::test]
#[ignore = "slow: long waits"]
async fn a_node_that_stood_still_catches_up() {
    const ROUNDS: u32 = 5;
    let cluster = Cluster::start(5, NetworkConfig::reliable()).await;
    let mut random = crate::common::random();
    let stop = Arc::new(AtomicBool::new(false));
    let mut clients = JoinSet::new();
    for number in 0..3 {
        clients.spawn(submit_until(cluster.client.clone(), number, Arc::clone(&stop)));
    }
    for round in 0..ROUNDS {
        let (leader, _) = cluster.leader().await;
        let id = random.choice(cluster.others(&[leader])).unwrap();
        cluster.pause(id).await;
        tokio::time::sleep(Duration::from_millis(random.u64(50..3_000))).await;
        cluster.resume(id).await;
        cluster.agree(format!("after round {round}"), 5).await;
    }
    stop.store(true, Ordering::Relaxed);
    clients.join_all().await;
    cluster.finish().await;
}
