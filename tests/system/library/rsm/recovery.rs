//! Commands that panic, and snapshots that fail or are replaced: what becomes of the state.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::mpsc::sync_channel;

use serde_json::value::RawValue;
use traitwire::{Code, Executed};
use traitwire_raft::FatalError;
use traitwire_raft::rsm::RsmConfig;
use traitwire_raft::services::rsm::{ReplyErr, Ticket};
use traitwire_raft_core::services::raft::NodeId;

use super::cluster::{Cluster, Count, Fault};

const SMALL: RsmConfig = RsmConfig { snapshot_log_bytes: 2_000, snapshot_ratio: 1 };

fn panic() -> Box<RawValue> {
    RawValue::from_string("\"panic\"".into()).unwrap()
}

/// The leader, and the two other nodes.
async fn roles(cluster: &Cluster) -> [NodeId; 3] {
    let leader = cluster.leader().await.raft().id();
    [leader, leader % 3 + 1, (leader + 1) % 3 + 1]
}

fn correct(cluster: &Cluster, id: NodeId) {
    cluster.nodes[&id].peek(|count| count.is_corrected.store(true, Ordering::Relaxed));
}

/// From the initial state, and from a snapshot. No copy of the command runs, even after it was corrected.
#[tokio::test]
async fn a_command_that_panics_has_no_effect() {
    for config in [RsmConfig::default(), SMALL] {
        let mut cluster = Cluster::start(config);
        let uncertain = cluster.add_ones(200).await;
        let count = cluster.add(1).await;
        let leader = cluster.leader().await;
        assert!(count + uncertain >= 201);
        let ticket = Some(Ticket { session: leader.open_session().await.unwrap(), number: 1, answered_below: 1 });
        let Err(ReplyErr::Failed(error)) = leader.submit_raw(&panic(), ticket).await else {
            panic!("it has not failed")
        };
        assert_eq!((error.code(), error.executed()), (Code::Internal, Executed::No));
        cluster.all_count(count).await;
        (1..=3).for_each(|id| correct(&cluster, id));
        assert_eq!(leader.submit_raw(&panic(), ticket).await.unwrap_err(), ReplyErr::Failed(error));
        drop(leader);
        for id in 1..=3 {
            cluster.stop_node(id).await;
        }
        (1..=3).for_each(|id| cluster.start_node(id, Count { is_corrected: true.into(), ..Count::default() }));
        assert_eq!(cluster.add(1).await, count + 1);
        cluster.all_count(count + 1).await;
    }
}

#[tokio::test]
async fn a_node_on_which_a_command_ends_otherwise_than_on_the_majority_stops() {
    for (odd_place, majority_panics) in [(0, false), (1, false), (0, true), (1, true)] {
        let mut cluster = Cluster::start(RsmConfig::default());
        cluster.add(1).await;
        cluster.all_count(1).await;
        let ids = roles(&cluster).await;
        let odd = ids[odd_place];
        ids.into_iter().filter(|id| (*id == odd) == majority_panics).for_each(|id| correct(&cluster, id));
        // Any outcome is right here: the test is about which node stops.
        let _ = cluster.nodes[&ids[0]].submit_raw(&panic(), None).await;
        match cluster.failure(odd).await {
            FatalError::Diverged { .. } if majority_panics => {}
            FatalError::CommandPanicked { command, .. } if !majority_panics => assert_eq!(command, "\"panic\""),
            other => panic!("{odd_place}, {majority_panics}: {other}"),
        }
        cluster.stop_node(odd).await;
        cluster.start_node(odd, Count { is_corrected: true.into(), ..Count::default() });
        let expected = if majority_panics { 2 } else { 2 + Count::PANIC_ADDS };
        assert_eq!(cluster.add(1).await, expected);
        cluster.all_count(expected).await;
    }
}

/// A new program panics at a command that was acknowledged, on all nodes.
#[tokio::test]
async fn a_command_that_a_majority_has_run_never_becomes_void() {
    let mut cluster = Cluster::start(RsmConfig::default());
    cluster.add(1).await;
    (1..=3).for_each(|id| correct(&cluster, id));
    let leader = cluster.leader().await;
    leader.submit_raw(&panic(), None).await.unwrap();
    let applied = leader.applied_index();
    drop(leader);
    cluster
        .until("a verdict", |it| it.nodes.values().all(|it| it.state_check().is_some_and(|it| it.index > applied)))
        .await;
    cluster.restart().await;
    let ended = cluster.nodes.values().map(|node| Box::pin(node.join()));
    let (failure, ..) = traitwire_testkit::wait::soon(futures_util::future::select_all(ended)).await;
    assert!(matches!(failure, Err(FatalError::CommandPanicked { .. })), "{failure:?}");
}

