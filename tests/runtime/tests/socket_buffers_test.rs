//! What the system holds for a caller does not grow with what the caller sends, and does not outlive its connection.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, oneshot};
use traitwire::{ConnectionInfo, HttpServer, Limits, Listener, RpcClient, RpcResult};

use crate::common::soon;

/// The system takes a reply of this size at once, and a small receive buffer does not.
const REPLY_BYTES: usize = 20_000;

/// Only a test that skips time reaches these.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);
const WRITE_TIMEOUT: Duration = Duration::from_secs(3_600);

#[traitwire::service]
trait Sink: Send + Sync {
    async fn swallow(&self, text: String) -> RpcResult<()>;

    async fn spill(&self) -> RpcResult<String>;
}

struct Drain;

#[traitwire::service]
impl Sink for Drain {
    async fn swallow(&self, _: String) -> RpcResult<()> {
        Ok(())
    }

    async fn spill(&self) -> RpcResult<String> {
        Ok("x".repeat(REPLY_BYTES))
    }
}

/// Sends a second handle of each socket that it accepts.
struct Watched(TcpListener, mpsc::UnboundedSender<TcpSocket>);

impl Listener for Watched {
    type Connection = TcpStream;

    async fn accept(&self) -> io::Result<(TcpStream, ConnectionInfo)> {
        let (socket, info) = Listener::accept(&self.0).await?;
        self.1.send(TcpSocket::from_std_stream(socket.as_fd().try_clone_to_owned()?.into())).unwrap();
        Ok((socket, info))
    }
}

#[tokio::test]
async fn a_receive_buffer_keeps_its_share_also_behind_a_listener_of_the_user() {
    const SHARE_BYTES: usize = 200 << 10;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = RpcClient::new(format!("http://{}", listener.local_addr().unwrap()), 1);
    let (sender, mut accepted) = mpsc::unbounded_channel();
    let server = HttpServer::new(SinkServer::new(Drain)).limits(Limits::default().connection_bytes(8 * SHARE_BYTES));
    tokio::spawn(server.serve(Watched(listener, sender), std::future::pending()));
    soon(SinkStub::new(client).swallow("x".repeat(1 << 20))).await.unwrap();
    let socket = accepted.recv().await.unwrap();
    assert_eq!(socket.recv_buffer_size().unwrap() as usize, SHARE_BYTES);
}

async fn start(limits: Limits) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(HttpServer::new(SinkServer::new(Drain)).limits(limits).serve(listener, std::future::pending()));
    address
}

/// Makes a call, and waits until its reply begins.
async fn call_without_reading(address: SocketAddr, header: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(2 << 10).unwrap();
    let mut socket = socket.connect(address).await.unwrap();
    let request = format!("POST /spill HTTP/1.1\r\nhost: localhost\r\n{header}content-length: 2\r\n\r\n{{}}");
    socket.write_all(request.as_bytes()).await.unwrap();
    soon(socket.peek(&mut [0])).await.unwrap();
    socket
}

async fn assert_reset(mut socket: TcpStream) {
    soon(socket.ready(Interest::ERROR)).await.unwrap();
    let read = socket.read_to_end(&mut Vec::new()).await;
    assert_eq!(read.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn a_connection_that_makes_room_leaves_no_unsent_bytes() {
    let address = start(Limits::default().connections(1)).await;
    let first = call_without_reading(address, "").await;
    let _second = call_without_reading(address, "").await;
    assert_reset(first).await;
}

#[tokio::test]
async fn a_last_reply_waits_for_its_reader_but_only_until_the_timeout() {
    let mut late = call_without_reading(start(Limits::default()).await, "connection: close\r\n").await;
    assert!(soon(late.read_to_end(&mut Vec::new())).await.unwrap() > REPLY_BYTES);

    let impatient = start(Limits::default().write_timeout(Duration::from_millis(10))).await;
    assert_reset(call_without_reading(impatient, "connection: close\r\n").await).await;
}

/// Makes a call, and lets the server end the connection for being idle, with a part of the reply unsent.
async fn idle_until_ended(address: SocketAddr) -> TcpStream {
    let socket = call_without_reading(address, "").await;
    skip(IDLE_TIMEOUT).await;
    socket
}

/// A paused clock moves to the next timer only once no task can run. So all that was due is done when this returns.
async fn skip(time: Duration) {
    tokio::time::pause();
    tokio::time::sleep(time + Duration::from_secs(1)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn the_reply_on_a_connection_that_has_ended_waits_but_only_until_the_timeout() {
    let address = start(Limits::default().header_timeout(IDLE_TIMEOUT).write_timeout(WRITE_TIMEOUT)).await;

    let mut late = idle_until_ended(address).await;
    assert!(soon(late.read_to_end(&mut Vec::new())).await.unwrap() > REPLY_BYTES);

    let deaf = idle_until_ended(address).await;
    skip(WRITE_TIMEOUT).await;
    assert_reset(deaf).await;
}

#[tokio::test]
async fn the_last_reply_of_a_server_that_stops_arrives_later() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, stopped) = oneshot::channel();
    let server = HttpServer::new(SinkServer::new(Drain));
    let serving = tokio::spawn(server.serve(listener, async { stopped.await.unwrap() }));
    let mut late = call_without_reading(address, "").await;
    stop.send(()).unwrap();
    soon(serving).await.unwrap().unwrap();
    assert!(soon(late.read_to_end(&mut Vec::new())).await.unwrap() > REPLY_BYTES);
}
