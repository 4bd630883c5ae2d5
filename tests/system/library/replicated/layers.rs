//! The layers of a node see each call of a replicated service under its own name, however it arrives.

use std::sync::Arc;

use serde_json::{Value, json};
use traitwire::http::{HeaderValue, header};
use traitwire::sync::Mutex;
use traitwire::{Bytes, Call, CallOptions, Code, Layer, Next, RpcClient, RpcError, RpcResult};
use traitwire_raft::client::ClusterTransport;
use traitwire_raft::rsm::NodeConfig;
use traitwire_raft::services::rsm::{NodeRole, Rsm as _, RsmStub};
use traitwire_testkit::wait::{PATIENCE, until};

use super::{Accounts, BankReplica, BankStub};

/// Guards `bank.close` and `bank.rich`, and notes what it sees.
#[derive(Clone, Default)]
struct Guard(Arc<Mutex<Vec<&'static str>>>);

#[traitwire::async_trait]
impl Layer for Guard {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        let name = call.descriptor.map_or("", |method| method.name);
        self.0.lock().push(name);
        if matches!(name, "bank.close" | "bank.rich") && !call.headers.contains_key(header::AUTHORIZATION) {
            return Err(RpcError::new(Code::PermissionDenied, "no token").not_executed());
        }
        next.run(call).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guard_holds_for_calls_that_come_alone_wrapped_in_a_batch_or_forwarded() {
    let folder = tempfile::tempdir().unwrap();
    let guard = Guard::default();
    let mut listeners = Vec::new();
    for _ in 0..2 {
        listeners.push(tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap());
    }
    let urls: Vec<_> = listeners.iter().map(|it| format!("http://{}", it.local_addr().unwrap())).collect();
    let mut nodes = Vec::new();
    for (id, listener) in (1..).zip(listeners) {
        let config =
            NodeConfig::new("bank", id, folder.path().join(id.to_string())).peer(1, &urls[0]).peer(2, &urls[1]);
        // An election would fail the calls that are not repeated.
        let config = config.election_timeout(std::time::Duration::from_secs(2));
        let node = BankReplica::open(&config, Accounts::default()).unwrap();
        tokio::spawn(node.node().serve(node.server().layer(guard.clone()), listener, std::future::pending()));
        nodes.push(node);
    }
    let leads = async || nodes.iter().position(|node| node.node().status().role == NodeRole::Leader);
    let leader = until(PATIENCE, "a leader", leads).await;
    let token = || CallOptions::new().header(header::AUTHORIZATION, HeaderValue::from_static("Bearer sesame"));
    let cluster = BankStub::cluster(urls.clone()).with(CallOptions::new().timeout(PATIENCE));
    let plain = |node: usize| BankStub::new(RpcClient::new(urls[node].clone(), 0));
    let tunnel = ClusterTransport::with_clients([RpcClient::new(urls[1 - leader].clone(), 0)]).into_client();
    let tunnel = BankStub::new(tunnel).with(CallOptions::new().timeout(PATIENCE));
    for bank in [tunnel, cluster, plain(leader), plain(1 - leader)] {
        assert_eq!(bank.deposit("ada", 5).await, Ok(5));
        assert_eq!(bank.close("ada").await.unwrap_err().code(), Code::PermissionDenied);
        assert_eq!(bank.rich(0).await.unwrap_err().code(), Code::PermissionDenied);
        assert_eq!(bank.with(token()).rich(0).await.unwrap(), ["ada"]);
        assert_eq!(bank.with(token()).close("ada").await, Ok(()));
        assert_eq!(bank.with(token()).close("ada").await.unwrap_err().code(), Code::NotFound, "the method's own error");
        let keyed = |options: CallOptions| bank.with(options.idempotency_key("once"));
        bank.deposit("eve", 0).await.unwrap();
        assert_eq!(keyed(token()).close("eve").await, Ok(()));
        assert_eq!(keyed(token()).close("eve").await, Ok(()));
        assert_eq!(keyed(CallOptions::new()).close("eve").await.unwrap_err().code(), Code::PermissionDenied);
    }

    let client = RpcClient::new(urls[leader].clone(), 0);
    let session = RsmStub::new(client.clone()).open_session().await.unwrap().session;
    let deposit = json!({ "bank.deposit": { "account": "bob", "cents": 3 } });
    let commands = [deposit, json!({ "bank.shut": { "account": "bob" } })];
    let commands: Vec<_> = (1..).zip(commands).map(|(number, it)| json!({ "number": number, "command": it })).collect();
    guard.0.lock().clear();
    let batch = json!({ "session": session, "answered_below": 1, "commands": commands });
    let questions = json!({ "questions": [{ "bank.balance": { "account": "bob" } }, { "bank.rich": { "than": 0 } }] });
    // The second copy of the commands has the same tickets, and does not run.
    for (method, batch) in [("rsm.submit_batch", &batch), ("rsm.submit_batch", &batch), ("rsm.query_batch", &questions)]
    {
        let reply: Value = client.try_call(method, batch).await.unwrap();
        let first = &reply["outcomes"][0]["reply"];
        assert!(*first == 3 || first["bank.deposit"] == 3, "{reply}");
        assert_eq!(reply["outcomes"][1]["error"]["failed"]["code"], "permission_denied", "{reply}");
    }
    let seen: Vec<_> = guard.0.lock().iter().copied().filter(|name| !name.starts_with("raft.")).collect();
    assert!(["rsm.submit_batch", "bank.deposit", "bank.close", "bank.balance"].iter().all(|it| seen.contains(it)));
    for node in nodes {
        node.stop().await;
    }
}
