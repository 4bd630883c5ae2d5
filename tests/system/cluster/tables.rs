//! The tables of the example `jobs` on real nodes: kills, transfers and damage.

use std::path::{Path, PathBuf};
use std::time::Duration;

use traitwire_raft::services::rsm::NodeRole;

use super::jobs::{Load, connect, tables};
use crate::common::exit;
use crate::common::machines::{Machines, PATIENCE, Program};
use crate::common::process::{example, new_command};
use crate::common::wait::{soon, until};

/// A checkpoint for about a hundred jobs.
const OPTIONS: [&str; 2] = ["--snapshot-log-bytes=50000", "--snapshot-ratio=0"];

async fn cluster(count: u64) -> Machines {
    let mut machines = Machines::with_program(count, Program::Example("jobs")).await.with_default_election_timeout();
    machines.start_all(&OPTIONS).await;
    machines.settled().await;
    machines
}

/// Starts a node, and waits until it votes and has the rows.
async fn bring_back(machines: &mut Machines, id: u64) {
    machines.start_together(&[id], |_| OPTIONS.map(Into::into).into()).await;
    tables(machines, id).await;
    machines.status_when(id, "a voter", |it| it.role != NodeRole::Learner && it.problem.is_none()).await;
}

/// The paths whose names begin with each of these parts in turn.
pub(super) fn find(folder: &Path, parts: &[&str]) -> Vec<PathBuf> {
    let [first, rest @ ..] = parts else { return vec![folder.to_owned()] };
    let entries = std::fs::read_dir(folder).unwrap().map(Result::unwrap);
    let named = entries.filter(|entry| entry.file_name().to_str().unwrap().starts_with(first));
    named.flat_map(|entry| find(&entry.path(), rest)).collect()
}

const ROWS: &[&str] = &["tables-", "tables", ""];

fn flip(folder: &Path, parts: &[&str]) {
    use std::os::unix::fs::FileExt;
    let files = find(folder, parts);
    assert!(!files.is_empty(), "{parts:?}");
    // A running node may have replaced one, or be about to write it.
    for file in files.iter().filter_map(|path| std::fs::File::options().read(true).write(true).open(path).ok()) {
        let offset = file.metadata().unwrap().len() / 3;
        let mut byte = [0];
        if file.read_exact_at(&mut byte, offset).is_ok() {
            file.write_all_at(&[byte[0] ^ 1], offset).unwrap();
        }
    }
}

pub(super) async fn is_sound(folder: &Path) -> bool {
    soon(new_command(example("jobs")).args(["debug", "wal"]).arg(folder).output()).await.unwrap().status.success()
}