#[tokio::test]
async fn a_snapshot_that_cannot_be_read_back_is_a_problem_and_the_log_stays() {
    let mut cluster = Cluster::start(SMALL);
    cluster.stop_node(2).await;
    cluster.start_node(2, Count { fault: Some(Fault::Garbled), ..Count::default() });
    cluster.add_ones(200).await;
    let problem = |it: &Cluster| it.nodes[&2].raft().problems().all().unwrap_or_default();
    cluster.until("a problem", |it| problem(it).contains("the state cannot be read back")).await;
    let count = cluster.add(1).await;
    cluster.restart().await;
    cluster.add(0).await;
    cluster.all_count(count).await;
}

/// A node is slow to restore one snapshot. Meanwhile it receives a second one, entries after it, and a third one, so
/// that the second is gone before it was read.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn entries_after_a_snapshot_that_was_replaced_run_on_no_other_state() {
    let mut cluster = Cluster::start(SMALL);
    cluster.add(1).await;
    let [leader, slow, _] = roles(&cluster).await;
    cluster.stop_node(slow).await;
    let (resume, resumed) = sync_channel::<()>(0);
    let count = Count { gate: Some(resumed), ..Count::default() };
    let seen = count.history.clone();
    cluster.cut(slow);
    cluster.start_node(slow, count);
    for _ in 0..3 {
        cluster.cut(slow);
        let had = cluster.nodes[&slow].raft().status().last_index;
        // Wherever a snapshot falls among the first commands, enough follow for another one.
        cluster.add_ones(300).await;
        cluster.until("a snapshot", |it| it.nodes[&leader].raft().status().snapshot_index > had + 50).await;
        cluster.heal();
        // The leader may have begun to send an earlier snapshot than its last one.
        cluster.until("it arrives", |it| it.nodes[&slow].raft().status().snapshot_index > had).await;
        cluster.add(1).await;
        let last = cluster.nodes[&leader].applied_index();
        cluster.until("entries follow", |it| it.nodes[&slow].raft().status().commit_index >= last).await;
    }
    drop(resume);
    let count = cluster.add(1).await;
    cluster.all_count(count).await;
    // The counts that the slow node has computed, and their indices, are those of the log.
    for (index, reached) in seen.lock().unwrap().clone() {
        assert_eq!(
            cluster.nodes[&leader].peek(|count| count.history.lock().unwrap().get(&index).copied()),
            Some(reached),
            "{index}"
        );
    }
}

#[tokio::test]
async fn a_node_with_a_long_log_saves_a_snapshot_when_it_stops() {
    let mut cluster = Cluster::start(RsmConfig::default());
    let large = RawValue::from_string(format!("\"{}\"", "x".repeat(1 << 20))).unwrap();
    for (commands, has_snapshot) in [(1, false), (4, true)] {
        for _ in 0..commands {
            cluster.add(0).await;
            // Any outcome is right here: the command only has to make the log longer.
            let _ = cluster.leader().await.submit_raw(&large, None).await;
        }
        let count = cluster.add(1).await;
        cluster.all_count(count).await;
        let applied = cluster.leader().await.applied_index();
        let is_judged = |it: &Cluster| it.nodes[&2].state_check().is_some_and(|check| check.index >= applied);
        cluster.until("a verdict", is_judged).await;
        cluster.stop_node(2).await;
        cluster.start_node(2, Count::default());
        assert_eq!(cluster.nodes[&2].raft().status().snapshot_index >= applied, has_snapshot);
    }
}

/// A state that cannot be restored ends the node with a message, whatever kind of error it is.
#[tokio::test]
async fn a_snapshot_that_cannot_be_restored_ends_the_node() {
    for kind in [io::ErrorKind::NotFound, io::ErrorKind::InvalidData, io::ErrorKind::UnexpectedEof] {
        let mut cluster = Cluster::start(SMALL);
        cluster.add_ones(200).await;
        cluster.until("a snapshot", |it| it.nodes[&1].raft().status().snapshot_index > 0).await;
        cluster.stop_node(1).await;
        cluster.start_node(1, Count { fault: Some(Fault::Restore(kind)), ..Count::default() });
        let failure = cluster.failure(1).await;
        assert!(matches!(&failure, FatalError::Snapshot { error, .. } if error.kind() == kind), "{failure}");
    }
}

#[tokio::test]
async fn a_panic_of_a_snapshot_ends_the_node() {
    let mut cluster = Cluster::start(SMALL);
    cluster.add(1).await;
    cluster.stop_node(2).await;
    cluster.start_node(2, Count { fault: Some(Fault::Snapshot), ..Count::default() });
    cluster.add_ones(200).await;
    assert!(matches!(cluster.failure(2).await, FatalError::MachinePanicked));
    cluster.add(1).await;
}
