//! The memory that a server keeps for its clients, as the allocator counts it. The resident memory of a process would
//! not show a few bytes per client, since it changes in steps and includes freed memory.
#![allow(clippy::unwrap_used)]

use std::alloc::System;
use std::ops::Range;
use std::time::Duration;

use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use traitwire::{CallOptions, HttpServer, KvClient, RpcClient};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::kv_raft::server;
use traitwire_kv::kv_single::client::SingleKvClient;
use traitwire_kv::kv_single::server::SingleKvServer;
use traitwire_kv::services::kv::{Operation, Txn};
use traitwire_kv::state::KEPT_BYTES_MAX;
use traitwire_raft::rsm::{NodeConfig, RsmConfig};
use traitwire_testkit::wait::{PATIENCE, until};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The allocator counts for the whole process, so one test runs at a time.
static ALONE: Mutex<()> = Mutex::const_new(());

const WORKERS: usize = 4;
/// The values of the first clients fill the memory that the server has for the latest changes.
const VALUE_BYTES: usize = KEPT_BYTES_MAX / FIRST_CLIENTS + 1;
const FIRST_CLIENTS: usize = 1_000;

/// Each worker plays one client after the other, on a key of its own.
async fn play(url: &str, clients: Range<usize>) {
    let mut workers = JoinSet::new();
    for worker in 0..WORKERS {
        let url = url.to_owned();
        let clients = clients.clone().skip(worker).step_by(WORKERS);
        workers.spawn(async move {
            let key = format!("key {worker}");
            let value = "x".repeat(VALUE_BYTES);
            for id in clients {
                let kv = SingleKvClient::new(RpcClient::new(url.clone(), id));
                assert_eq!(kv.put(&key, &value, (id / WORKERS) as u64).await, Ok(()));
            }
        });
    }
    workers.join_all().await;
}

/// Bytes that are allocated now.
fn allocated() -> usize {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated - stats.bytes_deallocated
}

/// Once the call of a client is answered and its connection closed, the server keeps nothing of it.
#[tokio::test]
#[ignore = "slow: measures memory"]
async fn a_server_forgets_its_clients() {
    const CLIENTS: usize = 10_000;
    const BYTES_PER_CLIENT: usize = 20;
    let _alone = ALONE.lock().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let server = HttpServer::new(SingleKvServer::new());
    tokio::spawn(server.serve(listener, std::future::pending()));
    play(&url, 0..FIRST_CLIENTS).await;
    let before = allocated();
    play(&url, FIRST_CLIENTS..FIRST_CLIENTS + CLIENTS).await;
    let growth = allocated().saturating_sub(before);
    assert!(growth <= CLIENTS * BYTES_PER_CLIENT, "{CLIENTS} clients left {growth} bytes behind");
}

/// Four times as many clients as a cluster has sessions put 1 kB each. Its nodes keep neither the sessions of all of
/// them, which would take 10 MB more on each node, nor the log of their puts, which would take 40 MB.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: measures memory"]
async fn a_cluster_keeps_a_bounded_amount_for_any_number_of_clients() {
    const NODES: usize = 3;
    const CLIENTS: usize = 40_000;
    /// Each of the 10,000 sessions takes at most 600 bytes, with its reply and its places in four trees.
    const SESSIONS_BYTES: usize = 10_000 * 600;
    /// The log grows to the size of a snapshot, 2 MB. A node also keeps some entries from before its snapshot.
    const LOG_BYTES: usize = 2 * 2_000_000;
    /// Connections and the queues of a node keep the buffers that their largest batches have needed.
    const BUFFERS_BYTES: usize = 4_000_000;
    let _alone = ALONE.lock().await;
    let directory = tempfile::tempdir().unwrap();
    let mut listeners = Vec::new();
    for _ in 0..NODES {
        listeners.push(TcpListener::bind("127.0.0.1:0").await.unwrap());
    }
    let urls: Vec<_> = listeners.iter().map(|listener| format!("http://{}", listener.local_addr().unwrap())).collect();
    let mut nodes = Vec::new();
    for (id, listener) in (1..).zip(listeners) {
        let mut config = NodeConfig::new("memory", id, directory.path().join(id.to_string()));
        config = config.election_timeout(Duration::from_secs(2));
        config = config.rsm(RsmConfig { snapshot_log_bytes: 1_000_000, snapshot_ratio: 1 });
        for (peer, url) in (1..).zip(&urls) {
            config = config.peer(peer, url);
        }
        let node = server::start(&config).unwrap();
        tokio::spawn(node.serve(listener, std::future::pending()));
        nodes.push(node);
    }

    put_once_each(&urls, 1).await;
    let before = allocated();
    put_once_each(&urls, CLIENTS).await;
    // A snapshot may still be under way, with its copy of the sessions.
    let growth_max = NODES * (KEPT_BYTES_MAX + SESSIONS_BYTES + LOG_BYTES + BUFFERS_BYTES);
    let is_within = async || Some(allocated().saturating_sub(before)).filter(|growth| *growth <= growth_max);
    let growth = until(PATIENCE, format!("the nodes to keep at most {growth_max} bytes more"), is_within).await;
    println!("the nodes keep {growth} bytes more, of {growth_max} at most");
    for node in nodes {
        node.stop().await;
    }
}

/// At least this many clients of a cluster open a session each, and put 1 kB.
async fn put_once_each(urls: &[String], clients: usize) {
    /// How many of them work at the same time, so that their commands share syncs.
    const CONCURRENT: usize = 100;
    let connections: Vec<_> = urls.iter().map(|url| RpcClient::new(url.clone(), 0)).collect();
    let mut workers = JoinSet::new();
    for worker in 0..CONCURRENT {
        let connections = connections.clone();
        workers.spawn(async move {
            for _ in 0..clients.div_ceil(CONCURRENT) {
                let client = ClusterKvClient::with_clients(connections.clone());
                let kv = client.stub().with(CallOptions::new().timeout(PATIENCE));
                let put = Operation::Put { key: format!("key {worker}"), value: "v".repeat(1_000), lease: None };
                kv.txn(Txn { then: vec![put], ..Txn::default() }).await.unwrap();
            }
        });
    }
    workers.join_all().await;
}
