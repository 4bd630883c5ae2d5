//! Today's release starts on the full disks that 011d50b8 gets stuck on.

use serde_json::json;

use super::released;
use crate::common::burst::Call;
use crate::common::full_disk::{
    LARGE_JOBS, MIB, QUEUE_DISK_BYTES, TINY_JOBS, add_large_jobs_and_restart, cluster_on_disks, restore_stale_backup,
    stale_query, unless_refused, work_off,
};
use crate::common::machines::{Machines, Program, binary};

/// How often a release may refuse work and still delete before a test gives up on it. A refusal takes 3 s.
const RECOVERIES_MAX: u32 = 100;

/// Replaces the release, and returns the number of open jobs by a stale query.
async fn upgrade_and_read(machines: &mut Machines) -> u64 {
    machines.kill_all().await;
    machines.program = Program::Store(binary("jobs"));
    machines.start_all(&[]).await;
    let open = stale_query(machines, 1, "jobs.open").await;
    restore_stale_backup(&binary("jobs"), machines).await;
    open.as_u64().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds the binaries of a release, and needs user namespaces"]
async fn a_disk_that_a_burst_has_filled_serves_reads_and_a_backup() {
    let mut machines = cluster_on_disks(3, released("011d50b8", "jobs").await, QUEUE_DISK_BYTES).await;
    add_large_jobs_and_restart(&mut machines).await;
    // Once the release has applied one of these calls, it knows their size, and refuses the rest.
    let leader = machines.leader().await;
    let take = |_| Call::new(&machines, leader, "jobs.take", json!({ "seconds": 86_400 }));
    super::overloaded::commit_together(&machines, leader, (0..LARGE_JOBS).map(take).collect()).await;
    machines.problem(1, &["No space left"]).await;
    assert_eq!(upgrade_and_read(&mut machines).await, LARGE_JOBS + TINY_JOBS);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds the binaries of a release, and needs user namespaces"]
async fn a_disk_that_results_have_filled_serves_reads_and_a_backup() {
    let mut machines = cluster_on_disks(1, released("011d50b8", "jobs").await, 160 * MIB).await;
    for _ in 0..1_000 {
        Call::new(&machines, 1, "jobs.add", json!({ "task": "t" })).insist().await;
    }
    let delete = Call::new(&machines, 1, "jobs.delivered", json!({ "number": 1 }));
    let mut finished = 0;
    let mut recoveries = 0;
    // A compaction may make room after a refusal. The release is stuck only once it cannot even delete.
    while unless_refused(&machines, &delete).await.is_some() {
        finished += work_off(&machines, 1_000 - finished, 200_000).await.0;
        assert!(finished < 1_000 && recoveries < RECOVERIES_MAX, "the old release is not stuck");
        recoveries += 1;
    }
    assert!((1_000 - finished..1_000).contains(&upgrade_and_read(&mut machines).await));
}
