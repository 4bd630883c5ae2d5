//! Today's examples open what those of the releases have written. They stand for the replicated services of users.

use std::path::Path;

use crate::common::machines::{Machines, PATIENCE, Program};
use crate::common::process::{example, new_command};
use crate::common::wait::until;
use crate::recorded::Contents;
use crate::{releases_with, succeed, unpack};

#[tokio::test]
async fn a_directory_keeps_its_callers_sessions_events_and_timers() {
    for release in releases_with("jobs.tar.gz") {
        let mut machines = Machines::with_program(1, Program::Example("jobs")).await;
        unpack(&release, "jobs", machines.data(1).parent().unwrap()).await;
        machines.start(1, &[]).await;
        repeat_calls(&machines, &release, "jobs").await;
    }
}

#[tokio::test]
async fn a_backup_keeps_its_timers() {
    for release in releases_with("jobs.backup") {
        let machines = start_from_backup(&release.join("jobs.backup")).await;
        repeat_calls(&machines, &release, "jobs-backup").await;
    }
}

#[tokio::test]
async fn a_directory_keeps_its_rows_and_keys() {
    for release in releases_with("tables.tar.gz") {
        let mut machines = Machines::with_program(1, Program::Example("jobs")).await;
        unpack(&release, "tables", machines.data(1).parent().unwrap()).await;
        machines.start(1, &["--snapshot-log-bytes=0"]).await;
        repeat_calls(&machines, &release, "tables").await;
    }
}

#[tokio::test]
async fn a_new_checkpoint_joins_the_files_of_a_release() {
    for release in releases_with("tables.tar.gz") {
        let mut machines = Machines::with_program(1, Program::Example("jobs")).await;
        unpack(&release, "tables", machines.data(1).parent().unwrap()).await;
        machines.start(1, &["--snapshot-log-bytes=1", "--snapshot-ratio=0"]).await;
        take_checkpoint(&machines).await;
        machines.crash_and_restart(1).await;
        repeat_calls(&machines, &release, "tables").await;
    }
}

#[tokio::test]
async fn a_backup_keeps_its_rows_and_keys() {
    for release in releases_with("tables.backup") {
        let machines = start_from_backup(&release.join("tables.backup")).await;
        repeat_calls(&machines, &release, "tables").await;
    }
}

#[tokio::test]
async fn a_directory_keeps_its_versions_and_void_commands() {
    for release in releases_with("seats.tar.gz") {
        let mut machines = Machines::with_program(1, Program::Service("seats")).await;
        unpack(&release, "seats", machines.data(1).parent().unwrap()).await;
        machines.start_all(&["--release=third"]).await;
        repeat_calls(&machines, &release, "seats").await;
    }
}

/// Waits until a node of `jobs` that takes checkpoints early has one of its whole log.
pub(crate) async fn take_checkpoint(machines: &Machines) {
    let last = machines.status_when(1, "the leader", |status| status.leader == Some(1)).await.last_log_index;
    let jobs = crate::jobs::connect(machines);
    until(PATIENCE, "a checkpoint of the whole log", async || {
        // This makes the log grow, and changes no row.
        jobs.finish(0, 0, String::new()).await.unwrap_err();
        machines.status(1).await.filter(|status| status.snapshot_index >= last)
    })
    .await;
}

pub(crate) async fn start_from_backup(backup: &Path) -> Machines {
    let mut machines = Machines::with_program(1, Program::Example("jobs")).await;
    succeed(new_command(example("jobs")).arg("restore").arg(backup).arg("--data").arg(machines.data(1))).await;
    machines.start(1, &[]).await;
    machines
}

/// Makes the recorded calls in their order.
pub(crate) async fn repeat_calls(machines: &Machines, release: &Path, name: &str) {
    // The reads are stale ones, so the node must have replayed its log.
    let last = machines.status_when(1, "the leader", |status| status.leader == Some(1)).await.last_log_index;
    machines.status_when(1, "past its log", |status| status.applied_index >= last).await;
    Contents::read(release, name).repeat(&machines.url(1)).await;
    machines.settled().await;
}
