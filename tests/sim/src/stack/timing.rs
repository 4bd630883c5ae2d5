//! How long the callers of a cluster wait while it fails and recovers. In virtual time these figures do not depend on
//! the machine, so their bounds can be tight. The tests on processes check the same events with generous timeouts.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use traitwire::stream::StreamExt;
use traitwire::{CallOptions, KVError, KvClient, RpcClient};
use traitwire_kv::lock::Lock;
use traitwire_kv::services::kv::KvStub;
use traitwire_kv::services::watch::KvWatch as _;
use traitwire_raft_core::services::raft::NodeId;

use super::log::RunLog;
use super::plan::StackPlan;
use super::run::{cluster_client, converge, in_virtual_time, single_client, store};
use super::scripts::submit;
use super::world::World;
use crate::network::Profile;
use crate::trace::Trace;
use crate::violation::{Rule, Violation, ensure};

/// How long a whole run may take.
const RUN_MAX: Duration = Duration::from_secs(600);

/// The number of the client on the network. It is above those of all nodes.
const CLIENT: u64 = 6;

/// A time, or the rule that was broken while it was measured.
pub type Measured = Result<Duration, Violation>;

/// Measures something in a cluster that has a leader and the key `k` at version 1.
fn measure(plan: StackPlan, run: impl AsyncFnOnce(&mut World, NodeId) -> Measured) -> Measured {
    in_virtual_time(plan.seed, async {
        // The plan only sizes the network here: none of its clients is started.
        let plan = StackPlan { clients: CLIENT, ..plan };
        let mut world = World::new(plan, store(), RunLog::new(Trace::brief()))?;
        let whole = async {
            written(cluster_client(&world, CLIENT).put("k", "first", 0).await)?;
            let leader = world.leader_besides(&[]).await?;
            run(&mut world, leader).await
        };
        let late = |_| Err(Violation::new(Rule::Liveness, format!("a caller still waits after {RUN_MAX:?}")));
        tokio::time::timeout(RUN_MAX, whole).await.unwrap_or_else(late)
    })
}

fn written(reply: Result<(), KVError>) -> Result<(), Violation> {
    ensure(matches!(reply, Ok(()) | Err(KVError::Maybe)), Rule::Bar, || format!("the only writer got {reply:?}"))
}

/// How long a client that has used the cluster waits for its next put after `fault`.
async fn next_put(kv: impl KvClient, fault: impl AsyncFnOnce()) -> Measured {
    written(kv.put("k", "before", 1).await)?;
    fault().await;
    let began = Instant::now();
    written(kv.put("k", "after", 2).await)?;
    Ok(began.elapsed())
}

/// The next put after the leader was killed.
pub fn put_after_a_kill(seed: u64) -> Measured {
    measure(StackPlan::calm(seed), async |world, leader| {
        next_put(cluster_client(world, CLIENT), async || world.kill(leader)).await
    })
}

/// The same for a client that knows only one follower.
pub fn forwarded_put_after_a_kill(seed: u64) -> Measured {
    measure(StackPlan::calm(seed), async |world, leader| {
        next_put(single_client(world, CLIENT, leader % 3 + 1), async || world.kill(leader)).await
    })
}

/// The next put after the leader has begun to hang: nothing reports that it is gone.
pub fn put_after_a_hang(seed: u64) -> Measured {
    let plan = StackPlan { between: Profile::H7, in_front: Profile::H7, ..StackPlan::calm(seed) };
    measure(plan, async |world, leader| {
        let kv = cluster_client(world, CLIENT);
        let hang = async || {
            world.isolate(leader);
            world.net.set_cut(CLIENT, leader, true);
        };
        next_put(kv, hang).await
    })
}

