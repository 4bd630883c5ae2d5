//! Nodes that return at another address with the same data folder.

use crate::common::machines::{Machines, PATIENCE};

/// Only the node itself is started with its new URL. The other nodes and the clients were started with the old one.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_moved_is_followed_by_the_cluster_and_by_clients() {
    let mut machines = Machines::bootstrapped(3).await;
    machines.write(&[1, 2, 3], "before").await;
    machines.settled().await;
    let leader = machines.leader().await;
    let follower = leader % 3 + 1;
    let other = (leader + 1) % 3 + 1;
    let client = machines.client([1, 2, 3]);
    for id in [follower, leader] {
        machines.kill(id).await;
        machines.move_elsewhere(id);
        let peers = machines.peers([1, 2, 3]);
        machines.start_with_peers(id, &peers, &[]).await;
        machines.leader().await;
        machines.settled().await;
        let key = format!("moved-{id}");
        client.try_put(&key, "x", 0, PATIENCE).await.unwrap();
    }
    // The nodes that have moved are the only ones left, and the client was given none of their URLs.
    machines.kill(other).await;
    client.try_put("moved-both", "x", 0, PATIENCE).await.unwrap();
    machines.leader().await;
    machines.write(&[follower, leader], "after").await;
    machines.check(&[follower, leader]).await;
}

/// The survivor has the newer log, so only it can be elected, and it needs the vote of the node that has moved.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_moves_while_another_is_down_is_found_by_the_survivor() {
    let mut machines = Machines::bootstrapped(3).await;
    let survivor = machines.leader().await;
    let moved = survivor % 3 + 1;
    let dead = (survivor + 1) % 3 + 1;
    machines.kill(moved).await;
    machines.write(&[survivor, dead], "before").await;
    machines.kill(dead).await;
    machines.status_when(survivor, "it knows no leader", |status| status.leader.is_none()).await;
    machines.move_elsewhere(moved);
    machines.start_with_peers(moved, &machines.peers([1, 2, 3]), &[]).await;
    machines.leader().await;
    machines.write(&[survivor, moved], "after").await;
    machines.check(&[survivor, moved]).await;
}
