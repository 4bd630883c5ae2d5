//! A client that has taken its share of calls, bytes or streams is refused, and others are still served.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use traitwire::stream::generate;
use traitwire::{
    CLIENT_ID, Call, CallContext, Code, ConnectInfo, ConnectionInfo, Executed, HttpServer, Limits, Listener, RpcClient,
    RpcError, RpcResult, RpcStream,
};
use traitwire_raft::Caller;
use traitwire_raft::rsm::NodeConfig;

use crate::common::wait::{PATIENCE, soon, until};

#[traitwire::service]
trait Endless: Send + Sync {
    /// Never answers.
    async fn hold(&self, text: String) -> RpcResult<()>;

    /// Never ends.
    #[rpc(read_only)]
    async fn follow(&self) -> RpcResult<RpcStream<u8>>;
}

/// Adds a permit for each call that it holds.
struct Holder(Arc<Semaphore>);

#[traitwire::service]
impl Endless for Holder {
    async fn hold(&self, _text: String) -> RpcResult<()> {
        self.0.add_permits(1);
        pending().await
    }

    async fn follow(&self) -> RpcResult<RpcStream<u8>> {
        Ok(generate(|_items| pending()))
    }
}

/// Two ports, whose callers appear to be on two other machines. Loopback addresses have no quota.
struct Remote([TcpListener; 2]);

impl Listener for Remote {
    type Connection = TcpStream;

    async fn accept(&self) -> std::io::Result<(TcpStream, ConnectionInfo)> {
        let (machine, (socket, mut info)) = tokio::select! {
            accepted = Listener::accept(&self.0[0]) => (1, accepted?),
            accepted = Listener::accept(&self.0[1]) => (2, accepted?),
        };
        info.extensions.insert(ConnectInfo(SocketAddr::from(([10, 0, 0, machine], 1))));
        Ok((socket, info))
    }
}

/// A client on each machine, with a quarter of the limits.
async fn start(limits: Limits, held: Arc<Semaphore>) -> [EndlessStub; 2] {
    let ports = [TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap()];
    let urls = ports.each_ref().map(|port| format!("http://{}", port.local_addr().unwrap()));
    let server = HttpServer::new(EndlessServer::new(Holder(held))).limits(limits.percent_per_address(25));
    tokio::spawn(server.serve(Remote(ports), pending()));
    urls.map(|url| EndlessStub::new(RpcClient::builder(url).build()))
}

fn check_refusal(error: &RpcError, what: &str) {
    assert_eq!((error.code(), error.executed()), (Code::ResourceExhausted, Executed::No), "{error}");
    assert!(error.message().contains(&format!("their share of the {what}")), "{error}");
}

#[tokio::test]
async fn one_address_cannot_take_all_calls_or_bytes() {
    for (limits, bytes, what) in [
        (Limits::default().concurrent_calls(4), 1, "calls"),
        (Limits::default().body_bytes(128 << 10).total_body_bytes(1 << 20), 120 << 10, "request bodies"),
    ] {
        let held = Arc::new(Semaphore::new(0));
        for client in start(limits, held.clone()).await {
            let first = client.clone();
            tokio::spawn(async move { first.hold("x".repeat(bytes)).await });
            soon(held.acquire()).await.unwrap().forget();
            check_refusal(&client.hold("x".repeat(bytes)).await.unwrap_err(), what);
        }
    }
}

#[tokio::test]
async fn one_address_cannot_take_all_streams() {
    let [greedy, other] = start(Limits::default().streams(4), Arc::new(Semaphore::new(0))).await;
    let _open = greedy.follow().await.unwrap();
    check_refusal(&greedy.follow().await.map(drop).unwrap_err(), "streams");
    let _served = other.follow().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_leave_connections_to_calls() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let held = Arc::new(Semaphore::new(0));
    let server = HttpServer::new(EndlessServer::new(Holder(held.clone()))).limits(Limits::default().connections(48));
    tokio::spawn(server.serve(listener, pending()));
    let client = || EndlessStub::new(RpcClient::builder(&url).http_client(crate::common::http_client()).build());
    let mut streams = Vec::new();
    let refused = loop {
        match soon(client().follow()).await {
            Ok(stream) => streams.push(stream),
            Err(error) => break error,
        }
    };
    assert_eq!((streams.len(), refused.code()), (45, Code::ResourceExhausted), "{refused}");
    let caller = client();
    tokio::spawn(async move { caller.hold(String::new()).await });
    soon(held.acquire()).await.unwrap().forget();
}

/// Otherwise one token could pose as thousands of clients, and end the sessions of all others.
#[tokio::test(flavor = "multi_thread")]
async fn the_sessions_of_a_known_caller_have_one_owner_whatever_id_it_sends() {
    let folder = tempfile::tempdir().unwrap();
    let node = traitwire_kv::kv_raft::server::start(&NodeConfig::new("c", 1, folder.path()).bootstrap()).unwrap();
    let rsm = node.node().rsm();
    until(PATIENCE, "a leader", async || rsm.read_index().await.ok()).await;
    let mut owners = Vec::new();
    for (name, client_id) in [("ada", 1), ("ada", 2), ("bob", 1)] {
        let mut call = Call::new("rsm.open_session", "{}");
        call.set_header(CLIENT_ID.clone(), client_id.into());
        call.set_extension(Caller::Client(name.to_owned()));
        let before = rsm.applied_index();
        CallContext::from(&call).scope(rsm.open_session()).await.unwrap();
        for index in before + 1..=rsm.raft().status().commit_index {
            let Some(command) = rsm.raft().get_committed(index).await else { continue };
            // The leader's own decisions have a number that no program can read.
            let entry: serde_json::Value = serde_json::from_str(command.json()).unwrap_or_default();
            owners.extend(entry["owner"].as_u64().map(|owner| (index, owner)));
        }
    }
    owners.dedup();
    let [(_, first), (_, second), (_, other)] = owners[..] else { panic!("{owners:?}") };
    assert!(first == second && first != other, "{owners:?}");
    node.stop().await;
}
