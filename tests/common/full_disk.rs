//! Ways to fill the disk of a node, and what the node must still do then.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::burst::{BURST_PATIENCE, Call, Outcome, burst, job_number, restart_all};
use super::http_client;
use super::machines::{Machines, Program};
use super::process::new_command;
use super::wait::{promised, until, within};

pub(crate) const MIB: u64 = 1 << 20;

/// These jobs of 1 MB take a third of [`QUEUE_DISK_BYTES`].
pub(crate) const LARGE_JOBS: u64 = 172;
pub(crate) const TINY_JOBS: u64 = 10_000;
pub(crate) const QUEUE_DISK_BYTES: u64 = 512 * MIB;

/// Nodes with default options, each on a disk of this size.
pub(crate) async fn cluster_on_disks(count: u64, binary: PathBuf, disk_bytes: u64) -> Machines {
    let mut machines = Machines::with_program(count, Program::Store(binary)).await;
    machines.mount_disks(disk_bytes as usize).await;
    machines.start_all(&[]).await;
    machines.settled().await;
    // Tables are on the disk only once the cluster has raised its versions.
    until(BURST_PATIENCE, "the newest versions", async || {
        let reply = Call::new(&machines, 1, "rsm.versions", json!({})).json().await;
        reply["versions"].as_array()?.iter().all(|entry| entry["version"] == entry["newest"]).then_some(())
    })
    .await;
    machines
}

/// The file of another process, on the disk of a node.
pub(crate) struct OtherFile(File);

impl OtherFile {
    pub(crate) fn create(machines: &Machines, id: u64, bytes: u64) -> Self {
        let mut file = File::options().create(true).append(true).open(machines.data(id).join("other")).unwrap();
        file.write_all(&vec![0; bytes as usize]).unwrap();
        Self(file)
    }

    pub(crate) fn take_last_byte(&mut self) {
        let block = vec![0; MIB as usize];
        while self.0.write_all(&block).is_ok() {}
    }

    pub(crate) fn give_back(&self, bytes: u64) {
        let length = self.0.metadata().unwrap().len();
        promised!(bytes <= length, "the node asks for {bytes} bytes, but has lost only {length}");
        self.0.set_len(length - bytes).unwrap();
    }
}

/// What one node answers to a query without arguments, from its own state.
pub(crate) async fn stale_query(machines: &Machines, id: u64, method: &str) -> Value {
    let client = http_client();
    until(BURST_PATIENCE, format!("a stale reply to `{method}`"), async || {
        let request = client.post(format!("{}/{method}", machines.url(id))).body("{}");
        let response = request.header("x-traitwire-consistency", "stale").send().await.ok()?;
        response.error_for_status().ok()?.json().await.ok()
    })
    .await
}

