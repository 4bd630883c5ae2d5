//! What etcd does with users, large values, restarts and restores. A proxy gives the replies of the releases that
//! cannot be installed.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use futures_util::stream;
use serde_json::{Value, json};
use traitwire::stream::{RpcStream, StreamExt};
use traitwire::{Code, KvClient};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::lock::{LeasedLock, Released};
use traitwire_kv::services::kv::{KeyRange, Operation, Range, Txn};
use traitwire_kv::services::watch::{Changes, KvWatch as _};

use super::etcd::{Etcd, programs};
use crate::common::network::NetworkConfig;
use crate::common::proxy::Proxy;
use crate::common::wait::{PATIENCE, soon, until};

/// What a proxy answers in place of etcd, by the path, the request and the reply of etcd, which is null for a stream.
type Rule = dyn Fn(&str, &Value, Value) -> Option<(u16, Value)> + Send + Sync;

/// Starts a proxy, and returns its URL.
async fn proxy(target: &str, rule: Arc<Rule>) -> String {
    let http = reqwest::Client::new();
    let target = target.to_owned();
    let forward = move |request: Request| async move {
        let (head, body) = request.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        let path = head.uri.path();
        let asked = serde_json::from_slice(&body).unwrap();
        let reply = http.post(format!("{target}{path}")).headers(head.headers.clone()).body(body).send().await.unwrap();
        let answer = |status: u16, body: Body| Response::builder().status(status).body(body).unwrap();
        let status = reply.status().as_u16();
        if path == "/v3/watch" {
            let next =
                async |mut reply: reqwest::Response| Ok::<_, reqwest::Error>(reply.chunk().await?.zip(Some(reply)));
            return match rule(path, &asked, Value::Null) {
                Some((status, line)) => answer(status, format!("{line}\n").into()),
                None => answer(status, Body::from_stream(stream::try_unfold(reply, next))),
            };
        }
        let reply: Value = reply.json().await.unwrap();
        let (status, reply) = rule(path, &asked, reply.clone()).unwrap_or((status, reply));
        answer(status, reply.to_string().into())
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(forward)).into_future());
    url
}

async fn watch(kv: &ClusterKvClient, after: Option<u64>, initial: bool) -> RpcStream<Changes> {
    soon(kv.watcher().watch(vec![KeyRange::with_prefix("k/")], after, initial, false)).await.unwrap()
}

/// The keys of the next `count` changes.
async fn keys(reports: &mut RpcStream<Changes>, count: usize) -> Vec<String> {
    let mut keys = Vec::new();
    while keys.len() < count {
        keys.extend(soon(reports.next()).await.unwrap().unwrap().changes.iter().map(|change| change.key.clone()));
    }
    keys
}

async fn add_users(url: &str) {
    for (path, body) in [
        ("user/add", json!({ "name": "root", "password": "r" })),
        ("user/add", json!({ "name": "guest", "password": "g" })),
        ("role/add", json!({ "name": "root" })),
        ("user/grant", json!({ "user": "root", "role": "root" })),
        ("enable", json!({})),
    ] {
        let sent = reqwest::Client::new().post(format!("{url}/v3/auth/{path}")).body(body.to_string()).send();
        soon(sent).await.unwrap().error_for_status().unwrap();
    }
}

