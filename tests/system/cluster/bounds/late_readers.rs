//! Callers that leave their replies unread. A node may drop those replies, and must outlive the calls.

use serde_json::json;

use super::model::Work;
use crate::common::burst::{
    Call, MEMORY_BYTES, Outcome, assert_all_run, burst, catch_up, restart_all, small_cluster, take_two_backups,
};
use crate::common::machines::binary;
use crate::common::process::traitwire;
use crate::common::wait::promised;

/// This many values of 1 MB are above the quota of a small store.
const FILLING_PUTS: usize = 40;

/// The memory of a connection that has sent a request.
const CONNECTION_BYTES: u64 = 32 << 10;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: a burst of 600 MB"]
async fn a_full_store_outlives_200_transactions_that_read_a_large_value() {
    let mut machines = small_cluster(3, traitwire()).await;
    let put = |key: String, bytes| json!({ "key": key, "value": "v".repeat(bytes), "version": 0 });
    Call::new(&machines, 1, "put", put("doc".to_owned(), 3_000_000)).insist().await;
    let mut is_full = false;
    for number in 0..FILLING_PUTS {
        let outcomes = burst(vec![Call::new(&machines, 1, "put", put(number.to_string(), 1_000_000))]).await;
        is_full |= matches!(&outcomes[0], Outcome::Refused(message) if message.contains("quota"));
    }
    assert!(is_full, "the store has not reached its quota");

    let read = |number: u64| {
        let mut call = Call::new(&machines, number % 3 + 1, "txn", json!({ "then": [{ "get": { "key": "doc" } }] }));
        if number.is_multiple_of(2) {
            call = call.with_key(number);
        }
        if number % 4 < 2 { call.reading_late() } else { call }
    };
    let reads = burst((0..200).map(read).collect());
    let (outcomes, ()) = tokio::join!(reads, take_two_backups(traitwire(), machines.urls()));
    assert_all_run(&mut machines);
    promised!(outcomes.iter().any(Outcome::is_done), "no call has succeeded: {:?}", outcomes[0]);

    catch_up(&mut machines).await;
    restart_all(&mut machines).await;
    Call::new(&machines, 1, "delete", json!({ "key": "doc", "version": 1 })).insist().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: 4,400 connections"]
async fn a_follower_outlives_more_connections_than_it_has_memory_for() {
    let mut machines = small_cluster(3, binary("model")).await;
    let follower = machines.leader().await % 3 + 1;
    let work = Work { padding: "p".repeat(20_000), reply_bytes: 30_000, ..Work::default() };
    let call = |id: u64| Call::new(&machines, follower, "model.work", json!({ "id": id, "work": work })).reading_late();
    let outcomes = burst((0..4_400).map(call).collect()).await;
    assert_all_run(&mut machines);
    let answered = outcomes.iter().filter(|outcome| !matches!(outcome, Outcome::Unknown(_))).count() as u64;
    promised!(answered * CONNECTION_BYTES <= MEMORY_BYTES / 4, "the node has held {answered} connections");
    promised!(outcomes.iter().any(Outcome::is_done), "no call has succeeded: {:?}", outcomes[0]);

    catch_up(&mut machines).await;
    restart_all(&mut machines).await;
    let small = json!({ "id": 4_400, "work": Work::rows(1, 10) });
    Call::new(&machines, follower, "model.work", small).insist().await;
}
