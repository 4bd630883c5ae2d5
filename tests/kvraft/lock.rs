//! The lock on a cluster.

use std::time::{Duration, Instant};

use traitwire_kv::lock::{Lock, Released};

use crate::common::contention::contend;
use crate::common::kv_cluster::Cluster;
use crate::common::network::NetworkConfig;
use crate::common::wait::soon;

fn locks(cluster: &Cluster, count: usize) -> Vec<Lock> {
    (0..count).map(|_| Lock::new(cluster.client(), "l")).collect()
}

/// A lock is acquired once, twenty times in a row, and while another lock is held.
#[tokio::test]
async fn a_lock_is_taken_and_freed() {
    let cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    let [outer, inner] = ["outer", "inner"].map(|name| Lock::new(cluster.client(), name));
    assert_eq!(soon(outer.release()).await, Released::NotHeld);
    let mut latest = 0;
    for _ in 0..20 {
        let token = soon(outer.acquire()).await;
        assert!(token > latest, "token {token} came after {latest}");
        latest = token;
        soon(inner.acquire()).await;
        assert_eq!(soon(inner.release()).await, Released::Freed);
        assert_eq!(soon(outer.release()).await, Released::Freed);
        assert_eq!(soon(outer.release()).await, Released::NotHeld);
    }
    cluster.finish().await;
}

/// From one to thirty-two clients take turns, and each of them acquires the lock.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: long load"]
async fn clients_take_turns() {
    let cluster = Cluster::start(5, NetworkConfig::reliable()).await;
    for (count, seconds) in [(1, 1), (2, 1), (5, 1), (32, 6)] {
        let cycles = contend(locks(&cluster, count), Duration::from_secs(seconds)).await;
        assert!(cycles.iter().all(|cycles| *cycles >= 1), "{cycles:?}");
    }
    cluster.finish().await;
}

/// Four clients fight for the lock while half of all messages are lost and, every 25 to 100 ms, a node is killed or
/// restarted.
#[tokio::test]
async fn one_holder_at_a_time_while_nodes_crash_and_half_is_lost() {
    const TIME: Duration = Duration::from_secs(4);
    let mut cluster = Cluster::for_elections(5, NetworkConfig::unreliable(), &[]).await;
    let mut random = crate::common::random();
    let contending = tokio::spawn(contend(locks(&cluster, 4), TIME));
    let end = Instant::now() + TIME;
    while Instant::now() < end {
        let victim = random.u64(1..=5);
        cluster.kill(victim).await;
        tokio::time::sleep(Duration::from_millis(random.u64(25..100))).await;
        cluster.restart(victim).await;
        tokio::time::sleep(Duration::from_millis(random.u64(25..100))).await;
    }
    let cycles = soon(contending).await.unwrap();
    println!("the clients held the lock {cycles:?} times, the last {:?} later", end.elapsed());
    cluster.finish().await;
}

/// A lock outlives a crash of the leader. Once released, it has its next holder.
#[tokio::test]
async fn a_lock_is_held_over_a_crash_of_the_leader() {
    let mut cluster = Cluster::start(5, NetworkConfig::reliable()).await;
    let [one, other] = [(); 2].map(|()| Lock::new(cluster.client(), "l"));
    let first = soon(one.acquire()).await;
    let leader = cluster.leader().await;
    cluster.kill(leader).await;
    assert_eq!(soon(one.release()).await, Released::Freed);
    assert!(soon(other.acquire()).await > first, "the tokens do not rise");
    cluster.restart(leader).await;
    cluster.finish().await;
}