/// The next put after the leader has stopped hearing the others, who still hear it. It has this many bytes to send
/// to them.
pub fn put_after_the_leader_is_deaf(seed: u64, bytes: usize) -> Measured {
    measure(StackPlan::calm(seed), async |world, leader| {
        let large = cluster_client(world, CLIENT + 1);
        written(large.put("large", "", 0).await)?;
        let deafen = async || {
            world.cut(|_, to| to == leader);
            tokio::spawn(async move { large.put("large", &"v".repeat(bytes), 1).await });
        };
        next_put(cluster_client(world, CLIENT), deafen).await
    })
}

/// For how long a leader that hears nobody keeps its role under load, a second after an outage of its predecessor.
pub fn lead_while_deaf_after_an_outage(seed: u64) -> Measured {
    measure(StackPlan::calm(seed), async |world, first| {
        let kv = std::sync::Arc::new(cluster_client(world, CLIENT));
        let mut load = JoinSet::new();
        load.spawn(async move {
            let mut puts = JoinSet::new();
            for key in 0..400 {
                let kv = kv.clone();
                puts.spawn(async move { kv.put(&key.to_string(), &"v".repeat(4_000), 0).await });
                sleep(Duration::from_millis(40)).await;
            }
        });
        world.cut(|from, _| from == first);
        sleep(Duration::from_secs(7)).await;
        world.net.heal();
        sleep(Duration::from_secs(1)).await;
        let leader = world.leader_besides(&[]).await?;
        let began = Instant::now();
        world.cut(|_, to| to == leader);
        world.leader_besides(&[leader]).await?;
        Ok(began.elapsed())
    })
}

/// From the cut of a node until ten watchers, each at a random node, have a change that the others have made.
pub fn watchers_after_a_cut(seed: u64) -> Measured {
    measure(StackPlan::calm(seed), async |world, _| {
        let kv = cluster_client(world, CLIENT);
        let mut watching = JoinSet::new();
        for _ in 0..10 {
            let reports = kv.watcher().watch(Vec::new(), None, false, false).await;
            let mut reports = reports.map_err(|error| Violation::new(Rule::Bar, error.to_string()))?;
            reports.next().await;
            watching.spawn(async move {
                while let Some(Ok(report)) = reports.next().await {
                    if !report.changes.is_empty() {
                        return true;
                    }
                }
                false
            });
        }
        world.isolate(seed % 3 + 1);
        let began = Instant::now();
        written(kv.put("k", "changed", 1).await)?;
        ensure(!watching.join_all().await.contains(&false), Rule::Watches, || "a watch has failed".to_owned())?;
        Ok(began.elapsed())
    })
}

/// How long after the end of a blackout of ten seconds a client of one node has the reply to its put.
pub fn put_after_a_blackout(seed: u64) -> Measured {
    const BLACKOUT: Duration = Duration::from_secs(10);
    measure(StackPlan::calm(seed), async |world, leader| {
        let blackout = async || {
            let net = world.net.clone();
            net.set_cut(CLIENT, leader, true);
            tokio::spawn(async move {
                sleep(BLACKOUT).await;
                net.heal();
            });
        };
        let time = next_put(single_client(world, CLIENT, leader), blackout).await?;
        time.checked_sub(BLACKOUT).ok_or_else(|| Violation::new(Rule::Bar, "a put got through the blackout"))
    })
}

/// The second slowest of twenty puts to five nodes, while half of all requests and half of all replies are lost.
pub fn put_under_heavy_loss(seed: u64) -> Measured {
    let plan = StackPlan { nodes: 5, between: Profile::U50, in_front: Profile::U50, ..StackPlan::calm(seed) };
    measure(plan, async |world, _| {
        let kv = cluster_client(world, CLIENT);
        let mut times = Vec::new();
        for put in 0..20 {
            let began = Instant::now();
            written(kv.put(&put.to_string(), "", 0).await)?;
            times.push(began.elapsed());
        }
        times.sort_unstable();
        Ok(times[18])
    })
}

