//! Today's `jobs` verifies, lists, replays and restores the archive that a release has kept.

use std::path::PathBuf;

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

use crate::common::machines::{Machines, Program};
use crate::common::process::{example, new_command};
use crate::common::wait::promised;
use crate::exports::{compare, compare_rows, read};
use crate::recorded::includes;
use crate::{lines, releases_with, succeed, unpack};

/// An unpacked archive. `archive.tar.gz` has two backups, and log files after each.
struct Archive {
    release: PathBuf,
    directory: TempDir,
}

#[tokio::test]
async fn an_archive_is_intact_and_replays() {
    for archive in archives().await {
        let report = lines(archive.command(&["backup", "verify"]).arg("--json")).await.remove(0);
        let frozen = read(&archive.release.join("archive-verify.json")).remove(0);
        promised!(includes(&report, &frozen), "{}:\nwas {frozen}\nis  {report}", archive.release.display());
        succeed(&mut archive.command(&["replay"])).await;
    }
}

#[tokio::test]
async fn an_archive_lists_the_same_calls() {
    for archive in archives().await {
        let mut frozen = archive.calls();
        // The wording of an error may change.
        for error in frozen.iter_mut().filter_map(|call| call.get_mut("error")?.as_object_mut()) {
            error.remove("message");
        }
        compare(&lines(&mut archive.command(&["log"])).await, &frozen, &archive.release);
    }
}

#[tokio::test]
async fn an_archive_is_restored_whole() {
    for archive in archives().await {
        let frozen = read(&archive.release.join("archive.export"));
        compare(&lines(&mut archive.command(&["state", "export", "--backup"])).await, &frozen, &archive.release);
        let machines = archive.restore(&[]).await;
        compare_rows(&machines, &frozen, &archive.release).await;
        assert_eq!(open_tasks(&machines).await, ["the moment", "the last"]);
    }
}

/// The moment is in the log between the two backups, after a call that a pause has refused.
#[tokio::test]
async fn an_archive_is_restored_to_a_revision_and_to_a_time() {
    for archive in archives().await {
        let call = archive.call_with("task", "the moment");
        let revision = call["revision"].to_string();
        let date = call["date"].as_str().unwrap();
        for moment in [&revision, date] {
            let machines = archive.restore(&["--until", moment]).await;
            let tasks = open_tasks(&machines).await;
            promised!(tasks == ["early: once", "the moment"], "{} at {moment}: {tasks:?}", archive.release.display());
        }
    }
}

#[tokio::test]
async fn a_rerun_skips_a_line_that_a_release_has_printed() {
    for archive in archives().await {
        let files = tempfile::tempdir().unwrap();
        let skipped = files.path().join("skipped.jsonl");
        std::fs::write(&skipped, format!("{}\n", archive.call_with("result", "a mistake"))).unwrap();
        let changes = files.path().join("changes.jsonl");
        let options = ["--rerun", "--skip", skipped.to_str().unwrap(), "--changes", changes.to_str().unwrap()];

        let machines = archive.restore(&options).await;
        let tasks = open_tasks(&machines).await;
        promised!(tasks == ["early: once", "the moment", "the last"], "{}: {tasks:?}", archive.release.display());
        let methods: Vec<_> = read(&changes).iter().map(|change| change["method"].clone()).collect();
        assert_eq!(methods, [json!("jobs.finish")]);
    }
}

/// The cluster has gone back to a copy of its disk. Both histories end at the same revision, with different jobs.
#[tokio::test]
async fn an_archive_keeps_both_histories_of_a_fork() {
    for archive in unpack_all("forked-archive").await {
        let report = lines(archive.command(&["backup", "verify"]).arg("--json")).await.remove(0);
        let frozen = read(&archive.release.join("forked-archive-verify.json")).remove(0);
        promised!(includes(&report, &frozen), "{}:\nwas {frozen}\nis  {report}", archive.release.display());

        for (fork, last_task) in [("0", "lost"), ("1", "after the fork")] {
            let frozen = read(&archive.release.join(format!("forked-archive-{fork}.export")));
            let today = lines(archive.command(&["state", "export", "--backup"]).args(["--from-fork", fork])).await;
            compare(&today, &frozen, &archive.release);
            let machines = archive.restore(&["--from-fork", fork]).await;
            assert_eq!(open_tasks(&machines).await, ["before the fork", last_task]);
        }
    }
}

async fn archives() -> Vec<Archive> {
    unpack_all("archive").await
}

async fn unpack_all(name: &str) -> Vec<Archive> {
    let mut archives = Vec::new();
    for release in releases_with(&format!("{name}.tar.gz")) {
        let directory = tempfile::tempdir().unwrap();
        unpack(&release, name, directory.path()).await;
        archives.push(Archive { release, directory });
    }
    archives
}

impl Archive {
    /// A command of `jobs` with these words, followed by the path of the archive.
    fn command(&self, words: &[&str]) -> Command {
        let mut command = new_command(example("jobs"));
        command.args(words).arg(self.directory.path());
        command
    }

    /// The lines that the `log` of the release has printed.
    fn calls(&self) -> Vec<Value> {
        read(&self.release.join("archive-log.txt"))
    }

    fn call_with(&self, argument: &str, value: &str) -> Value {
        self.calls().into_iter().find(|call| call["arguments"][argument] == value).unwrap()
    }

    async fn restore(&self, options: &[&str]) -> Machines {
        let mut machines = Machines::with_program(1, Program::Example("jobs")).await;
        succeed(self.command(&["restore"]).args(options).arg("--data").arg(machines.data(1))).await;
        machines.start(1, &[]).await;
        machines.settled().await;
        machines
    }
}

async fn open_tasks(machines: &Machines) -> Vec<String> {
    let mut list = new_command(example("jobs"));
    let rows = lines(list.args(["state", "list", "open", "--endpoints"]).arg(machines.url(1))).await;
    rows.iter().map(|row| row["value"]["task"].as_str().unwrap().to_owned()).collect()
}
