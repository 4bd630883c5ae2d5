//! The archiver saves each acknowledged command, or names the gap that has it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::json;

use super::Site;
use crate::alerts::gauge;
use crate::cluster::jobs::JobsStub;
use crate::common::machines::{Machines, PATIENCE, Program};
use crate::common::wait::until;
use crate::common::{exit, random, rounds};

/// How many jobs are added after each kill.
const JOBS_PER_KILL: usize = 20;

#[derive(Default)]
struct Writer {
    count: AtomicUsize,
    is_over: AtomicBool,
}

impl Writer {
    /// Adds jobs until it is over, and returns their tasks by their numbers.
    async fn write(self: Arc<Self>, jobs: JobsStub) -> BTreeMap<u64, String> {
        let mut added = BTreeMap::new();
        while !self.is_over.load(Ordering::Relaxed) {
            let task = format!("task {}", added.len());
            added.insert(jobs.add(task.clone()).await.unwrap(), task);
            self.count.store(added.len(), Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        added
    }

    async fn advance(&self) {
        let goal = self.count.load(Ordering::Relaxed) + JOBS_PER_KILL;
        until(4 * PATIENCE, "more jobs", async || (self.count.load(Ordering::Relaxed) >= goal).then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_acknowledged_command_is_in_the_archive_whichever_process_is_killed() {
    let mut site = Site::start(3, &[]).await;
    let mut archiver = site.follow().await;
    let writer = Arc::new(Writer::default());
    let writing = tokio::spawn(writer.clone().write(site.jobs()));
    let mut random = random();
    for kill in 0..rounds(6) {
        match kill % 3 {
            0 => {
                archiver.kill().await;
                writer.advance().await;
                archiver = site.start_archiver();
            }
            1 => site.machines.crash_and_restart(site.machines.leader().await).await,
            _ => site.machines.crash_and_restart(random.u64(1..=3)).await,
        }
        writer.advance().await;
    }
    writer.is_over.store(true, Ordering::Relaxed);
    let acknowledged = writing.await.unwrap();
    site.archived().await;

    assert_eq!(site.verify().await.unwrap()["gaps"], json!([]));
    let mut archived = BTreeMap::new();
    for call in site.lines("log archive --method jobs.add").await {
        if call["outcome"] == "ok" {
            archived.insert(call["reply"].as_u64().unwrap(), call["arguments"]["task"].as_str().unwrap().to_owned());
        }
    }
    assert_eq!(archived, acknowledged);
    let data = site.data("").await;
    site.machines.kill_all().await;
    site.out("restore archive --data restored").await;
    assert_eq!(site.data_of_restored("restored").await, data);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_is_named_and_a_backup_follows_it() {
    let site = Site::start(1, &["--snapshot-log-bytes", "10000", "--snapshot-ratio", "0"]).await;
    let mut archiver = site.follow().await;
    let before_gap = site.add_archived("before the gap").await;
    archiver.kill().await;
    let in_gap = before_gap + 20;
    until(2 * PATIENCE, "a node that has dropped entries", async || {
        site.jobs().add("x".repeat(10_000)).await.unwrap();
        let asked = site.run(&format!("log --since {in_gap} --method none")).await;
        asked.error.contains("has only the log after revision").then_some(())
    })
    .await;

    let mut archiver = site.start_archiver();
    archiver.logged(&["the archive has a gap"]).await;
    archiver.logged(&["saved revision"]).await;
    site.add_archived("after the gap").await;
    let report = site.verify().await.unwrap();
    let gap = &report["gaps"][0];
    assert!((gap["first"].as_u64().unwrap()..=gap["last"].as_u64().unwrap()).contains(&in_gap), "{report}");
    site.assert_fails("backup verify archive", 3, &[]).await;
    let nearest = [&report["spans"][0]["last"], &report["spans"][1]["first"]]
        .map(|moment| format!("revision {} ", moment["revision"]));
    let restore = format!("restore archive --until {in_gap} --data restored");
    site.assert_fails(&restore, exit::FAILED, &[&nearest[0], &nearest[1]]).await;
    site.assert_fails("log archive", exit::FAILED, &["the list is not reliable", "are missing"]).await;
    assert_eq!(site.data("--from archive").await, site.data("").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archiver_outlives_the_node_that_it_was_given_and_tells_the_cluster_that_it_is_current() {
    let mut site = Site::start(3, &[]).await;
    let mut command = site.command(&format!("backup --follow --out archive --endpoints {}", site.machines.url(1)));
    let mut archiver = crate::common::process::Process::start(&mut command).unwrap();
    archiver.logged(&["saved revision"]).await;
    site.machines.kill(1).await;
    site.add_archived("after node 1").await;
    until(PATIENCE, "a report of the archiver", async || {
        let times = [gauge(&site.machines.url(2), METRIC).await, gauge(&site.machines.url(3), METRIC).await];
        times.iter().any(|time| *time > 0.0).then_some(())
    })
    .await;
    archiver.signal("TERM").await;
    assert_eq!(archiver.exited().await.code(), Some(exit::SUCCESS));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archiver_replaces_removed_files_by_a_backup_and_fails_if_it_stops_without_a_cluster() {
    let mut site = Site::start(1, &[]).await;
    let mut archiver = site.follow().await;
    site.add_archived("first").await;
    std::fs::remove_dir_all(site.path("archive/log")).unwrap();
    archiver.logged(&["saved revision"]).await;
    for entry in std::fs::read_dir(site.path("archive")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "backup") {
            std::fs::remove_file(path).unwrap();
        }
    }
    archiver.logged(&["saved revision"]).await;
    site.add_archived("second").await;
    assert_eq!(site.out("state get added --backup archive").await, "2\n");

    site.machines.kill(1).await;
    archiver.logged(&["trying again"]).await;
    archiver.signal("TERM").await;
    archiver.logged(&["may lack the last calls"]).await;
    assert_eq!(archiver.exited().await.code(), Some(exit::FAILED));
}

const METRIC: &str = "last_archive_time_seconds";

#[tokio::test(flavor = "multi_thread")]
async fn an_archiver_that_hangs_keeps_no_node_from_serving() {
    let site = Site::start(1, &["--snapshot-log-bytes", "100000"]).await;
    let archiver = site.follow().await;
    archiver.signal("STOP").await;
    // This is more than the buffers between the two processes hold.
    for _ in 0..40 {
        site.jobs().add("x".repeat(500_000)).await.unwrap();
    }
    archiver.signal("CONT").await;
    site.add_archived("after the pause").await;
    assert_eq!(site.out("state get added --backup archive").await, "41\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archiver_goes_on_with_a_cluster_that_has_taken_the_place_of_its_own() {
    let mut machines = Machines::with_program(1, Program::Example("jobs")).await;
    machines.start(1, &[]).await;
    machines.settled().await;
    let mut site = Site::beside(machines);
    let mut archiver = site.follow().await;
    site.add_archived("of the lost cluster").await;
    site.machines.kill(1).await;
    site.machines.wipe(1);
    site.out(&format!("restore archive --data {}", site.machines.data(1).display())).await;
    site.machines.start(1, &[]).await;
    archiver.logged(&["saved revision"]).await;
    site.add_archived("of the restored cluster").await;
    assert_eq!(site.out("state get added --backup archive").await, "2\n");
}
