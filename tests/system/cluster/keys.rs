//! Callers without a session: idempotency keys, and the commands that followers forward.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use serde_json::{Value, json};
use tokio::task::JoinSet;
use traitwire::RpcClient;
use traitwire_raft::services::rsm::{Rsm as _, RsmStub};

use crate::common::machines::{Machines, PATIENCE, Program};
use crate::common::process::{example, new_command};
use crate::common::wait::until;

/// The reply to one request, and whether it is marked as a replay.
async fn post(url: String, headers: &[(&str, &str)], arguments: Value) -> (Value, bool) {
    let client = reqwest::Client::builder().tls_certs_only([]).build().unwrap();
    let request = client.post(url).json(&arguments).header("connect-timeout-ms", PATIENCE.as_millis().to_string());
    let response = headers.iter().fold(request, |it, (name, value)| it.header(*name, *value)).send().await.unwrap();
    let is_replay = response.headers().contains_key("idempotent-replayed");
    (response.json().await.unwrap(), is_replay)
}

async fn add(machines: &Machines, id: u64, headers: &[(&str, &str)], by: i64) -> (Value, bool) {
    post(machines.url(id) + "/counter.add", headers, json!({ "name": "paid", "by": by })).await
}

async fn counters(options: &[&str]) -> Machines {
    let mut machines = Machines::with_program(3, Program::Store(example("counter"))).await;
    machines.start_all(options).await;
    machines.settled().await;
    machines
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_holds_at_every_node_in_every_protocol_and_on_a_wiped_node() {
    let options = ["--snapshot-log-bytes=1000", "--snapshot-ratio=0"];
    let key = [("idempotency-key", "order-17")];
    let mut machines = counters(&options).await;
    let follower = machines.leader().await % 3 + 1;
    assert_eq!(add(&machines, follower, &key, 5).await, (json!(5), false));
    for id in machines.ids() {
        assert_eq!(add(&machines, id, &key, 5).await, (json!(5), true));
        assert_eq!(add(&machines, id, &key, 6).await.0["code"], "invalid_argument");
        let traced = json!({ "name": "paid", "by": 5, "trace": id, "idempotency_key": "order-17" });
        assert_eq!(post(machines.url(id) + "/counter.add", &[], traced).await, (json!(5), true));
        assert_eq!(add(&machines, id, &[("x-idempotency-key", "order-17")], 5).await, (json!(5), true));
        let connect = machines.url(id) + "/counter.v1.Counter/Add";
        assert!(post(connect, &key, json!({ "by": "5", "name": "paid" })).await.1);
        let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "counter.add", "params": ["paid", 5] });
        assert_eq!(post(machines.url(id), &key, call.clone()).await.0["result"], 5);
        let batch = post(machines.url(id), &key, json!([call, call])).await.0;
        assert!(batch[1]["error"].to_string().contains("cannot cover a batch"), "{batch}");
    }

    let kept = machines.status_of(follower).await.last_log_index;
    until(PATIENCE, "the log is compacted", async || {
        let leader = machines.leader().await;
        add(&machines, leader, &[], 0).await;
        (machines.status_of(leader).await.snapshot_index > kept + 50).then_some(())
    })
    .await;
    machines.kill(follower).await;
    machines.wipe(follower);
    machines.start_together(&[follower], |_| Vec::new()).await;
    machines.settled().await;
    let run = async |arguments: &[&str]| {
        let mut command = new_command(example("counter"));
        command.args(arguments).args(["--endpoints", &machines.urls().join(",")]).output().await.unwrap()
    };
    until(PATIENCE, "the wiped node votes, and so can lead", async || {
        run(&["member", "transfer", &follower.to_string()]).await.status.success().then_some(())
    })
    .await;
    let called = run(&["call", "counter.add", r#"{"by":5,"name":"paid"}"#, "--idempotency-key", "order-17"]).await;
    assert_eq!(called.stdout, b"5\n", "{called:?}");

    let retry = [("grpc-previous-rpc-attempts", "1")];
    assert_eq!(add(&machines, follower, &retry, 2).await.0, 7, "no earlier attempt has arrived");
    for id in machines.ids() {
        let refused = add(&machines, id, &retry, 2).await.0;
        assert!(refused.to_string().contains("this retry is refused"), "{refused}");
    }
    machines.kill(follower).await;
    machines.kill(follower % 3 + 1).await;
    let failed = add(&machines, machines.ids_running()[0], &retry, 2).await.0;
    assert_eq!(failed["details"][0]["executed"], "unknown", "{failed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_at_followers_learn_every_outcome_when_the_leader_dies() {
    let mut machines = counters(&[]).await;
    let leader = machines.leader().await;
    let mut callers = JoinSet::new();
    let added = Arc::new(AtomicU64::new(0));
    let stop = Arc::new(AtomicBool::new(false));
    for caller in 0..16 {
        let client = RpcClient::builder(machines.url((leader + caller % 2) % 3 + 1)).timeout(PATIENCE).build();
        let added = added.clone();
        let stop = stop.clone();
        callers.spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                match client.try_call::<_, u64>("counter.add", &json!({ "name": "paid", "by": 1 })).await {
                    Ok(_) => drop(added.fetch_add(1, Ordering::Relaxed)),
                    Err(error) => assert_eq!(error.executed(), traitwire::Executed::No, "{error}"),
                }
            }
        });
    }
    let advance = async || {
        let wanted = added.load(Ordering::Relaxed) + 200;
        until(PATIENCE, "more commands", async || (added.load(Ordering::Relaxed) >= wanted).then_some(())).await;
    };
    advance().await;
    machines.kill(leader).await;
    advance().await;
    stop.store(true, Ordering::Relaxed);
    callers.join_all().await;
    assert_eq!(add(&machines, machines.leader().await, &[], 0).await.0, added.load(Ordering::Relaxed));
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_beyond_their_share_are_refused_and_known_ones_are_answered() {
    let mut machines = Machines::new(1).await;
    machines.start_all(&["--quota-bytes=1MiB"]).await;
    machines.settled().await;
    let call = async |method: &str, headers: &[(&str, &str)], arguments: &Value| {
        post(format!("{}/{method}", machines.url(1)), headers, arguments.clone()).await
    };
    let rsm = RsmStub::new(RpcClient::new(machines.url(1), 0));
    let has_size = async |sizes: std::ops::Range<u64>| {
        let key_bytes = async || Some(rsm.overview(Default::default()).await.ok()?.idempotency_keys.bytes);
        until(PATIENCE, "the size", async || sizes.contains(&key_bytes().await?).then_some(())).await;
    };
    call("put", &[], &json!({ "key": "large", "value": "v".repeat(140_000), "version": 0 })).await;
    let read = json!({ "then": [{ "get": { "key": "large" } }, { "put": { "key": "k", "value": "" } }] });
    let first = call("txn", &[("idempotency-key", "a")], &read).await.0;
    call("txn", &[("idempotency-key", "b"), ("idempotency-lifetime", "1")], &read).await;
    // Nothing else is written meanwhile, so the leader must free the second key of its own accord.
    until(PATIENCE, "room for a key", async || {
        call("txn", &[("idempotency-key", "c")], &read).await.0.get("code").is_none().then_some(())
    })
    .await;
    has_size(280_000..290_000).await;
    let space = rsm.overview(Default::default()).await.unwrap().space;
    assert!(space.state_bytes < 150_000, "keys do not count toward the quota");
    let refused = call("txn", &[("idempotency-key", "d")], &read).await.0;
    assert!(refused["code"] == "resource_exhausted" && refused.to_string().contains("`keep_keys`"), "{refused}");
    assert_eq!(call("txn", &[("idempotency-key", "a")], &read).await, (first, true));
    let deleted = call("delete", &[("idempotency-key", "d")], &json!({ "key": "large", "version": 1 })).await.0;
    assert!(deleted.get("code").is_none(), "a command that frees space has more room: {deleted}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tool_keeps_its_own_key_behind_a_proxy_and_marks_a_replayed_error() {
    let mut machines = Machines::with_program(1, Program::Store(example("jobs"))).await;
    machines.start_all(&["--idle-timeout=90s"]).await;
    machines.settled().await;
    for (name, key, header, expected) in [
        ("idempotency_key", "finish", "proxy-1", "had no effect"),
        ("_idempotency_key", "finish", "proxy-2", "the error of an earlier call"),
        ("idempotency_key", "", "finish", "the error of an earlier call"),
    ] {
        let arguments = json!({ "number": "1", "attempt": 1, "result": "", name: key, "toolCallId": header });
        let params = json!({ "name": "jobs_finish", "arguments": arguments });
        let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params });
        let reply = post(machines.url(1) + "/mcp", &[("idempotency-key", header)], call).await.0.to_string();
        assert!(reply.contains("NotOpen") && reply.contains(expected), "{reply}");
    }
}
