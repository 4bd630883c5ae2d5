//! `status` does not pass a cluster of which it has seen only a follower, or whose nodes cannot reach each other.

use serde_json::{Value, json};
use tokio::net::TcpListener;
use traitwire::{Bytes, Call, HttpServer, Layer, Next, RpcClient, RpcError, RpcResult};
use traitwire_kv::kv_raft::server;
use traitwire_raft::rsm::NodeConfig;

use super::status;
use crate::common::exit;
use crate::common::machines::Machines;
use crate::common::wait::{PATIENCE, until};

/// Stands for a leader without a free connection, which a follower asks for the members in vain.
struct NoMembers;

#[traitwire::async_trait]
impl Layer for NoMembers {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        if &*call.method == "member.list" { Err(RpcError::unavailable("reset")) } else { next.run(call).await }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_lists_no_members_does_not_vouch_for_its_cluster() {
    let mut machines = Machines::new(3).await;
    machines.start_together(&[1, 2], |_| Vec::new()).await;
    let config = NodeConfig::new("traitwire", 3, machines.data(3)).election_timeout(std::time::Duration::from_secs(60));
    let node = server::start(&(1..=3).fold(config, |config, id| config.peer(id, machines.url(id)))).unwrap();
    let listener = TcpListener::bind(machines.url(3).trim_start_matches("http://")).await.unwrap();
    let http: HttpServer = node.server().layer(NoMembers);
    tokio::spawn(node.node().serve(http, listener, std::future::pending()));
    machines.status_when(3, "one with a leader", |status| status.leader.is_some()).await;
    let (code, error) = status(&machines.url(3), &[]).await;
    // Between two leaders, it knows none.
    assert!(
        code == exit::FAILED && matches!(error.as_deref(), Some("leader_unreachable" | "no_leader")),
        "{code}: {error:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_cannot_reach_a_peer_is_ready_and_fails_a_strict_status() {
    let mut machines = Machines::bootstrapped(3).await;
    machines.kill(3).await;
    let peers = format!("1={}/elsewhere,{}", machines.url(1), machines.peers([2, 3]));
    machines.start_with_peers(3, &peers, &["--election-timeout", "60s"]).await;
    until(PATIENCE, "a ready node", async || (machines.readiness(3).await.0 == 200).then_some(())).await;
    assert_eq!(status(&machines.url(2), &[]).await, (exit::SUCCESS, None));
    assert_eq!(status(&machines.url(2), &["--strict"]).await, (exit::FAILED, Some("problem".to_owned())));

    let relay = RpcClient::builder(machines.url(2)).build();
    let args = json!({ "id": 3, "probe_ms": 5_000 });
    let overview: Value = relay.try_call("rsm.overview", &args).await.unwrap();
    assert_eq!([&overview["status"]["id"], &overview["unreachable"][0]["id"]], [3, 1]);
}
