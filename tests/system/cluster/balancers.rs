//! Clients whose only URL leads to any node. `.ci/balancers` runs the commands through real load balancers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::TryStreamExt as _;
use tokio::net::{TcpListener, TcpStream};
use traitwire::sync::Mutex;
use traitwire::{Bytes, Call, Retry, RpcClient, RpcError, RpcResult, Transport};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_raft::backup::Reader;
use traitwire_raft::services::backup::{Backup as _, BackupStub};

use crate::common::machines::{Machines, PATIENCE};

const BALANCER: &str = "http://balancer:1";

/// Sends each call to the next node, and loses the reply to every second command that has succeeded.
struct RoundRobin {
    nodes: Vec<RpcClient>,
    turn: AtomicUsize,
    commands: AtomicUsize,
}

#[traitwire::async_trait]
impl Transport for RoundRobin {
    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        let is_command = matches!(&*call.method, "rsm.submit" | "put");
        let reply = self.nodes[self.turn.fetch_add(1, Ordering::Relaxed) % self.nodes.len()].forward(call).await?;
        if is_command && self.commands.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
            return Err(RpcError::unavailable("the server answered HTTP 502"));
        }
        Ok(reply)
    }
}

/// Notes the methods that are called, and answers none.
#[derive(Default)]
struct Firewall(Mutex<BTreeSet<String>>);

#[traitwire::async_trait]
impl Transport for Firewall {
    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        self.0.lock().insert(call.method.into_owned());
        std::future::pending().await
    }
}

fn client(transport: Arc<dyn Transport>) -> RpcClient {
    RpcClient::with_transport(transport).retry(Retry::only_declared()).build()
}

fn round_robin(machines: &Machines, ids: &[u64]) -> RpcClient {
    let nodes = ids.iter().map(|id| RpcClient::new(machines.url(*id), 1)).collect();
    client(Arc::new(RoundRobin { nodes, turn: AtomicUsize::new(0), commands: AtomicUsize::new(0) }))
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_run_once_and_only_probes_go_to_urls_that_have_never_answered() {
    let machines = Machines::bootstrapped(3).await;
    let firewall = Arc::new(Firewall::default());
    for ids in [&[1, 2, 3][..], &[2, 3, 1], &[3, 1, 2], &[1], &[2], &[3]] {
        let balancer = round_robin(&machines, ids);
        let member = client(firewall.clone());
        let key = format!("{ids:?}");
        let connect = move |url: &str| if url == BALANCER { balancer.clone() } else { member.clone() };
        let kv = ClusterKvClient::connecting([BALANCER.to_owned()], connect);
        for version in 0..5 {
            kv.try_put(&key, "v", version, PATIENCE).await.unwrap();
            assert_eq!(kv.try_get(&key, PATIENCE).await.unwrap().1, version + 1);
        }
    }
    assert_eq!(*firewall.0.lock(), ["rsm.status".to_owned()].into());

    // Each node serves more backups than it has places.
    let backups = BackupStub::new(round_robin(&machines, &[1, 2, 3]));
    for _ in 0..9 {
        let chunks: Vec<_> = backups.download().await.unwrap().try_collect().await.unwrap();
        let file: Vec<u8> = chunks.iter().flat_map(|chunk| chunk.data.0.to_vec()).collect();
        let backup = Reader::open(&*file).unwrap();
        assert_eq!(*backup.header(), chunks[0].head.as_ref().unwrap().header);
        assert!(backup.finish().unwrap().state_bytes > 0);
    }
}

/// A TCP balancer keeps open connections at a node that is no longer ready.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_leaves_connections_to_a_node_without_a_leader() {
    let mut machines = Machines::new(2).await;
    machines.start(1, &[]).await;
    machines.leader_of(&[1]).await;
    machines.start(2, &["--join", &machines.url(1)]).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let kv = ClusterKvClient::new([format!("http://{}", listener.local_addr().unwrap())], 1);
    let [ready, unready] = [1, 2].map(|id| machines.url(id).replace("http://", ""));
    tokio::spawn(async move {
        for node in std::iter::repeat_n(&unready, 10).chain(std::iter::repeat(&ready)) {
            let mut caller = listener.accept().await.unwrap().0;
            let mut node = TcpStream::connect(node).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut caller, &mut node).await });
        }
    });
    kv.try_put("k", "v", 0, PATIENCE).await.unwrap();
}
