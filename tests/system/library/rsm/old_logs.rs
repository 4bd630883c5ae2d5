//! A log below version 7 of `rsm`: what a leader writes to it, with one of three members gone for good.

use serde_json::Value;
use traitwire_raft::FatalError;
use traitwire_raft::rsm::MACHINERY;

use super::cluster::Cluster;

fn command(id: u64, command: &str) -> String {
    format!(r#"{{"id":{id},"at":1,"action":{{"run":{{"command":{command}}}}}}}"#)
}

/// The first entries of a cluster with this version, in this term. Version 1 has none.
fn beginning(version: u32, term: u64) -> Vec<String> {
    let begin = format!(r#"{{"format":2,"term":{term},"at":0,"decision":{{"begin":{{"rsm":{version}}}}}}}"#);
    if version == 1 { Vec::new() } else { vec![begin] }
}

/// The kinds of the entries after `index` and before a command, without repeats. Each decision must have format 7.
async fn kinds_before_first_command(cluster: &Cluster, index: u64) -> Vec<String> {
    let leader = cluster.leader().await;
    let mut kinds = Vec::new();
    for index in index + 1..=leader.applied_index() {
        let Some(command) = leader.raft().get_committed(index).await else { continue };
        let entry: Value = serde_json::from_str(command.json()).unwrap();
        let Some(decision) = entry["decision"].as_object() else { break };
        assert_eq!(entry["format"], 7);
        kinds.extend(decision.keys().cloned());
    }
    kinds.dedup();
    kinds
}

#[tokio::test]
async fn a_quorum_raises_the_log_before_it_writes_anything_else() {
    for version in 1..7 {
        let log = |term| [beginning(version, term), vec![command(1, "5")]].concat();
        let (cluster, old_end) = Cluster::with_old_log(log).await;
        cluster.nodes.values().for_each(|node| node.hold_version(true));
        assert_eq!(cluster.add(1).await, 6, "{version}");
        assert_eq!(kinds_before_first_command(&cluster, old_end).await[..2], ["raise", "limits"], "{version}");
        assert_eq!(cluster.leader().await.version_of(MACHINERY), 7);
        cluster.all_count(6).await;
    }
}

#[tokio::test]
async fn a_panic_at_the_end_of_an_old_log_is_aborted_first() {
    let log = |term| [beginning(3, term), vec![command(1, "5"), command(2, r#""panic""#)]].concat();
    let (mut cluster, old_end) = Cluster::with_old_log(log).await;
    assert_eq!(cluster.add(1).await, 6);
    assert_eq!(kinds_before_first_command(&cluster, old_end).await[..2], ["void", "raise"]);
    cluster.restart().await;
    assert_eq!(cluster.add(1).await, 7);
}

/// Such a log records no results, so the release that wrote it may have acknowledged the command.
#[tokio::test]
async fn a_panic_in_a_log_of_version_1_is_never_aborted() {
    let (cluster, _) = Cluster::with_old_log(|_| vec![command(1, r#""panic""#)]).await;
    let ended = cluster.nodes.values().map(|node| Box::pin(node.join()));
    let (failure, ..) = traitwire_testkit::wait::soon(futures_util::future::select_all(ended)).await;
    assert!(matches!(failure, Err(FatalError::CommandPanicked { .. })), "{failure:?}");
}
