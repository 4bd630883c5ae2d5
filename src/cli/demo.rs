//! `traitwire demo`: shows the system at work in a few seconds, on real processes and sockets.

use std::sync::Arc;
use std::time::{Duration, Instant};

use traitwire::{KVError, KvClient, RpcClient};
use traitwire_kv::call::CallError;
use traitwire_kv::index::SERVICES;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::lock::Lock;
use traitwire_raft::services::rsm::{Rsm, RsmStub};
use traitwire_schema::Catalogue;

use super::child::Nodes;
use super::failure::Failure;
use super::output::print_line;

/// The number of nodes.
const NODES: usize = 3;
/// How long a call or a worker may take.
const STEP_TIME: Duration = Duration::from_secs(10);
/// The number of workers that contend for the lock.
const WORKERS: usize = 8;
/// The number of puts after the leader is killed.
const PUTS: u64 = 100;

/// Starts a temporary cluster, and runs the steps of the demo. Each prints its result, or ends the demo if it fails.
pub(super) async fn run() -> Result<u8, Failure> {
    let directory = tempfile::tempdir().map_err(Failure::new)?;
    let mut nodes = Nodes::start_anywhere(NODES, directory.path()).await?;
    print_line(format_args!("1. a cluster of {NODES} nodes, each in its own process:"))?;
    for (id, child) in nodes.running() {
        print_line(format_args!("   node {id} (pid {}) listens at {}", child.pid(), child.url()))?;
    }
    let kv = ClusterKvClient::new(nodes.urls(), 1);
    versions(&kv).await?;
    json(&nodes).await?;
    failover(&mut nodes, &kv).await?;
    lock(&nodes).await?;
    schema()?;
    nodes.stop().await?;
    print_line("all steps succeeded")?;
    Ok(0)
}

/// Shows that a put needs the current version of its key. It leaves `greeting` at version 2 for the later steps.
async fn versions(kv: &ClusterKvClient) -> Result<(), Failure> {
    kv.try_put("greeting", "hello", 0, STEP_TIME).await.map_err(Failure::new)?;
    kv.try_put("greeting", "hello, world", 1, STEP_TIME).await.map_err(Failure::new)?;
    let stale = kv.try_put("greeting", "too late", 1, STEP_TIME).await;
    if stale != Err(CallError::OtherVersion { version: 2 }) {
        return Err(Failure::new(format!("a stale put was not refused: {stale:?}")));
    }
    let found = kv.try_get("greeting", STEP_TIME).await.map_err(Failure::new)?;
    if found != ("hello, world".to_owned(), 2) {
        return Err(Failure::new(format!("a get found {found:?}")));
    }
    print_line(format_args!(
        "2. two puts succeed, a stale one is refused, and a get returns {:?} at version {}",
        found.0, found.1
    ))?;
    Ok(())
}

/// Reads `greeting` from every node, leader or not, and prints each reply with the `curl` command that would get it.
async fn json(nodes: &Nodes) -> Result<(), Failure> {
    let arguments = serde_json::json!({ "key": "greeting" });
    print_line("3. the same get with curl, from any node:")?;
    for url in nodes.urls() {
        let client = RpcClient::new(url.clone(), 1);
        let reply: serde_json::Value = client.try_call("get", &arguments).await.map_err(Failure::new)?;
        print_line(format_args!("   curl -d '{arguments}' {url}/get\n   {reply}"))?;
    }
    Ok(())
}

/// Kills the leader, and checks that the service goes on and has lost nothing that it has acknowledged.
async fn failover(nodes: &mut Nodes, kv: &ClusterKvClient) -> Result<(), Failure> {
    let leader = leader(nodes).await?;
    nodes.kill(leader).await?;
    let killed = Instant::now();
    for version in 0..PUTS {
        kv.try_put("after", &version.to_string(), version, STEP_TIME).await.map_err(Failure::new)?;
        if version == 0 {
            print_line(format_args!(
                "4. the leader, node {leader}, is killed; the next put took {} ms",
                killed.elapsed().as_millis()
            ))?;
        }
    }
    let found = kv.try_get("greeting", STEP_TIME).await.map_err(Failure::new)?;
    // An earlier step has left this key at version 2, before the leader was killed.
    if found.1 != 2 {
        return Err(Failure::new(format!("an acknowledged put is lost: {found:?}")));
    }
    print_line(format_args!("   {PUTS} puts succeed on the remaining {} nodes, and nothing is lost", NODES - 1))?;
    Ok(())
}

/// The id of the leader, according to the first node that knows one.
async fn leader(nodes: &Nodes) -> Result<u64, Failure> {
    for url in nodes.urls() {
        let status = RsmStub::new(RpcClient::new(url, 1)).status().await.map_err(Failure::new)?;
        if let Some(leader) = status.leader {
            return Ok(leader);
        }
    }
    Err(Failure::new("no node knows a leader"))
}

/// Lets workers increment a counter under the lock. If two of them held the lock at once, an increment would be lost.
async fn lock(nodes: &Nodes) -> Result<(), Failure> {
    let mut workers = Vec::new();
    for worker in 0..WORKERS {
        let kv = Arc::new(ClusterKvClient::new(nodes.urls(), worker));
        workers.push(tokio::spawn(increment_under_lock(kv)));
    }
    for worker in workers {
        // Three results are nested: that of the timeout, that of the task, which may panic, and that of the put.
        let written = tokio::time::timeout(STEP_TIME, worker)
            .await
            .map_err(|_| Failure::new("a worker did not get the lock in time"))?
            .map_err(Failure::new)?;
        written.map_err(|error| Failure::new(format!("two workers held the lock at once: {error}")))?;
    }
    let kv = ClusterKvClient::new(nodes.urls(), 0);
    let (count, _) = kv.try_get("count", STEP_TIME).await.map_err(Failure::new)?;
    if count != WORKERS.to_string() {
        return Err(Failure::new(format!("{WORKERS} workers counted to {count}")));
    }
    print_line(format_args!("5. {WORKERS} workers take the lock in turn and count to {count}"))?;
    Ok(())
}

/// Takes the lock, adds 1 to the key `count`, and releases the lock. Fails if somebody else has written the counter
/// between the get and the put, which the lock should prevent.
async fn increment_under_lock(kv: Arc<dyn KvClient>) -> Result<(), KVError> {
    let lock = Lock::new(Arc::clone(&kv), "demo-lock");
    lock.acquire().await;
    let (count, version) = kv.get("count").await.unwrap_or(("0".to_owned(), 0));
    let next = count.parse::<usize>().unwrap_or_default() + 1;
    let written = kv.put("count", &next.to_string(), version).await;
    lock.release().await;
    written
}

/// Prints the JSON Schema of the arguments of `put`.
fn schema() -> Result<(), Failure> {
    let catalogue = Catalogue::new(SERVICES).map_err(Failure::new)?;
    let schema = catalogue.type_document("KvPutArgs").ok_or_else(|| Failure::new("there is no schema of KvPutArgs"))?;
    print_line(format_args!("6. the schema of a put's arguments, generated from the Rust type:\n   {schema}"))?;
    Ok(())
}
