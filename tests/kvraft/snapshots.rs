//! Snapshots replace old parts of the log.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use tokio::task::JoinSet;
use traitwire::KvClient;
use traitwire_raft_core::storage::RealDisk;
use traitwire_raft_core::storage::wal::inspect;

use crate::common::kv_cluster::{Cluster, load};
use crate::common::network::NetworkConfig;
use crate::common::wait::{soon, until};

/// How long a node may take to remove the snapshot that a newer one replaces.
const PATIENCE: Duration = Duration::from_secs(5);

/// The keys of the short tests, and the puts of each.
const FEW_KEYS: usize = 5;
const FEW_PUTS: u64 = 40;

async fn start(nodes: u64, network: NetworkConfig, snapshot_log_bytes: &str) -> Cluster {
    let arguments = ["--snapshot-log-bytes", snapshot_log_bytes, "--snapshot-ratio", "1"];
    Cluster::start_with(nodes, network.clone(), network, &arguments).await
}

/// The sizes of the snapshots in a node's folder.
pub(crate) fn snapshots(data: &Path) -> Vec<u64> {
    let files = std::fs::read_dir(data).unwrap().map(Result::unwrap);
    let snapshots = files.filter(|file| file.path().extension().is_some_and(|it| it == "snap"));
    // One that a newer one replaces may go at this moment.
    snapshots.filter_map(|file| Some(file.metadata().ok()?.len())).collect()
}

/// Puts `puts` versions of each of some keys, at the same time.
async fn overwrite(cluster: &Cluster, keys: usize, puts: u64, value: &str) {
    let mut running = JoinSet::new();
    for key in 0..keys {
        let client = cluster.client();
        let value = value.to_owned();
        running.spawn(async move {
            for version in 0..puts {
                assert_eq!(soon(client.put(&format!("k{key}"), &value, version)).await, Ok(()));
            }
        });
    }
    running.join_all().await;
}

/// Asserts that each key is at its last version.
async fn is_all_there(cluster: &Cluster, keys: usize, puts: u64, value: &str) {
    let client = cluster.client();
    for key in 0..keys {
        assert_eq!(soon(client.get(&format!("k{key}"))).await, Ok((value.to_owned(), puts)));
    }
}

/// The size of a snapshot is that of the state (here one key, the session of one client and three members), not that of
/// the history. Each node keeps one snapshot, and the state survives a crash of all nodes.
#[tokio::test]
#[ignore = "slow: large data"]
async fn a_snapshot_is_as_large_as_the_state() {
    // Members, versions, binaries and limits take about 1.3 kB. The 100 puts of one round would add over 3 kB.
    const SNAPSHOT_BYTES_MAX: u64 = 1_500;
    const PUTS: u64 = 100;
    let mut cluster = start(3, NetworkConfig::reliable(), "1000").await;
    let client = cluster.client();
    for round in 0..3 {
        for version in round * PUTS..(round + 1) * PUTS {
            assert_eq!(soon(client.put("k", "value", version)).await, Ok(()));
        }
        cluster.restart_all().await;
        assert_eq!(soon(client.get("k")).await, Ok(("value".to_owned(), (round + 1) * PUTS)));
        let leader = cluster.leader().await;
        let status = cluster.status_of(leader).await;
        for id in cluster.ids() {
            let caught_up = cluster.caught_up(id, status.commit_index).await;
            assert!(caught_up.snapshot_index >= (round + 1) * PUTS / 2, "{caught_up:?}");
            // A node that takes one right after its start has the one before until the new one is safe on its disk.
            until(PATIENCE, format!("node {id} to have one snapshot"), async || {
                let sizes = snapshots(&cluster.data(id));
                assert!(
                    sizes.iter().all(|size| *size <= SNAPSHOT_BYTES_MAX),
                    "node {id} has snapshots of {sizes:?} bytes"
                );
                (sizes.len() == 1).then_some(())
            })
            .await;
        }
    }
    cluster.finish().await;
}

/// A node whose snapshots are turned off takes none, where a bound would have caused one.
#[tokio::test]
async fn without_a_bound_there_is_no_snapshot() {
    let mut cluster = start(3, NetworkConfig::reliable(), "0").await;
    write_and_crash(&mut cluster).await;
    for id in cluster.ids() {
        assert_eq!(snapshots(&cluster.data(id)), [0_u64; 0], "node {id}");
    }
    cluster.finish().await;
}

/// With a bound, each node replaces entries by a snapshot, and starts from it after a crash.
#[tokio::test]
async fn with_a_bound_every_node_starts_from_a_snapshot() {
    let mut cluster = start(3, NetworkConfig::reliable(), "1000").await;
    write_and_crash(&mut cluster).await;
    for id in cluster.ids() {
        cluster.machines.status_when(id, "one with a snapshot", |status| status.snapshot_index > 0).await;
        assert_ne!(snapshots(&cluster.data(id)), [0_u64; 0], "node {id}");
    }
    cluster.restart_all().await;
    is_all_there(&cluster, FEW_KEYS, FEW_PUTS, "value").await;
    cluster.finish().await;
}

