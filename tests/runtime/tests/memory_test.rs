//! What a call makes a server hold is charged to a budget: decoded arguments, open streams, and arriving messages.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use axum::body::{Body, HttpBody};
use axum::http::{Request, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tower_service::Service;
use traitwire::stream::{self, RpcStream, StreamExt};
use traitwire::{Bytes, Call, Code, Executed, HttpServer, Layer, Limits, Next, RpcClient, RpcResult};

use crate::common::soon;

#[traitwire::service]
trait Holder: Send + Sync {
    async fn take(&self, lists: Lists) -> RpcResult<()>;

    /// Keeps its argument, and sends one item.
    #[rpc(read_only)]
    async fn keep(&self, text: String) -> RpcResult<RpcStream<usize>>;

    /// Sends texts of this length without end.
    #[rpc(read_only)]
    async fn repeat(&self, length: usize, is_ahead: bool) -> RpcResult<RpcStream<String>>;

    #[rpc(read_only)]
    async fn text(&self, length: usize) -> RpcResult<String>;
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
struct Lists {
    numbers: Vec<u32>,
    texts: Vec<String>,
    wide: Vec<Wide>,
    #[expect(clippy::vec_box, reason = "the list sees only the size of the pointer")]
    boxed: Vec<Box<Wide>>,
    maps: Vec<BTreeMap<String, Wide>>,
    events: Vec<Event>,
    event: Option<Event>,
    any: Vec<Value>,
}

type TenTexts = (String, String, String, String, String, String, String, String, String, String);

/// It takes 256 bytes.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
struct Wide {
    #[serde(skip_serializing_if = "Option::is_none")]
    texts: Option<TenTexts>,
    #[serde(skip_serializing_if = "Option::is_none")]
    number: Option<u64>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind")]
enum Event {
    Small { number: u8 },
    Large { wide: Vec<Wide> },
}

struct Hands;

#[traitwire::service]
impl Holder for Hands {
    async fn take(&self, _: Lists) -> RpcResult<()> {
        Ok(())
    }

    async fn keep(&self, text: String) -> RpcResult<RpcStream<usize>> {
        Ok(stream::generate(async move |items| {
            items.send(text.len()).await?;
            std::future::pending().await
        }))
    }

    async fn repeat(&self, length: usize, is_ahead: bool) -> RpcResult<RpcStream<String>> {
        Ok(stream::generate(async move |items| {
            loop {
                let text = "x".repeat(length);
                if is_ahead { items.send(text).await? } else { items.hand_over(text).await? }
            }
        }))
    }

    async fn text(&self, length: usize) -> RpcResult<String> {
        Ok("x".repeat(length))
    }
}

async fn start(limits: Limits) -> (SocketAddr, RpcClient) {
    serve(HttpServer::new(HolderServer::new(Hands)).limits(limits)).await
}

async fn serve(server: HttpServer) -> (SocketAddr, RpcClient) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(server.serve(listener, std::future::pending()));
    (address, RpcClient::new(format!("http://{address}"), 1))
}

#[tokio::test]
async fn arguments_are_refused_near_the_memory_that_they_take() {
    const LIMIT: usize = 200_000;
    let (_, client) = start(Limits::default().decoded_bytes(LIMIT)).await;
    let in_process = RpcClient::in_process(HolderServer::new(Hands));
    let wide = size_of::<Wide>();
    // An element, the memory that it takes at least, and how many times too high its charge may be.
    for (field, element, bytes, excess) in [
        ("numbers", json!(7), 4, 3),
        ("texts", json!("a"), 40, 3),
        ("wide", json!({}), wide, 4),
        ("boxed", json!({}), wide, 3),
        ("maps", json!({ "a": {} }), 11 * wide, 3),
        ("events", json!({ "kind": "Small", "number": 1 }), size_of::<Event>(), 40),
        ("event", json!({}), wide, 6),
        ("any", json!([[0]]), 8 * size_of::<Value>(), 3),
    ] {
        let arguments = |count| match json!(vec![&element; count]) {
            list if field == "event" => json!({ field: { "kind": "Large", "wide": list } }),
            list => json!({ field: list }),
        };
        let fitting = soon(client.try_call::<_, ()>("take", &arguments(LIMIT / bytes / excess))).await;
        assert_eq!(fitting, Ok(()), "{field}");
        let too_many = arguments(LIMIT * 3 / 2 / bytes);
        let error = soon(client.try_call::<_, ()>("take", &too_many)).await.expect_err(field);
        assert_eq!((error.code(), error.executed()), (Code::InvalidArgument, Executed::No), "{field}");
        assert!(error.message().contains("200000 bytes of memory"), "{field}: {error}");
        assert_eq!(in_process.try_call::<_, ()>("take", &too_many).await, Ok(()), "only a server has limits");
    }
}

#[tokio::test]
async fn buffered_values_are_refused_once_their_depths_add_up_too_far() {
    let (_, client) = start(Limits::default()).await;
    let deep = (0..100).fold(json!(0), |inner, _| json!([inner]));
    // Each event is freed before the next, so none of this meets the limit of memory. One has 4,371 deep levels.
    let event = json!({ "kind": "Small", "number": 1, "more": deep });
    let take = async |count| soon(client.try_call::<_, ()>("take", &json!({ "events": vec![&event; count] }))).await;
    assert_eq!(take(450).await, Ok(()));
    let error = take(470).await.unwrap_err();
    assert_eq!((error.code(), error.executed()), (Code::InvalidArgument, Executed::No));
    assert!(error.message().contains("more than 2000000 levels"), "{error}");
}

#[tokio::test]
async fn a_stream_is_charged_for_its_arguments_and_for_an_item_that_it_makes_ahead() {
    // Large streams may keep 750,000 bytes, and each keeps its arguments twice.
    let (_, client) = start(Limits::default().total_stream_bytes(1_000_000)).await;
    let holder = HolderStub::new(client);
    let text = "x".repeat(350_000);
    let first = soon(holder.keep(text.clone())).await.unwrap();
    let refusal = soon(holder.keep(text.clone())).await.err().unwrap();
    assert!(refusal.code() == Code::ResourceExhausted && refusal.message().contains("1000000 bytes"), "{refusal}");
    assert!(soon(holder.keep("x".repeat(10_000))).await.is_ok(), "the last quarter is for small streams");

    let first_item = async |is_ahead| soon(soon(holder.repeat(100_000, is_ahead)).await?.next()).await.unwrap();
    assert_eq!(first_item(true).await.unwrap_err().code(), Code::ResourceExhausted);
    assert_eq!(first_item(false).await.unwrap().len(), 100_000);

    drop(first);
    // The server frees the room once it has noticed that the caller has gone.
    soon(async { while holder.keep(text.clone()).await.is_err() {} }).await;
}

struct PassOn;

#[traitwire::async_trait]
impl Layer for PassOn {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        next.run(call).await
    }
}

#[tokio::test]
async fn an_open_stream_behind_a_layer_leaves_the_room_for_bodies_to_others() {
    let limits = Limits::default().body_bytes(100_000).total_body_bytes(200_000);
    let (_, client) = serve(HttpServer::new(HolderServer::new(Hands)).limits(limits).layer(PassOn)).await;
    let holder = HolderStub::new(client);
    let mut open = Vec::new();
    for _ in 0..5 {
        open.push(soon(holder.keep("x".repeat(70_000))).await.unwrap());
    }
}

#[tokio::test]
async fn a_message_in_fragments_is_closed_as_too_big() {
    let (address, _) = start(Limits::default().body_bytes(200)).await;
    let mut socket = TcpStream::connect(address).await.unwrap();
    let upgrade = "GET / HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
                   sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    socket.write_all(upgrade.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        answer.push(soon(socket.read_u8()).await.unwrap());
    }
    // A text and its continuation, with 101 bytes and a mask of zero each.
    for first_byte in [0x01, 0x80] {
        socket.write_all(&[&[first_byte, 0x80 | 101, 0, 0, 0, 0][..], &[b' '; 101]].concat()).await.unwrap();
    }
    let mut head = [0; 4];
    soon(socket.read_exact(&mut head)).await.unwrap();
    assert_eq!((head[0], u16::from_be_bytes([head[2], head[3]])), (0x88, 1009));
    let mut reason = vec![0; usize::from(head[1]) - 2];
    soon(socket.read_exact(&mut reason)).await.unwrap();
    assert!(String::from_utf8(reason).unwrap().contains("200 bytes"));
}

#[tokio::test]
async fn a_long_batch_is_refused_as_a_whole_while_errors_pile_up_unread() {
    let (address, _) = start(Limits::default().unread_reply_bytes(100_000)).await;
    let call = json!({ "jsonrpc": "2.0", "id": "i".repeat(1_000), "method": "text", "params": { "length": 2_000 } });
    let batch = json!(vec![call; 500]).to_string();
    let head = format!("POST / HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: {}\r\n\r\n", batch.len());
    let mut unread = Vec::new();
    for _ in 0..20 {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4 << 10).unwrap();
        let mut socket = socket.connect(address).await.unwrap();
        soon(socket.write_all([head.as_str(), &batch].concat().as_bytes())).await.unwrap();
        let mut beginning = [0; 300];
        soon(socket.read_exact(&mut beginning)).await.unwrap();
        if String::from_utf8_lossy(&beginning).contains(r#""id":null"#) {
            return;
        }
        unread.push(socket);
    }
    panic!("the server holds the errors of {} batches", unread.len());
}

