//! Bursts of ordinary calls to the store and to the example `jobs`.

use serde_json::json;

use crate::common::burst::{
    Call, assert_all_run, assert_known, burst, catch_up, finish_large_jobs, put_document, restart_all, small_cluster,
    take_large_jobs,
};
use crate::common::machines::binary;
use crate::common::process::traitwire;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: a burst of 400 MB"]
async fn the_store_outlives_400_keyed_reads_of_a_large_value() {
    let mut machines = small_cluster(3, traitwire()).await;
    machines.write(&[1, 2, 3], "before").await;
    put_document(&machines).await;
    let leader = machines.leader().await;
    let read = json!({ "then": [{ "get": { "key": "doc" } }] });
    let outcomes = burst((0..400).map(|key| Call::new(&machines, leader, "txn", read.clone()).with_key(key)).collect());
    let outcomes = outcomes.await;
    assert_all_run(&mut machines);
    assert_known(&outcomes, 2);
    catch_up(&mut machines).await;
    Call::new(&machines, leader, "delete", json!({ "key": "doc", "version": 1 })).insist().await;
    machines.write(&[1, 2, 3], "after").await;
    restart_all(&mut machines).await;
    machines.write(&[1, 2, 3], "restarted").await;
    machines.check(&[1, 2, 3]).await;
}

/// One node, since a development build takes long to read the jobs. The model service does the same with three.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: a burst of 330 MB"]
async fn a_queue_outlives_330_workers_that_take_large_jobs_at_once() {
    let mut machines = small_cluster(1, binary("jobs")).await;
    let takes = take_large_jobs(&machines).await;
    assert_all_run(&mut machines);
    assert_known(&takes, 16);
    restart_all(&mut machines).await;
    finish_large_jobs(&machines, &takes).await;
}
