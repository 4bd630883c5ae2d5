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

    let arguments = |version| json!({ "key": "k", "value": "", "version": version });
    let put = |version| json!({ "jsonrpc": "2.0", "id": version, "method": "put", "params": arguments(version) });
    let http = reqwest::Client::builder().tls_certs_only([]).build().unwrap();
    let batch = http.post(machines.url(machines.leader().await)).json(&Vec::from_iter((0..200).map(put)));
    let replies = batch.send().await.unwrap().text().await.unwrap();
    assert_eq!(kv.try_get("k", PATIENCE).await.unwrap().1, 200, "{replies}");
}