fn as_user(url: &str, user: &str) -> ClusterKvClient {
    ClusterKvClient::etcd([url.replace("://", &format!("://{user}@"))]).with_timeout(PATIENCE)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn a_watch_outlives_a_restart_of_etcd_and_its_token() {
    for program in programs() {
        let mut etcd = Etcd::start(&program, 1).await;
        let root = as_user(&etcd.urls[0], "root:r");
        soon(root.put("k/0", "before there are users", 0)).await.unwrap();
        add_users(&etcd.urls[0]).await;
        let mut reports = watch(&root, None, true).await;
        assert_eq!(keys(&mut reports, 1).await, ["k/0"]);
        etcd.restart(0).await;
        let other = as_user(&etcd.urls[0], "root:r");
        until(PATIENCE, "etcd to answer", async || other.stub().get("any").await.ok()).await;
        soon(other.put("k/1", "", 0)).await.unwrap();
        assert_eq!(keys(&mut reports, 1).await, ["k/1"]);
        let refused = soon(as_user(&etcd.urls[0], "guest:g").watcher().watch(vec![], None, false, false)).await;
        assert_eq!(refused.err().map(|error| error.code()), Some(Code::PermissionDenied));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn the_replies_of_later_releases_are_understood() {
    let etcd = Etcd::start(&programs()[0], 1).await;
    add_users(&etcd.urls[0]).await;
    let refused = Mutex::new(Vec::new());
    let statuses = Arc::new(AtomicUsize::new(0));
    let asked = statuses.clone();
    let rule = move |path: &str, request: &Value, mut reply: Value| {
        let mut refused = refused.lock().unwrap();
        let is_first = !refused.contains(&path.to_owned());
        refused.push(path.to_owned());
        let invalid = "etcdserver: invalid auth token";
        match path {
            "/v3/kv/range" if request["keys_only"] == true => {
                reply["kvs"].as_array_mut()?.iter_mut().for_each(|found| found["lease"] = json!("0"));
                Some((200, reply))
            }
            "/v3/maintenance/status" => {
                asked.fetch_add(1, Ordering::Relaxed);
                Some((403, json!({ "code": 7, "message": "etcdserver: permission denied" })))
            }
            "/v3/lease/keepalive" if is_first => Some((401, json!({ "error": { "code": 16, "message": invalid } }))),
            "/v3/watch" if is_first => Some((200, json!({ "result": { "canceled": true, "cancel_reason": invalid } }))),
            _ => None,
        }
    };
    let kv = as_user(&proxy(&etcd.urls[0], Arc::new(rule)).await, "root:r");
    let mut reports = watch(&kv, None, false).await;
    let lease = kv.stub().grant_lease(60_000, None).await.unwrap().lease;
    assert_eq!(kv.stub().renew_lease(lease, None).await.unwrap().ttl_ms, 60_000);
    let guard = soon(LeasedLock::new(kv.clone(), "l", Duration::from_secs(60)).acquire()).await.unwrap();
    assert_eq!(soon(guard.release()).await, Released::Freed);
    let put_after_silence = async {
        until(PATIENCE, "a silent watch", async || (statuses.load(Ordering::Relaxed) > 0).then_some(())).await;
        kv.put("k/1", "", 0).await.unwrap();
    };
    assert_eq!(tokio::join!(keys(&mut reports, 1), put_after_silence).0, ["k/1"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn large_values_are_listed_and_watched() {
    for program in programs() {
        let etcd = Etcd::start(&program, 1).await;
        // The gateway of some releases passes on no more than this.
        let rule = |_: &str, _: &Value, reply: Value| {
            let too_large = json!({ "code": 8, "message": "grpc: received message larger than max (5 vs. 4)" });
            (reply["kvs"].as_array()?.len() > 4).then_some((429, too_large))
        };
        let kv = ClusterKvClient::etcd([proxy(&etcd.urls[0], Arc::new(rule)).await]).with_timeout(PATIENCE);
        let expected: Vec<_> = (0..6).map(|number| format!("k/{number}")).collect();
        // A watch gets them in two fragments.
        for (key, bytes) in expected.iter().zip([1, 750_000, 1, 750_000, 750_000, 1]) {
            etcd.client().with_timeout(PATIENCE).stub().put(key, &"x".repeat(bytes), 0, None, None).await.unwrap();
        }
        let page = kv.stub().range(Range::new(KeyRange::with_prefix("k/"))).await.unwrap();
        assert!(page.more && page.entries[0].key == "k/0");
        assert_eq!(keys(&mut watch(&kv, None, true).await, 6).await, expected);
        assert_eq!(keys(&mut watch(&kv, Some(1), false).await, 6).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn a_long_range_is_read_without_counting_it_for_each_page() {
    let etcd = Etcd::start(&programs()[0], 1).await;
    let mut expected: Vec<_> =
        (0..30_000).map(|number| format!("k/{}/{number}", ["a", "b/long", "é"][number % 3])).collect();
    let direct = etcd.client().with_timeout(PATIENCE);
    for chunk in expected.chunks(100).chain([&["l".to_owned()][..]]) {
        let put = |key: &String| Operation::Put { key: key.clone(), value: String::new(), lease: None };
        direct.stub().txn(Txn { then: chunk.iter().map(put).collect(), ..Txn::default() }).await.unwrap();
    }
    let counted = Arc::new(AtomicUsize::new(0));
    let count = counted.clone();
    let rule = move |_: &str, _: &Value, reply: Value| {
        count.fetch_add(reply["count"].as_str()?.parse().ok()?, Ordering::Relaxed);
        None
    };
    let kv = ClusterKvClient::etcd([proxy(&etcd.urls[0], Arc::new(rule)).await]).with_timeout(PATIENCE);
    expected.sort();
    assert!(keys(&mut watch(&kv, None, true).await, expected.len()).await == expected);
    // Counting to the end for each of the 30 pages would make 465,000.
    assert!(counted.load(Ordering::Relaxed) < 300_000, "{counted:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn a_watch_does_not_continue_in_another_etcd_cluster() {
    let old = Etcd::start(&programs()[0], 1).await;
    let new = Etcd::start(&programs()[0], 1).await;
    for key in ["k/1", "k/2", "k/3"] {
        soon(new.client().put(key, "", 0)).await.unwrap();
    }
    soon(old.client().put("k/old", "", 0)).await.unwrap();
    let address = Proxy::start(&old.urls[0], NetworkConfig::reliable()).await;
    let kv = ClusterKvClient::etcd([address.url().to_owned()]);
    let mut reports = watch(&kv, None, true).await;
    assert_eq!(keys(&mut reports, 1).await, ["k/old"]);
    address.retarget(&new.urls[0]);
    drop(old);
    assert_eq!(soon(reports.next()).await.unwrap().unwrap_err().code(), Code::OutOfRange);
    assert_eq!(keys(&mut watch(&kv, None, true).await, 3).await, ["k/1", "k/2", "k/3"]);
}
