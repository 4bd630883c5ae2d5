//! Clusters of this build and of a baseline, which take turns.

use std::path::PathBuf;
use std::time::Duration;

use traitwire_testkit::usage::cpu_time;

use crate::common::machines::{Machines, Program, binary};

/// The binaries of one build.
pub(crate) struct Build {
    pub(crate) name: &'static str,
    /// The example `jobs`.
    pub(crate) jobs: PathBuf,
    /// The example `ledger`.
    pub(crate) ledger: PathBuf,
    /// This benchmark, which is also a node.
    pub(crate) rows: PathBuf,
}

impl Build {
    pub(crate) fn own() -> Self {
        Self {
            name: "Traitwire",
            jobs: binary("jobs"),
            ledger: binary("ledger"),
            rows: std::env::current_exe().unwrap(),
        }
    }

    /// This build, and the one in the directory that `BASELINE` names, if it is set.
    pub(crate) fn all() -> Vec<Self> {
        let mut builds = vec![Self::own()];
        if let Some(directory) = std::env::var_os("BASELINE").map(PathBuf::from) {
            let binary = |name| directory.join(name);
            builds.push(Self {
                name: "baseline",
                jobs: binary("jobs"),
                ledger: binary("ledger"),
                rows: binary("rows"),
            });
        }
        builds
    }
}

/// Starts three nodes of a binary.
pub(crate) async fn start(binary: PathBuf, options: &[&str]) -> Machines {
    start_on(Machines::with_program(3, Program::Store(binary)).await, options).await
}

/// Starts a node on each machine, and waits until they have a leader.
pub(crate) async fn start_on(mut machines: Machines, options: &[&str]) -> Machines {
    machines.start_all(options).await;
    machines.settled().await;
    machines
}

/// Suspends a cluster between its turns, so that its compactions do not go on at the cost of another.
pub(crate) async fn suspend(machines: &Machines) {
    for process in machines.running.values() {
        process.signal("STOP").await;
    }
}

/// Resumes a cluster, and returns its leader.
pub(crate) async fn resume(machines: &Machines) -> u64 {
    for process in machines.running.values() {
        process.signal("CONT").await;
    }
    machines.settled().await;
    machines.leader().await
}

/// The CPU time that these nodes have used together.
pub(crate) fn used_by(machines: &Machines, ids: &[u64]) -> Duration {
    let pids: Vec<_> = ids.iter().map(|id| machines.process(*id).pid()).collect();
    cpu_time(&pids).unwrap()
}
