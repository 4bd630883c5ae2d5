//! JSON-RPC over a WebSocket: what clients written by others do not show, and what bad input gets.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::common::soon;
use crate::way::{Arrival, Way, WayServer, WayStub, over_websocket};
use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio_websockets::{ClientBuilder, CloseCode, Message, WebSocketStream};
use traitwire::http::{HeaderMap, HeaderValue, StatusCode};
use traitwire::stream::{self, RpcStream};
use traitwire::{
    CallContext, CallOptions, CoalesceLimits, Code, Executed, HttpServer, Limits, RpcClient, RpcError, RpcResult,
    Services,
};

#[traitwire::service]
trait Numbers: Send + Sync {
    #[rpc(read_only)]
    async fn twice(&self, number: u64) -> RpcResult<u64>;

    /// May change something.
    async fn change(&self) -> RpcResult<()>;

    /// Ends when it is polled for the second time.
    async fn hesitate(&self) -> RpcResult<()>;

    /// Ends after a signal.
    async fn wait(&self) -> RpcResult<Option<usize>>;

    /// The same, but not if its caller gives up.
    #[rpc(read_only)]
    async fn listen(&self) -> RpcResult<()>;

    /// Returns a text of this length.
    #[rpc(read_only)]
    async fn text(&self, length: usize) -> RpcResult<String>;

    /// Numbers from here on, until the server is asked for one that it does not have.
    #[rpc(read_only, resume(after = number))]
    async fn count(&self, #[rpc(default)] after: u64) -> RpcResult<RpcStream<Number>>;
}

#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
struct Number {
    number: u64,
}

#[derive(Default)]
struct Counter {
    go: Arc<Notify>,
    ended: Arc<Notify>,
    changes: Arc<AtomicUsize>,
}

#[traitwire::service]
impl Numbers for Counter {
    async fn twice(&self, number: u64) -> RpcResult<u64> {
        Ok(2 * number)
    }

    async fn change(&self) -> RpcResult<()> {
        self.changes.fetch_add(1, Ordering::SeqCst);
        self.ended.notify_one();
        Ok(())
    }

    async fn hesitate(&self) -> RpcResult<()> {
        traitwire::task::after_others().await;
        Ok(())
    }

    async fn wait(&self) -> RpcResult<Option<usize>> {
        self.go.notified().await;
        self.ended.notify_one();
        Ok(CallContext::current().and_then(|context| context.client_id()))
    }

    async fn listen(&self) -> RpcResult<()> {
        self.go.notified().await;
        Ok(())
    }

    async fn text(&self, length: usize) -> RpcResult<String> {
        Ok("x".repeat(length))
    }

    async fn count(&self, after: u64) -> RpcResult<RpcStream<Number>> {
        Ok(stream::generate(async move |items| {
            for number in after + 1..=3 {
                items.send(Number { number }).await?;
            }
            if after == 0 { std::future::pending().await } else { Err(RpcError::new(Code::DataLoss, "no more")) }
        }))
    }
}

struct Client {
    socket: WebSocketStream<TcpStream>,
    go: Arc<Notify>,
    ended: Arc<Notify>,
    changes: Arc<AtomicUsize>,
    stop: Arc<Notify>,
}

impl Client {
    async fn connect(limits: Limits) -> Self {
        let counter = Counter::default();
        let go = counter.go.clone();
        let stop = Arc::new(Notify::new());
        let ended = counter.ended.clone();
        let changes = counter.changes.clone();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stopped = stop.clone();
        let server = HttpServer::new(NumbersServer::new(counter)).limits(limits);
        tokio::spawn(server.serve(listener, async move { stopped.notified().await }));
        let uri = format!("ws://{address}").parse().unwrap();
        let builder = ClientBuilder::from_uri(uri).add_header("x-client-id".parse().unwrap(), "7".parse().unwrap());
        let (socket, _) = builder.unwrap().connect_on(TcpStream::connect(address).await.unwrap()).await.unwrap();
        Self { socket, go, ended, changes, stop }
    }

