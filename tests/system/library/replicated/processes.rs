//! The example `counter` as a cluster of three processes, whose leaders are killed.
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use serde_json::json;
use tokio::task::JoinSet;
use traitwire::{CallOptions, Executed};
use traitwire_testkit::wait::{soon, until};

use crate::common::machines::{Machines, Program};

const LEADER_TIME: Duration = Duration::from_secs(60);

/// Starts an example on three machines.
async fn start(example: &'static str) -> Machines {
    let mut machines = Machines::with_program(3, Program::Example(example)).await;
    machines.start_all(&[]).await;
    machines
}

/// Kills the leader, and returns its id.
async fn kill_leader(machines: &mut Machines) -> u64 {
    let leader = machines.leader().await;
    machines.kill(leader).await;
    leader
}

/// Clients should not give up while there is no leader.
fn patient() -> CallOptions {
    CallOptions::new().timeout(Duration::from_secs(30))
}

/// Waits until `counter` has grown by more than 20.
async fn progress(counter: &AtomicU64) {
    let from = counter.load(Ordering::SeqCst);
    let has_grown = || std::future::ready((counter.load(Ordering::SeqCst) > from + 20).then_some(()));
    until(LEADER_TIME, "further calls to succeed", has_grown).await;
}

/// The service of the example `counter`, of which this program is only a client.
#[traitwire::service(prefix = "counter", replicated)]
trait Counter {
    fn add(&mut self, name: String, by: i64) -> i64;
    fn value(&self, name: &str) -> Option<i64>;
}

/// `TRAITWIRE_LEADER_KILLS` sets how many leaders die.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: long load"]
async fn each_command_takes_effect_once_although_leaders_die() {
    let kills = std::env::var("TRAITWIRE_LEADER_KILLS").map_or(4, |kills| kills.parse().unwrap());
    let mut cluster = start("counter").await;
    let acknowledged = Arc::new(AtomicU64::new(0));
    let uncertain = Arc::new(AtomicU64::new(0));
    let is_stopped = Arc::new(AtomicBool::new(false));
    let mut workers = JoinSet::new();
    for _ in 0..4 {
        let counter = CounterStub::cluster(cluster.urls()).with(patient());
        let acknowledged = acknowledged.clone();
        let uncertain = uncertain.clone();
        let is_stopped = is_stopped.clone();
        workers.spawn(async move {
            while !is_stopped.load(Ordering::SeqCst) {
                match counter.add("n".to_owned(), 1).await {
                    Ok(_) => acknowledged.fetch_add(1, Ordering::SeqCst),
                    Err(error) if error.executed() == Executed::Unknown => uncertain.fetch_add(1, Ordering::SeqCst),
                    Err(error) => panic!("{error}"),
                };
            }
        });
    }
    for _ in 0..kills {
        progress(&acknowledged).await;
        let killed = kill_leader(&mut cluster).await;
        progress(&acknowledged).await;
        cluster.start_together(&[killed], |_| Vec::new()).await;
    }
    is_stopped.store(true, Ordering::SeqCst);
    soon(workers.join_all()).await;

    let counter = CounterStub::cluster(cluster.urls());
    let count = soon(counter.value("n")).await.unwrap().unwrap();
    // A method that is called by name reaches the leader too.
    let by_name = soon(counter.client().try_call::<_, i64>("counter.value", &json!({"name": "n"}))).await;
    assert_eq!(by_name, Ok(count));
    let acknowledged = acknowledged.load(Ordering::SeqCst);
    let uncertain = uncertain.load(Ordering::SeqCst);
    println!("{acknowledged} acknowledged, {uncertain} uncertain, {count} counted after {kills} kills");
    let count = count.unsigned_abs();
    assert!((acknowledged..=acknowledged + uncertain).contains(&count), "{acknowledged} + {uncertain}: {count}");
}
