//! One call by each protocol, on a socket of its own, and without a client that would retry or read ahead.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::sync::LazyLock;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use regex::Regex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use crate::common::burst::BURST_PATIENCE;

/// How much is read of an answer. A refusal is shorter, and the rest of anything longer stays in the node.
const READ_BYTES: usize = 2 << 10;

/// The protocols that carry the JSON of a method.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Json {
    Post,
    Gzip,
    Rpc,
    Batch,
    WebSocket,
    Mcp,
    /// Inside `rsm.query` or `rsm.submit`, as a cluster client sends it.
    Wrapped,
}

/// The protocols that carry Protobuf.
#[derive(Clone, Copy, Debug)]
pub(super) enum Binary {
    Grpc,
    GrpcWeb,
    Connect,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Outcome {
    Done,
    /// An error that names a limit.
    Refused(String),
    Failed(String),
}

impl Outcome {
    /// Judges the beginning of an answer in any protocol.
    pub(super) fn of(answer: io::Result<String>) -> Self {
        static LIMIT: LazyLock<Regex> =
            LazyLock::new(|| Regex::new(r"[^:\n]*\d{3}( |%20)(bytes|streams|levels)[^\n]{0,90}").unwrap());
        static ERROR: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r#""code":|"isError":true|grpc-status"?: ?"?[1-9]|^HTTP/1.1 [^2]|^$"#).unwrap()
        });
        match answer {
            Ok(text) => match LIMIT.find(&text) {
                Some(refusal) => Self::Refused(refusal.as_str().to_owned()),
                None if ERROR.is_match(&text) => Self::Failed(text),
                None => Self::Done,
            },
            Err(error) => Self::Failed(error.to_string()),
        }
    }
}

/// A method and its arguments.
#[derive(Clone)]
pub(super) struct Message {
    pub(super) method: &'static str,
    pub(super) arguments: String,
    pub(super) is_command: bool,
}

impl Message {
    pub(super) fn query(method: &'static str, arguments: String) -> Self {
        Self { method, arguments, is_command: false }
    }

    pub(super) fn command(method: &'static str, arguments: String) -> Self {
        Self { method, arguments, is_command: true }
    }

    pub(super) fn request(&self) -> String {
        json_rpc(self.method, &self.arguments)
    }