    async fn send(&mut self, message: Value) {
        soon(self.socket.send(Message::text(message.to_string()))).await.unwrap();
    }

    async fn receive(&mut self) -> Value {
        let message = soon(self.socket.next()).await.unwrap().unwrap();
        serde_json::from_str(message.as_text().unwrap_or_else(|| panic!("{message:?}"))).unwrap()
    }
}

fn call(id: u32, method: &str, params: Value) -> Value {
    json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params })
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_are_answered_when_they_end_and_batches_as_a_whole() {
    let mut client = Client::connect(Limits::default()).await;
    client.send(json!([call(1, "wait", json!([])), call(2, "twice", json!([2])), 7])).await;
    client.send(call(3, "twice", json!({ "number": 3 }))).await;
    client.send(json!({ "jsonrpc": "2.0", "method": "twice", "params": [1] })).await;
    client.send(json!([{ "jsonrpc": "2.0", "method": "twice", "params": [1] }])).await;
    assert_eq!(client.receive().await, json!({ "jsonrpc": "2.0", "id": 3, "result": 6 }));
    client.go.notify_one();
    let batch = client.receive().await;
    let find = |id: Value| batch.as_array().unwrap().iter().find(|reply| reply["id"] == id).unwrap().clone();
    assert_eq!((find(json!(1))["result"].clone(), find(json!(2))["result"].clone()), (json!(7), json!(4)));
    assert_eq!(find(json!(null))["error"]["code"], -32600);

    // A handler goes on without its caller.
    client.send(call(4, "wait", json!([]))).await;
    client.send(call(5, "twice", json!([5]))).await;
    assert_eq!(client.receive().await["result"], 10);
    drop(client.socket);
    client.go.notify_one();
}

/// Large replies take turns, and none of them waits for one that waits for it.
#[tokio::test(flavor = "multi_thread")]
async fn a_batch_with_large_replies_and_large_calls_share_a_connection() {
    let mut client = Client::connect(Limits::default()).await;
    client.send((0..40).map(|id| call(id, "text", json!([1 << 20]))).collect()).await;
    for id in 100..130 {
        client.send(call(id, "text", json!([300_000]))).await;
    }
    let mut batches = 0;
    for _ in 0..31 {
        batches += usize::from(client.receive().await.as_array().is_some_and(|batch| batch.len() == 40));
    }
    assert_eq!(batches, 1);
}

/// The sender of notifications does not wait for their end.
#[tokio::test(flavor = "multi_thread")]
async fn changes_of_a_batch_are_made_although_their_caller_leaves() {
    const COUNT: usize = 3_000;
    let mut client = Client::connect(Limits::default()).await;
    client.send(vec![json!({ "jsonrpc": "2.0", "method": "change" }); COUNT].into()).await;
    drop(client.socket);
    while client.changes.load(Ordering::SeqCst) < COUNT {
        soon(client.ended.notified()).await;
    }
}

