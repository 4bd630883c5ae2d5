//! Partitions, crashes and loss, alone and together.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use traitwire::{CallOptions, Code, Executed, KVError, KvClient, RpcResult};
use traitwire_kv::services::kv::{KvStub, PutReply};

use crate::common::exit;
use crate::common::history::RecordedClient;
use crate::common::kv_cluster::{Cluster, load_at};
use crate::common::network::NetworkConfig;
use crate::common::wait::{PATIENCE, soon, until};

/// How often a test checks whether what it waits for has happened.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How many puts are under way in one node when something happens to it.
const PUTS_UNDER_WAY: u64 = 100;

/// The narrowest window of a leader. At least so many of those puts enter its log, and the others may wait before it.
const LOGGED_MIN: u64 = 4;

/// Puts at one node, each on a key of its own, which end by themselves.
fn puts_at(cluster: &Cluster, node: u64) -> JoinSet<RpcResult<PutReply>> {
    // A put's own deadline is as long as a cut-off leader keeps its role, so either of the two might answer first.
    let stub = KvStub::new(cluster.line(node)).with(CallOptions::new().timeout(PATIENCE));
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
    // Those puts are not in the history of the cluster's own clients, so these reads must not be either.
    let client = cluster.machines.client([1, 2, 3]);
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

/// Waits until the log of a node has grown by the first puts of [`puts_at`] since `before`.
async fn has_grown(cluster: &Cluster, node: u64, before: u64) {
    let grown = async {
        while cluster.status(node).await.is_none_or(|status| status.last_log_index < before + LOGGED_MIN) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    soon(grown).await;
}

/// A leader that only clients reach appends their puts to its log. It acknowledges none of them. After the
/// network heals, those in its log are answered as perhaps executed, and none of them takes effect, since another node
/// leads by then. Those that have waited before the log are refused, or go to that node.
#[tokio::test]
async fn a_leader_that_is_cut_off_acknowledges_nothing() {
    let cluster = Cluster::start(3, NetworkConfig::reliable()).await;
    assert_eq!(soon(cluster.client().put("k", "x", 0)).await, Ok(()));
    let leader = cluster.leader().await;
    let before = cluster.status_of(leader).await.last_log_index;
    cluster.cut(leader);
    let mut puts = puts_at(&cluster, leader);
    has_grown(&cluster, leader, before).await;
    cluster.leader_among(&cluster.others(leader)).await;
    let mut answers: Vec<_> = std::iter::from_fn(|| puts.try_join_next()).map(Result::unwrap).collect();
    assert!(answers.iter().all(Result::is_err), "a put that no majority has was acknowledged");
    cluster.heal();
    answers.extend(soon(puts.join_all()).await);
    let errors: Vec<_> = answers.iter().filter_map(|answer| answer.as_ref().err()).collect();
    assert!(errors.iter().all(|error| error.code() == Code::Unavailable), "{errors:?}");
    assert!(errors.iter().any(|error| error.executed() == Executed::Unknown), "{errors:?}");
    assert_eq!(effects(&cluster).await, answers.len() - errors.len());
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
        let refused = |answer: RpcResult<_>| answer.expect_err("a put that no majority has was acknowledged");
        let errors: Vec<_> = answers.into_iter().map(refused).collect();
        // Only a put that has waited before the log can be known not to have run.
        let unknown = errors.iter().filter(|error| error.executed() == Executed::Unknown).count();
        assert!(unknown > 0, "{errors:?}");
        if !is_killed {
            let node = cluster.machines.running.get_mut(&leader).unwrap();
            assert_eq!(node.exited().await, Some(exit::SUCCESS));
        }
        cluster.restart(leader).await;
        cluster.heal();
        assert!(effects(&cluster).await <= unknown, "a put that was not executed has taken effect");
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

/// The same while leaders crash under the puts of several clients. The check of the history judges the answers.
#[tokio::test]
async fn leaders_crash_while_half_of_everything_is_lost() {
    let mut cluster = Cluster::for_elections(3, NetworkConfig::unreliable(), &[]).await;
    let is_over = Arc::new(AtomicBool::new(false));
    let seen_by_clients = is_over.clone();
    let clients = (0..3).map(|_| cluster.client()).collect();
    let loading = tokio::spawn(load_at(Duration::ZERO, clients, 3, move || seen_by_clients.load(Ordering::Relaxed)));
    for _ in 0..2 {
        cluster.recorder.wait_for_puts(1).await;
        let leader = cluster.leader().await;
        cluster.restart(leader).await;
    }
    cluster.recorder.wait_for_puts(1).await;
    is_over.store(true, Ordering::Relaxed);
    cluster.set_network(&NetworkConfig::reliable());
    soon(loading).await.unwrap();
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
    const READERS: usize = 4;
    const PUTS_PER_ROUND: u64 = 5;
    let cluster = Cluster::for_elections(3, NetworkConfig::reliable(), &[]).await;
    for _ in 0..ROUNDS {
        let leader = cluster.leader().await;
        cluster.cut(leader);
        let is_over = Arc::new(AtomicBool::new(false));
        let mut reading = JoinSet::new();
        for _ in 0..READERS {
            let reader = cluster.client_of(leader);
            let is_over = is_over.clone();
            reading.spawn(async move {
                while !is_over.load(Ordering::Relaxed) {
                    // The check of the history judges the answer.
                    let _ = reader.get("k0").await;
                }
            });
        }
        let writers = cluster.others(leader).iter().map(|id| cluster.client_of(*id)).collect();
        cluster.load_until(PUTS_PER_ROUND, writers, 1).await;
        is_over.store(true, Ordering::Relaxed);
        cluster.heal();
        soon(reading.join_all()).await;
    }
    cluster.finish().await;
}

/// A put whose caller gives up midway may still take effect, but only once.
#[tokio::test]
async fn calls_that_are_given_up_take_effect_once_or_never() {
    const CLIENTS: usize = 6;
    /// How many puts succeed, and how many are given up, both before the leader crashes and after it.
    const PUTS: u64 = 5;
    let mut cluster = Cluster::start(3, NetworkConfig::lossy()).await;
    let race = Arc::new(ImpatientRace::default());
    let mut running = JoinSet::new();
    let mut random = crate::common::random();
    for number in 0..CLIENTS {
        running.spawn(race.clone().take_part(cluster.client(), number, random.fork()));
    }
    tokio::join!(cluster.recorder.wait_for_puts(PUTS), race.wait_for_given_up(PUTS));
    let leader = cluster.leader().await;
    cluster.restart(leader).await;
    tokio::join!(cluster.recorder.wait_for_puts(PUTS), race.wait_for_given_up(PUTS));
    race.is_over.store(true, Ordering::Relaxed);
    soon(running.join_all()).await;
    let (_, version) = soon(cluster.client().get("k")).await.unwrap();
    assert!(version >= 2 * PUTS, "only {version} puts have taken effect");
    // The check of the history fails if a put has taken effect twice.
    cluster.finish().await;
}

/// Clients that overwrite one key, and give up many of their puts.
#[derive(Default)]
struct ImpatientRace {
    given_up: AtomicU64,
    is_over: AtomicBool,
}

impl ImpatientRace {
    async fn take_part(self: Arc<Self>, client: Arc<RecordedClient>, number: usize, mut random: fastrand::Rng) {
        /// A put takes about as long on the lossy network, so the client gives up at any stage of it.
        const FIRST_PATIENCE_MS_MAX: u64 = 80;
        let mut patience_ms_max = FIRST_PATIENCE_MS_MAX;
        let mut round = 0;
        while !self.is_over.load(Ordering::Relaxed) {
            let version = client.get("k").await.map_or(0, |(_, version)| version);
            let value = format!("{number}-{round}");
            let patience = Duration::from_millis(random.u64(0..patience_ms_max));
            let answer = tokio::time::timeout(patience, client.put("k", &value, version)).await;
            if answer.is_ok() {
                patience_ms_max = FIRST_PATIENCE_MS_MAX;
            } else {
                self.given_up.fetch_add(1, Ordering::Relaxed);
                // However slow the machine is, some put gets enough time.
                patience_ms_max *= 2;
            }
            round += 1;
        }
    }

    async fn wait_for_given_up(&self, count: u64) {
        let given_up = || self.given_up.load(Ordering::Relaxed);
        let goal = given_up() + count;
        let is_reached = async || (given_up() >= goal).then_some(());
        until(PATIENCE, format!("{count} more puts to be given up"), is_reached).await;
    }
}

/// Many clients work on many keys while seven nodes are killed, restarted and partitioned, lose messages, and take
/// small snapshots. The simulator has each subset of these faults.
///
/// The networks run in this process. On a single thread, the retries of the clients would starve the heartbeats.
#[tokio::test(flavor = "multi_thread")]
async fn everything_goes_wrong_at_once() {
    const KEYS: usize = 100;
    const CLIENTS: usize = 15;
    const ROUNDS: usize = 4;
    const PUTS_PER_ROUND: u64 = 10;
    let arguments = ["--snapshot-log-bytes", "20000", "--snapshot-ratio", "1", "--log-cache-bytes", "5000"];
    let mut cluster = Cluster::start_with(7, NetworkConfig::lossy(), NetworkConfig::lossy(), &arguments).await;
    let mut random = crate::common::random();
    let clients = (0..CLIENTS).map(|_| cluster.client()).collect();
    let is_over = Arc::new(AtomicBool::new(false));
    let seen_by_clients = is_over.clone();
    let loading = tokio::spawn(load_at(Duration::ZERO, clients, KEYS, move || seen_by_clients.load(Ordering::Relaxed)));
    for _ in 0..ROUNDS {
        let mut ids = cluster.ids();
        random.shuffle(&mut ids);
        let minority = &ids[..random.usize(1..=ids.len() / 2)];
        cluster.partition(minority);
        let victim = ids[random.usize(..ids.len())];
        cluster.kill(victim).await;
        tokio::time::sleep(Duration::from_millis(random.u64(100..500))).await;
        cluster.restart(victim).await;
        // The other side has a quorum again, while the partition lasts.
        cluster.recorder.wait_for_puts(PUTS_PER_ROUND).await;
    }
    is_over.store(true, Ordering::Relaxed);
    cluster.heal();
    cluster.set_network(&NetworkConfig::reliable());
    soon(loading).await.unwrap();
    // What was acknowledged is still there after all nodes have crashed. The check of the history includes these reads.
    cluster.restart_all().await;
    let client = cluster.client();
    for key in 0..KEYS {
        let _ = soon(client.get(&format!("k{key}"))).await;
    }
    cluster.finish().await;
}

/// All networks duplicate requests and delay replies.
#[tokio::test]
async fn messages_come_twice_and_late() {
    let network = NetworkConfig::reliable().with_duplicates().with_late_replies();
    let cluster = Cluster::start(3, network).await;
    let clients = (0..5).map(|_| cluster.client()).collect();
    cluster.load_until(5, clients, 2).await;
    cluster.finish().await;
}
