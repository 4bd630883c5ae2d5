//! What nodes know after a crash: everything that they have acknowledged.

use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::task::JoinSet;
use traitwire_raft_core::services::raft::{Index, NodeId};

use crate::common::network::NetworkConfig;
use crate::raft::client::{AGREEMENT_TIMEOUT, Client};
use crate::raft::cluster::{Cluster, Storage};
use crate::raft::witness::View;

/// Makes two tests of each function, one for each storage.
macro_rules! on_each_storage {
    ($($name:ident,)*) => {$(
        mod $name {
            #[tokio::test]
            async fn on_the_wal() {
                super::$name(super::Storage::Wal).await;
            }

            #[tokio::test]
            async fn on_a_persister() {
                super::$name(super::Storage::Persister).await;
            }
        }
    )*};
}

on_each_storage! {
    nodes_that_crash_know_what_they_knew,
    nodes_that_crash_one_after_the_other_catch_up,
    a_leader_that_crashes_brings_its_log_back,
    leaders_crash_with_records_that_may_be_lost,
    records_are_there_after_a_crash_of_all_without_a_new_one,
    what_is_acknowledged_survives_a_kill_at_any_moment,
}

/// All nodes crash, then a leader, then a follower. Each time all nodes end up with all records.
async fn nodes_that_crash_know_what_they_knew(storage: Storage) {
    let mut cluster = Cluster::for_elections_on(storage, 3, NetworkConfig::reliable()).await;
    assert_eq!(cluster.agree("first", 3).await, 1);
    cluster.restart_all().await;
    cluster.agree("after all have crashed", 3).await;

    let (leader, _) = cluster.leader().await;
    cluster.restart(leader).await;
    cluster.agree("after the leader has crashed", 3).await;

    let (leader, _) = cluster.leader().await;
    cluster.kill(leader).await;
    cluster.agree("without the leader", 2).await;
    cluster.restart(leader).await;
    cluster.agree("with it again", 3).await;

    let follower = cluster.others(&[cluster.leader().await.0])[0];
    cluster.kill(follower).await;
    cluster.agree("without a follower", 2).await;
    cluster.restart(follower).await;
    cluster.agree("with it again", 3).await;
    assert_eq!(cluster.committed(1), Some("first".into()));
    cluster.finish().await;
}

/// Of five nodes, two and then three crash. Those that return have missed different records.
async fn nodes_that_crash_one_after_the_other_catch_up(storage: Storage) {
    let mut cluster = Cluster::for_elections_on(storage, 5, NetworkConfig::reliable()).await;
    for round in 0..2 {
        cluster.agree(format!("{round}, all"), 5).await;
        let (leader, _) = cluster.leader().await;
        let [b, c, d, e] = cluster.others(&[leader])[..] else { unreachable!() };
        cluster.kill(b).await;
        cluster.kill(c).await;
        cluster.agree(format!("{round}, three"), 3).await;
        for id in [leader, d, e] {
            cluster.kill(id).await;
        }
        // The first two have missed records, and may not lead without a node that has them.
        cluster.restart(b).await;
        cluster.restart(c).await;
        cluster.restart(e).await;
        cluster.agree(format!("{round}, three others"), 3).await;
        cluster.restart(leader).await;
        cluster.restart(d).await;
    }
    cluster.agree("all", 5).await;
    cluster.finish().await;
}

/// A leader and a follower crash while the other follower is cut off; the leader alone comes back to it.
async fn a_leader_that_crashes_brings_its_log_back(storage: Storage) {
    let mut cluster = Cluster::for_elections_on(storage, 3, NetworkConfig::reliable()).await;
    cluster.agree("all", 3).await;
    let (leader, _) = cluster.leader().await;
    let [b, c] = cluster.others(&[leader])[..] else { unreachable!() };
    cluster.cut(c);
    cluster.agree("two", 2).await;
    cluster.kill(leader).await;
    cluster.kill(b).await;
    cluster.heal(&[c]);
    cluster.restart(leader).await;
    cluster.agree("two others", 2).await;
    cluster.restart(b).await;
    cluster.agree("all again", 3).await;
    cluster.finish().await;
}

/// Leaders crash one after the other, each right after it has appended a record.
async fn leaders_crash_with_records_that_may_be_lost(storage: Storage) {
    crash_leaders(Cluster::for_elections_on(storage, 5, NetworkConfig::reliable()).await, 4).await;
}

/// The same while half of all messages are lost, so that leaders also change by themselves (Raft, figure 8).
#[tokio::test]
async fn leaders_crash_on_an_unreliable_network() {
    crash_leaders(Cluster::for_elections(5, NetworkConfig::unreliable()).await, 2).await;
}

