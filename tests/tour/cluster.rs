//! What an operator relies on: members can be replaced, data can be restored, and callers need a token.

use std::path::Path;

use serde_json::{Value, json};
use traitwire::{Code, KvClient, RpcClient};
use traitwire_raft::services::rsm::NodeRole;

use crate::common::credentials::Credentials;
use crate::common::machines::Machines;
use crate::common::process::new_command;
use crate::common::wait::{PATIENCE, soon, until};
use crate::traitwire;

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_member_is_replaced() {
    let mut machines = Machines::new(4).await;
    machines.start_cluster(3).await;
    machines.write(&[1, 2, 3], "before").await;
    machines.kill(3).await;

    let member = machines.url(1);
    machines.start(4, &["--join", &member]).await;
    let newcomer = machines.url(4);
    traitwire(&["member", "replace", "3", &newcomer, "--endpoints", &member, "--timeout", "60s"]).await;

    // Node 2 has a quorum only if the new node votes in place of the dead one.
    machines.kill(1).await;
    machines.write(&[2, 4], "after").await;
    machines.check(&[2, 4]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_node_returns_by_a_snapshot() {
    let mut machines = Machines::new(3).await;
    machines.start_all(&["--snapshot-log-bytes=1000", "--snapshot-ratio=0"]).await;
    machines.write(&[1, 2, 3], "first").await;
    // A node keeps a few kilobytes of entries from before its snapshot. This one is too long for that, so it leaves
    // the log, with all before it.
    machines.client([1, 2, 3]).try_put("long", &"v".repeat(100_000), 0, PATIENCE).await.unwrap();
    let written = machines.settled().await[0].applied_index;
    let mut round = 0;
    while machines.settled().await.iter().any(|status| status.snapshot_index <= written) {
        round += 1;
        assert!(round < 100, "the nodes take no snapshots");
        machines.write(&[1, 2, 3], &format!("round {round}")).await;
    }

    let follower = machines.leader().await % 3 + 1;
    machines.kill(follower).await;
    machines.wipe(follower);
    // The node takes no snapshot of its own, so the one that it has in the end is the leader's.
    machines.start_together(&[follower], |_| vec!["--snapshot-log-bytes=0".into()]).await;
    machines.settled().await;
    let status = machines.status_of(follower).await;
    assert!(status.snapshot_index > written && status.role != NodeRole::Learner, "{status:?}");
    assert_eq!(stale_value(&machines.url(follower), "first-0").await, "first 0");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_restored() {
    let directory = tempfile::tempdir().unwrap();
    let backup = directory.path().join("cluster.backup");
    let backup = backup.to_str().unwrap();
    let mut machines = Machines::new(1).await;
    machines.start(1, &[]).await;
    machines.write(&[1], "saved").await;
    traitwire(&["backup", "--out", backup, "--endpoints", &machines.url(1)]).await;

    machines.kill(1).await;
    machines.wipe(1);
    traitwire(&["restore", backup, "--data", machines.data(1).to_str().unwrap()]).await;
    machines.start(1, &[]).await;
    machines.check(&[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn over_tls_a_token_allows_only_its_own_keys() {
    let credentials = Credentials::create(1).await;
    let token = credentials.token(&["add", "shop", "--write", "orders/"]).await;
    let mut machines = Machines::secured(1).await;
    machines.start_together(&[1], |id| credentials.arguments(id)).await;
    let url = machines.url(1);
    let shop = credentials.connect_with_token(&token)(&url);
    let stranger = credentials.connect_with_token("guessed")(&url);

    assert_eq!(put(&shop, "orders/1").await, Ok(()));
    assert_eq!(put(&shop, "prices/1").await, Err(Code::PermissionDenied));
    assert_eq!(put(&stranger, "orders/2").await, Err(Code::Unauthenticated));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_the_last_release_opens() {
    let release = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases/fixtures/1c811672");
    let mut machines = Machines::new(1).await;
    let mut tar = new_command("tar");
    tar.arg("-xzf").arg(release.join("one-node.tar.gz")).arg("-C").arg(machines.data(1).parent().unwrap());
    assert!(soon(tar.status()).await.unwrap().success());
    machines.start(1, &[]).await;

    // The release has recorded what it read in its snapshot and its log.
    let recorded = std::fs::read_to_string(release.join("one-node.jsonl")).unwrap();
    let client = machines.client([1]);
    let mut compared = 0;
    for line in recorded.lines() {
        let call: Value = serde_json::from_str(line).unwrap();
        if call["method"] != "get" {
            continue;
        }
        let key = call["arguments"]["key"].as_str().unwrap();
        // Deleted and expired keys are recorded too, and must not return.
        let reply = match soon(client.get(key)).await {
            Ok((value, version)) => json!({ "value": value, "version": version, "err": null }),
            Err(error) => json!({ "value": "", "version": 0, "err": error }),
        };
        for field in ["value", "version", "err"] {
            assert_eq!(reply[field], call["reply"][field], "the {field} of `{key}`");
        }
        compared += 1;
    }
    assert!(compared > 10, "only {compared} keys were recorded");
}

/// The value of a key in the state of this very node.
async fn stale_value(url: &str, key: &str) -> Value {
    let request = crate::common::http_client().post(format!("{url}/get")).json(&json!({ "key": key }));
    let response = request.header("x-traitwire-consistency", "stale").send().await.unwrap();
    let reply: Value = response.json().await.unwrap();
    reply["value"].clone()
}

/// Creates a key, as soon as the node leads.
async fn put(client: &RpcClient, key: &str) -> Result<(), Code> {
    let arguments = json!({ "key": key, "value": "1", "version": 0 });
    until(PATIENCE, "the node to decide on a put", async || {
        match client.try_call::<_, Value>("put", &arguments).await.map_err(|error| error.code()) {
            Ok(_) => Some(Ok(())),
            Err(Code::Unavailable | Code::DeadlineExceeded) => None,
            Err(code) => Some(Err(code)),
        }
    })
    .await
}
