//! The memory that a server keeps for its clients, as the allocator counts it. The resident memory of a process would
//! not show a few bytes per client, since it changes in steps and includes freed memory.
#![allow(clippy::unwrap_used)]

use std::alloc::System;
use std::ops::Range;

use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use traitwire::{HttpServer, KvClient, RpcClient};
use traitwire_kv::kv_single::client::SingleKvClient;
use traitwire_kv::kv_single::server::SingleKvServer;
use traitwire_kv::state::KEPT_BYTES_MAX;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const WORKERS: usize = 4;
/// The values of the first clients fill the memory that the server has for the latest changes.
const VALUE_BYTES: usize = KEPT_BYTES_MAX / FIRST_CLIENTS + 1;
const FIRST_CLIENTS: usize = 1_000;

/// Each worker plays one client after the other, on a key of its own.
async fn play(url: &str, clients: Range<usize>) {
    let mut workers = JoinSet::new();
    for worker in 0..WORKERS {
        let (url, clients) = (url.to_owned(), clients.clone().skip(worker).step_by(WORKERS));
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
