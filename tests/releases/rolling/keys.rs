//! Idempotency keys of calls with a field that the method ignores, while the nodes of a release are replaced.
//!
//! b6070811 compares that field in a retry, and later releases do not.

use serde_json::{Value, json};
use traitwire::{CallOptions, RpcClient};

use super::{knows_keys, newest_versions, stop_node, versions};
use crate::common::machines::{Machines, PATIENCE, Program, binary};

async fn add(machines: &Machines, node: u64, key: u64, arguments: &Value) -> u64 {
    let options = CallOptions::new().timeout(PATIENCE).idempotency_key(key.to_string());
    RpcClient::new(machines.url(node), 0).with(options).try_call("jobs.add", arguments).await.unwrap()
}

/// Sends the jobs up to this number to every node, each with its number as the key.
async fn add_everywhere(machines: &Machines, last: u64) {
    machines.settled().await;
    for number in 1..=last {
        let arguments = if number % 2 == 0 { json!("pay") } else { json!({ "task": "pay", "trace": 1 }) };
        for node in machines.ids() {
            assert_eq!(add(machines, node, number, &arguments).await, number);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the programs of the releases"]
async fn a_retry_matches_its_key_whichever_release_has_stored_it() {
    let mut upgrades = 0;
    for old in super::binaries("TRAITWIRE_RELEASE_JOBS", "jobs") {
        let mut machines = Machines::with_program(3, Program::Store(old.clone())).await;
        machines.start_all(&[]).await;
        machines.settled().await;
        if versions(&machines, 1).await.as_deref().is_some_and(knows_keys) {
            println!("upgrading from {}", old.display());
            upgrade(machines).await;
            upgrades += 1;
        }
    }
    assert!(upgrades > 0, "TRAITWIRE_RELEASE_JOBS names no release that has idempotency keys");
}

async fn upgrade(mut machines: Machines) {
    machines.program = Program::Store(binary("jobs"));
    for id in machines.ids() {
        add_everywhere(&machines, 2 * id).await;
        stop_node(&mut machines, id).await;
        machines.start_together(&[id], |_| Vec::new()).await;
    }
    newest_versions(&machines).await;
    add_everywhere(&machines, 7).await;
    assert_eq!(add(&machines, 2, 7, &json!({ "task": "pay", "trace": 2 })).await, 7);
}
