//! Data on which b6070811 runs out of memory at each start opens with today's binary and the same memory.

use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;

use rustix::process::Signal;
use serde_json::json;

use super::released;
use crate::common::burst::{
    BURST_PATIENCE, Call, MEMORY_BYTES, Outcome, burst, catch_up, finish_large_jobs, put_document, restart_all,
    small_cluster, small_cluster_with, take_large_jobs,
};
use crate::common::machines::{Machines, Program, binary};
use crate::common::process::traitwire;
use crate::common::wait::{until, within};

const RELEASE: &str = "b6070811";

/// Checks that the old binary has aborted and does so again, and starts the new one on its data.
async fn replace(machines: &mut Machines, new: PathBuf) {
    let has_ended = async || machines.running.values().any(|node| node.resident_bytes().is_none()).then_some(());
    until(BURST_PATIENCE, "an old node to abort", has_ended).await;
    machines.kill_all().await;
    let status = within(BURST_PATIENCE, "an old node to abort again", machines.run_until_one_exits()).await;
    assert_eq!(status.signal(), Some(Signal::ABORT.as_raw()), "{status}");
    machines.program = Program::Small(new, MEMORY_BYTES);
    machines.start_all(&[]).await;
    catch_up(machines).await;
}

/// Sends a burst, and lets none of it commit until all of it is in the leader's log.
///
/// The release refuses keys once the replies that it has stored fill their space. On a busy machine it would store the
/// first replies before it has read the last calls, and survive.
pub(super) async fn commit_together(machines: &Machines, leader: u64, calls: Vec<Call>) -> Vec<Outcome> {
    let followers: Vec<_> = machines.ids().into_iter().filter(|id| *id != leader).collect();
    let signal_followers = async |signal| {
        for id in &followers {
            machines.process(*id).signal(signal).await;
        }
    };
    let last_index = machines.status_of(leader).await.last_log_index + calls.len() as u64;
    signal_followers("STOP").await;
    let resume = async {
        machines
            .status_when(leader, "one that has logged the burst", |status| status.last_log_index >= last_index)
            .await;
        signal_followers("CONT").await;
    };
    let (outcomes, ()) = tokio::join!(burst(calls), resume);
    outcomes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds the binaries of a release"]
async fn a_store_that_keyed_reads_have_ended_starts_again() {
    const READS: u64 = 400;
    // With this timeout, the leader keeps its role for ten seconds while its followers are stopped.
    let options = ["--election-timeout", "5s"];
    let mut machines = small_cluster_with(3, released(RELEASE, "traitwire").await, &options).await;
    machines.write(&[1, 2, 3], "before").await;
    put_document(&machines).await;
    let leader = machines.leader().await;
    let read = |number: u64| {
        let then = json!([{ "get": { "key": "doc" } }, { "put": { "key": format!("read-{number}"), "value": "" } }]);
        Call::new(&machines, leader, "txn", json!({ "then": then })).with_key(number)
    };
    let outcomes = commit_together(&machines, leader, (0..READS).map(read).collect()).await;
    replace(&mut machines, traitwire()).await;
    machines.write(&[1, 2, 3], "after").await;
    restart_all(&mut machines).await;
    machines.check(&[1, 2, 3]).await;
    let get = async |key: String| Call::new(&machines, 1, "get", json!({ "key": key })).json().await;
    assert_eq!(get("doc".to_owned()).await["value"].as_str().map(str::len), Some(1_000_000));
    let mut applied = 0;
    for (number, outcome) in outcomes.iter().enumerate() {
        let is_applied = get(format!("read-{number}")).await["version"] == 1;
        assert!(is_applied || !outcome.is_done(), "transaction {number} was acknowledged");
        applied += u64::from(is_applied);
    }
    // The old nodes have run out of memory on committed transactions, whether their callers got a reply or not.
    assert!(applied > 0, "none of the transactions has taken effect");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds the binaries of a release"]
async fn a_queue_that_its_workers_have_ended_starts_again() {
    let mut machines = small_cluster(1, released(RELEASE, "jobs").await).await;
    let takes = take_large_jobs(&machines).await;
    replace(&mut machines, binary("jobs")).await;
    finish_large_jobs(&machines, &takes).await;
    restart_all(&mut machines).await;
}