async fn crash_leaders(mut cluster: Cluster, rounds: u32) {
    for round in 0..rounds {
        let (leader, _) = cluster.leader().await;
        cluster.submit_to(leader, format!("{round}, perhaps")).await;
        cluster.kill(leader).await;
        cluster.agree(format!("{round}, certain"), 4).await;
        cluster.restart(leader).await;
    }
    cluster.agree("all", 5).await;
    cluster.finish().await;
}

/// After a crash of all nodes, the records are committed again without a new one: a leader that does not know whether
/// its entries are committed appends a blank entry.
async fn records_are_there_after_a_crash_of_all_without_a_new_one(storage: Storage) {
    let mut cluster = Cluster::for_elections_on(storage, 3, NetworkConfig::reliable()).await;
    let mut last = 0;
    for number in 0..5 {
        last = cluster.agree(number, 3).await;
    }
    cluster.restart_all().await;
    cluster.applied(&cluster.ids(), last).await;
    for id in cluster.ids() {
        assert_eq!(cluster.node(id).get(last).await.unwrap(), Some(4.into()));
    }
    cluster.finish().await;
}

/// Nodes are killed at random moments under load, and committed records stay. Each start reads a file whose last write
/// may be incomplete.
async fn what_is_acknowledged_survives_a_kill_at_any_moment(storage: Storage) {
    const KILLS: u32 = 12;
    const LIFE_MAX_MS: u64 = 400;
    const SUBMITTERS: usize = 4;
    let mut cluster = Cluster::for_elections_on(storage, 3, NetworkConfig::reliable()).await;
    let mut random = crate::common::random();
    cluster.leader().await;
    let mut submitting = JoinSet::new();
    for submitter in 0..SUBMITTERS {
        submitting.spawn(keep_submitting(cluster.client.clone(), submitter));
    }
    for kill in 0..KILLS {
        tokio::time::sleep(Duration::from_millis(random.u64(0..LIFE_MAX_MS))).await;
        // Now one node, now all of them.
        if kill % 4 == 3 {
            cluster.restart_all().await;
        } else {
            let id = random.choice(cluster.ids()).unwrap();
            cluster.restart(id).await;
        }
    }
    let before = cluster.see(View::last_committed);
    let committed = |view: &View| (view.last_committed() > before).then_some(());
    cluster.client.0.wait(AGREEMENT_TIMEOUT, "a commit after the last kill", committed).await;
    submitting.shutdown().await;
    // What was applied anywhere before a kill is compared with what every node applies after it.
    println!("{} entries were committed between {KILLS} kills", cluster.see(View::last_committed));
    cluster.finish().await;
}

async fn keep_submitting(client: Client, submitter: usize) {
    for number in 0.. {
        let record = Value::from(format!("{submitter}, {number}"));
        // It does not matter whether this record is committed.
        let _ = client.try_agree(&record, 1, Instant::now() + AGREEMENT_TIMEOUT).await;
    }
}

/// A node with a long log starts again and again, and applies all of it.
#[tokio::test]
#[ignore = "slow: large data"]
async fn a_node_with_a_long_log_starts() {
    const ENTRIES: Index = 10_000;
    const RESTARTS: usize = 10;
    let mut cluster = Cluster::for_elections(3, NetworkConfig::reliable()).await;
    fill(&cluster, ENTRIES).await;
    for restart in 0..RESTARTS {
        let id = (restart % cluster.size()) as NodeId + 1;
        cluster.restart(id).await;
    }
    cluster.applied(&cluster.ids(), ENTRIES).await;
    cluster.finish().await;
}

/// Fills the log up to an index at least.
async fn fill(cluster: &Cluster, up_to: Index) {
    /// The records that are submitted at the same time.
    const TOGETHER: u64 = 500;
    /// How long it may take in all.
    const FILL_TIMEOUT: Duration = Duration::from_secs(60);
    let end = Instant::now() + FILL_TIMEOUT;
    while cluster.see(View::last_committed) < up_to {
        assert!(Instant::now() < end, "the log has not grown to {up_to} entries within {FILL_TIMEOUT:?}");
        let (leader, _) = cluster.leader().await;
        let node = cluster.node(leader);
        let mut submitting = JoinSet::new();
        for number in 0..TOGETHER {
            let node = node.clone();
            submitting.spawn(async move { node.append(&Value::from(number)).await });
        }
        let placed = submitting.join_all().await;
        let last = placed.into_iter().filter_map(|place| place.ok()?).map(|place| place.index).max();
        let committed = |view: &View| (view.last_committed() >= last?).then_some(());
        // An election may come between, and then there is less.
        let _ = cluster.client.0.within(Duration::from_secs(2), committed).await;
    }
}
