//! A server with every kind of method, and a caller that writes its own messages.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::{StreamExt, TryStreamExt};
use h2::client::{ResponseFuture, SendRequest};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use traitwire::http::{HeaderMap, Request};
use traitwire::{
    Bytes, CallContext, HttpServer, Limits, RpcError, RpcResult, RpcStream, Server, ServiceDescriptor, stream,
};

use crate::common::soon;

#[traitwire::service(grpc = "lab.v1")]
pub(super) trait Lab: Send + Sync {
    /// Also returns the header `x-note`, as a header and as a trailer.
    #[rpc(read_only, aliases = ["repeat"])]
    async fn echo(&self, text: String) -> RpcResult<String>;
    /// Counts its calls.
    async fn record(&self, node: Node) -> RpcResult<u64>;
    #[rpc(read_only)]
    async fn fill(&self, bytes: u32) -> RpcResult<String>;
    async fn divide(&self, dividend: i64, divisor: i64) -> Result<i64, DivisionError>;
    /// Fails after it has begun.
    async fn fail(&self, message: String) -> RpcResult<()>;
    /// Reports whether it has a deadline, and waits for a signal.
    async fn wait(&self) -> RpcResult<()>;
    /// Fails after the last number.
    #[rpc(read_only)]
    async fn count(&self, to: u64) -> RpcResult<RpcStream<u64>>;
    /// Reports each item, and how the stream ends.
    async fn sum(&self, numbers: RpcStream<u64>) -> RpcResult<u64>;
    /// Reads nothing until it gets a signal.
    async fn sum_later(&self, numbers: RpcStream<u64>) -> RpcResult<u64>;
    async fn double(&self, numbers: RpcStream<u64>) -> RpcResult<RpcStream<u64>>;
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct Node {
    children: Vec<Node>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(super) enum DivisionError {
    Remainder { remainder: i64 },
    Rpc(RpcError),
}

impl From<RpcError> for DivisionError {
    fn from(error: RpcError) -> Self {
        Self::Rpc(error)
    }
}

pub(super) struct Bench {
    records: Arc<AtomicU64>,
    seen: mpsc::UnboundedSender<String>,
    go: Arc<Notify>,
}

#[traitwire::service]
impl Lab for Bench {
    async fn echo(&self, text: String) -> RpcResult<String> {
        let context = CallContext::current().unwrap();
        if let Some(note) = context.headers.get("x-note") {
            context.add_reply_header("x-note".parse().unwrap(), note.clone());
            context.add_reply_trailer("x-last".parse().unwrap(), note.clone());
        }
        Ok(text)
    }

    async fn record(&self, _: Node) -> RpcResult<u64> {
        Ok(self.records.fetch_add(1, Ordering::SeqCst))
    }

    async fn fill(&self, bytes: u32) -> RpcResult<String> {
        Ok("x".repeat(bytes as usize))
    }

    async fn divide(&self, dividend: i64, divisor: i64) -> Result<i64, DivisionError> {
        match dividend % divisor {
            0 => Ok(dividend / divisor),
            remainder => Err(DivisionError::Remainder { remainder }),
        }
    }

    async fn fail(&self, message: String) -> RpcResult<()> {
        Err(RpcError::unavailable(message).maybe_executed())
    }

    async fn wait(&self) -> RpcResult<()> {
        self.seen.send(format!("deadline: {}", CallContext::current_deadline().is_some())).unwrap();
        self.go.notified().await;
        Ok(())
    }

    async fn count(&self, to: u64) -> RpcResult<RpcStream<u64>> {
        Ok(stream::iter(1..=to).chain(futures_util::stream::iter([Err(RpcError::internal("no more"))])).boxed())
    }

    async fn sum(&self, mut numbers: RpcStream<u64>) -> RpcResult<u64> {
        let mut sum = 0;
        loop {
            let next = numbers.try_next().await;
            // This fails if the test does not listen.
            let _ = self.seen.send(format!("{:?}", next.as_ref().map_err(RpcError::code)));
            let Some(number) = next? else { return Ok(sum) };
            sum += number;
        }
    }

    async fn sum_later(&self, numbers: RpcStream<u64>) -> RpcResult<u64> {
        self.go.notified().await;
        numbers.try_fold(0, async |sum, number| Ok(sum + number)).await
    }

    async fn double(&self, numbers: RpcStream<u64>) -> RpcResult<RpcStream<u64>> {
        Ok(numbers.map_ok(|number| 2 * number).boxed())
    }
}

pub(super) struct Running {
    pub(super) address: SocketAddr,
    pub(super) url: String,
    pub(super) records: Arc<AtomicU64>,
    pub(super) go: Arc<Notify>,
    pub(super) stop: Arc<Notify>,
    pub(super) serving: JoinHandle<std::io::Result<()>>,
    seen: mpsc::UnboundedReceiver<String>,
}

impl Running {
    pub(super) async fn start(limits: Limits) -> Self {
        Self::start_with(|server| server.limits(limits)).await
    }

    pub(super) async fn start_with(configure: impl FnOnce(HttpServer) -> HttpServer) -> Self {
        let (sender, seen) = mpsc::unbounded_channel();
        let bench = Bench { records: Arc::default(), seen: sender, go: Arc::default() };
        let records = bench.records.clone();
        let go = bench.go.clone();
        let stop = Arc::new(Notify::new());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = configure(HttpServer::new(LabServer::new(bench)));
        let serving = tokio::spawn(server.serve(listener, stop.clone().notified_owned()));
        Self { address, url: format!("http://{address}"), records, go, stop, serving, seen }
    }

    /// What a handler reports next.
    pub(super) async fn seen(&mut self) -> String {
        soon(self.seen.recv()).await.unwrap()
    }

    pub(super) async fn connect(&self) -> Raw {
        Raw::connect(self.address).await
    }
}

/// A connection of HTTP/2.
pub(super) struct Raw {
    url: String,
    sender: SendRequest<Bytes>,
    pub(super) connection: JoinHandle<Result<(), h2::Error>>,
}

/// A whole response. `fields` has its headers and its trailers.
pub(super) struct Answer {
    pub(super) fields: HeaderMap,
    pub(super) body: Vec<u8>,
}

impl Raw {
    pub(super) async fn connect(address: SocketAddr) -> Self {
        let socket = TcpStream::connect(address).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let mut settings = h2::client::Builder::new();
        let (sender, connection) = settings.initial_connection_window_size(16 << 20).handshake(socket).await.unwrap();
        Self { url: format!("http://{address}"), sender, connection: tokio::spawn(connection) }
    }

    /// Begins a gRPC call of a method of `Lab`, or at a path.
    pub(super) fn open(&mut self, method: &str, headers: &[(&str, &str)]) -> (ResponseFuture, h2::SendStream<Bytes>) {
        let service = if method.contains('/') { "" } else { "lab.v1.Lab/" };
        let request =
            Request::post(format!("{}/{service}{method}", self.url)).header("content-type", "application/grpc");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        self.sender.send_request(request.body(()).unwrap(), false).unwrap()
    }

    pub(super) fn send(&mut self, method: &str, headers: &[(&str, &str)], body: Vec<u8>) -> ResponseFuture {
        let (response, mut stream) = self.open(method, headers);
        stream.send_data(body.into(), true).unwrap();
        response
    }

    pub(super) async fn call(&mut self, method: &str, headers: &[(&str, &str)], body: Vec<u8>) -> Answer {
        Answer::read(self.send(method, headers, body)).await.unwrap()
    }
}

impl Answer {
    pub(super) async fn read(response: ResponseFuture) -> Result<Self, h2::Error> {
        let (head, mut rest) = soon(response).await?.into_parts();
        let mut answer = Self { fields: head.headers, body: Vec::new() };
        while let Some(chunk) = soon(rest.data()).await.transpose()? {
            rest.flow_control().release_capacity(chunk.len())?;
            answer.body.extend(chunk);
        }
        answer.fields.extend(rest.trailers().await?.unwrap_or_default());
        Ok(answer)
    }

    /// The number of the status, and its message.
    pub(super) fn status(&self) -> String {
        let text = |name| self.fields.get(name).map_or("", |value| value.to_str().unwrap());
        format!("{} {}", text("grpc-status"), text("grpc-message")).trim().to_owned()
    }
}

pub(super) fn envelope(flags: u8, message: &[u8]) -> Vec<u8> {
    [&[flags][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

/// A message whose field 1 has these bytes.
pub(super) fn delimited(bytes: &[u8]) -> Vec<u8> {
    let mut message = Vec::new();
    prost::encoding::bytes::encode(1, &bytes.to_vec(), &mut message);
    message
}

/// The envelope of a message whose field 1 is this number.
pub(super) fn number(number: u64) -> Vec<u8> {
    let mut message = Vec::new();
    prost::encoding::uint64::encode(1, &number, &mut message);
    envelope(0, &message)
}

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A frame of HTTP/2.
pub(super) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The frame that begins a gRPC call.
pub(super) fn head_frame(stream: u32, path: &str) -> Vec<u8> {
    let method_and_scheme = b"\x83\x86";
    let others = b"\x01\x09localhost\x0f\x10\x10application/grpc";
    frame(1, 4, stream, &[&method_and_scheme[..], &[4, path.len() as u8 + 1, b'/'], path.as_bytes(), others].concat())
}

/// Describes a service, and answers nothing.
pub(super) struct Described(pub(super) &'static ServiceDescriptor);

#[traitwire::async_trait]
impl Server for Described {
    async fn dispatch(&self, _: &str, _: String) -> String {
        RpcError::unimplemented("nothing").to_string()
    }

    fn services(&self) -> Vec<&'static ServiceDescriptor> {
        vec![self.0]
    }
}
