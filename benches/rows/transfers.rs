//! How long it takes to send all rows of `jobs`, to a backup and to a wiped node, while callers add and finish jobs.

use std::time::Instant;

use crate::callers::{TASK_BYTES, rate_during, repeat, rounds};
use crate::cluster::{self, Build, resume, suspend};
use crate::cost::Runs;
use crate::jobs::{JobsStub, connect};
use crate::queue::{FEW_CALLERS, add, back_up, turn_over, wipe_a_follower};

pub(crate) async fn compare(rows: u64) {
    let mut clusters = Vec::new();
    for build in Build::all() {
        let machines = cluster::start(build.jobs.clone(), &[]).await;
        let jobs = connect(&machines);
        repeat(rows, async || add(&jobs, TASK_BYTES).await).await;
        suspend(&machines).await;
        clusters.push((build, machines, jobs));
    }
    let mut runs = Runs::default();
    for _ in 0..rounds() {
        for (build, machines, jobs) in &mut clusters {
            resume(machines).await;
            let case = |what| format!("{}, {what} of {rows} jobs", build.name);
            time_under_load(&mut runs, &case("backup"), jobs, back_up(machines, &build.jobs)).await;
            time_under_load(&mut runs, &case("catch-up"), jobs, wipe_a_follower(machines)).await;
            machines.settled().await;
            suspend(machines).await;
        }
    }
    runs.print();
}

async fn time_under_load(runs: &mut Runs, case: &str, jobs: &JobsStub, work: impl Future<Output = ()>) {
    let began = Instant::now();
    let turns_per_second = rate_during(FEW_CALLERS, async || turn_over(jobs).await, work).await;
    runs.add(format!("{case}, ms"), began.elapsed().as_secs_f64() * 1e3);
    // Each turn has three commands.
    runs.add(format!("{case}, commands a second meanwhile"), 3.0 * turns_per_second);
}