/// Writes some kilobytes to the log, and checks that they outlive a crash of all nodes.
async fn write_and_crash(cluster: &mut Cluster) {
    overwrite(cluster, FEW_KEYS, FEW_PUTS, "value").await;
    cluster.restart_all().await;
    is_all_there(cluster, FEW_KEYS, FEW_PUTS, "value").await;
}

/// A node was away until the others had compacted the entries that it lacks. It receives a snapshot, and can then lead.
#[tokio::test]
#[ignore = "slow: large data"]
async fn a_node_that_was_away_gets_a_snapshot() {
    const KEYS: usize = 15;
    const PUTS: u64 = 120;
    let mut cluster = start(3, NetworkConfig::reliable(), "20000").await;
    assert_eq!(soon(cluster.client().put("before", "v", 0)).await, Ok(()));
    let leader = cluster.leader().await;
    let others = cluster.others(leader);
    let away = others[0];
    let third = others[1];
    let had = cluster.status_of(away).await.last_log_index;
    cluster.kill(away).await;
    overwrite(&cluster, KEYS, PUTS, &"v".repeat(100)).await;
    let status = cluster.status_of(cluster.leader().await).await;
    assert!(status.snapshot_index > had + 1_000, "its log may still reach: {status:?}, it had {had}");
    cluster.restart(away).await;
    let caught_up = cluster.caught_up(away, status.commit_index).await;
    assert!(caught_up.snapshot_index > had, "it came without a snapshot: {caught_up:?}");

    // Without the other node that has the state, this one can only answer from the snapshot.
    cluster.kill(third).await;
    is_all_there(&cluster, KEYS, PUTS, &"v".repeat(100)).await;
    cluster.kill(leader).await;
    cluster.restart(third).await;
    is_all_there(&cluster, KEYS, PUTS, &"v".repeat(100)).await;
    cluster.restart_all().await;
    is_all_there(&cluster, KEYS, PUTS, &"v".repeat(100)).await;
    cluster.finish().await;
}

/// Nodes take snapshots all the time, for one client and for twenty, while one message in ten is lost.
#[tokio::test]
#[ignore = "slow: long load"]
async fn snapshots_do_not_disturb() {
    const TIME: Duration = Duration::from_secs(3);
    for count in [1, 20] {
        let mut cluster = start(3, NetworkConfig::lossy(), "2000").await;
        let clients = (0..count).map(|_| cluster.client()).collect();
        assert!(soon(load(clients, 20, TIME)).await > 0, "no put succeeded");
        cluster.restart_all().await;
        for key in 0..20 {
            let _found = soon(cluster.client().get(&format!("k{key}"))).await;
        }
        cluster.finish().await;
    }
}

/// The bytes that a log keeps are bounded, even if entries are long and after writes have stopped: a snapshot that took
/// long is followed by one of what was written meanwhile.
#[tokio::test]
#[ignore = "slow: large data"]
async fn a_log_of_long_entries_stays_small() {
    const PUTS: u64 = 40;
    /// How long it may take until entries that are not needed are removed.
    const TIDY_TIMEOUT: Duration = Duration::from_secs(10);
    const VALUE_BYTES: usize = 1 << 20;
    let mut cluster = start(3, NetworkConfig::reliable(), "100000").await;
    overwrite(&cluster, 1, PUTS, &"v".repeat(VALUE_BYTES)).await;
    for id in cluster.ids() {
        // Any entry of this length is more than may stay before the next snapshot.
        until(TIDY_TIMEOUT, format!("node {id} to keep no long entry"), async || {
            // The networks run on this thread, and a node needs its peers to confirm a snapshot.
            let data = cluster.data(id);
            let kept = tokio::task::spawn_blocking(move || entries_kept(&data)).await.unwrap();
            kept.iter().all(|bytes| *bytes < VALUE_BYTES as u64).then_some(())
        })
        .await;
    }
    cluster.restart_all().await;
    is_all_there(&cluster, 1, PUTS, &"v".repeat(VALUE_BYTES)).await;
    cluster.finish().await;
}

/// The bytes of each entry in a node's log that is not compacted.
fn entries_kept(data: &Path) -> Vec<u64> {
    let mut entries = BTreeMap::new();
    let inspected = inspect(&RealDisk::view(data), &mut |line, _| match (line.kind, line.index) {
        ("command", Some(index)) => _ = entries.insert(index, line.bytes),
        ("compact", Some(index)) => entries = entries.split_off(&(index + 1)),
        _ => {}
    });
    assert!(inspected.is_ok(), "{inspected:?}");
    entries.into_values().collect()
}
