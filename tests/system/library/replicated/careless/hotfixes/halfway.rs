//! Most nodes have the hotfix when it first meets a changed call.

use traitwire_raft::replicated::{Machine, Replicated};
use traitwire_raft::rsm::NodeConfig;
use traitwire_testkit::wait::{PATIENCE, soon, until};

use super::super::{Cluster, open};
use super::{Book, Hotfix, LeavesOutTheWrite, Rebuilt, Right, TillStub, balance_at};

/// One follower has the release `R`, and the other one is stopped for it. Returns the leader's place and theirs.
async fn halfway<R: Replicated<State: Default>>() -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::start::<Right>(|config| config).await;
    soon(TillStub::cluster(cluster.nodes.urls.clone()).visit()).await.unwrap();
    cluster.agrees().await;
    let leader = cluster.leader().await;
    let [first, second] = [1, 2].map(|offset| (leader + offset) % 3);
    cluster.replace::<R>(first).await;
    cluster.becomes_ready(first).await;
    cluster.stop(second).await;
    (cluster, [leader, first, second])
}

/// The second follower gets the release too, which has a quorum then. It is then taken back.
async fn the_leader_is_upheld<R: Replicated<State: Default>>(cluster: &mut Cluster, places: [usize; 3], problem: &str) {
    let [leader, first, second] = places;
    cluster.replace::<R>(second).await;
    cluster.problem(second, problem).await;
    let applied = cluster.status(leader).applied_index;
    for place in [first, second] {
        let checked = async || cluster.status(place).state_check.filter(|check| check.index > applied);
        until(PATIENCE, "a check of all three", checked).await;
        assert!(cluster.readiness(place).await.unwrap_err().contains("differs"));
    }
    assert_eq!((cluster.readiness(leader).await, cluster.leader().await), (Ok(()), leader));
    cluster.replace::<Right>(second).await;
    cluster.becomes_ready(second).await;
}

async fn a_payment_outlives_a_quorum_of<R: Replicated<State: Default>>(book: Book) {
    let (mut cluster, places) = halfway::<R>().await;
    soon(TillStub::cluster(cluster.nodes.urls.clone()).pay(book, 100)).await.unwrap();
    the_leader_is_upheld::<R>(&mut cluster, places, "keeps its snapshot from before").await;
    cluster.replace::<Right>(places[1]).await;
    cluster.agrees().await;
    for place in 0..3 {
        assert_eq!(balance_at(&cluster, place, book).await, 97, "{book:?}");
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quorum_with_a_hotfix_does_not_outvote_the_data_of_the_leader() {
    tokio::join!(
        a_payment_outlives_a_quorum_of::<Hotfix>(Book::Row),
        a_payment_outlives_a_quorum_of::<Hotfix>(Book::Field),
        a_payment_outlives_a_quorum_of::<LeavesOutTheWrite>(Book::Row),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn nor_its_replies() {
    let (mut cluster, places) = halfway::<Hotfix>().await;
    let till = TillStub::cluster(cluster.nodes.urls.clone());
    assert_eq!(soon(till.quote(100)).await, Ok(97));
    soon(till.pay(Book::Field, 100)).await.unwrap();
    the_leader_is_upheld::<Hotfix>(&mut cluster, places, "Start the previous release on this node").await;
    // A quorum has the old replies again, so the other node exits.
    assert!(cluster.failure(places[1]).await.contains("the replies of this node"));
    cluster.replace::<Right>(places[1]).await;
    cluster.agrees().await;
    assert_eq!(soon(till.balance(Book::Field)).await, Ok(97));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_stops_hands_over_to_the_previous_release() {
    for offset in [1, 2] {
        let mut cluster = Cluster::start::<Right>(|config| config).await;
        cluster.agrees().await;
        let leader = cluster.leader().await;
        let upgraded = (leader + offset) % 3;
        cluster.replace::<Rebuilt>(upgraded).await;
        cluster.becomes_ready(upgraded).await;
        cluster.stop(leader).await;
        assert_ne!(cluster.leader().await, upgraded);
        cluster.stop_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_differs_has_no_problem_once_it_is_a_cluster_of_its_own() {
    let (mut cluster, [_, first, second]) = halfway::<Hotfix>().await;
    cluster.replace::<Right>(second).await;
    soon(TillStub::cluster(cluster.nodes.urls.clone()).pay(Book::Row, 100)).await.unwrap();
    cluster.problem(first, "rows of this node differ").await;
    cluster.stop(first).await;
    let config = cluster.config(first);
    traitwire_raft::backup::recover(&config.data, Machine::<Hotfix>::default()).unwrap();
    let (node, client) = open::<Hotfix>(&NodeConfig::new("notes", config.id, &config.data));
    assert_eq!(soon(TillStub::new(client).balance(Book::Row)).await, Ok(95));
    assert_eq!(node.node().status().problem, None);
    node.stop().await;
    cluster.stop_all().await;
}

/// No check has compared the last calls of the old leader when it is asked to stop.
async fn the_last_calls_outlive_the_stop(book: Book, changes_reply: bool) {
    let (mut cluster, [leader, first, second]) = halfway::<Hotfix>().await;
    cluster.replace::<Hotfix>(second).await;
    cluster.becomes_ready(second).await;
    let till = TillStub::cluster(cluster.nodes.urls.clone());
    soon(till.pay(book, 100)).await.unwrap();
    if changes_reply {
        assert_eq!(soon(till.quote(100)).await, Ok(97));
    }
    cluster.stop(leader).await;
    for place in [first, second] {
        let differs = async || cluster.readiness(place).await.err().filter(|failed| failed.contains("differs"));
        until(PATIENCE, "the difference", differs).await;
    }
    soon(till.visit()).await.unwrap();
    cluster.replace::<Right>(leader).await;
    cluster.becomes_ready(leader).await;
    cluster.replace::<Right>(second).await;
    if changes_reply {
        cluster.failure(first).await;
    }
    cluster.replace::<Right>(first).await;
    cluster.agrees().await;
    for place in 0..3 {
        assert_eq!(balance_at(&cluster, place, book).await, 97, "{book:?}");
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_node_in_force_lets_a_check_cover_its_calls_before_it_stops() {
    tokio::join!(
        the_last_calls_outlive_the_stop(Book::Row, false),
        the_last_calls_outlive_the_stop(Book::Field, false),
        the_last_calls_outlive_the_stop(Book::Row, true),
    );
}