#[tokio::test]
async fn a_long_reply_or_item_is_refused_but_not_several_shorter_ones() {
    let (_, client) = start(Limits::default().single_reply_bytes(10_000)).await;
    let holder = HolderStub::new(client);
    let texts = futures_util::future::join_all([9_000, 11_000, 9_000].map(|length| holder.text(length))).await;
    assert!(texts[0].is_ok() && texts[2].is_ok());
    let item = holder.repeat(11_000, false).await.unwrap().next().await.unwrap();
    for refused in [&texts[1], &item] {
        let error = refused.as_ref().unwrap_err();
        assert_eq!(error.code(), Code::ResourceExhausted);
        assert!(error.message().contains("10000 bytes"), "{error}");
    }
}

#[tokio::test]
async fn a_response_that_does_not_wait_for_the_body_says_that_the_connection_closes() {
    let (address, _) = start(Limits::default()).await;
    for line in ["PUT /take", "POST /%ff"] {
        let mut socket = TcpStream::connect(address).await.unwrap();
        let head = format!("{line} HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2\r\n\r\n");
        socket.write_all(head.as_bytes()).await.unwrap();
        let mut response = String::new();
        soon(socket.read_to_string(&mut response)).await.unwrap();
        assert!(response.contains("connection: close"), "{line}: {response}");
    }
}

