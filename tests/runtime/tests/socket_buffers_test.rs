//! What the system holds of a caller's requests does not grow with what the caller sends.

use std::io;
use std::os::fd::AsFd;

use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;
use traitwire::{ConnectionInfo, HttpServer, Limits, Listener, RpcClient, RpcResult};

use crate::common::soon;

#[traitwire::service]
trait Sink: Send + Sync {
    async fn swallow(&self, text: String) -> RpcResult<()>;
}

struct Drain;

#[traitwire::service]
impl Sink for Drain {
    async fn swallow(&self, _: String) -> RpcResult<()> {
        Ok(())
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
