//! The replicated state machine in one process. Nodes call each other directly over links that can be cut, and their
//! storage in memory outlives them.
mod cluster;
mod hostile;
mod old_logs;
mod recovery;
mod schedule;
mod states;

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::{Cluster, Count, NODES, PATIENCE, number};
use tokio::task::JoinSet;
use traitwire_raft::FatalError;
use traitwire_raft::rsm::{RsmConfig, RsmHandle};
use traitwire_raft::services::rsm::{ReplyErr, Ticket};
use traitwire_testkit::wait::soon;

/// A thousand equal commands are submitted at once. Each takes effect once, and each gets a count of its own.
#[tokio::test]
async fn equal_commands_at_once_are_all_different() {
    let cluster = Cluster::start(RsmConfig::default());
    for by in 1..=10 {
        cluster.add(by).await;
    }
    let leader = cluster.leader().await;
    let mut adding = JoinSet::new();
    for _ in 0..1_000 {
        let leader = leader.clone();
        adding.spawn(async move { leader.submit_raw(&number(1), None).await.unwrap().get().parse().unwrap() });
    }
    let returned: BTreeSet<u64> = adding.join_all().await.into_iter().collect();
    assert_eq!(returned, (56..=1_055).collect());
    assert_eq!(leader.read(|count| count.count).await, Ok(1_055));
    cluster.all_count(1_055).await;
}

/// A leader that is cut off acknowledges no command. Its callers get an error once it notices, and the cluster goes on
/// without it, and with it after it returns.
#[tokio::test]
async fn a_leader_that_is_cut_off_answers_its_callers() {
    let cluster = Cluster::start(RsmConfig::default());
    cluster.add(1).await;
    let old = cluster.leader().await;
    let id = old.raft().status().leader.unwrap();
    cluster.cut(id);
    let mut lost = JoinSet::new();
    for _ in 0..100 {
        let old = old.clone();
        lost.spawn(async move { old.submit_raw(&number(1_000), None).await });
    }
    let errors = soon(lost.join_all()).await.into_iter().map(Result::unwrap_err);
    let (in_log, before_log): (Vec<_>, Vec<_>) = errors.partition(ReplyErr::may_be_submitted);
    // Those beyond the window of entries in flight have never entered the log, and their callers learn that.
    assert!(!in_log.is_empty() && !before_log.is_empty());
    assert!(before_log.iter().all(|error| matches!(error, ReplyErr::WrongLeader { .. })), "{before_log:?}");
    assert!(matches!(old.read(|count| count.count).await, Err(ReplyErr::WrongLeader { submitted: false, .. })));
    assert_eq!(cluster.add(1).await, 2);
    cluster.heal();
    assert_eq!(cluster.add(1).await, 3);
    cluster.all_count(3).await;
}

/// A machine that stands still delays the messages of the nodes as much as their timers. Nobody takes the leader for
/// dead.
#[tokio::test]
async fn a_machine_that_stands_still_deposes_nobody() {
    const PAUSE: Duration = Duration::from_millis(500);
    let cluster = Cluster::start(RsmConfig::default());
    cluster.add(1).await;
    let leads = async || {
        let status = cluster.leader().await.raft().status();
        (status.leader, status.term)
    };
    let before = leads().await;
    for _ in 0..5 {
        // All nodes share this thread.
        std::thread::sleep(PAUSE);
        cluster.add(1).await;
        assert_eq!(leads().await, before);
    }
}

/// Nodes that restart have the same state as before, from the log, or from a snapshot and the log after it.
#[tokio::test]
async fn a_restart_comes_to_the_same_state() {
    for snapshot_log_bytes in [0, 2_000] {
        let mut cluster = Cluster::start(RsmConfig { snapshot_log_bytes, snapshot_ratio: 1 });
        for expected in 1..=100 {
            assert_eq!(cluster.add(1).await, expected);
        }
        for id in 1..=NODES {
            cluster.stop_node(id).await;
        }
        (1..=NODES).for_each(|id| cluster.start_node(id, Count::default()));
        assert_eq!(cluster.add(1).await, 101);
        cluster.all_count(101).await;
        let snapshot_index = cluster.leader().await.raft().status().snapshot_index;
        assert_eq!(snapshot_index > 0, snapshot_log_bytes > 0, "{snapshot_index}");
    }
}

