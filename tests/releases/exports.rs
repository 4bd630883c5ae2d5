//! Today's binaries export the lines that a release has exported, also of rows that it has stored in chunks.

use std::path::Path;

use serde_json::Value;
use tokio::process::Command;

use crate::common::machines::{Machines, Program};
use crate::common::process::{example, new_command};
use crate::common::wait::promised;
use crate::recorded::includes;
use crate::services::{start_from_backup, take_checkpoint};
use crate::{program, releases_with, succeed, unpack};

#[tokio::test]
async fn a_backup_of_the_store_gives_the_same_lines() {
    for release in releases_with("store.export") {
        let today = export(program().args(["state", "export", "--from"]).arg(release.join("backup"))).await;
        compare(&today, &read(&release.join("store.export")), &release);
    }
}

#[tokio::test]
async fn a_backup_with_tables_and_timers_gives_the_same_lines() {
    for name in ["jobs", "tables"] {
        for release in releases_with(&format!("{name}.export")) {
            let today = export(export_of_jobs().arg("--from").arg(release.join(format!("{name}.backup")))).await;
            compare(&today, &read(&release.join(format!("{name}.export"))), &release);
        }
    }
}

#[tokio::test]
async fn a_directory_keeps_its_large_rows() {
    for release in releases_with("chunks.tar.gz") {
        let copies = tempfile::tempdir().unwrap();
        unpack(&release, "chunks-copies", copies.path()).await;
        let frozen = read(&copies.path().join("export"));
        let mut machines = Machines::with_program(1, Program::Example("jobs")).await;
        unpack(&release, "chunks", machines.data(1).parent().unwrap()).await;
        machines.start(1, &["--snapshot-log-bytes=1", "--snapshot-ratio=0"]).await;
        compare_rows(&machines, &frozen, &release).await;

        // The log replaces a row whose chunks the release has written.
        take_checkpoint(&machines).await;
        machines.crash_and_restart(1).await;
        compare_rows(&machines, &frozen, &release).await;
    }
}

#[tokio::test]
async fn a_backup_keeps_its_large_rows() {
    for release in releases_with("chunks-copies.tar.gz") {
        let copies = tempfile::tempdir().unwrap();
        unpack(&release, "chunks-copies", copies.path()).await;
        let machines = start_from_backup(&copies.path().join("backup")).await;
        compare_rows(&machines, &read(&copies.path().join("export")), &release).await;
    }
}

/// Compares only the rows and the fields, because a running node has its own revision and dates.
pub(crate) async fn compare_rows(machines: &Machines, frozen: &[Value], release: &Path) {
    let last = machines.status_when(1, "the leader", |status| status.leader == Some(1)).await.last_log_index;
    machines.status_when(1, "past its log", |status| status.applied_index >= last).await;
    let today = export(export_of_jobs().arg("--endpoints").arg(machines.url(1))).await;
    let with_values =
        |lines: &[Value]| -> Vec<Value> { lines.iter().filter(|line| line.get("value").is_some()).cloned().collect() };
    compare(&with_values(&today), &with_values(frozen), release);
}

fn export_of_jobs() -> Command {
    let mut command = new_command(example("jobs"));
    command.args(["state", "export"]);
    command
}

async fn export(command: &mut Command) -> Vec<Value> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("export");
    succeed(command.arg("--out").arg(&path)).await;
    read(&path)
}

pub(crate) fn read(path: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(path).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The lines must be the same and in the same order, but may have new fields.
pub(crate) fn compare(today: &[Value], frozen: &[Value], release: &Path) {
    let release = release.display();
    assert!(frozen.len() > 3, "lines are missing in an export of {release}");
    for (new, old) in today.iter().zip(frozen) {
        // A row may have megabytes.
        promised!(includes(new, old), "{release}: a line\nwas {:.500}\nis  {:.500}", old.to_string(), new.to_string());
    }
    promised!(today.len() == frozen.len(), "{release}: {} lines have become {}", frozen.len(), today.len());
}
