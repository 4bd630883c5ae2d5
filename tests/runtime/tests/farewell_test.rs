//! A call that is on its way while a server closes its connection is known not to have been executed.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Mutex, Notify, mpsc, oneshot};
use tokio::task::JoinHandle;
use traitwire::stream::{self, RpcStream};
use traitwire::{Code, ConnectionInfo, Executed, HttpServer, Limits, Listener, RpcClient, RpcResult};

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
        let address = listener.local_addr().unwrap();
        let (stop, stopped) = oneshot::channel();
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
        socket.write_all(&request(method, connection)).unwrap();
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

fn request(method: &str, connection: &str) -> Vec<u8> {
    let headers = format!("host: localhost\r\nconnection: {connection}\r\ncontent-type: application/json");
    format!("POST /{method} HTTP/1.1\r\n{headers}\r\ncontent-length: 2\r\n\r\n{{}}").into_bytes()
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
    let idle = server.call("knock", "farewell");
    let streaming = server.call("listen", "keep-alive, Farewell");
    let others = [server.call("knock", "keep-alive"), server.call("listen", "keep-alive")];
    server.stop();
    assert_eq!(rest(unused), "");
    assert!(before_farewell(idle).ends_with("\r\n\r\nnull"));
    assert!(before_farewell(streaming).ends_with("\r\n0\r\n\r\n"));
    for other in others {
        assert!(!rest(other).contains(FAREWELL));
    }
}

/// Connections in memory, for tests that decide the order of events.
struct Pipes(Mutex<mpsc::UnboundedReceiver<DuplexStream>>);

impl Listener for Pipes {
    type Connection = DuplexStream;

    async fn accept(&self) -> std::io::Result<(DuplexStream, ConnectionInfo)> {
        Ok((self.0.lock().await.recv().await.unwrap(), ConnectionInfo::default()))
    }
}

/// Starts a server for one connection at a time, which stops after a second, and returns a way to connect to it.
fn serve_in_memory() -> impl Fn() -> DuplexStream {
    let (arriving, pipes) = mpsc::unbounded_channel();
    let server = HttpServer::new(DoorServer::new(Silent)).limits(Limits::default().connections(1));
    tokio::spawn(server.serve(Pipes(Mutex::new(pipes)), tokio::time::sleep(Duration::from_secs(1))));
    move || {
        let (ours, theirs) = duplex(1 << 16);
        arriving.send(theirs).unwrap();
        ours
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_makes_room_begins_no_call() {
    let connect = serve_in_memory();
    let mut idle = connect();
    let mut answers = String::new();
    idle.write_all(&request("knock", "farewell")).await.unwrap();
    tokio::time::sleep(Duration::from_millis(1)).await;
    let _next = connect();
    idle.write_all(&request("knock", "farewell")).await.unwrap();
    soon(idle.read_to_string(&mut answers)).await.unwrap();
    assert_eq!((answers.matches("200 OK").count(), answers.matches(FAREWELL).count()), (1, 1), "{answers}");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_refuses_a_first_request_that_is_on_its_way() {
    let connect = serve_in_memory();
    let mut unused = connect();
    let mut answer = String::new();
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    unused.write_all(&request("knock", "keep-alive")).await.unwrap();
    soon(unused.read_to_string(&mut answer)).await.unwrap();
    assert!(answer.starts_with(FAREWELL) && answer.contains(r#""executed":"no""#), "{answer}");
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