/// Runs `backup --stale`, and restores that backup. Returns its revision.
pub(crate) async fn restore_stale_backup(binary: &Path, machines: &Machines) -> u64 {
    let directory = tempfile::tempdir().unwrap();
    let run = async |arguments: &[&str]| {
        let mut command = new_command(binary);
        command.args(arguments).arg("--json").current_dir(directory.path());
        let output = within(BURST_PATIENCE, arguments[0], command.output()).await.unwrap();
        promised!(output.status.success(), "{arguments:?} fails: {output:?}");
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    let saved = run(&["backup", "--stale", "--out", "backup", "--endpoints", &machines.urls().join(",")]).await;
    assert_eq!(saved["stale"], true);
    run(&["restore", "--data", "restored", "backup"]).await;
    saved["revision"].as_u64().unwrap()
}

/// Waits until a node says how much room it needs. Returns the revision that it names, and those bytes.
pub(crate) async fn missing_room(machines: &Machines, id: u64) -> (u64, u64) {
    until(BURST_PATIENCE, "the node to name the room that it needs", async || {
        let problem = machines.status(id).await?.problem?;
        let (_, rest) = problem.split_once("is at revision ")?;
        let (revision, rest) = rest.split_once(", and needs ")?;
        let (mib, _) = rest.split_once(" MiB more")?;
        Some((revision.parse().unwrap(), mib.parse::<u64>().unwrap() * MIB))
    })
    .await
}

fn add_job(machines: &Machines, bytes: usize) -> Call {
    Call::new(machines, 1, "jobs.add", json!({ "task": "v".repeat(bytes) }))
}

/// A job is taken for a day, so none returns to the queue during a test.
fn take_job(machines: &Machines) -> Call {
    Call::new(machines, 1, "jobs.take", json!({ "seconds": 86_400 }))
}

pub(crate) fn finish_job(machines: &Machines, taken: &str, result_bytes: usize) -> Call {
    let number = job_number(taken).expect("a job was free");
    Call::new(machines, 1, "jobs.finish", json!({ "number": number, "attempt": 1, "result": "r".repeat(result_bytes) }))
}

/// Adds large jobs and many tiny ones, restarts the nodes, and then takes the large ones all at once.
pub(crate) async fn take_large_jobs_after_a_restart(machines: &mut Machines) -> Vec<Outcome> {
    add_large_jobs_and_restart(machines).await;
    burst((0..LARGE_JOBS).map(|_| take_job(machines)).collect()).await
}

pub(crate) async fn add_large_jobs_and_restart(machines: &mut Machines) {
    for _ in 0..LARGE_JOBS {
        add_job(machines, 1_000_000).insist().await;
    }
    let tiny = add_job(machines, 1);
    for _ in 0..TINY_JOBS / 50 {
        join_all((0..50).map(|_| tiny.insist())).await;
    }
    // With a checkpoint of all jobs, the last start replays no large command, and so expects none.
    let applied = machines.status_of(1).await.applied_index;
    machines.kill_all().await;
    machines.start_all(&["--snapshot-log-bytes=1", "--snapshot-ratio=0"]).await;
    for id in machines.ids() {
        machines.status_when(id, "saved", |status| status.snapshot_index >= applied).await;
    }
    restart_all(machines).await;
}

/// Whether node 1 has refused a call only because it is still writing rows, which takes long on a slow machine.
async fn is_only_behind(machines: &Machines, refusal: &str) -> bool {
    let problem = machines.status_of(1).await.problem.unwrap_or_default();
    refusal.contains("too many changed rows") && !problem.contains("No space left")
}

/// Sends a call until it succeeds, or has found no room for several seconds. A checkpoint may make room meanwhile.
pub(crate) async fn unless_refused(machines: &Machines, call: &Call) -> Option<String> {
    let deadline = Instant::now() + BURST_PATIENCE;
    let mut refusals = 0;
    while refusals < 3 {
        let refusal = match call.attempt().await {
            Outcome::Done(reply) => return Some(reply),
            Outcome::Refused(refusal) => refusal,
            Outcome::Unknown(error) => panic!("a call has neither succeeded nor been refused: {error}"),
        };
        if is_only_behind(machines, &refusal).await {
            promised!(Instant::now() < deadline, "the node does not catch up: {refusal}");
        } else {
            refusals += 1;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    None
}

/// Adds jobs until the node refuses them, and returns their number.
pub(crate) async fn fill_queue(machines: &Machines, task_bytes: usize) -> u64 {
    let add = add_job(machines, task_bytes);
    let mut count = 0;
    while unless_refused(machines, &add).await.is_some() {
        count += 1;
    }
    count
}

/// Takes and finishes up to `count` jobs. Returns how many, and the refused `finish` if that has ended it.
pub(crate) async fn work_off(machines: &Machines, count: u64, result_bytes: usize) -> (u64, Option<Call>) {
    for done in 0..count {
        let Some(taken) = unless_refused(machines, &take_job(machines)).await else { return (done, None) };
        let finish = finish_job(machines, &taken, result_bytes);
        if unless_refused(machines, &finish).await.is_none() {
            return (done, Some(finish));
        }
    }
    (count, None)
}
