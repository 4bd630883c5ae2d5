//! Connections of one caller each, as other languages make them. They do as little as they can, because they share the
//! cores with the nodes.

use std::io::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use traitwire::http::Request;
use traitwire_testkit::load::Worker;

async fn connect(url: &str) -> TcpStream {
    let socket = TcpStream::connect(url.trim_start_matches("http://")).await.unwrap();
    socket.set_nodelay(true).unwrap();
    socket
}

/// Opens a stream, and reads it up to its first item.
pub(crate) async fn subscribe(url: &str, method: &str, arguments: &str) -> TcpStream {
    let mut socket = connect(url).await;
    let head = format!("POST /{method} HTTP/1.1\r\nhost: 127.0.0.1\r\naccept: text/event-stream\r\n");
    let request =
        format!("{head}content-type: application/json\r\ncontent-length: {}\r\n\r\n{arguments}", arguments.len());
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut reply = Vec::new();
    while !reply.windows(5).any(|bytes| bytes == b"data:") {
        assert!(socket.read_buf(&mut reply).await.unwrap() > 0, "the node has closed the connection");
        assert!(reply.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&reply));
    }
    socket
}

/// Makes the JSON of the next call.
pub(crate) type Arguments = Arc<dyn Fn() -> String + Send + Sync>;

/// Calls one method with JSON over HTTP/1.1.
pub(crate) struct JsonCaller {
    socket: BufReader<TcpStream>,
    buffer: Vec<u8>,
    method: &'static str,
    arguments: Arguments,
}

impl JsonCaller {
    pub(crate) async fn open(url: &str, method: &'static str, arguments: Arguments) -> Self {
        Self { socket: BufReader::new(connect(url).await), buffer: Vec::new(), method, arguments }
    }
}

impl Worker for JsonCaller {
    /// The call must succeed. Returns whether it has found its row.
    async fn call(&mut self) -> bool {
        let Self { socket, buffer, method, arguments } = self;
        let arguments = arguments();
        buffer.clear();
        write!(buffer, "POST /{method} HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/json\r\n").unwrap();
        write!(buffer, "content-length: {}\r\n\r\n{arguments}", arguments.len()).unwrap();
        socket.write_all(buffer).await.unwrap();

        buffer.clear();
        while !buffer.ends_with(b"\r\n\r\n") {
            assert!(socket.read_until(b'\n', buffer).await.unwrap() > 0, "the node has closed the connection");
        }
        let head = str::from_utf8(buffer).unwrap();
        let is_success = head.starts_with("HTTP/1.1 200");
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap().parse().unwrap();
        buffer.resize(length, 0);
        socket.read_exact(buffer).await.unwrap();
        assert!(is_success, "{}", String::from_utf8_lossy(buffer));
        // Only the benchmark's own service answers `null` for a missing row. The examples return errors.
        !method.starts_with("rows.") || buffer != b"null"
    }
}

/// gRPC. Concurrent calls may share it.
pub(crate) struct GrpcConnection(h2::client::SendRequest<Bytes>);

impl GrpcConnection {
    pub(crate) async fn open(url: &str) -> Self {
        let handshake =
            h2::client::Builder::new().initial_connection_window_size(5 << 20).handshake(connect(url).await);
        let (sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        Self(sender)
    }

    /// Sends a message in Protobuf to the method at `path`. The call must succeed.
    pub(crate) async fn call(&self, path: &str, message: &[u8]) {
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        // The first byte says that the message is not compressed.
        let frame = [&[0], &length[..], message].concat();
        let request = Request::post(format!("http://127.0.0.1{path}")).header("content-type", "application/grpc");
        let mut sender = self.0.clone().ready().await.unwrap();
        let (reply, mut stream) = sender.send_request(request.body(()).unwrap(), false).unwrap();
        stream.send_data(frame.into(), true).unwrap();
        let mut reply = reply.await.unwrap().into_body();
        while let Some(data) = reply.data().await {
            reply.flow_control().release_capacity(data.unwrap().len()).unwrap();
        }
        assert_eq!(reply.trailers().await.unwrap().expect("the call has succeeded")["grpc-status"], "0");
    }
}
