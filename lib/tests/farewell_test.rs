//! A call that is on its way while a server closes its connection is known not to have been executed.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use traitwire::stream::{self, RpcStream};
use traitwire::{Code, Executed, HttpServer, Limits, RpcClient, RpcResult};

use crate::common::soon;

const FAREWELL: &str = "HTTP/1.1 503 Service Unavailable\r\n";

#[traitwire::service]
trait Door: Send + Sync {
    async fn knock(&self) -> RpcResult<()>;

    async fn hang(&self) -> RpcResult<()>;

    #[rpc(read_only)]
    async fn listen(&self) -> RpcResult<RpcStream<u8>>;
}

static HAS_BEGUN: Notify = Notify::const_new();

struct Silent;

#[traitwire::service]
impl Door for Silent {
    async fn knock(&self) -> RpcResult<()> {
        Ok(())
    }

    async fn hang(&self) -> RpcResult<()> {
        HAS_BEGUN.notify_one();
        std::future::pending().await
    }

    async fn listen(&self) -> RpcResult<RpcStream<u8>> {
        Ok(stream::generate(|_items| std::future::pending()))
    }
}

/// A server with a runtime of its own, which ends with it like a process.
struct Running {
    address: SocketAddr,
    stop: oneshot::Sender<()>,
    task: JoinHandle<std::io::Result<()>>,
    runtime: Runtime,
}

impl Running {
    fn start(limits: Limits) -> Self {
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let (address, (stop, stopped)) = (listener.local_addr().unwrap(), oneshot::channel());
        let server = HttpServer::new(DoorServer::new(Silent)).limits(limits);
        Self { address, stop, task: runtime.spawn(server.serve(listener, async { _ = stopped.await })), runtime }
    }

    fn connect(&self) -> TcpStream {
        let socket = TcpStream::connect(self.address).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        socket
    }

    /// A connection on which the response to a call has begun.
    fn call(&self, method: &str, connection: &str) -> TcpStream {
        let mut socket = self.connect();
        let headers = format!("host: localhost\r\nconnection: {connection}\r\ncontent-type: application/json");
        let request = format!("POST /{method} HTTP/1.1\r\n{headers}\r\ncontent-length: 2\r\n\r\n{{}}");
        socket.write_all(request.as_bytes()).unwrap();
        let mut status = [0; 12];
        socket.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
        socket
    }

    fn stop(self) {
        self.stop.send(()).unwrap();
        self.runtime.block_on(soon(self.task)).unwrap().unwrap();
    }
}

fn rest(socket: TcpStream) -> String {
    std::io::read_to_string(socket).unwrap()
}

/// What came before the farewell.
fn before_farewell(socket: TcpStream) -> String {
    let rest = rest(socket);
    let (before, farewell) = rest.split_once(FAREWELL).expect(&rest);
    assert!(farewell.contains(r#""executed":"no""#), "{farewell}");
    before.to_owned()
}

#[test]
fn a_stub_that_has_not_noticed_a_shutdown_is_not_in_doubt() {
    let server = Running::start(Limits::default());
    // This runtime stands still between the calls, and looks at its sockets only when no task can run.
    let client = Builder::new_current_thread().enable_all().build().unwrap();
    let door = DoorStub::new(RpcClient::new(format!("http://{}", server.address), 1));
    client.block_on(soon(door.knock())).unwrap();
    server.stop();
    let error = client.block_on(soon(door.knock())).unwrap_err();
    assert_eq!((error.code(), error.executed()), (Code::Unavailable, Executed::No), "{error}");
    assert_eq!(error.message(), "the server is shutting down");
}

#[test]
fn a_farewell_follows_whole_responses_and_spares_other_clients() {
    let server = Running::start(Limits::default());
    let unused = server.connect();
    let (idle, streaming) = (server.call("knock", "farewell"), server.call("listen", "farewell"));
    let others = [server.call("knock", "keep-alive"), server.call("listen", "keep-alive")];
    server.stop();
    assert_eq!(before_farewell(unused), "");
    assert!(before_farewell(idle).ends_with("\r\n\r\nnull"));
    assert!(before_farewell(streaming).ends_with("\r\n0\r\n\r\n"));
    for other in others {
        assert!(!rest(other).contains(FAREWELL));
    }
}

#[test]
fn a_connection_that_makes_room_gets_a_farewell() {
    let server = Running::start(Limits::default().connections(1));
    let idle = server.call("knock", "farewell");
    let _next = server.call("knock", "farewell");
    assert!(before_farewell(idle).ends_with("\r\n\r\nnull"));
}

#[test]
fn a_call_that_a_shutdown_abandons_stays_in_doubt() {
    let server = Running::start(Limits::default().shutdown_timeout(Duration::ZERO));
    let door = DoorStub::new(RpcClient::new(format!("http://{}", server.address), 1));
    let error = server.runtime.block_on(soon(async {
        let stopping = async {
            HAS_BEGUN.notified().await;
            server.stop.send(()).unwrap();
        };
        tokio::join!(door.hang(), stopping).0.unwrap_err()
    }));
    assert_eq!((error.code(), error.executed()), (Code::Unavailable, Executed::Unknown), "{error}");
}
