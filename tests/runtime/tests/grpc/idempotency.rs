//! What the runtime does for services that keep idempotency keys, and against the retries of gRPC clients.

use std::io::Read;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};
use traitwire::{
    Bytes, Call, CallContext, CallOptions, Code, Executed, HttpServer, IDEMPOTENCY_KEY, IDEMPOTENCY_LIFETIME,
    IDEMPOTENT_REPLAYED, Layer, Next, RpcClient, RpcError, RpcResult, Services,
};

use super::lab::{Answer, PREFACE, Raw, delimited, envelope, frame, head_frame, number};
use crate::common::soon;
use crate::way::{Arrival, WayServer, over_websocket};

#[traitwire::service(grpc = "till.v1")]
trait Till: Send + Sync {
    /// Returns whether its headers are shared, its key and the lifetime.
    async fn inspect(&self) -> RpcResult<String>;
    /// Sends its headers, reports that, and waits for a permit. Fails if the note is empty.
    async fn pay(&self, note: String) -> RpcResult<u64>;
}

struct Clerk {
    on_sent: Box<dyn Fn() + Send + Sync>,
    permits: Arc<Semaphore>,
    ended: mpsc::UnboundedSender<()>,
}

#[traitwire::service]
impl Till for Clerk {
    async fn inspect(&self) -> RpcResult<String> {
        let context = CallContext::current().unwrap();
        context.send_reply_headers().await;
        let text = |name| context.headers.get(name).map_or("-", |value| value.to_str().unwrap());
        Ok(format!("{} {} {}", context.shares_headers(), text(&IDEMPOTENCY_KEY), text(&IDEMPOTENCY_LIFETIME)))
    }

    async fn pay(&self, note: String) -> RpcResult<u64> {
        let context = CallContext::current().unwrap();
        context.allow_retries();
        context.add_reply_header("x-early".parse().unwrap(), 1.into());
        context.send_reply_headers().await;
        (self.on_sent)();
        self.permits.acquire().await.unwrap().forget();
        context.add_reply_header(IDEMPOTENT_REPLAYED.clone(), "true".parse().unwrap());
        // This fails if the test does not listen.
        let _ = self.ended.send(());
        if note.is_empty() { Err(RpcError::unavailable("no quorum").maybe_executed()) } else { Ok(7) }
    }
}

struct Yielding;

#[traitwire::async_trait]
impl Layer for Yielding {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        tokio::task::yield_now().await;
        next.run(call).await
    }
}

const PAY: &str = "till.v1.Till/Pay";

struct Shop {
    address: SocketAddr,
    permits: Arc<Semaphore>,
    ended: mpsc::UnboundedReceiver<()>,
}

impl Shop {
    async fn open(configure: fn(HttpServer) -> HttpServer) -> Self {
        Self::on(TcpListener::bind("127.0.0.1:0").await.unwrap(), configure, || {})
    }

    fn on(
        listener: TcpListener,
        configure: fn(HttpServer) -> HttpServer,
        on_sent: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let permits = Arc::new(Semaphore::new(0));
        let (sender, ended) = mpsc::unbounded_channel();
        let clerk = Clerk { on_sent: Box::new(on_sent), permits: permits.clone(), ended: sender };
        let server = HttpServer::new(Services::new().mount(TillServer::new(clerk)).mount(WayServer::new(Arrival)));
        let address = listener.local_addr().unwrap();
        tokio::spawn(configure(server).serve(listener, std::future::pending()));
        Self { address, permits, ended }
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

#[tokio::test]
async fn only_batches_and_websockets_share_headers() {
    let url = Shop::open(|server| server.layer(Yielding)).await.url();
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "inspect" });
    for (body, shares) in [(call.clone(), false), (json!([call]), false), (json!([call, call]), true)] {
        let response = reqwest::Client::new().post(&url).body(body.to_string()).send().await.unwrap();
        let reply: Value = serde_json::from_str(&response.text().await.unwrap()).unwrap();
        assert_eq!(reply.get(0).unwrap_or(&reply)["result"], format!("{shares} - -"), "{body}");
    }
    assert_eq!(TillStub::new(over_websocket(&url).await).inspect().await.unwrap(), "true - -");
    for till in [TillStub::connect(&url), TillStub::connect_grpc(&url)] {
        assert_eq!(till.inspect().await.unwrap(), "false - -");
    }
}

