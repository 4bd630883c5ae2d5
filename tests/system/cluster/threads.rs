//! Nodes that serve their connections on several threads.

use futures_util::future::join_all;
use serde_json::{Value, json};
use traitwire::RpcClient;

use crate::common::machines::{Machines, PATIENCE};

/// Each caller has its own connections, so the queries at a follower share requests for the read index.
#[tokio::test(flavor = "multi_thread")]
async fn callers_read_their_writes_at_every_node_and_a_batch_keeps_its_order() {
    let mut machines = Machines::new(3).await;
    machines.start_all(&["--threads=3", "--election-timeout", "2s"]).await;
    machines.settled().await;
    let machines = &machines;
    let kv = &machines.client([1, 2, 3]);
    let caller = async |number: u64| {
        let nodes = [1, 2, 3].map(|id| RpcClient::builder(machines.url(id)).timeout(PATIENCE).build());
        let key = number.to_string();
        let arguments = json!({ "key": number.to_string() });
        for version in 0..15 {
            kv.try_put(&key, "v", version, PATIENCE).await.unwrap();
            for read in join_all(nodes.iter().map(|node| node.try_call::<_, Value>("get", &arguments))).await {
                assert_eq!(read.unwrap()["version"], version + 1);
            }
        }
    };
    join_all((0..24).map(caller)).await;

    // The first commands of a method wait apart, until the size of its replies is known.
    let leader = RpcClient::builder(machines.url(machines.leader().await)).timeout(PATIENCE).build();
    leader.try_call::<_, Value>("txn", &json!({ "then": [{ "get": { "key": "k" } }] })).await.unwrap();
    let arguments = |version| json!({ "key": "k", "value": "", "version": version });
    // Two methods, so that the order holds although methods take turns in a burst.
    let put = |version| {
        let txn =
            json!({ "if": [{ "key": "k", "version": version }], "then": [{ "put": { "key": "k", "value": "" } }] });
        let (method, params) = if version % 3 == 2 { ("txn", txn) } else { ("put", arguments(version)) };
        json!({ "jsonrpc": "2.0", "id": version, "method": method, "params": params })
    };
    let http = reqwest::Client::builder().tls_certs_only([]).build().unwrap();
    let batch = http.post(machines.url(machines.leader().await)).json(&Vec::from_iter((0..200).map(put)));
    let replies = batch.send().await.unwrap().text().await.unwrap();
    assert_eq!(kv.try_get("k", PATIENCE).await.unwrap().1, 200, "{replies}");
}
