//! A full disk loses nothing, stops no read, and lets data be deleted.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;

use super::model::{Work, effects};
use crate::common::burst::{Call, Outcome, assert_all_run, assert_known, burst, catch_up};
use crate::common::full_disk::{
    LARGE_JOBS, MIB, OtherFile, QUEUE_DISK_BYTES, TINY_JOBS, cluster_on_disks, fill_queue, finish_job, missing_room,
    restore_stale_backup, stale_query, take_large_jobs_after_a_restart, work_off,
};
use crate::common::machines::{Machines, PATIENCE, binary};
use crate::common::wait::{promised, until};

/// Rewriting this many rows of 1 MB makes a node spill.
const ROWS: u64 = 100;

/// How many moments of a burst are tried, unless `TRAITWIRE_TEST_ROUNDS` says otherwise.
const ROUNDS: u64 = 4;

fn rewrite(machines: &Machines, id: u64) -> Call {
    let work = Work { first_row: id % ROWS, ..Work::rows(1, 1_000_000) };
    Call::new(machines, 1, "model.work", json!({ "id": id, "work": work }))
}

async fn lose_last_byte_in_a_burst(node_count: u64, random: &mut fastrand::Rng) {
    let mut machines = cluster_on_disks(node_count, binary("model"), 800 * MIB).await;
    let ids = machines.ids();
    let mut others: Vec<_> = ids.iter().map(|id| OtherFile::create(&machines, *id, 400 * MIB)).collect();
    for id in 0..ROWS {
        rewrite(&machines, id).insist().await;
    }
    let calls = tokio::spawn(burst((ROWS..3 * ROWS).map(|id| rewrite(&machines, id)).collect()));
    let moment = Duration::from_millis(random.u64(..2_500));
    tokio::time::sleep(moment).await;
    for _ in 0..random.u8(1..20) {
        others.iter_mut().for_each(OtherFile::take_last_byte);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_all_run(&mut machines);
    machines.kill_all().await;
    let outcomes = calls.await.unwrap();
    others.iter_mut().for_each(OtherFile::take_last_byte);

    machines.start_all(&[]).await;
    // A start frees what was unfinished. The other process takes that too.
    for _ in 0..60 {
        others.iter_mut().for_each(OtherFile::take_last_byte);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let (revision, _) = missing_room(&machines, 1).await;
    assert!(stale_query(&machines, 1, "model.effects").await["rows"].as_u64().unwrap() > 0);
    assert!(restore_stale_backup(&binary("model"), &machines).await >= revision);
    for (id, other) in ids.iter().zip(&mut others) {
        let (revision, bytes) = missing_room(&machines, *id).await;
        println!("after {moment:?}: node {id} is at revision {revision}, and needs {} MiB", bytes / MIB);
        other.give_back(bytes);
    }

    rewrite(&machines, 3 * ROWS).with_key("after").insist().await;
    catch_up(&mut machines).await;
    let ran: BTreeSet<u64> = serde_json::from_value(effects(&machines).await["ids"].take()).unwrap();
    promised!((0..ROWS).all(|id| ran.contains(&id)), "a command from before the burst is lost");
    for (id, outcome) in (ROWS..).zip(outcomes) {
        promised!(!outcome.is_done() || ran.contains(&id), "command {id} is lost");
        promised!(!matches!(outcome, Outcome::Refused(_)) || !ran.contains(&id), "the refused command {id} has run");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn nodes_that_lose_their_last_byte_start_serve_and_name_the_room_that_they_need() {
    let mut random = crate::common::random();
    for round in 0..crate::common::rounds(ROUNDS) {
        lose_last_byte_in_a_burst(if round % 4 == 3 { 3 } else { 1 }, &mut random).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn a_burst_that_rewrites_all_rows_fits_beside_them() {
    let mut machines = cluster_on_disks(1, binary("jobs"), QUEUE_DISK_BYTES).await;
    let takes = take_large_jobs_after_a_restart(&mut machines).await;
    assert_known(&takes, 16);
    let mut open = LARGE_JOBS + TINY_JOBS;
    for take in &takes {
        if let Outcome::Done(taken) = take {
            finish_job(&machines, taken, 0).insist().await;
            open -= 1;
        }
    }
    assert_eq!(Call::new(&machines, 1, "jobs.open", json!({})).json().await, open);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn a_queue_that_add_has_filled_drains_by_take_and_finish() {
    for task_bytes in [20_000, 2_000_000] {
        let mut machines = cluster_on_disks(1, binary("jobs"), 160 * MIB).await;
        let count = fill_queue(&machines, task_bytes).await;
        machines.crash_and_restart(1).await;
        assert_eq!(work_off(&machines, count, 10).await.0, count);
        assert!(fill_queue(&machines, task_bytes).await > count / 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn results_that_fill_the_disk_can_be_deleted() {
    let mut machines = cluster_on_disks(1, binary("jobs"), 160 * MIB).await;
    let add = Call::new(&machines, 1, "jobs.add", json!({ "task": "t" }));
    for _ in 0..1_000 {
        add.insist().await;
    }
    let (finished, refused) = work_off(&machines, 1_000, 200_000).await;
    assert!((200..800).contains(&finished), "{finished}");
    machines.crash_and_restart(1).await;
    for number in 1..=finished {
        Call::new(&machines, 1, "jobs.delivered", json!({ "number": number })).insist().await;
    }
    refused.expect("`take` adds too little to be refused").insist().await;
    add.insist().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn deleting_gets_a_node_out_after_another_process_has_taken_the_last_byte() {
    let machines = cluster_on_disks(1, binary("model"), 200 * MIB).await;
    for id in 0..40 {
        rewrite(&machines, id).insist().await;
    }
    OtherFile::create(&machines, 1, 0).take_last_byte();
    missing_room(&machines, 1).await;
    for row in 0..40 {
        Call::new(&machines, 1, "model.remove", json!({ "first_row": row, "rows": 1 })).insist().await;
    }
    rewrite(&machines, 40).insist().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn a_follower_names_the_room_for_a_snapshot_that_does_not_fit() {
    let mut machines = cluster_on_disks(3, binary("model"), 500 * MIB).await;
    machines.kill_all().await;
    // With this size, few entries trail a snapshot.
    machines.start_together(&[1, 2], |_| vec!["--snapshot-log-bytes=1000".into()]).await;
    let mut other = OtherFile::create(&machines, 3, 0);
    other.take_last_byte();
    other.give_back(30 * MIB);
    for id in 0..ROWS {
        rewrite(&machines, id).insist().await;
    }
    // A leader keeps its log for a member that is down, so the other node must lead.
    let leader = machines.leader().await;
    machines.kill(leader).await;
    machines.start_together(&[3], |_| Vec::new()).await;
    machines.leader().await;
    machines.start_together(&[leader], |_| Vec::new()).await;
    // Until the leader has told its size, the node knows only what its own state needs.
    let bytes = until(PATIENCE, "the room for the snapshot", async || {
        let (_, bytes) = missing_room(&machines, 3).await;
        if bytes > 3 * ROWS * 1_000_000 { Some(bytes) } else { None }
    })
    .await;
    other.give_back(bytes);
    catch_up(&mut machines).await;
    machines.status_when(3, "without a problem", |status| status.problem.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn a_restored_snapshot_gives_its_space_to_the_next_but_one() {
    let mut machines = cluster_on_disks(1, binary("model"), 128 * MIB).await;
    let work = Work { timers: 40, timer_bytes: 1_000_000, timer_delay_ms: 86_400_000, ..Work::default() };
    Call::new(&machines, 1, "model.work", json!({ "id": 0, "work": work })).insist().await;
    // The disk holds two such snapshots, and not three.
    for id in 1..=3 {
        if id < 3 {
            machines.kill(1).await;
            machines.start_all(&["--snapshot-log-bytes=1", "--snapshot-ratio=0"]).await;
        }
        Call::new(&machines, 1, "model.remove", json!({ "first_row": 0, "rows": 0 })).insist().await;
        let applied = machines.status_of(1).await.applied_index;
        machines.status_when(1, "saved", |status| status.snapshot_index >= applied).await;
    }
}
