//! What a million idempotency keys add to the memory of a node, to its snapshots, and to the time of a freeze.
//! `cargo bench -p traitwire-kv --bench idempotency`
#![allow(clippy::unwrap_used)]

use std::alloc::System;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use tokio::time::Instant;
use traitwire::{CallOptions, RpcClient};
use traitwire_raft::rsm::NodeConfig;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const KEYS: u64 = 1_000_000;
const CALLERS: usize = 256;
const FREEZES: usize = 9;
const REPLY_BYTES: u64 = r#"{"tally.add":null}"#.len() as u64;

#[traitwire::service(prefix = "tally", replicated)]
trait Tally {
    fn add(&mut self);
}

impl Tally for u64 {
    fn add(&mut self) {
        *self += 1;
    }
}

/// Prints the time of a freeze. Returns the allocated bytes and the size of a snapshot.
async fn measure(node: &TallyReplica<u64>) -> [u64; 2] {
    let rsm = node.node().rsm();
    let mut times = Vec::new();
    let mut saved = 0;
    for _ in 0..FREEZES {
        let began = Instant::now();
        let mut frozen = rsm.freeze(0, began + Duration::from_secs(60)).await.unwrap();
        times.push(began.elapsed());
        saved = std::io::copy(&mut frozen.state, &mut std::io::sink()).unwrap();
    }
    times.sort_unstable();
    println!("a freeze takes {:.2?} ({:.2?} to {:.2?})", times[FREEZES / 2], times[0], times[FREEZES - 1]);
    let stats = ALLOCATOR.stats();
    [(stats.bytes_allocated - stats.bytes_deallocated) as u64, saved]
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let directory = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("tally", 1, directory.path()).log_cache_bytes(1 << 20);
    let node = TallyReplica::open(&config, 0_u64).unwrap();
    let tally = &TallyStub::new(RpcClient::in_process(node.services()));
    tally.add().await.unwrap();
    let before = measure(&node).await;
    let add = async |number: u64| {
        tally.with(CallOptions::new().idempotency_key(format!("{number:036}"))).add().await.unwrap();
    };
    stream::iter(0..KEYS).for_each_concurrent(CALLERS, add).await;
    print!("with {KEYS} keys, ");
    let after = measure(&node).await;
    let [memory, saved] = [0, 1].map(|at| (after[at] - before[at]) / KEYS - REPLY_BYTES);
    println!("bytes for each key beside its reply: {memory} in memory, {saved} in a snapshot");
    node.stop().await;
}
