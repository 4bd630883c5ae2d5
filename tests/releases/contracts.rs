//! Today's `schema check` opens the lock files of the releases, and finds no breaking change in their services.

use std::path::Path;

use serde::Deserialize;
use tokio::process::Command;

use crate::common::process::{example, new_command};
use crate::common::wait::promised;
use crate::{output, program, releases, releases_with, unpack};

/// The services that every node has. They may change between releases, since they are not the application's.
const NODE_SERVICES: [&str; 5] = ["Backup", "Members", "Raft", "Rsm", "StateReader"];

/// The output of `schema check --format=json`.
#[derive(Deserialize)]
struct Report {
    findings: Vec<Finding>,
}

#[derive(Debug, Deserialize)]
struct Finding {
    severity: String,
    service: Option<String>,
    path: String,
    message: String,
}

impl Finding {
    fn breaks_the_application(&self) -> bool {
        let is_about_nodes = self.service.as_deref().is_some_and(|service| NODE_SERVICES.contains(&service));
        self.severity == "error" && !is_about_nodes
    }
}

#[tokio::test]
async fn the_lock_of_the_store_still_holds() {
    for release in releases() {
        assert_holds(program(), &release, "contract").await;
    }
}

#[tokio::test]
async fn a_lock_with_timers_and_events_still_holds() {
    for release in releases_with("jobs-contract.tar.gz") {
        assert_holds(new_command(example("jobs")), &release, "jobs-contract").await;
    }
}

/// A lock that is read as an empty one would pass the other tests.
#[tokio::test]
async fn the_lock_of_another_service_does_not_hold() {
    for release in releases() {
        let breaks = breaking_changes(new_command(example("jobs")), &release, "contract").await;
        promised!(!breaks.is_empty(), "`jobs` passes the lock of the store in {}", release.display());
    }
}

async fn assert_holds(program: Command, release: &Path, lock: &str) {
    let breaks = breaking_changes(program, release, lock).await;
    promised!(breaks.is_empty(), "`{lock}` of {} is broken: {breaks:#?}", release.display());
}

async fn breaking_changes(mut program: Command, release: &Path, lock: &str) -> Vec<String> {
    let directory = tempfile::tempdir().unwrap();
    unpack(release, lock, directory.path()).await;
    let check = ["schema", "check", "--format=json", "--lock=rpc.lock.json"];
    let output = output(program.args(check).current_dir(directory.path())).await;
    let Ok(report) = serde_json::from_slice::<Report>(&output.stdout) else {
        panic!("`{lock}` of {} is not readable: {output:?}", release.display());
    };
    let breaks = report.findings.into_iter().filter(Finding::breaks_the_application);
    breaks.map(|finding| format!("{}: {}", finding.path, finding.message)).collect()
}