/// From the kill of the leader until a lock that was held meanwhile has its next holder.
pub fn lock_after_a_kill(seed: u64) -> Measured {
    measure(StackPlan { nodes: 5, ..StackPlan::calm(seed) }, async |world, leader| {
        let [one, other] = [CLIENT, CLIENT + 1].map(|id| Lock::new(Arc::new(cluster_client(world, id)), "lock"));
        one.acquire().await;
        world.kill(leader);
        let began = Instant::now();
        one.release().await;
        other.acquire().await;
        Ok(began.elapsed())
    })
}

/// The mean time from one acquisition of a lock to the next, while this many clients want it for three seconds.
pub fn lock_turn(seed: u64, clients: usize) -> Measured {
    const TIME: Duration = Duration::from_secs(3);
    measure(StackPlan::calm(seed), async |world, leader| {
        let kv = Arc::new(single_client(world, CLIENT, leader));
        let began = Instant::now();
        let contenders = (0..clients).map(|_| Lock::new(kv.clone(), "lock")).map(|lock| async move {
            let mut turns = 0;
            while began.elapsed() < TIME {
                lock.acquire().await;
                turns += u32::from(began.elapsed() < TIME);
                sleep(Duration::from_millis(2)).await;
                lock.release().await;
            }
            turns
        });
        let turns: u32 = contenders.collect::<JoinSet<_>>().join_all().await.into_iter().sum();
        Ok(TIME / turns.max(1))
    })
}

/// From the return of a follower that has missed twenty puts until it has them all.
pub fn catching_up(seed: u64) -> Measured {
    measure(StackPlan::calm(seed), async |world, leader| {
        world.isolate(leader % 3 + 1);
        let kv = cluster_client(world, CLIENT);
        for version in 1..=20 {
            written(kv.put("k", "missed", version).await)?;
        }
        world.net.heal();
        let began = Instant::now();
        converge(world).await?;
        Ok(began.elapsed())
    })
}

/// The slowest of some calls with this deadline to the last node that runs, first while it leads and then without a
/// leader. Without a deadline of their own they get that of the node.
pub fn call_without_a_majority(seed: u64, deadline: Option<Duration>) -> Measured {
    measure(StackPlan::calm(seed), async |world, leader| {
        (1..=3).filter(|id| *id != leader).for_each(|id| world.kill(id));
        let client: RpcClient = world.net.client(CLIENT, None, leader);
        let kv = KvStub::new(client).with(CallOptions::new().timeout(deadline.unwrap_or(RUN_MAX)));
        let mut slowest = Duration::ZERO;
        for _ in 0..2 {
            let began = Instant::now();
            let reply = kv.put("k", "alone", 1, None, None).await;
            ensure(reply.is_err(), Rule::Bar, || format!("a put without a majority got {reply:?}"))?;
            slowest = slowest.max(began.elapsed());
        }
        Ok(slowest)
    })
}

/// From the cut of the leader until it has refused a hundred commands that wait in it.
pub fn callers_of_a_leader_that_is_cut_off(seed: u64) -> Measured {
    measure(StackPlan::calm(seed), async |world, leader| all_refused(waiting_in_vain(world, leader)).await)
}

/// From the end of the shutdown of such a leader until those commands are refused.
pub fn callers_of_a_leader_that_stops(seed: u64) -> Measured {
    measure(StackPlan::calm(seed), async |world, leader| {
        let waiting = waiting_in_vain(world, leader);
        sleep(Duration::from_millis(10)).await;
        world.stop(leader).await?;
        all_refused(waiting).await
    })
}

/// Cuts the leader off, and submits commands to it. Each task says whether its command was refused.
fn waiting_in_vain(world: &mut World, leader: NodeId) -> JoinSet<bool> {
    world.isolate(leader);
    let submitted = (0..100).map(|key| submit(world, leader, &key.to_string()));
    submitted.map(async |reply| reply.await.is_ok_and(|reply| reply.is_err())).collect()
}

async fn all_refused(waiting: JoinSet<bool>) -> Measured {
    let began = Instant::now();
    let refused = waiting.join_all().await;
    ensure(!refused.contains(&false), Rule::Bar, || "a command that no majority has was acknowledged".to_owned())?;
    Ok(began.elapsed())
}
