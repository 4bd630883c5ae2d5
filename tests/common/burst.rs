//! Bursts of thousands of calls at once, and the nodes with little memory that must survive them.

mod call;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;

pub(crate) use self::call::{Call, Outcome};
use super::machines::{Machines, Program};
use super::process::new_command;
use super::wait::{promised, until, within};

/// How long a development build may take to work through a burst, or to replay it.
pub(crate) const BURST_PATIENCE: Duration = Duration::from_secs(120);

/// The memory of a small node. A test can send more than this within seconds.
pub(crate) const MEMORY_BYTES: u64 = 256 << 20;

/// This many megabytes do not fit in [`MEMORY_BYTES`], which is 268 MB.
pub(crate) const TOO_MANY_MEGABYTES: u64 = 330;

/// A small node accepts 512 connections, and its peers have some of them.
pub(crate) const CONNECTIONS_MAX: usize = 480;

/// A cluster with default options and [`MEMORY_BYTES`] for each node.
pub(crate) async fn small_cluster(count: u64, binary: PathBuf) -> Machines {
    small_cluster_with(count, binary, &[]).await
}

/// Like [`small_cluster`], with further options.
pub(crate) async fn small_cluster_with(count: u64, binary: PathBuf, options: &[&str]) -> Machines {
    let mut machines = Machines::with_program(count, Program::Small(binary, MEMORY_BYTES)).await;
    machines.start_all(options).await;
    machines.settled().await;
    // A cluster has the limits in its log, and tables on disk, only once it has raised its versions.
    for id in machines.ids() {
        until(BURST_PATIENCE, "the newest versions", async || {
            let reply = Call::new(&machines, id, "rsm.versions", json!({})).json().await;
            let versions = reply["versions"].as_array()?;
            let are_newest = versions.iter().all(|entry| entry["version"] == entry["newest"]);
            are_newest.then_some(())
        })
        .await;
    }
    machines
}

pub(crate) fn assert_all_run(machines: &mut Machines) {
    for (id, node) in &mut machines.running {
        promised!(node.is_running(), "node {id} has exited");
    }
}

/// Waits until each node has applied what the leader has in its log by now.
pub(crate) async fn catch_up(machines: &mut Machines) {
    let leader = until(BURST_PATIENCE, "a leader", async || {
        let statuses = join_all(machines.ids().into_iter().map(|id| machines.status(id))).await;
        statuses.into_iter().flatten().find(|status| status.leader == Some(status.id))
    })
    .await;
    let index = leader.last_log_index;
    for id in machines.ids() {
        until(BURST_PATIENCE, format!("node {id} to apply entry {index}"), async || {
            // A process that has exited has no memory.
            promised!(machines.process(id).resident_bytes().is_some(), "node {id} has exited");
            machines.status(id).await.filter(|status| status.applied_index >= index)
        })
        .await;
    }
    assert_all_run(machines);
}

/// Kills all nodes, none of which may have exited, and starts them again.
pub(crate) async fn restart_all(machines: &mut Machines) {
    assert_all_run(machines);
    machines.kill_all().await;
    machines.start_all(&[]).await;
    catch_up(machines).await;
}

/// Takes two backups at once with this binary. A small node serves only one, so the other comes from another node.
pub(crate) async fn take_two_backups(binary: PathBuf, urls: Vec<String>) {
    let directory = tempfile::tempdir().unwrap();
    let backup = async |name| {
        let mut command = new_command(&binary);
        command.args(["backup", "--endpoints", &urls.join(","), "--out"]).arg(directory.path().join(name));
        let output = within(BURST_PATIENCE, "a backup", command.output()).await.unwrap();
        promised!(output.status.success(), "a backup fails: {output:?}");
    };
    tokio::join!(backup("first"), backup("second"));
}

/// Opens all connections first, so that the calls arrive before the first of them is applied.
pub(crate) async fn burst(calls: Vec<Call>) -> Vec<Outcome> {
    // Each call needs a socket, and the usual soft limit is 1,024 open files.
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let mut sockets = Vec::new();
    for call in &calls {
        sockets.push(call.connect().await);
    }
    let mut tasks = Vec::new();
    for (call, socket) in calls.into_iter().zip(sockets) {
        tasks.push(tokio::spawn(async move { call.send(socket).await }));
    }
    join_all(tasks).await.into_iter().map(Result::unwrap).collect()
}

/// Asserts that each call has succeeded or was not executed, and that the nodes have not simply refused all.
pub(crate) fn assert_known(outcomes: &[Outcome], done_min: usize) {
    let mut counts = BTreeMap::<String, usize>::new();
    let mut done = 0;
    for outcome in outcomes {
        if outcome.is_done() {
            done += 1;
        } else {
            // Messages that differ only in their numbers count as one.
            let message = format!("{outcome:?}").replace(|character: char| character.is_ascii_digit(), "");
            *counts.entry(message).or_default() += 1;
        }
    }
    println!("{done} of {} calls have succeeded; the others: {counts:#?}", outcomes.len());
    let unknown = outcomes.iter().find(|outcome| matches!(outcome, Outcome::Unknown(_)));
    promised!(unknown.is_none(), "a call has neither succeeded nor been refused: {unknown:?}");
    promised!(done >= done_min, "only {done} calls have succeeded, but at least {done_min} must");
}

/// Stores a value of 1 MB at `doc`.
pub(crate) async fn put_document(machines: &Machines) {
    let put = json!({ "key": "doc", "value": "v".repeat(1_000_000), "version": 0 });
    Call::new(machines, machines.leader().await, "put", put).insist().await;
}

/// Adds more jobs of 1 MB to a lone node than fit in its memory, and then takes them all at once.
pub(crate) async fn take_large_jobs(machines: &Machines) -> Vec<Outcome> {
    let add = Call::new(machines, 1, "jobs.add", json!({ "task": "v".repeat(1_000_000) }));
    for _ in 0..TOO_MANY_MEGABYTES {
        add.insist().await;
    }
    // Each job is taken for a day, so none returns to the queue during the test.
    let take = |_| Call::new(machines, 1, "jobs.take", json!({ "seconds": 86_400 }));
    burst((0..TOO_MANY_MEGABYTES).map(take).collect()).await
}

/// Checks that all those jobs exist, and that each worker that was given one can finish it.
pub(crate) async fn finish_large_jobs(machines: &Machines, takes: &[Outcome]) {
    let open = Call::new(machines, 1, "jobs.open", json!({})).json().await;
    assert_eq!(open, TOO_MANY_MEGABYTES, "each job that was added must still be open");
    for take in takes {
        let Outcome::Done(job) = take else { continue };
        let number = job_number(job).expect("each take finds a job");
        let finish = json!({ "number": number, "attempt": 1, "result": "" });
        Call::new(machines, 1, "jobs.finish", finish).insist().await;
    }
    Call::new(machines, 1, "jobs.add", json!({ "task": "small" })).insist().await;
}

/// The number of the job in a reply to `jobs.take`. Only the beginning of the reply is kept, so it is not valid JSON.
pub(crate) fn job_number(reply: &str) -> Option<u64> {
    let rest = reply.strip_prefix(r#"{"number":"#)?;
    let digits = rest.split(',').next()?;
    digits.parse().ok()
}
