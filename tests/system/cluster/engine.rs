//! The files of tables on real nodes: small disks, failing system calls and a lost manifest.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, BufReader};
use traitwire::CallOptions;

use super::jobs::{JobsStub, connect, tables};
use super::tables::{find, is_sound};
use crate::common::machines::{Machines, PATIENCE, Program};
use crate::common::process::{Process, new_command};
use crate::common::wait::{soon, until};

/// A checkpoint for each job of [`JOB_BYTES`].
const OPTIONS: [&str; 2] = ["--snapshot-log-bytes=10000", "--snapshot-ratio=0"];
const JOB_BYTES: usize = 20_000;

/// How many jobs a sweep adds at most while it waits for its first failed call.
const ADDS_MAX: u32 = 300;

fn with_timeout(jobs: &JobsStub, timeout: Duration) -> JobsStub {
    JobsStub::new(jobs.client().with(CallOptions::new().timeout(timeout)))
}

/// Finishes all jobs that can be taken, and returns their numbers.
async fn drain(jobs: &JobsStub) -> BTreeSet<u64> {
    let mut numbers = BTreeSet::new();
    while let Some(job) = jobs.take(600).await.unwrap() {
        jobs.finish(job.number, job.attempt, String::new()).await.unwrap();
        numbers.insert(job.number);
    }
    numbers
}

/// The size of all files of a node's tables.
fn table_bytes(machines: &Machines, id: u64) -> u64 {
    let files = find(&machines.data(id), &["tables-", "tables", ""]);
    files.iter().filter_map(|path| path.metadata().ok()).map(|metadata| metadata.len()).sum()
}