#[tokio::test]
async fn a_call_with_a_key_is_sent_alone() {
    let url = Shop::open(|server| server).await.url();
    let options = CallOptions::new().idempotency_key("a b").idempotency_lifetime(Duration::from_millis(1_001));
    let socket = over_websocket(&url).await;
    for client in [socket.with(options.clone()), socket.with_own_connections(options)] {
        let till = TillStub::new(client);
        for _ in 0..3 {
            assert_eq!(try_join_all((0..20).map(|_| till.inspect())).await.unwrap(), ["false a b 2"; 20]);
        }
    }
}

#[tokio::test]
async fn a_key_that_cannot_be_sent_fails_the_call() {
    let till = TillStub::new(RpcClient::in_process(TillServer::new(TillMock::new().on_inspect(|| Ok(String::new())))));
    for key in ["", "a\nb", " a"] {
        let invalid = till.with(CallOptions::new().idempotency_key(key)).with(CallOptions::new());
        let error = invalid.inspect().await.unwrap_err();
        assert_eq!((error.code(), error.executed()), (Code::InvalidArgument, Executed::No));
        assert!(error.message().starts_with("the idempotency key"), "{error}");
        invalid.with(CallOptions::new().idempotency_key("a")).inspect().await.unwrap();
    }
}

#[tokio::test]
async fn headers_leave_ahead_of_the_reply_and_later_ones_become_trailers() {
    for shop in [Shop::open(|server| server).await, Shop::open(|server| server.layer(Yielding)).await] {
        let mut raw = Raw::connect(shop.address).await;
        for (bytes, status) in [(1, "0"), (300_000, "0"), (0, "14")] {
            let response = soon(raw.send(PAY, &[], envelope(0, &delimited(&vec![b'x'; bytes])))).await.unwrap();
            assert_eq!(response.headers()["x-early"], "1");
            shop.permits.add_permits(1);
            let mut body = response.into_body();
            assert_eq!(soon(body.data()).await.transpose().unwrap(), (bytes > 0).then(|| number(7).into()));
            let trailers = soon(body.trailers()).await.unwrap().unwrap();
            assert_eq!([&trailers["grpc-status"], &trailers[&IDEMPOTENT_REPLAYED]], [status, "true"]);
            assert_eq!(trailers.contains_key("grpc-retry-pushback-ms"), bytes == 0);
        }
    }
}

#[tokio::test]
async fn after_its_headers_a_call_keeps_its_deadline_and_outlives_its_caller() {
    let mut shop = Shop::open(|server| server).await;
    let mut raw = Raw::connect(shop.address).await;
    drop(soon(raw.send(PAY, &[], envelope(0, b""))).await.unwrap());
    let late = raw.send(PAY, &[("grpc-timeout", "50m")], envelope(0, b""));
    assert!(Answer::read(late).await.unwrap().status().starts_with("4 "));
    shop.permits.add_permits(1);
    soon(shop.ended.recv()).await;
}

/// The handler blocks the only thread while it reads, so it finds nothing that was not written before.
#[tokio::test]
async fn headers_are_written_before_the_handler_goes_on_even_if_the_window_is_closed() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let request = [frame(4, 0, 0, &[0, 4, 0, 0, 0, 0]), head_frame(1, PAY), frame(0, 1, 1, &envelope(0, b""))];
    std::io::Write::write_all(&mut socket, &[PREFACE, &request.concat()[..]].concat()).unwrap();
    let read_until_headers = move || {
        let mut head = [0; 9];
        while head[3] != 1 {
            (&socket).read_exact(&mut head).unwrap();
            (&socket).read_exact(&mut vec![0; head[2].into()]).unwrap();
        }
    };
    let mut shop = Shop::on(listener, |server| server, read_until_headers);
    shop.permits.add_permits(1);
    soon(shop.ended.recv()).await;
}

#[tokio::test]
async fn an_error_of_a_call_with_a_key_can_be_retried() {
    let shop = Shop::open(|server| server).await;
    shop.permits.add_permits(1);
    let mut raw = Raw::connect(shop.address).await;
    let response = soon(raw.send(PAY, &[("idempotency-key", "a")], envelope(0, b""))).await.unwrap();
    assert!(response.body().is_end_stream());
    assert_eq!([&response.headers()["grpc-status"], &response.headers()[&IDEMPOTENT_REPLAYED]], ["14", "true"]);
    assert!(!response.headers().contains_key("grpc-retry-pushback-ms"));
}
