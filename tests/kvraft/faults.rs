//! Partitions, crashes and loss, alone and together.

use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use traitwire::{Code, Executed, KVError, KvClient, RpcResult};
use traitwire_kv::services::kv::{KvStub, PutReply};

use crate::common::kv_cluster::{Cluster, drained, load};
use crate::common::network::NetworkConfig;
use crate::common::wait::soon;

/// How long clients work through the faults.
const LOAD_TIME: Duration = Duration::from_secs(3);
/// How often a test checks whether what it waits for has happened.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How many puts are under way in one node when something happens to it.
const PUTS_UNDER_WAY: u64 = 100;

/// Puts at one node, each on a key of its own, which end by themselves.
fn puts_at(cluster: &Cluster, node: u64) -> JoinSet<RpcResult<PutReply>> {
    let stub = KvStub::new(cluster.line(node));
    let mut puts = JoinSet::new();
    for put in 0..PUTS_UNDER_WAY {
        let stub = stub.clone();
        puts.spawn(async move { stub.put(&own_key(put), "", 0, None, None).await });
    }
    puts
}

fn own_key(put: u64) -> String {
    format!("own {put}")
}

/// How many of the puts of [`puts_at`] have taken effect.
async fn effects(cluster: &Cluster) -> usize {
    let client = cluster.client();
    let mut found = 0;
    for put in 0..PUTS_UNDER_WAY {
        match soon(client.get(&own_key(put))).await {
            Ok((_, version)) => {
                assert_eq!(version, 1, "a put has taken effect twice");
                found += 1;
            }
            Err(KVError::NoKey) => {}
            Err(other) => panic!("a get was answered {other:?}"),
        }
    }
    found
}

