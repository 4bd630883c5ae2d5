//! Idempotency keys of calls with a field that the method ignores, while nodes of b6070811 are replaced.

use serde_json::{Value, json};
use traitwire::{CallOptions, RpcClient};

use super::{newest_versions, stop_node};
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
    let old = super::binaries("TRAITWIRE_RELEASE_JOBS", "jobs").pop().unwrap();
    let mut machines = Machines::with_program(3, Program::Store(old)).await;
    machines.start_all(&[]).await;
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
