//! A client that has taken its share of calls, bytes or streams is refused, and others are still served.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use traitwire::stream::generate;
use traitwire::{
    Code, ConnectInfo, ConnectionInfo, Executed, HttpServer, Limits, Listener, RpcClient, RpcError, RpcResult,
    RpcStream,
};

use crate::common::wait::soon;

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