/// Waits until the log of a node has grown by the puts of [`puts_at`] since `before`.
async fn has_grown(cluster: &Cluster, node: u64, before: u64) {
    let grown = async {
        while cluster.status(node).await.is_none_or(|status| status.last_log_index < before + PUTS_UNDER_WAY) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    soon(grown).await;
}

/// A leader that only clients reach appends their puts to its log. It acknowledges none of them. After
/// the network heals, all of them are answered as perhaps executed, and none takes effect, since another node leads by
/// then.
#[tokio::test]
async fn a_leader_that_is_cut_off_acknowledges_nothing() {
    let cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    assert_eq!(soon(cluster.client().put("k", "x", 0)).await, Ok(()));
    let leader = cluster.leader().await;
    let before = cluster.status_of(leader).await.last_log_index;
    cluster.cut(leader);
    let puts = puts_at(&cluster, leader);
    has_grown(&cluster, leader, before).await;
    cluster.leader_among(&cluster.others(leader)).await;
    cluster.heal();
    let answers = soon(puts.join_all()).await;
    for answer in answers {
        let error = answer.expect_err("a put that no majority has was acknowledged");
        assert_eq!((error.code(), error.executed()), (Code::Unavailable, Executed::Unknown), "{error}");
    }
    assert_eq!(effects(&cluster).await, 0);
    cluster.finish().await;
}

/// A node gets a SIGTERM, or is killed, while a hundred puts wait in it that cannot be committed. All of them return.
#[tokio::test]
async fn a_node_that_ends_leaves_nobody_waiting() {
    for is_killed in [false, true] {
        let mut cluster = Cluster::start(3, NetworkConfig::reliable()).await;
        assert_eq!(soon(cluster.client().put("k", "x", 0)).await, Ok(()));
        let leader = cluster.leader().await;
        let before = cluster.status_of(leader).await.last_log_index;
        cluster.cut(leader);
        let puts = puts_at(&cluster, leader);
        has_grown(&cluster, leader, before).await;
        if is_killed {
            cluster.kill(leader).await;
        } else {
            cluster.machines.running[&leader].signal("TERM").await;
        }
        let answers = soon(puts.join_all()).await;
        for answer in answers {
            let error = answer.expect_err("a put that no majority has was acknowledged");
            assert_eq!(error.executed(), Executed::Unknown, "{error}");
        }
        if !is_killed {
            let node = cluster.machines.running.get_mut(&leader).unwrap();
            assert_eq!(node.exited().await, Some(0));
        }
        cluster.restart(leader).await;
        cluster.finish().await;
    }
}

/// Half of all requests and half of all replies are lost everywhere. Twenty puts end all the same.
#[tokio::test]
async fn half_of_everything_is_lost() {
    let cluster = Cluster::for_elections(5, NetworkConfig::unreliable(), &[]).await;
    let client = cluster.client();
    let mut version = 0;
    for put in 0..20 {
        match soon(client.put("k", &put.to_string(), version)).await {
            Ok(()) => version += 1,
            Err(KVError::Maybe) => version = soon(client.get("k")).await.map_or(0, |(_, version)| version),
            Err(other) => panic!("the only client was refused: {other:?}"),
        }
    }
    cluster.finish().await;
}

/// A leader is stopped until another one is elected, which then overwrites the key. The reads that wait in the old
/// leader when it continues began after that, so the old value would be a wrong answer.
#[tokio::test]
async fn a_leader_that_sleeps_answers_nothing_stale() {
    const ROUNDS: u64 = 6;
    const READERS: usize = 20;
    /// How long a read needs to reach the node.
    const SEND_TIME: Duration = Duration::from_millis(30);
    let cluster = Cluster::for_elections(3, NetworkConfig::reliable(), &[]).await;
    let writer = cluster.client();
    for version in 0..ROUNDS {
        assert_eq!(soon(writer.put("k", &version.to_string(), version * 2)).await, Ok(()));
        let leader = cluster.leader().await;
        let readers: Vec<_> = (0..READERS).map(|_| cluster.client_of(leader)).collect();
        for reader in &readers {
            // From now on each has a connection.
            soon(reader.get("k")).await.unwrap();
        }
        cluster.machines.running[&leader].signal("STOP").await;
        cluster.leader_among(&cluster.others(leader)).await;
        let new = format!("{version}, overwritten");
        assert_eq!(soon(writer.put("k", &new, version * 2 + 1)).await, Ok(()));
        let mut reading = JoinSet::new();
        for reader in readers {
            reading.spawn(async move { reader.get("k").await });
        }
        tokio::time::sleep(SEND_TIME).await;
        cluster.machines.running[&leader].signal("CONT").await;
        while let Some(answer) = soon(reading.join_next()).await {
            assert_eq!(answer.unwrap(), Ok((new.clone(), version * 2 + 2)));
        }
    }
    cluster.finish().await;
}

/// A leader that is cut off from the others leads on for a while, and clients that know only this node keep asking it.
#[tokio::test]
async fn a_leader_that_is_cut_off_answers_nothing_stale() {
    const ROUNDS: usize = 5;
    const TIME_APART: Duration = Duration::from_millis(800);
    let cluster = Cluster::for_elections(3, NetworkConfig::reliable(), &[]).await;
    for _ in 0..ROUNDS {
        let leader = cluster.leader().await;
        let end = Instant::now() + TIME_APART;
        cluster.cut(leader);
        let writing = load(cluster.others(leader).iter().map(|id| cluster.client_of(*id)).collect(), 1, TIME_APART);
        let mut reading = JoinSet::new();
        for reader in (0..4).map(|_| cluster.client_of(leader)) {
            reading.spawn(async move {
                while Instant::now() < end {
                    let _any = reader.get("k0").await;
                }
            });
        }
        assert!(soon(writing).await > 0, "no put succeeded");
        cluster.heal();
        soon(reading.join_all()).await;
    }
    cluster.finish().await;
}

/// A put whose caller gives up midway may still take effect, but only once.
#[tokio::test]
async fn calls_that_are_given_up_take_effect_once_or_never() {
    const CLIENTS: usize = 6;
    let mut cluster = Cluster::for_elections(3, NetworkConfig::lossy(), &[]).await;
    let first = cluster.client();
    while soon(first.put("k", "first", 0)).await == Err(KVError::Maybe) {}
    let end = Instant::now() + LOAD_TIME;
    let (mut running, mut random) = (JoinSet::new(), crate::common::random());
    for place in 0..CLIENTS {
        let (client, mut random) = (cluster.client(), random.fork());
        running.spawn(async move {
            let mut given_up = 0;
            for number in 0_u64.. {
                if Instant::now() >= end {
                    break;
                }
                let version = client.get("k").await.map_or(0, |(_, version)| version);
                // Sometimes enough even for a busy machine.
                let patience = Duration::from_millis(random.u64(0..80) << (number % 4));
                let value = format!("{place}-{number}");
                let put = tokio::time::timeout(patience, client.put("k", &value, version)).await;
                given_up += u64::from(put.is_err());
            }
            given_up
        });
    }
    tokio::time::sleep(LOAD_TIME / 2).await;
    let leader = cluster.leader().await;
    cluster.restart(leader).await;
    let given_up: u64 = soon(running.join_all()).await.into_iter().sum();
    let (_, version) = soon(cluster.client().get("k")).await.unwrap();
    println!("{given_up} puts were given up, {version} have taken effect");
    assert!(given_up > 0 && version > 1);
    cluster.finish().await;
}

/// Many clients work on many keys while seven nodes are killed, restarted and partitioned, lose messages, and take
/// small snapshots. The simulator has each subset of these faults.
#[tokio::test]
async fn everything_goes_wrong_at_once() {
    const KEYS: usize = 100;
    let arguments = ["--snapshot-log-bytes", "20000", "--snapshot-ratio", "1", "--log-cache-bytes", "5000"];
    let mut cluster = Cluster::for_elections(7, NetworkConfig::lossy(), &arguments).await;
    let mut random = crate::common::random();
    let clients: Vec<_> = (0..15).map(|_| cluster.client()).collect();
    let end = Instant::now() + LOAD_TIME;
    let loading = tokio::spawn(load(clients, KEYS, LOAD_TIME));
    while Instant::now() < end {
        let mut ids = cluster.ids();
        random.shuffle(&mut ids);
        cluster.partition(&ids[..random.usize(1..=ids.len() / 2)]);
        let victim = ids[random.usize(..ids.len())];
        cluster.kill(victim).await;
        tokio::time::sleep(Duration::from_millis(random.u64(100..500))).await;
        cluster.restart(victim).await;
        tokio::time::sleep(Duration::from_millis(random.u64(100..500))).await;
    }
    cluster.heal();
    let done = drained(loading, end).await;
    println!("{done} puts, the last {:?} after the faults", end.elapsed());
    assert!(done > 0, "no put succeeded");
    // What was acknowledged is still there after all nodes have crashed. The check of the history includes these reads.
    cluster.restart_all().await;
    let client = cluster.client();
    for key in 0..KEYS {
        let _found = soon(client.get(&format!("k{key}"))).await;
    }
    cluster.finish().await;
}

/// All networks duplicate requests and delay replies.
#[tokio::test]
async fn messages_come_twice_and_late() {
    let network = NetworkConfig::reliable().with_duplicates().with_late_replies();
    let cluster = Cluster::start(3, network).await;
    let clients = (0..5).map(|_| cluster.client()).collect();
    assert!(soon(load(clients, 2, LOAD_TIME)).await > 0, "no put succeeded");
    cluster.finish().await;
}