/// A command with a ticket takes effect once, even if the leader has changed in between.
#[tokio::test]
async fn a_ticket_is_good_for_once() {
    let mut cluster = Cluster::start(RsmConfig::default());
    cluster.add(1).await;
    let leader = cluster.leader().await;
    let session = leader.open_session().await.unwrap();
    let ticket = |number| Some(Ticket { session, number, answered_below: 1 });
    let submit = async |leader: &RsmHandle<Count>, number_of: u64| {
        leader.submit_raw(&number(5), ticket(number_of)).await.map(|reply| reply.get().to_owned())
    };
    assert_eq!(submit(&leader, 1).await.unwrap(), "6");
    assert_eq!(submit(&leader, 1).await.unwrap(), "6");
    let id = leader.raft().status().leader.unwrap();
    drop(leader);
    cluster.stop_node(id).await;
    let leader = cluster.leader().await;
    assert_eq!(submit(&leader, 1).await.unwrap(), "6");
    assert_eq!(submit(&leader, 2).await.unwrap(), "11");
    let nobody = Some(Ticket { session: session ^ 1, number: 1, answered_below: 1 });
    assert_eq!(leader.submit_raw(&number(5), nobody).await.unwrap_err(), ReplyErr::NoSession);
}

/// A node that stops answers the callers that wait.
#[tokio::test]
async fn a_node_that_stops_answers_its_callers() {
    let cluster = Cluster::start(RsmConfig::default());
    cluster.add(1).await;
    let leader = cluster.leader().await;
    cluster.cut(leader.raft().status().leader.unwrap());
    let mut waiting = JoinSet::new();
    for _ in 0..100 {
        let leader = leader.clone();
        waiting.spawn(async move { leader.submit_raw(&number(1), None).await });
    }
    tokio::task::yield_now().await;
    leader.stop().await;
    let returned = soon(waiting.join_all()).await;
    assert!(returned.iter().all(Result::is_err));
    assert!(leader.submit_raw(&number(1), None).await.is_err());
}

/// A node whose replies differ from those of the leader ends, and the others go on.
#[tokio::test]
async fn a_node_that_goes_wrong_is_found_out() {
    let mut cluster = Cluster::start(RsmConfig::default());
    cluster.add(1).await;
    let leader = cluster.leader().await.raft().status().leader.unwrap();
    let wrong = (1..=NODES).find(|id| *id != leader).unwrap();
    cluster.stop_node(wrong).await;
    cluster.start_node(wrong, Count::wrong(1));
    let leader = cluster.leader().await;
    // The nodes share their threads with these tasks. All at once would hold up their heartbeats.
    for _ in 0..40 {
        let mut adding = JoinSet::new();
        for _ in 0..250 {
            let leader = leader.clone();
            adding.spawn(async move { leader.submit_raw(&number(1), None).await.map(drop) });
        }
        assert_eq!(adding.join_all().await.into_iter().find_map(Result::err), None);
    }
    let ended = tokio::time::timeout(PATIENCE, cluster.nodes[&wrong].join()).await.unwrap();
    assert!(matches!(ended.unwrap_err(), FatalError::Diverged { .. }));
    assert_eq!(leader.read(|count| count.count).await, Ok(10_001));
}

/// No task of the node has to run for that. While it restores a large snapshot, none may get to.
#[tokio::test]
async fn a_node_stops_saying_that_it_waits_as_soon_as_it_is_a_member() {
    use traitwire_raft_core::core::RaftConfig;
    use traitwire_raft_core::services::raft::Membership;
    use traitwire_raft_core::storage::Memory;
    use traitwire_raft_core::{ProblemKind, RaftHandle, RpcTransport};

    let config = RaftConfig::new(1, Membership::default(), 1);
    let transport = std::sync::Arc::new(RpcTransport::new("new", 1, &std::collections::BTreeMap::new()));
    let (raft, _applied) = RaftHandle::start("new", config, Memory::default().open(), transport).unwrap();
    raft.problems().report(1, ProblemKind::Waiting, "this node waits to be added".to_owned());
    assert!(soon(raft.found(Membership::from_voters([1]))).await);
    soon(raft.membership().wait_for(|known| known.is_member)).await.unwrap();
    assert_eq!(raft.problems().all(), None);
}