async fn fill_churn_and_drain(count: u64) {
    let mut machines = Machines::with_program(count, Program::Example("jobs")).await.with_default_election_timeout();
    machines.mount_disks(256 << 20).await;
    machines.start_all(&[]).await;
    let jobs = connect(&machines);
    let brief = with_timeout(&jobs, Duration::from_secs(2));
    for round in 0..10 {
        // These must fit, so the space of the last round has returned.
        let mut added = BTreeSet::new();
        for _ in 0..200 {
            added.insert(jobs.add("v".repeat(200_000)).await.unwrap());
        }
        while let Ok(number) = brief.add("v".repeat(200_000)).await {
            added.insert(number);
        }
        // Taking a job rewrites its row, and so does its return a second later.
        for _ in 0..added.len() {
            jobs.take(1).await.unwrap();
        }
        if round % 3 == 1 {
            machines.crash_and_restart(1).await;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut finished = BTreeSet::new();
        while jobs.open().await.unwrap() > 0 {
            finished.extend(drain(&jobs).await);
        }
        assert!(finished.is_superset(&added), "round {round}");
        for id in machines.ids() {
            until(PATIENCE, "the space returns", async || (table_bytes(&machines, id) < 48 << 20).then_some(())).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn one_node_fills_churns_and_drains_its_disk_ten_times() {
    fill_churn_and_drain(1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn three_nodes_fill_churn_and_drain_their_disks_ten_times() {
    fill_churn_and_drain(3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn a_queue_that_has_filled_its_disk_can_be_drained_and_filled_again() {
    let mut machines = Machines::with_program(1, Program::Example("jobs")).await;
    machines.mount_disks(160 << 20).await;
    machines.start(1, &[]).await;
    let jobs = connect(&machines);
    let brief = with_timeout(&jobs, PATIENCE / 6);
    for _ in 0..2 {
        let mut count = 0;
        while (if count < 100 { &jobs } else { &brief }).add("v".repeat(200_000)).await.is_ok() {
            count += 1;
        }
        machines.problem(1, &["the disk is full"]).await;
        machines.crash_and_restart(1).await;
        while let Some(job) = jobs.take(600).await.unwrap() {
            jobs.finish(job.number, job.attempt, String::new()).await.unwrap();
            count -= 1;
        }
        assert!(count <= 0, "{count} jobs are lost");
    }
}

/// Fails the n-th of these calls on the files of the tables, in each thread, and kills the node. It must then start
/// with all jobs that it has acknowledged. `lasting` is "+" to fail all later calls too.
async fn sweep(call: &str, error: &str, count: u32, lasting: &str) {
    let mut machines = Machines::with_program(1, Program::Example("jobs")).await;
    machines.start(1, &OPTIONS).await;
    let jobs = connect(&machines);
    let brief = with_timeout(&jobs, Duration::from_secs(1));
    let mut added = BTreeSet::from([jobs.add("v".repeat(JOB_BYTES)).await.unwrap()]);
    let mut injected_count = 0;
    for nth in 1..=count {
        tables(&machines, 1).await;
        let base = find(&machines.data(1), &["tables-"]).remove(0);
        let trace = tempfile::NamedTempFile::new().unwrap();
        let mut strace = new_command("strace");
        strace.args(["-f", "-p", &machines.process(1).pid().to_string(), "-o"]).arg(trace.path());
        strace.arg(format!("--trace={call}")).arg(format!("--inject={call}:error={error}:when={nth}{lasting}"));
        // strace takes only exact paths, so this names all files so far, and those that are about to be written.
        let highest = |parts: &[&str]| {
            let number = |path: &std::path::PathBuf| path.file_name()?.to_str()?.trim_start_matches('v').parse().ok();
            find(&base, parts).iter().filter_map(number).max().unwrap_or(0_u64)
        };
        let last = highest(&["v"]).max(highest(&["tables", ""])) + 20;
        let names = (0..last).flat_map(|it| [format!("v{it}"), format!("tables/{it}")]);
        for name in names.chain(["current".to_owned(), "tables".to_owned()]) {
            strace.arg("-P").arg(base.join(name));
        }
        let mut strace = strace.arg("-P").arg(&base).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut lines = BufReader::new(strace.stderr.take().unwrap()).lines();
        let first = soon(lines.next_line()).await.unwrap().unwrap_or_default();
        assert!(first.contains("attached"), "strace may not trace: {first}");
        tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });

        let has_injected = || std::fs::read_to_string(trace.path()).unwrap().contains("INJECTED");
        for adds in 0..ADDS_MAX {
            // Only a compaction removes files, and a busy machine needs more jobs until one is due.
            if adds >= 6 && (nth > 1 || has_injected()) {
                break;
            }
            let Ok(number) = brief.add("v".repeat(JOB_BYTES)).await else { break };
            added.insert(number);
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
        machines.kill(1).await;
        soon(strace.wait()).await.unwrap();
        injected_count += u32::from(has_injected());
        assert!(is_sound(&machines.data(1)).await, "{call} {nth}{lasting}");
        machines.start(1, &OPTIONS).await;
    }
    assert!(injected_count > 0, "no {call} has failed");
    assert!(drain(&jobs).await.is_superset(&added), "{call}{lasting}");
}

/// The calls of one flush or compaction, with an error and their number.
const CALLS: [(&str, &str, u32); 5] = [
    ("fsync", "EIO", 8),
    ("openat", "EMFILE", 10),
    ("write", "ENOSPC", 12),
    ("/^rename", "EIO", 2),
    ("/^unlink", "EIO", 3),
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs strace"]
async fn a_lone_node_starts_after_each_file_operation_has_failed_once() {
    for (call, error, count) in CALLS {
        sweep(call, error, count, "").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs strace"]
async fn a_lone_node_starts_after_each_file_operation_has_failed_from_then_on() {
    for (call, error, count) in CALLS {
        sweep(call, error, count, "+").await;
    }
}

/// The first failure leaves `current` at a manifest that the engine has not adopted, and the next would destroy that.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs strace"]
async fn a_lone_node_starts_after_two_failed_syncs_of_its_directory() {
    let mut machines = Machines::with_program(1, Program::Example("jobs")).await;
    machines.start(1, &OPTIONS).await;
    let jobs = connect(&machines);
    let brief = with_timeout(&jobs, Duration::from_secs(1));
    let mut added = BTreeSet::from([jobs.add("v".repeat(JOB_BYTES)).await.unwrap()]);
    tables(&machines, 1).await;
    for when in ["2", "1+"] {
        let mut command = new_command("strace");
        command.args(["-f", "-etrace=fsync", &format!("-einject=fsync:error=ENOSPC:when={when}"), "-P"]);
        command.arg(find(&machines.data(1), &["tables-"]).remove(0));
        let mut strace = Process::start(command.args(["-p", &machines.process(1).pid().to_string()])).unwrap();
        strace.logged(&["attached"]).await;
        let add = async {
            loop {
                added.extend(brief.add("v".repeat(JOB_BYTES)).await);
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            _ = strace.logged(&["(INJECTED)"]) => {}
            () = add => {}
        }
        if when == "1+" {
            machines.kill(1).await;
        }
        strace.kill().await;
    }
    machines.start(1, &OPTIONS).await;
    assert!(drain(&jobs).await.is_superset(&added));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_node_outlives_the_loss_of_current() {
    let mut machines = Machines::with_program(1, Program::Example("jobs")).await;
    machines.start(1, &OPTIONS).await;
    let jobs = connect(&machines);
    let number = jobs.add("v".repeat(JOB_BYTES)).await.unwrap();
    tables(&machines, 1).await;
    let current = find(&machines.data(1), &["tables-", "current"]).remove(0);
    std::fs::remove_file(&current).unwrap();
    until(PATIENCE, "a new `current`", async || current.exists().then_some(())).await;

    // Only a checkpoint needs the base, and the first snapshot is a full one.
    let before = tables(&machines, 1).await.file_bytes;
    let other = jobs.add("v".repeat(JOB_BYTES)).await.unwrap();
    until(PATIENCE, "a flush", async || (tables(&machines, 1).await.file_bytes > before).then_some(())).await;
    machines.kill(1).await;
    std::fs::remove_file(&current).unwrap();
    assert!(is_sound(&machines.data(1)).await);
    machines.start(1, &OPTIONS).await;
    assert_eq!(drain(&jobs).await, [number, other].into());
}