async fn outlive_kills(count: usize) {
    let mut machines = cluster(3).await;
    let mut random = crate::common::random();
    let load = Load::begin(&machines);
    for kill in 0..count {
        load.advance(random.usize(1..200)).await;
        tokio::time::sleep(Duration::from_millis(random.u64(..50))).await;
        machines.crash_and_restart(random.u64(1..=3)).await;
        if kill % 10 == 3 {
            machines.kill_all().await;
            machines.start_all(&OPTIONS).await;
        }
    }
    load.advance(800).await;
    machines.kill(2).await;
    assert!(is_sound(&machines.data(2)).await);
    machines.wipe(2);
    bring_back(&mut machines, 2).await;
    machines.kill(1).await;
    load.check(&machines).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_and_a_wiped_node_lose_no_row() {
    outlive_kills(4).await;
}

/// Whether any node has a transfer open. Its thread shows that, while more rows are left than it reads ahead.
fn has_transfer(machines: &Machines) -> bool {
    let threads =
        machines.running.values().flat_map(|node| find(Path::new(&format!("/proc/{}/task", node.pid())), &[""]));
    threads.filter_map(|thread| std::fs::read_to_string(thread.join("comm")).ok()).any(|name| name == "read-ahead\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_dead_node_ends_the_transfer_to_it() {
    let mut machines = Machines::with_program(3, Program::Example("jobs")).await;
    machines.start_all(&OPTIONS).await;
    machines.settled().await;
    let jobs = connect(&machines);
    let text = "v".repeat(200_000);
    for _ in 0..20 {
        jobs.add(text.clone()).await.unwrap();
    }
    let dead = machines.leader().await % 3 + 1;
    machines.kill(dead).await;
    // These commands fail, so the log outgrows the rows, and is no longer kept for the dead node.
    until(4 * PATIENCE, "a transfer", async || {
        jobs.finish(0, 0, text.clone()).await.unwrap_err();
        has_transfer(&machines).then_some(())
    })
    .await;
    // Only a transfer of the newest snapshot can begin again, and one that has stalled for 10 s moves on to that.
    tokio::time::sleep(Duration::from_secs(12)).await;

    let mut remove = new_command(example("jobs"));
    remove.args(["member", "remove", &dead.to_string(), "--endpoints", &machines.url(machines.leader().await)]);
    let removed = soon(remove.output()).await.unwrap();
    assert!(removed.status.success(), "{removed:?}");
    until(PATIENCE, "the end of the transfer", async || (!has_transfer(&machines)).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: 200 kills"]
async fn many_kills_lose_no_row() {
    outlive_kills(200).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: damages each kind of file in turn"]
async fn a_flipped_bit_in_each_kind_of_file_is_repaired() {
    let mut machines = cluster(3).await;
    let load = Load::begin(&machines);
    for parts in [&["tables-", "v"][..], &["snapshot-0"]] {
        load.advance(800).await;
        machines.kill(1).await;
        flip(&machines.data(1), parts);
        assert!(!is_sound(&machines.data(1)).await, "{parts:?}");
        bring_back(&mut machines, 1).await;
    }
    for is_removed in [false, true] {
        load.advance(800).await;
        let id = machines.leader().await;
        machines.process(id).signal("STOP").await;
        match is_removed {
            true => find(&machines.data(id), &["tables-"]).iter().for_each(|it| std::fs::remove_dir_all(it).unwrap()),
            false => flip(&machines.data(id), ROWS),
        }
        machines.process(id).signal("CONT").await;
        let (code, said) = machines.exited(id).await;
        assert!(
            code == Some(exit::FAILED) && said.contains("rows cannot be read") && !said.contains("panicked"),
            "{said}"
        );
        bring_back(&mut machines, id).await;
    }
    load.check(&machines).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_node_reports_damaged_rows_and_never_takes_them_for_a_panic() {
    let mut machines = cluster(1).await;
    let jobs = connect(&machines);
    jobs.add("v".repeat(1 << 20)).await.unwrap();
    until(PATIENCE, "the row in a file", async || (tables(&machines, 1).await.file_bytes > 1 << 20).then_some(()))
        .await;
    machines.kill(1).await;
    let largest = find(&machines.data(1), ROWS).into_iter().max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    flip(&largest, &[]);
    let inspected = soon(new_command(example("jobs")).args(["debug", "wal"]).arg(machines.data(1)).output()).await;
    let verdict = String::from_utf8(inspected.unwrap().stdout).unwrap();
    assert!(verdict.contains("could not read all of its rows"), "{verdict}");
    machines.start(1, &[]).await;
    machines.problem(1, &["is damaged", "restore a backup"]).await;
    let taking = tokio::spawn(async move { jobs.take(60).await });
    let (code, said) = machines.exited(1).await;
    assert!(code == Some(exit::FAILED) && !said.contains("panicked"), "{said}");
    assert!(machines.fails_to_start(1, &[]).await.1.contains("rows cannot be read"));
    flip(&largest, &[]);
    machines.start(1, &[]).await;
    assert_eq!(soon(taking).await.unwrap().unwrap().unwrap().task.len(), 1 << 20);
}
