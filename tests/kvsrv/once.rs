//! A put is applied at most once, even if its key comes back to the version that the put names.

use std::process::Output;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use traitwire::{KVError, KvClient, RpcClient, RpcClientBuilder};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::kv_single::client::SingleKvClient;
use traitwire_kv::services::kv::KvStub;
use traitwire_raft::client::command_id::{CommandId, CopyRefusal};

use crate::common::network::{Fate, NetworkConfig};
use crate::common::process::new_command;
use crate::common::proxy::{Held, Proxy};
use crate::kvsrv::{Setting, soon};

/// A client gives up on an attempt after at least this time. On a slow machine, that acts like a lost reply.
const ATTEMPT_TIME: Duration = Duration::from_secs(1);

/// A server behind a network that only loses what the test tells it to, and a stub that bypasses the network.
async fn start() -> (Setting, KvStub) {
    let setting = Setting::start(NetworkConfig::reliable()).await;
    let direct = KvStub::new(RpcClient::new(setting.server.url().to_owned(), 0));
    (setting, direct)
}

/// One client of each kind, with a key for it.
fn clients(proxy: &Proxy) -> [(&'static str, Arc<dyn KvClient>); 2] {
    let url = proxy.url().to_owned();
    let single = SingleKvClient::new(RpcClient::new(url.clone(), 1));
    let cluster = ClusterKvClient::new([url], 2);
    [("single", Arc::new(single)), ("cluster", Arc::new(cluster))]
}

/// Lets a copy of a put through, and waits until the server has answered it. The client does not get that reply.
async fn deliver_without_reply(proxy: &Proxy, copy: Held) {
    let lost_before = proxy.counts().replies_lost;
    copy.decide(Fate::DropReply);
    soon(async {
        while proxy.counts().replies_lost == lost_before {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

async fn delete(direct: &KvStub, key: &str, version: u64) {
    assert_eq!(direct.delete(key, version, None).await.unwrap().err, None, "{key}");
}

async fn version(direct: &KvStub, key: &str) -> u64 {
    direct.get(key).await.unwrap().version
}

#[tokio::test]
async fn a_retry_does_not_bring_a_deleted_key_back() {
    let (setting, direct) = start().await;
    let proxy = &setting.proxy;
    for (key, kv) in clients(proxy) {
        proxy.script_puts([Fate::DropReply, Fate::Hold]);
        let (answer, ()) = tokio::join!(soon(kv.put(key, "job", 0)), async {
            let retry = proxy.next_held().await;
            delete(&direct, key, 1).await;
            retry.decide(Fate::Deliver);
        });
        assert_eq!(answer, Err(KVError::Maybe), "{key}");
        assert_eq!(version(&direct, key).await, 0, "{key}");
    }
}

#[tokio::test]
async fn a_retry_does_not_overwrite_a_key_that_has_its_version_again() {
    let (setting, direct) = start().await;
    let proxy = &setting.proxy;
    for (key, kv) in clients(proxy) {
        direct.put(key, "start", 0, None, None).await.unwrap();
        proxy.script_puts([Fate::DropReply, Fate::Hold]);
        let (answer, ()) = tokio::join!(soon(kv.put(key, "own", 1)), async {
            let retry = proxy.next_held().await;
            delete(&direct, key, 2).await;
            direct.put(key, "rival", 0, None, None).await.unwrap();
            retry.decide(Fate::Deliver);
        });
        assert_eq!(answer, Err(KVError::Maybe), "{key}");
        assert_eq!(direct.get(key).await.unwrap().value, "rival", "{key}");
    }
}

/// The client gives up on the first copy, which waits in the network until the put is over and its key is deleted.
#[tokio::test]
async fn a_first_copy_that_comes_last_is_not_applied() {
    let (setting, direct) = start().await;
    let proxy = &setting.proxy;
    for (key, kv) in clients(proxy) {
        proxy.script_puts([Fate::Hold]);
        let (_, first) = tokio::join!(soon(kv.put(key, "job", 0)), proxy.next_held());
        delete(&direct, key, 1).await;
        deliver_without_reply(proxy, first).await;
        assert_eq!(version(&direct, key).await, 0, "{key}");
    }
}

/// The retry is refused because the key exists. The first copy arrives once it no longer does.
#[tokio::test]
async fn a_copy_of_a_refused_put_is_not_applied() {
    let (setting, direct) = start().await;
    let proxy = &setting.proxy;
    for (key, kv) in clients(proxy) {
        direct.put(key, "rival", 0, None, None).await.unwrap();
        proxy.script_puts([Fate::Hold]);
        let (answer, first) = tokio::join!(soon(kv.put(key, "own", 0)), proxy.next_held());
        assert_eq!(answer, Err(KVError::Maybe), "{key}");
        delete(&direct, key, 1).await;
        deliver_without_reply(proxy, first).await;
        assert_eq!(version(&direct, key).await, 0, "{key}");
    }
}

#[tokio::test]
async fn a_new_put_with_the_same_arguments_is_applied() {
    let (setting, direct) = start().await;
    for (key, kv) in clients(&setting.proxy) {
        for first in [Fate::Deliver, Fate::Deliver, Fate::DropRequest] {
            setting.proxy.script_puts([first]);
            let began = Instant::now();
            let answer = soon(kv.put(key, "job", 0)).await;
            assert!(answer.is_ok() || began.elapsed() >= ATTEMPT_TIME, "{key} {first:?}: {answer:?}");
            delete(&direct, key, 1).await;
        }
    }
}

#[tokio::test]
async fn concurrent_puts_share_requests() {
    const PUTS: u64 = 200;
    let (setting, _) = start().await;
    for (key, kv) in clients(&setting.proxy) {
        soon(kv.put(key, "", 0)).await.unwrap();
        let before = setting.proxy.counts();
        let mut puts = JoinSet::new();
        for number in 0..PUTS {
            let kv = kv.clone();
            puts.spawn(async move { kv.put(&format!("{key} {number}"), "", 0).await });
        }
        soon(puts.join_all()).await;
        let after = setting.proxy.counts();
        let calls = after.calls - before.calls;
        let exchanges = after.exchanges - before.exchanges;
        assert!(exchanges < calls / 2, "{key}: {calls} calls took {exchanges} requests");
    }
}

/// A client needs the details of a refusal to go on, whether its call travels alone, in a batch or on a WebSocket.
#[tokio::test]
async fn the_refusal_of_a_copy_reaches_the_client_whole() {
    let (setting, _) = start().await;
    let url = setting.server.url();
    let put = json!({ "_traitwire_id": CommandId::new(u64::MAX), "key": "job", "value": "", "version": 0 });
    for client in [RpcClient::builder(url), RpcClient::builder(url).websockets(1)].map(RpcClientBuilder::build) {
        for calls in [1, 50, 50] {
            for answer in soon(join_all((0..calls).map(|_| client.try_call::<_, Value>("put", &put)))).await {
                let error = answer.unwrap_err();
                assert!(matches!(CopyRefusal::read(&error), Some(CopyRefusal::Uncertain { .. })), "{error:?}");
            }
        }
    }
}

async fn kv_put(proxy: &Proxy) -> Output {
    let mut command = new_command(env!("CARGO_BIN_EXE_traitwire"));
    command.args(["kv", "put", "job", "once", "--timeout", "30", "--endpoints", proxy.url()]);
    soon(command.kill_on_drop(true).output()).await.unwrap()
}

#[tokio::test]
async fn the_command_line_reports_a_lost_reply_and_puts_once() {
    const MAYBE: i32 = 5;
    let (setting, direct) = start().await;
    let proxy = &setting.proxy;
    proxy.script_puts([Fate::DropReply, Fate::Hold]);
    let (output, ()) = tokio::join!(kv_put(proxy), async {
        let retry = proxy.next_held().await;
        delete(&direct, "job", 1).await;
        retry.decide(Fate::Deliver);
    });
    assert_eq!(output.status.code(), Some(MAYBE), "{output:?}");
    assert_eq!(version(&direct, "job").await, 0);

    proxy.script_puts([Fate::DropRequest]);
    let began = Instant::now();
    let output = kv_put(proxy).await;
    assert!(output.status.success() || began.elapsed() >= ATTEMPT_TIME, "{output:?}");
    assert_eq!(version(&direct, "job").await, 1);
}
