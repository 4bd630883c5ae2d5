//! A process that holds locks is stopped until others have them. What it writes then must not arrive.

use std::time::Duration;

use futures_util::future::join_all;
use traitwire::{KVError, KvClient};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::lock::{LeasedLock, LockGuard};
use traitwire_testkit::process::{Process, new_command};

use crate::common::kv_cluster::Cluster;
use crate::common::wait::soon;

/// How many locks the process holds. It writes once for each.
const LOCKS: usize = 100;
const TTL: Duration = Duration::from_secs(10);
/// The URLs of the nodes, for the process that is stopped.
const NODES: &str = "TRAITWIRE_TEST_NODES";
/// What it says once it holds all locks.
const HOLDS: &str = "holds all locks";

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_that_was_stopped_writes_nothing() {
    // The test starts itself once more, as the holder.
    if let Ok(nodes) = std::env::var(NODES) {
        return stopped_holder(&nodes).await;
    }
    // Without proxies: on a busy machine they could not carry the renewals of all these leases in time.
    let cluster = Cluster::start_exposed(3, 1_024, None).await;
    cluster.leader().await;
    let mut command = new_command(std::env::current_exe().unwrap());
    command.args(["::a_holder_that_was_stopped_writes_nothing", "--nocapture"]);
    let mut holder = Process::start(command.env(NODES, cluster.urls().join(","))).unwrap();
    loop {
        let Some(line) = holder.next_line().await else { panic!("{}", holder.failure("it has not written")) };
        if line.contains(HOLDS) {
            break;
        }
    }

    holder.signal("STOP").await;
    let rival = ClusterKvClient::new(cluster.urls(), 1);
    let guards = soon(hold_all(&rival)).await;
    for (place, guard) in guards.iter().enumerate() {
        let (_, version) = soon(rival.get(&key(place))).await.unwrap();
        soon(guard.kv().put(&key(place), "the rival", version)).await.unwrap();
    }
    holder.signal("CONT").await;
    holder.close_stdin();
    assert!(holder.exited().await.success(), "{}", holder.failure("a late write was not refused"));
    for place in 0..LOCKS {
        assert_eq!(soon(rival.get(&key(place))).await, Ok(("the rival".to_owned(), 2)));
    }
    cluster.finish().await;
}

/// The process that is stopped. It goes on when its standard input ends.
async fn stopped_holder(nodes: &str) {
    let kv = ClusterKvClient::new(nodes.split(',').map(str::to_owned), 2);
    let guards = hold_all(&kv).await;
    for (place, guard) in guards.iter().enumerate() {
        guard.kv().put(&key(place), "the first holder", 0).await.unwrap();
    }
    println!("{HOLDS}");
    // The leases are renewed by other threads until then.
    std::io::read_to_string(std::io::stdin()).unwrap();
    for (place, guard) in guards.iter().enumerate() {
        // With the right version, only the fence can refuse the write.
        let (_, version) = kv.get(&key(place)).await.unwrap();
        assert_eq!(guard.kv().put(&key(place), "too late", version).await, Err(KVError::Version));
    }
}

fn key(place: usize) -> String {
    format!("value/{place}")
}

/// Acquires all locks.
async fn hold_all(kv: &ClusterKvClient) -> Vec<LockGuard> {
    let locks = (0..LOCKS).map(|place| LeasedLock::new(kv.clone(), format!("lock/{place}"), TTL));
    join_all(locks.map(|lock| async move { lock.acquire().await.unwrap() })).await
}