#[tokio::test]
async fn pages_are_refused_while_their_copies_are_unread() {
    let server = HttpServer::new(HolderServer::new(Hands)).json_endpoint("report", || "r".repeat(60_000));
    let mut service = server.metrics(|_| {}).into_service();
    for path in ["/report", "/metrics"] {
        let mut get = async || service.call(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
        let mut unread = Vec::new();
        let refusal = loop {
            let response = get().await;
            if response.status() != StatusCode::OK {
                break response;
            }
            unread.push(response);
            let bytes: u64 = unread.iter().map(|page| page.body().size_hint().lower()).sum();
            assert!(bytes <= 4 << 20, "{path}");
        };
        assert_eq!(refusal.status(), StatusCode::TOO_MANY_REQUESTS, "{path}");
        unread.truncate(1);
        assert_eq!(get().await.status(), StatusCode::OK, "{path}");
    }
}

#[tokio::test]
async fn long_heads_are_refused_while_others_keep_their_room() {
    let long = "c".repeat(10_000);
    fill_room_for_heads("", &long).await;
    fill_room_for_heads(&long, "").await;
}

async fn fill_room_for_heads(query: &str, cookie: &str) {
    let (address, client) = start(Limits::default().connection_bytes(40_000)).await;
    let head = format!(
        "POST /take?{query} HTTP/1.1\r\nhost: localhost\r\ncookie: {cookie}\r\n\
         expect: 100-continue\r\ncontent-length: 2\r\n\r\n"
    );
    let begin = async || {
        let mut socket = TcpStream::connect(address).await.unwrap();
        socket.write_all(head.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        soon(socket.read_exact(&mut status)).await.unwrap();
        (socket, String::from_utf8_lossy(&status).into_owned())
    };
    let rest = async |mut socket: TcpStream| {
        let mut text = String::new();
        soon(socket.read_to_string(&mut text)).await.unwrap();
        text
    };

    let (mut admitted, status) = begin().await;
    assert_eq!(status, "HTTP/1.1 100");
    let (refused, status) = begin().await;
    assert_eq!(status, "HTTP/1.1 429");
    assert!(rest(refused).await.contains("40000 bytes"));
    let long_body = json!({ "texts": ["t".repeat(100_000)] });
    assert_eq!(client.try_call::<_, ()>("take", &long_body).await, Ok(()), "a body needs no room for its buffer");

    admitted.write_all(b"{}").await.unwrap();
    assert!(rest(admitted).await.contains("HTTP/1.1 200"), "it closes, and so returns its room");
    assert_eq!(begin().await.1, "HTTP/1.1 100");
}