    /// Sends the message, and leaves the answer to the caller.
    pub(super) async fn send(&self, node: SocketAddr, protocol: Json) -> io::Result<TcpStream> {
        let Self { method, arguments, is_command } = self;
        match protocol {
            Json::Post => post(node, method, "", arguments.as_bytes()).await,
            Json::Gzip => post(node, method, "content-encoding: gzip\r\n", &gzip(arguments.as_bytes())).await,
            Json::Rpc => post(node, "", "", self.request().as_bytes()).await,
            Json::Batch => post(node, "", "", format!("[{}]", self.request()).as_bytes()).await,
            Json::WebSocket => {
                let request = self.request();
                let mut socket = announce_frame(node, request.len()).await?;
                socket.write_all(request.as_bytes()).await?;
                Ok(socket)
            }
            Json::Mcp => {
                let params = format!(r#"{{"name":"{}","arguments":{arguments}}}"#, method.replace('.', "_"));
                post(node, "mcp", "", json_rpc("tools/call", &params).as_bytes()).await
            }
            Json::Wrapped => {
                let (outer, field) = if *is_command { ("rsm.submit", "command") } else { ("rsm.query", "question") };
                post(node, outer, "", format!(r#"{{"{field}":{{"{method}":{arguments}}}}}"#).as_bytes()).await
            }
        }
    }

    pub(super) async fn call(&self, node: SocketAddr, protocol: Json) -> Outcome {
        let answer = async {
            let mut socket = self.send(node, protocol).await?;
            // A WebSocket stays open after its reply, whose JSON ends with a brace.
            read_until(&mut socket, |text| protocol == Json::WebSocket && text.ends_with('}')).await
        };
        Outcome::of(answer.await)
    }
}

fn json_rpc(method: &str, params: &str) -> String {
    format!(r#"{{"jsonrpc":"2.0","id":1,"method":"{method}","params":{params}}}"#)
}

pub(super) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Calls the method at `path` with a binary message.
pub(super) async fn call_binary(node: SocketAddr, protocol: Binary, path: &str, message: &[u8]) -> Outcome {
    let enveloped = [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat();
    let sent = match protocol {
        Binary::Grpc => return Outcome::of(grpc(node, path, enveloped).await.map_err(io::Error::other)),
        Binary::GrpcWeb => post(node, path, "content-type: application/grpc-web+proto\r\n", &enveloped).await,
        Binary::Connect => post(node, path, "content-type: application/proto\r\n", message).await,
    };
    Outcome::of(async { read_all(&mut sent?).await }.await)
}

/// The headers and the trailers of the response.
async fn grpc(node: SocketAddr, path: &str, body: Vec<u8>) -> anyhow::Result<String> {
    let (mut client, connection) = h2::client::handshake(connect(node).await?).await?;
    tokio::spawn(connection);
    let request = traitwire::http::Request::post(format!("http://{node}/{path}"));
    let (response, mut stream) =
        client.send_request(request.header("content-type", "application/grpc").body(())?, false)?;
    stream.send_data(Bytes::from(body), true)?;
    let (head, mut body) = response.await?.into_parts();
    while body.data().await.transpose()?.is_some() {}
    Ok(format!("{:?} {:?}", head.headers, body.trailers().await?))
}

/// What has become of the connection of a burst.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Burst {
    Kept,
    Closed,
}

/// Types of frames in HTTP/2.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PING: u8 = 6;

/// The frames of a thousand requests for a page that does not exist.
pub(super) fn many_requests() -> Vec<u8> {
    // The whole request is three entries of the static table: `GET`, `http` and `/index.html`.
    let request = |stream: u32| [&[0, 0, 3, HEADERS, 5][..], &stream.to_be_bytes(), b"\x82\x86\x85"].concat();
    (1..).step_by(2).take(1_000).flat_map(request).collect()
}

/// The frames of a `POST` to that page, with one for each of the 3,000 bytes of its body.
pub(super) fn tiny_frames() -> Vec<u8> {
    let head = [&[0, 0, 3, HEADERS, 4, 0, 0, 0, 1][..], b"\x83\x86\x85"].concat();
    let byte = |flags: u8| [0, 0, 1, DATA, flags, 0, 0, 0, 1, b' '];
    [head, byte(0).repeat(2_999), byte(1).to_vec()].concat()
}

/// Opens a connection of HTTP/2, and sends these frames in one write.
pub(super) async fn send_burst(node: SocketAddr, frames: &[u8]) -> io::Result<(Burst, TcpStream)> {
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let mut socket = connect(node).await?;
    socket.write_all(&[preface, frames].concat()).await?;
    let answers_ping = async {
        // The node has read the burst by the time that it answers or refuses its first request.
        read_frames_until(&mut socket, |_, stream| stream != 0).await?;
        socket.write_all(&[&[0, 0, 8, PING][..], &[0; 13]].concat()).await?;
        read_frames_until(&mut socket, |kind, _| kind == PING).await
    };
    let burst = if answers_ping.await.is_ok() { Burst::Kept } else { Burst::Closed };
    Ok((burst, socket))
}

/// Reads frames of HTTP/2 until the type and the stream of one are wanted.
async fn read_frames_until(socket: &mut TcpStream, is_wanted: impl Fn(u8, u32) -> bool) -> io::Result<()> {
    loop {
        let mut head = [0; 9];
        socket.read_exact(&mut head).await?;
        let [_, high, low, kind, _, stream @ ..] = head;
        socket.read_exact(&mut vec![0; u16::from_be_bytes([high, low]).into()]).await?;
        if is_wanted(kind, u32::from_be_bytes(stream)) {
            return Ok(());
        }
    }
}

/// The system buffers little of what this socket does not read.
async fn connect(node: SocketAddr) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(16 << 10)?;
    socket.connect(node).await
}

/// Sends the head of a request whose body has `length` bytes. Each of `headers` ends with a line break.
pub(super) async fn announce_body(node: SocketAddr, path: &str, headers: &str, length: usize) -> io::Result<TcpStream> {
    let timeout_ms = BURST_PATIENCE.as_millis();
    let head = format!(
        "POST /{path} HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\nconnect-timeout-ms: {timeout_ms}\r\n\
         {headers}content-length: {length}\r\n\r\n"
    );
    let mut socket = connect(node).await?;
    socket.write_all(head.as_bytes()).await?;
    Ok(socket)
}

pub(super) async fn post(node: SocketAddr, path: &str, headers: &str, body: &[u8]) -> io::Result<TcpStream> {
    let mut socket = announce_body(node, path, headers, body.len()).await?;
    socket.write_all(body).await?;
    Ok(socket)
}

/// Opens a WebSocket, and sends the head of a text of `length` bytes. Its mask is zero, and so changes nothing.
pub(super) async fn announce_frame(node: SocketAddr, length: usize) -> io::Result<TcpStream> {
    announce_frame_with(node, "", length).await
}

/// What the WebSocket of a Rust client asks for.
pub(super) const STUB_HEADER: &str = "sec-websocket-protocol: traitwire.stub\r\n";

/// [`announce_frame`] with further `headers`.
pub(super) async fn announce_frame_with(node: SocketAddr, headers: &str, length: usize) -> io::Result<TcpStream> {
    let upgrade = format!(
        "GET / HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: upgrade\r\nupgrade: websocket\r\n{headers}\
         sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    let mut socket = connect(node).await?;
    socket.write_all(upgrade.as_bytes()).await?;
    read_until(&mut socket, |text| text.ends_with("\r\n\r\n")).await?;
    let length = match length {
        0..126 => vec![0x80 | length as u8],
        126..65_536 => [&[0xfe][..], &(length as u16).to_be_bytes()].concat(),
        _ => [&[0xff][..], &(length as u64).to_be_bytes()].concat(),
    };
    socket.write_all(&[&[0x81][..], &length, &[0; 4]].concat()).await?;
    Ok(socket)
}

/// Reads up to [`READ_BYTES`], or to the end of the connection.
pub(super) async fn read_all(socket: &mut TcpStream) -> io::Result<String> {
    read_until(socket, |_| false).await
}

/// The same, but only until the text so far `is_enough`.
pub(super) async fn read_until(socket: &mut TcpStream, is_enough: impl Fn(&str) -> bool) -> io::Result<String> {
    let mut bytes = Vec::with_capacity(READ_BYTES);
    loop {
        let count = (&mut *socket).take((READ_BYTES - bytes.len()) as u64).read_buf(&mut bytes).await?;
        let text = String::from_utf8_lossy(&bytes);
        if count == 0 || is_enough(&text) {
            return Ok(text.into_owned());
        }
    }
}
