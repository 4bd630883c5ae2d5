//! A node without certificates keeps to this machine, unless its program says `insecure`.

use std::future::pending;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use traitwire::http::{HeaderValue, header};
use traitwire::{Bytes, Call, ConnectionInfo, Layer, Listener, Next, RpcClient, RpcResult};
use traitwire_raft::rsm::NodeConfig;
use traitwire_raft::services::rsm::NodeRole;
use traitwire_testkit::wait::{PATIENCE, soon, until};

use super::{Accounts, BankReplica, BankStub};

/// An address for documentation. Nothing is sent there.
const PUBLIC: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

/// A listener on a loopback address that claims to be at [`PUBLIC`].
struct Public {
    listener: TcpListener,
    /// Otherwise only its connections tell.
    knows_address: bool,
}

impl Public {
    async fn bind(knows_address: bool) -> (Self, BankStub) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = RpcClient::new(format!("http://{}", listener.local_addr().unwrap()), 0);
        (Self { listener, knows_address }, BankStub::new(client))
    }
}

impl Listener for Public {
    type Connection = TcpStream;

    async fn accept(&self) -> io::Result<(TcpStream, ConnectionInfo)> {
        let (socket, info) = Listener::accept(&self.listener).await?;
        Ok((socket, ConnectionInfo { local_address: Some(PUBLIC), ..info }))
    }

    fn local_address(&self) -> Option<IpAddr> {
        self.knows_address.then_some(PUBLIC)
    }
}

#[tokio::test]
async fn a_listener_beyond_this_machine_is_refused() {
    let data = tempfile::tempdir().unwrap();
    let node = BankReplica::open(&NodeConfig::new("bank", 1, data.path()), Accounts::default()).unwrap();
    let by_replica = soon(node.serve(Public::bind(true).await.0, pending())).await;
    let by_server = soon(node.server().serve(Public::bind(true).await.0, pending())).await;
    for error in [by_replica, by_server].map(|served| served.unwrap_err().to_string()) {
        assert!(error.contains("can reach 192.0.2.1") && error.contains("`NodeConfig::insecure`"), "{error}");
    }

    let (listener, bank) = Public::bind(false).await;
    tokio::spawn(node.serve(listener, pending()));
    soon(bank.deposit("ada", 5)).await.unwrap_err();
    let inside = BankStub::new(RpcClient::in_process(node.services()));
    assert_eq!(soon(inside.deposit("ada", 1)).await, Ok(1));
    node.stop().await;
}

#[tokio::test]
async fn an_insecure_node_serves_other_machines() {
    let data = tempfile::tempdir().unwrap();
    let node = BankReplica::open(&NodeConfig::new("bank", 1, data.path()).insecure(), Accounts::default()).unwrap();
    let (listener, bank) = Public::bind(true).await;
    tokio::spawn(node.serve(listener, pending()));
    assert_eq!(soon(bank.deposit("ada", 5)).await, Ok(5));
    node.stop().await;
}

#[tokio::test]
async fn a_listener_of_tokio_knows_its_address() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    assert_eq!(listener.local_address(), Some(Ipv4Addr::LOCALHOST.into()));
}

/// With any layer, a follower forwards the headers of its callers.
struct Passing;

#[traitwire::async_trait]
impl Layer for Passing {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        next.run(call).await
    }
}

/// Deposits with a token at a follower whose leader seems to be on another machine.
async fn deposit_at_follower(configure: fn(NodeConfig) -> NodeConfig) -> Result<(), String> {
    let data = tempfile::tempdir().unwrap();
    let listeners = [TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap()];
    let ports = listeners.each_ref().map(|listener| listener.local_addr().unwrap().port());
    // `127.1` leads to 127.0.0.1, but a client does not count that spelling as this machine.
    let [first, second] = ports.map(|port| format!("http://127.1:{port}"));
    let mut nodes = Vec::new();
    for (id, listener) in (1..).zip(listeners) {
        let config = NodeConfig::new("bank", id, data.path().join(id.to_string())).peer(1, &first).peer(2, &second);
        // An election would fail the call, which is not repeated.
        let config = configure(config.election_timeout(Duration::from_secs(2)));
        let node = BankReplica::open(&config, Accounts::default()).unwrap();
        tokio::spawn(node.node().serve(node.server().layer(Passing), listener, pending()));
        nodes.push(node);
    }
    let follows = |node: &BankReplica<Accounts>| {
        let status = node.node().status();
        status.role == NodeRole::Follower && status.leader.is_some()
    };
    let follower = until(PATIENCE, "a follower with a leader", async || nodes.iter().position(follows)).await;
    let client = RpcClient::builder(format!("http://127.0.0.1:{}", ports[follower]));
    let client = client.header(header::AUTHORIZATION, HeaderValue::from_static("Bearer sesame"));
    let deposited = soon(BankStub::new(client.build()).deposit("ada", 5)).await;
    for node in nodes {
        node.stop().await;
    }
    deposited.map(drop).map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_insecure_node_forwards_a_token_in_clear() {
    let (refused, allowed) =
        tokio::join!(deposit_at_follower(|config| config), deposit_at_follower(NodeConfig::insecure));
    let error = refused.unwrap_err();
    assert!(error.contains("without TLS") && error.contains("`NodeConfig`"), "{error}");
    assert_eq!(allowed, Ok(()));
}
