//! Nodes that return with empty folders do not vote until they have caught up.

use std::time::Duration;

use traitwire_kv::call::CallError;
use traitwire_raft::services::rsm::NodeRole;

use crate::cluster::member::operator::{done, join, member, voters};
use crate::common::exit;
use crate::common::machines::{Machines, PATIENCE};

/// How long a client waits for an answer that cannot come.
const BRIEFLY: Duration = Duration::from_secs(2);

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_node_rejoins_and_votes_once_it_has_caught_up() {
    let mut machines = Machines::bootstrapped(3).await;
    machines.write(&[1, 2, 3], "before").await;
    let peers = machines.peers([1, 2, 3]);
    for id in [2, 1] {
        let before = machines.status_of(id).await;
        machines.kill(id).await;
        machines.wipe(id);
        machines.start_with_peers(id, &peers, &[]).await;
        machines.leader().await;
        machines.settled().await;
        let after = machines.status_of(id).await;
        assert_eq!(after.cluster_id, before.cluster_id);
        assert_ne!(after.incarnation, before.incarnation);
        machines.write(&[1, 2, 3], &format!("after {id}")).await;
    }
    // Both wiped nodes together are a majority now.
    machines.kill(3).await;
    machines.leader().await;
    machines.write(&[1, 2], "without the third").await;
    machines.check(&[1, 2]).await;
}

/// The first node of a grown cluster was started without the URLs of the others. Its folder is wiped while they are
/// down, and it comes back before them. It founds a cluster of its own, and no client uses both.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_was_founded_by_mistake_is_reported_and_mixed_with_no_other() {
    let mut machines = Machines::new(3).await;
    machines.start(1, &[]).await;
    machines.leader().await;
    for machine in [2, 3] {
        join(&mut machines, machine, 1).await;
        let url = machines.url(machine);
        done(member(&machines, &[1], &["add", &url]).await);
    }
    machines.write(&[1, 2, 3], "before").await;
    let client = machines.client([1, 2, 3]);
    let value = Ok(("before 0".to_owned(), 1));
    assert_eq!(client.try_get("before-0", PATIENCE).await, value);
    machines.kill_all().await;
    machines.wipe(1);
    let alone = machines.peers([1]);
    machines.start_with_peers(1, &alone, &[]).await;
    assert_eq!(machines.leader().await, 1);
    // The new cluster lacks the key. The client has used the old one, and waits for that.
    let missing = client.try_get("before-0", BRIEFLY).await;
    assert!(matches!(missing, Err(CallError::Rpc(_))), "{missing:?}");
    machines.start(2, &[]).await;
    machines.start(3, &[]).await;
    assert_eq!(client.try_get("before-0", PATIENCE).await, value);
    let mixed = machines.client([1, 2, 3]).try_get("before-0", BRIEFLY).await.unwrap_err();
    assert!(mixed.to_string().contains("the servers belong to different clusters"), "{mixed}");
    assert_eq!(member(&machines, &[1, 2], &["remove", "3"]).await.code, exit::FAILED, "it is refused");
    assert_eq!(voters(&machines, &[2]).await, [1, 2, 3]);
    machines.problem(1, &["takes this node for its node 1", "move its data directory away", "`--id 1`"]).await;
    machines.kill(1).await;
    machines.wipe(1);
    let peers = machines.peers([1, 2, 3]);
    machines.start_with_peers(1, &peers, &[]).await;
    machines.settled().await;
    machines.check(&[1]).await;
}

/// A candidate that may lack acknowledged entries asks the wiped node for its vote.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_wiped_while_the_leader_is_down_does_not_vote() {
    let mut machines = Machines::bootstrapped(3).await;
    let leader = machines.leader().await;
    let [wiped, behind] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    // One follower misses what the leader and the other one acknowledge.
    machines.settled().await;
    machines.kill(behind).await;
    machines.write(&[leader, wiped], "without one").await;
    machines.kill(leader).await;
    machines.kill(wiped).await;
    machines.wipe(wiped);
    let peers = machines.peers([1, 2, 3]);
    machines.start_with_peers(behind, &peers, &[]).await;
    machines.start_with_peers(wiped, &peers, &[]).await;
    let status = machines.problem(wiped, &["this node is empty", "waits to be taken back"]).await;
    assert_eq!((status.role, status.last_log_index), (NodeRole::Learner, 0));
    // The other one asks for votes in vain.
    machines.process(behind).logged(&["peer unreachable", &machines.url(wiped), "incarnation"]).await;
    assert_eq!(machines.status_of(behind).await.leader, None);
    machines.refused(behind).await;
    // The old leader returns with what was acknowledged.
    machines.start_with_peers(leader, &peers, &[]).await;
    machines.leader().await;
    machines.settled().await;
    machines.check(&[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_three_wiped_nodes_do_not_serve() {
    let mut machines = Machines::bootstrapped(3).await;
    machines.write(&[1, 2, 3], "before").await;
    machines.kill_all().await;
    machines.wipe(1);
    machines.wipe(2);
    let peers = machines.peers([1, 2, 3]);
    for id in [3, 1, 2] {
        machines.start_with_peers(id, &peers, &["--bootstrap"]).await;
    }
    for id in [1, 2] {
        machines.problem(id, &["this node is empty", "waits to be taken back", "no leader"]).await;
        machines.refused(id).await;
    }
    machines.process(3).logged(&["no leader"]).await;
    machines.refused(3).await;
    assert!(machines.readiness(3).await.0 == 503);
}

/// The identity is there and the log is not: the votes and acknowledgements of the node are lost all the same.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_lost_its_log_alone_rejoins_as_another_one() {
    let mut machines = Machines::bootstrapped(3).await;
    machines.write(&[1, 2, 3], "before").await;
    let before = machines.status_of(2).await;
    machines.kill(2).await;
    machines.remove_files(2, "wal-");
    machines.remove_files(2, "snapshot-");
    machines.start(2, &["--peers", &machines.peers([1, 2, 3])]).await;
    machines.process(2).logged(&["the log of this directory is gone"]).await;
    machines.leader().await;
    machines.settled().await;
    let after = machines.status_of(2).await;
    assert_eq!(after.cluster_id, before.cluster_id);
    assert_ne!(after.incarnation, before.incarnation);
    machines.check(&[1, 2, 3]).await;
}