/// A batch limits how many calls run at once. It must start the next ones even if all running calls end in one poll.
#[tokio::test]
async fn a_batch_goes_on_when_all_its_started_calls_end_at_once() {
    const HESITANT_CALLS: u32 = 140;
    let mut client = Client::connect(Limits::default()).await;
    // The quick calls in front move the place where a turn ends.
    for quick_calls in (0..128).step_by(16) {
        let count = quick_calls + HESITANT_CALLS;
        let method = |id| if id < quick_calls { "change" } else { "hesitate" };
        client.send((0..count).map(|id| call(id, method(id), json!([]))).collect()).await;
        assert_eq!(client.receive().await.as_array().unwrap().len(), count as usize);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_have_positions_and_an_end() {
    let mut client = Client::connect(Limits::default().streams(2)).await;
    client.send(call(1, "count", json!({}))).await;
    assert_eq!(client.receive().await["result"], 1);
    let item = |subscription: u32, number: u32| {
        let params = json!({ "subscription": subscription, "id": number.to_string(), "result": { "number": number } });
        json!({ "jsonrpc": "2.0", "method": "count", "params": params })
    };
    for number in 1..=3 {
        assert_eq!(client.receive().await, item(1, number));
    }
    client.send(call(2, "count", json!({ "after": 2 }))).await;
    assert_eq!(client.receive().await["result"], 2);
    assert_eq!(client.receive().await, item(2, 3));
    let end = client.receive().await;
    assert_eq!(
        (&end["params"]["subscription"], &end["params"]["error"]["data"]["code"]),
        (&json!(2), &json!("data_loss"))
    );

    for (id, params, was_open) in
        [(3, json!([1]), true), (4, json!({ "subscription": 1 }), false), (5, json!("x"), false)]
    {
        client.send(call(id, "rpc.cancel", params)).await;
        assert_eq!(client.receive().await, json!({ "jsonrpc": "2.0", "id": id, "result": was_open }));
    }
    // Their places are free again.
    for id in 6..8 {
        client.send(call(id, "count", json!({ "after": 0 }))).await;
    }
    let mut seen = 0;
    while seen < 8 {
        assert!(client.receive().await["error"].is_null());
        seen += 1;
    }
    client.send(call(8, "count", json!({}))).await;
    let refused = client.receive().await;
    assert!(refused["error"]["message"].as_str().unwrap().contains("2 streams"), "{refused}");
    client.send(json!([call(9, "count", json!({}))])).await;
    assert_eq!(client.receive().await[0]["error"]["code"], -32600);
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_messages_get_errors_and_the_connection_survives_where_it_can() {
    let mut client = Client::connect(Limits::default().body_bytes(1_000)).await;
    for (wrong, code) in [("{", -32700), ("[]", -32600), ("7", -32600), (r#"{"jsonrpc":"1","method":"x"}"#, -32600)] {
        soon(client.socket.send(Message::text(wrong))).await.unwrap();
        assert_eq!(client.receive().await["error"]["code"], code, "{wrong}");
    }
    soon(client.socket.send(Message::binary("x"))).await.unwrap();
    assert!(client.receive().await["error"]["message"].as_str().unwrap().contains("must be text"));
    client.send(call(1, "twice", json!([1]))).await;
    assert_eq!(client.receive().await["result"], 2);
    client.send(json!("x".repeat(1_001))).await;
    let end = soon(client.socket.next()).await;
    let is_too_big = |message: &Message| message.as_close().is_some_and(|(code, _)| code == CloseCode::MESSAGE_TOO_BIG);
    assert!(end.as_ref().is_none_or(|end| end.as_ref().map_or(true, is_too_big)), "{end:?}");
}

/// Messages of random pieces, some of which are calls.
#[tokio::test(flavor = "multi_thread")]
async fn whatever_is_sent_the_connection_answers_calls() {
    const PIECES: [&str; 14] = [
        "{",
        "}",
        "[",
        "]",
        ",",
        ":",
        "\"id\"",
        "\"jsonrpc\":\"2.0\"",
        "\"method\"",
        "\"rpc.cancel\"",
        "\"count\"",
        "1e999",
        "null",
        "\"params\":[\"\\ud800\"]",
    ];
    let mut client = Client::connect(Limits::default()).await;
    let mut random = fastrand::Rng::with_seed(7);
    for id in 1_000..1_200 {
        for _ in 0..20 {
            let text: String = (0..random.usize(..9)).filter_map(|_| random.choice(PIECES)).collect();
            soon(client.socket.send(Message::text(text))).await.unwrap();
        }
        client.send(call(id, "twice", json!([id]))).await;
        while client.receive().await["id"] != id {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_waits_for_calls_and_says_goodbye() {
    let mut client = Client::connect(Limits::default()).await;
    client.send(call(1, "count", json!({ "after": 0 }))).await;
    for _ in 0..4 {
        client.receive().await;
    }
    client.send(call(2, "wait", json!([]))).await;
    client.send(call(3, "twice", json!([1]))).await;
    assert_eq!(client.receive().await["id"], 3);
    client.stop.notify_one();
    client.go.notify_one();
    assert_eq!(client.receive().await["id"], 2);
    assert_eq!(client.receive().await["params"]["error"]["data"]["code"], "unavailable");
    let end = soon(client.socket.next()).await.unwrap().unwrap();
    assert_eq!(end.as_close().unwrap().0, CloseCode::GOING_AWAY);
}

/// A server with a client whose calls go over a WebSocket.
async fn connected(limits: Limits) -> (NumbersStub, Arc<Notify>, String, impl Future<Output = ()>) {
    let counter = Counter::default();
    let go = counter.go.clone();
    let stop = Arc::new(Notify::new());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let stopped = stop.clone();
    let services = Services::new().mount(NumbersServer::new(counter)).mount(WayServer::new(Arrival));
    let serving = HttpServer::new(services).limits(limits).serve(listener, async move { stopped.notified().await });
    let serving = tokio::spawn(serving);
    let stopping = async move {
        stop.notify_one();
        soon(serving).await.unwrap().unwrap();
    };
    (NumbersStub::new(over_websocket(&url).await), go, url, stopping)
}

#[tokio::test(flavor = "multi_thread")]
async fn many_calls_of_a_stub_share_a_connection_and_slow_ones_hold_up_nobody() {
    let (numbers, go, _, _) = connected(Limits::default()).await;
    let waiting = tokio::spawn({
        let numbers = numbers.clone();
        async move { numbers.wait().await }
    });
    let mut calls = tokio::task::JoinSet::new();
    for number in 0..2_000 {
        let numbers = numbers.clone();
        calls.spawn(async move { assert_eq!(numbers.twice(number).await.unwrap(), 2 * number) });
    }
    soon(calls.join_all()).await;
    go.notify_one();
    assert_eq!(soon(waiting).await.unwrap().unwrap(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_are_given_up_however_many_there_are() {
    let (numbers, go, _, _) = connected(Limits::default().batch_calls(8)).await;
    let mut waiting = tokio::task::JoinSet::new();
    for _ in 0..100 {
        let numbers = numbers.clone();
        waiting.spawn(async move { numbers.listen().await });
    }
    assert_eq!(soon(numbers.twice(1)).await, Ok(2));
    soon(waiting.shutdown()).await;
    assert_eq!(soon(numbers.twice(2)).await, Ok(4));
    // A handler that still waited would get this instead.
    go.notify_one();
    assert_eq!(soon(numbers.listen()).await, Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_do_not_suit_a_connection_go_over_http() {
    let (numbers, _, url, _) = connected(Limits::default()).await;
    let way = WayStub::new(numbers.client().clone());
    assert!(way.is_websocket().await.unwrap());
    let own_header = CallOptions::new().header("x-tenant".parse().unwrap(), HeaderValue::from_static("a"));
    assert!(!way.with(own_header).is_websocket().await.unwrap());
    let mut items = soon(numbers.count(0)).await.unwrap();
    assert_eq!(soon(items.next()).await.unwrap().unwrap().number, 1);

    // A proxy that knows no WebSockets.
    let backend = HttpServer::new(WayServer::new(Arrival)).into_service();
    let refuse = axum::routing::get(async || StatusCode::BAD_GATEWAY).post_service(backend.clone());
    let proxy = axum::Router::new().route("/", refuse).fallback_service(backend);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let behind = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, proxy).await });
    let client = RpcClient::builder(behind).websockets(1).build();
    for _ in 0..20 {
        assert!(!soon(WayStub::new(client.clone()).is_websocket()).await.unwrap());
    }
    drop(url);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_or_oversized_reply_costs_its_call_alone() {
    let (numbers, go, url, _) = connected(Limits::default()).await;
    let hurried = numbers.with(CallOptions::new().timeout(Duration::from_millis(20)));
    let error = soon(hurried.wait()).await.unwrap_err();
    assert_eq!((error.code(), error.executed()), (Code::DeadlineExceeded, Executed::Unknown));
    go.notify_one();
    assert_eq!(numbers.twice(4).await.unwrap(), 8);

    let limits = CoalesceLimits::default().max_reply_bytes(3);
    let small = NumbersStub::new(RpcClient::builder(url).websockets(1).coalesce(limits).build());
    for _ in 0..50 {
        assert_eq!(soon(small.twice(10)).await.unwrap(), 20);
        assert_eq!(soon(small.twice(5_000)).await.unwrap_err().code(), Code::ResourceExhausted);
    }
}

/// A connection has headers of its own, and the server accepts or refuses it by them.
#[tokio::test(flavor = "multi_thread")]
async fn headers_can_belong_to_a_connection() {
    let check = |headers: &HeaderMap| match headers.get("x-tenant") {
        Some(tenant) if tenant == "b" => Err(RpcError::unavailable("b is elsewhere").not_executed()),
        _ => Ok(()),
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let server = HttpServer::new(WayServer::new(Arrival)).check_requests(check);
    tokio::spawn(server.serve(listener, std::future::pending()));
    let client = RpcClient::builder(url).websockets(1).build();
    let way = |tenant| {
        let header = CallOptions::new().header("x-tenant".parse().unwrap(), HeaderValue::from_static(tenant));
        WayStub::new(client.with_own_connections(header))
    };
    let accepted = way("a");
    soon(async { while !accepted.is_websocket().await.unwrap() {} }).await;
    let refused = way("b");
    for _ in 0..20 {
        let error = soon(refused.is_websocket()).await.unwrap_err();
        assert_eq!((error.message(), error.executed()), ("b is elsewhere", Executed::No));
    }
    assert!(accepted.is_websocket().await.unwrap());
}

/// A client that calls while a server stops learns that the call was not executed.
#[tokio::test(flavor = "multi_thread")]
async fn no_call_is_in_doubt_when_a_server_stops() {
    let (numbers, _, _, stopping) = connected(Limits::default()).await;
    let mut callers = tokio::task::JoinSet::new();
    for _ in 0..16 {
        let numbers = numbers.clone();
        callers.spawn(async move {
            loop {
                if let Err(error) = numbers.change().await {
                    return (error.code(), error.executed());
                }
            }
        });
    }
    tokio::task::yield_now().await;
    stopping.await;
    for outcome in soon(callers.join_all()).await {
        assert_eq!(outcome, (Code::Unavailable, Executed::No));
    }
}

/// A caller that does not read holds up nothing but its own connection, and not the handlers that it has started.
#[tokio::test(flavor = "multi_thread")]
async fn handlers_go_on_while_their_caller_does_not_read() {
    let mut client = Client::connect(Limits::default()).await;
    client.send(call(1, "wait", json!([]))).await;
    // More than the sockets hold.
    client.send(call(2, "text", json!([32 << 20]))).await;
    soon(client.socket.get_ref().readable()).await.unwrap();
    client.go.notify_one();
    soon(client.ended.notified()).await;
    assert_eq!(client.receive().await["id"], 2);
    assert_eq!(client.receive().await["id"], 1);
}

/// Messages that are never complete are given up, whatever arrives between their parts.
#[tokio::test(flavor = "multi_thread")]
async fn a_message_must_arrive_in_time() {
    let limits = Limits::default().body_timeout(Duration::from_millis(300)).body_bytes_per_second(1 << 30);
    let mut client = Client::connect(limits).await;
    let raw = client.socket.get_mut();
    // The beginning of a text in parts, masked with zeros (RFC 6455, section 5.2).
    let part = [&[0x01, 0xff][..], &70_000_u64.to_be_bytes(), &[0; 4], &[b' '; 70_000]].concat();
    let ping = [0x89, 0x80, 0, 0, 0, 0];
    soon(raw.write_all(&part)).await.unwrap();
    let ended = async {
        while raw.write_all(&ping).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    soon(ended).await;
}

#[tokio::test]
async fn the_longest_timeout_means_never() {
    let mut client = Client::connect(Limits::default().body_timeout(Duration::MAX).write_timeout(Duration::MAX)).await;
    let large = call(1, "twice", json!([2])).to_string() + &" ".repeat(200_000);
    soon(client.socket.send(Message::text(large))).await.unwrap();
    assert_eq!(client.receive().await["result"], 4);
}

#[tokio::test]
async fn a_silent_caller_is_pinged_and_then_dropped() {
    let mut client = Client::connect(Limits::default()).await;
    client.send(call(1, "twice", json!([1]))).await;
    client.receive().await;
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(600)).await;
    tokio::time::resume();
    // Reading the socket itself answers no ping.
    let mut received = Vec::new();
    soon(client.socket.get_mut().read_to_end(&mut received)).await.unwrap();
    let ping = [0x89, 0];
    assert_eq!(received.chunks(2).take_while(|frame| *frame == ping).count(), 1, "{received:?}");
}

/// Otherwise clients could cut the connections on which a leader sends its entries.
#[tokio::test(flavor = "multi_thread")]
async fn unfinished_messages_of_clients_leave_room_for_peers() {
    // There is room for one unfinished message.
    let limits = Limits::default().body_bytes(100_000).total_body_bytes(0);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = HttpServer::new(NumbersServer::new(Counter::default())).limits(limits);
    tokio::spawn(server.reserve_for_peers(NumbersStub::TWICE.name).serve(listener, std::future::pending()));
    let builder = || ClientBuilder::from_uri(format!("ws://{address}").parse().unwrap());
    let (mut client, _) = builder().connect_on(TcpStream::connect(address).await.unwrap()).await.unwrap();
    let part = [&[0x01, 0xff][..], &90_000_u64.to_be_bytes(), &[0; 4], &[b' '; 90_000]].concat();
    soon(client.get_mut().write_all(&part)).await.unwrap();
    soon(client.send(Message::ping(""))).await.unwrap();
    assert!(soon(client.next()).await.unwrap().unwrap().is_pong());
    let peer = builder().add_header(traitwire::PEER.clone(), HeaderValue::from_static("1")).unwrap();
    for (caller, is_answered) in [(builder(), false), (peer, true)] {
        let (mut socket, _) = caller.connect_on(TcpStream::connect(address).await.unwrap()).await.unwrap();
        let large = call(1, NumbersStub::TWICE.name, json!({ "number": 2 })).to_string() + &" ".repeat(90_000);
        let is_sent = soon(socket.send(Message::text(large))).await.is_ok();
        assert_eq!(is_sent && matches!(soon(socket.next()).await, Some(Ok(reply)) if reply.is_text()), is_answered);
    }
}

/// Pings are answered, do not add up to a message, and a normal end is confirmed.
#[tokio::test(flavor = "multi_thread")]
async fn pings_are_answered_for_as_long_as_they_come() {
    let limits = Limits::default().body_timeout(Duration::from_millis(50)).body_bytes_per_second(1 << 30);
    let mut client = Client::connect(limits).await;
    // Together they are much larger than what may arrive of a message.
    for _ in 0..2_000 {
        soon(client.socket.send(Message::ping(vec![b'p'; 100]))).await.unwrap();
        assert!(soon(client.socket.next()).await.unwrap().unwrap().is_pong());
    }
    tokio::time::sleep(Duration::from_millis(100)).await;
    client.send(call(1, "twice", json!([1]))).await;
    assert_eq!(client.receive().await["result"], 2);
    soon(client.socket.send(Message::close(Some(CloseCode::NORMAL_CLOSURE), ""))).await.unwrap();
    let end = soon(client.socket.next()).await.unwrap().unwrap();
    assert_eq!(end.as_close().unwrap().0, CloseCode::NORMAL_CLOSURE);
}
