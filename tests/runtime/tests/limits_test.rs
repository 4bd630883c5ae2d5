//! Whatever callers send, they cannot make a server work, hold memory or refuse others beyond its limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::common::soon;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, oneshot};
use traitwire::http::Request;
use traitwire::stream::{ItemSender, StreamExt};
use traitwire::{HttpServer, Limits, Network, PEER, RpcClient, RpcResult, RpcStream, Services};

/// Replies of any size.
#[traitwire::service]
trait Blobs: Send + Sync {
    /// Returns this many letters.
    #[rpc(read_only)]
    async fn blob(&self, wanted: Wanted) -> RpcResult<String>;

    /// Does the same, and counts the calls.
    async fn change(&self, wanted: Wanted) -> RpcResult<String>;

    /// Does the same after a signal.
    #[rpc(read_only)]
    async fn late(&self, wanted: Wanted) -> RpcResult<String>;

    /// Does the same after [`SLOW`].
    #[rpc(read_only)]
    async fn slow(&self, wanted: Wanted) -> RpcResult<String>;

    /// Returns the number of the thing.
    #[rpc(read_only)]
    async fn kind(&self, thing: Thing) -> RpcResult<u32>;

    /// How many letters came.
    async fn store(&self, text: Text) -> RpcResult<usize>;

    /// The same, also when the server is busy.
    #[rpc(urgent)]
    async fn renew(&self, text: Text) -> RpcResult<usize>;
}

const SLOW: Duration = Duration::from_millis(20);

/// How many letters the reply must have.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Wanted {
    letters: usize,
}

/// Letters.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Text {
    letters: String,
}

/// A message whose names appear in errors.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Thing {
    kind: Kind,
    number: u32,
}

#[derive(Serialize, Deserialize, JsonSchema)]
enum Kind {
    First,
    Second,
}

/// Streams of large items.
#[traitwire::service]
trait Feeds: Send + Sync {
    /// One item at once, and then one after a signal.
    async fn feed(&self, wanted: Wanted) -> RpcResult<RpcStream<String>>;
}

#[traitwire::async_trait]
impl Feeds for Arc<Notify> {
    async fn feed(&self, wanted: Wanted) -> RpcResult<RpcStream<String>> {
        let go = self.clone();
        Ok(traitwire::stream::generate(async move |items: ItemSender<String>| {
            items.send("x".repeat(wanted.letters)).await?;
            go.notified().await;
            items.send("x".repeat(wanted.letters)).await
        }))
    }
}

/// A method that is reserved for peers.
#[traitwire::service(prefix = "peer")]
trait Peer: Send + Sync {
    /// How many letters came.
    async fn tell(&self, text: Text) -> RpcResult<usize>;
}

#[derive(Default)]
struct Held {
    started: AtomicUsize,
    changed: AtomicUsize,
    go: Notify,
    began: Notify,
}

#[traitwire::async_trait]
impl Blobs for Held {
    async fn blob(&self, wanted: Wanted) -> RpcResult<String> {
        self.started.fetch_add(1, Ordering::SeqCst);
        Ok("x".repeat(wanted.letters))
    }

    async fn change(&self, wanted: Wanted) -> RpcResult<String> {
        self.changed.fetch_add(1, Ordering::SeqCst);
        Ok("x".repeat(wanted.letters))
    }

    async fn late(&self, wanted: Wanted) -> RpcResult<String> {
        let go = self.go.notified();
        self.started.fetch_add(1, Ordering::SeqCst);
        self.began.notify_one();
        go.await;
        Ok("x".repeat(wanted.letters))
    }

    async fn slow(&self, wanted: Wanted) -> RpcResult<String> {
        tokio::time::sleep(SLOW).await;
        Ok("x".repeat(wanted.letters))
    }

    async fn kind(&self, thing: Thing) -> RpcResult<u32> {
        Ok(thing.number)
    }

    async fn store(&self, text: Text) -> RpcResult<usize> {
        Ok(text.letters.len())
    }

    async fn renew(&self, text: Text) -> RpcResult<usize> {
        Ok(text.letters.len())
    }
}

#[traitwire::async_trait]
impl Peer for Held {
    async fn tell(&self, text: Text) -> RpcResult<usize> {
        Ok(text.letters.len())
    }
}

struct Running {
    address: String,
    held: Arc<Held>,
    stop: Option<oneshot::Sender<()>>,
    task: tokio::task::JoinHandle<std::io::Result<()>>,
}

async fn start(limits: Limits) -> Running {
    start_with(|server| server.limits(limits).reserve_for_peers("peer.")).await
}

async fn start_with(configure: impl FnOnce(HttpServer) -> HttpServer) -> Running {
    let held = Arc::new(Held::default());
    let services = Services::new().mount(BlobsServer::from_arc(held.clone())).mount(PeerServer::from_arc(held.clone()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (stop, stopped) = oneshot::channel::<()>();
    let server = configure(HttpServer::new(services));
    let task = tokio::spawn(server.serve(listener, async move {
        let _ = stopped.await;
    }));
    Running { address, held, stop: Some(stop), task }
}

impl Running {
    /// Waits until `count` calls have begun.
    async fn all_began(&self, count: usize) {
        let all = async {
            while self.held.started.load(Ordering::SeqCst) < count {
                self.held.began.notified().await;
            }
        };
        soon(all).await;
    }
}

fn head(path: &str, length: usize) -> String {
    format!("POST /{path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {length}\r\n\r\n")
}

/// Sends a complete request.
async fn send(address: &str, path: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(format!("{}{body}", head(path, body.len())).as_bytes()).await.unwrap();
    stream
}

/// Reads a response, chunked or not, from a connection that stays open.
async fn receive(stream: &mut TcpStream) -> (u16, Value) {
    let mut bytes = Vec::new();
    let end = loop {
        assert_ne!(soon(stream.read_buf(&mut bytes)).await.unwrap(), 0, "the response ends early");
        if let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") {
            break end + 4;
        }
    };
    let head = String::from_utf8(bytes[..end].to_vec()).unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = bytes.split_off(end);
    if let Some(length) = length {
        let length: usize = length.parse().unwrap();
        while body.len() < length {
            assert_ne!(soon(stream.read_buf(&mut body)).await.unwrap(), 0, "the response ends early");
        }
        return (status, serde_json::from_slice(&body).unwrap_or(Value::Null));
    }
    while !body.ends_with(b"0\r\n\r\n") {
        assert_ne!(soon(stream.read_buf(&mut body)).await.unwrap(), 0, "the response ends early");
    }
    let mut whole = Vec::new();
    let mut rest = &body[..];
    while let Some(line) = rest.windows(2).position(|window| window == b"\r\n") {
        let size = usize::from_str_radix(std::str::from_utf8(&rest[..line]).unwrap(), 16).unwrap();
        whole.extend_from_slice(&rest[line + 2..line + 2 + size]);
        rest = &rest[line + 2 + size + 2..];
        if size == 0 {
            break;
        }
    }
    (status, serde_json::from_slice(&whole).unwrap())
}

async fn post(address: &str, path: &str, body: &str) -> (u16, Value) {
    receive(&mut send(address, path, body).await).await
}

fn call(method: &str, params: Value, id: usize) -> Value {
    json!({ "jsonrpc": "2.0", "method": method, "params": params, "id": id })
}

fn batch(count: usize, method: &str, letters: usize) -> String {
    Value::from_iter((0..count).map(|id| call(method, json!({ "letters": letters }), id))).to_string()
}

/// Counts the results. All other replies must be errors of a limit, which promise that the call was not executed if
/// `unexecuted`.
fn results(replies: &Value, unexecuted: bool) -> usize {
    let replies = replies.as_array().unwrap();
    for reply in replies.iter().filter(|reply| reply.get("error").is_some()) {
        assert_eq!(reply["error"]["data"]["code"], "resource_exhausted", "{reply}");
        if unexecuted {
            assert_eq!(reply["error"]["data"]["details"][0]["executed"], "no", "{reply}");
        }
    }
    replies.iter().filter(|reply| reply.get("result").is_some()).count()
}

/// Names, ids and values of any length cost little time and cause short errors.
#[tokio::test(flavor = "multi_thread")]
async fn errors_quote_only_short_excerpts() {
    let server = start(Limits::default()).await;
    let long = "ä\u{1b}blob".repeat(200_000);
    let plain = "blobb".repeat(400_000);
    let began = Instant::now();
    for text in [long, plain] {
        let single = |method: &str, params: Value, id: Value| {
            json!({ "jsonrpc": "2.0", "method": method, "params": params, "id": id }).to_string()
        };
        let mut named = json!({ "kind": "First", "number": 1 });
        named[&text] = json!(1);
        for (path, body) in [
            ("", single(&text, json!({}), json!(1))),
            ("", single("blob", json!({ "letters": text }), json!(1))),
            ("", single("blob", json!({ "letters": 1 }), json!(text))),
            ("", json!({ "jsonrpc": text, "method": "blob", "id": 1 }).to_string()),
            ("", json!({ "jsonrpc": "2.0", "method": "blob", "timeout_ms": text, "id": 1 }).to_string()),
            ("", format!("[{text}]")),
            ("blob", json!({ "letters": text }).to_string()),
            ("blob", text.clone()),
            ("kind", json!({ "kind": text, "number": 1 }).to_string()),
            ("kind", json!({ "kind": { &text: 1 }, "number": 1 }).to_string()),
            ("kind", json!({ "kind": "First", "number": text }).to_string()),
            ("kind", named.to_string()),
        ] {
            let (_, error) = post(&server.address, path, &body).await;
            let error = error.to_string();
            let start: String = body.chars().take(40).collect();
            assert!(error.contains("code") && error.len() < 4_000, "{path} {start}: {} bytes", error.len());
        }
    }
    // If the text were compared with each name in full, or again for each character, this would take minutes.
    assert!(began.elapsed() < Duration::from_secs(30), "{:?}", began.elapsed());
}

/// An id may have up to 1 KiB. A longer one gets an error that names the limit.
#[tokio::test(flavor = "multi_thread")]
async fn ids_are_limited() {
    let server = start(Limits::default()).await;
    let asked = |id: &str| format!(r#"{{"jsonrpc":"2.0","method":"blob","params":{{"letters":1}},"id":{id}}}"#);
    for long in [format!("\"{}\"", "i".repeat(1_023)), "1".repeat(1_025), format!("-{}", "1".repeat(1_024))] {
        let (_, reply) = post(&server.address, "", &asked(&long)).await;
        assert_eq!((&reply["id"], &reply["error"]["code"]), (&Value::Null, &json!(-32600)), "{long}");
        let (_, replies) = post(&server.address, "", &format!("[{}]", asked(&long))).await;
        assert_eq!(replies[0]["error"]["code"], -32600);
    }
    let longest = "i".repeat(1_022);
    let (_, reply) = post(&server.address, "", &asked(&format!("\"{longest}\""))).await;
    assert_eq!((&reply["id"], &reply["result"]), (&json!(longest), &json!("x")));
}

/// Once a batch has reached the limit, it starts no more calls and refuses each of them.
#[tokio::test(flavor = "multi_thread")]
async fn the_replies_of_a_batch_are_limited() {
    let server = start(Limits::default().reply_bytes(1 << 20)).await;
    let (_, replies) = post(&server.address, "", &batch(200, "change", 100_000)).await;
    assert_eq!(replies.as_array().unwrap().len(), 200);
    assert_eq!(results(&replies, false), 10, "ten replies fit into the limit");
    let changed = server.held.changed.load(Ordering::SeqCst);
    assert!(changed <= 11, "{changed} calls were started");
    let refused =
        replies.as_array().unwrap().iter().filter(|reply| reply["error"]["data"]["details"][0]["executed"] == "no");
    assert_eq!(
        refused.count(),
        200 - changed,
        "exactly the calls that were not started say that they were not executed"
    );
    // Documents and typed errors count like other replies.
    let discover = Value::from_iter((0..4_000).map(|id| call("rpc.discover", json!({}), id))).to_string();
    let (_, replies) = post(&server.address, "", &discover).await;
    assert!(results(&replies, false) < 4_000 && replies.to_string().len() < 8 << 20);
    // The limit also applies to the reply to a single call.
    let (status, error) = post(&server.address, "change", "{\"letters\":2000000}").await;
    assert_eq!((status, &error["code"]), (429, &json!("resource_exhausted")));
    assert_eq!(error["details"][0]["executed"], "unknown", "it has run");
    let (status, error) = post(&server.address, "blob", "{\"letters\":2000000}").await;
    assert_eq!(
        (status, error.get("details")),
        (429, None),
        "the error of a read-only call says nothing about execution"
    );
}

/// Read-only calls that are under way are given up when there is no room for their replies.
#[tokio::test(flavor = "multi_thread")]
async fn running_reads_are_given_up_when_there_is_no_room() {
    let server = start(Limits::default().reply_bytes(1 << 20)).await;
    let mut stream = send(&server.address, "", &batch(100, "late", 600_000)).await;
    server.all_began(100).await;
    server.held.go.notify_waiters();
    let (_, replies) = receive(&mut stream).await;
    assert_eq!((results(&replies, false), replies.as_array().unwrap().len()), (1, 100));
}

/// After large replies, a batch first finds out how large its own replies are. Calls whose replies have no room in the
/// end would be wasted work.
#[tokio::test(flavor = "multi_thread")]
async fn after_large_replies_a_batch_starts_few_calls_at_once() {
    let server = start(Limits::default().reply_bytes(1 << 20)).await;
    let (_, replies) = post(&server.address, "", &batch(2, "blob", 300_000)).await;
    assert_eq!(results(&replies, false), 2);
    let before = server.held.started.load(Ordering::SeqCst);
    let held = Arc::clone(&server.held);
    let going = tokio::spawn(async move {
        loop {
            held.go.notify_waiters();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
    let (_, replies) = post(&server.address, "", &batch(100, "late", 300_000)).await;
    going.abort();
    assert_eq!(results(&replies, false), 3, "three replies fit into the limit");
    let started = server.held.started.load(Ordering::SeqCst) - before;
    assert!(started < 50, "{started} of 100 calls were started");
}

/// While others make requests, a batch with large replies pauses between its calls. A quick call takes several turns of
/// the runtime, and would otherwise wait for a large reply in each of them.
#[tokio::test]
async fn a_batch_with_large_replies_leaves_time_for_others() {
    let server = start(Limits::default().reply_bytes(1 << 30).unread_reply_bytes(1 << 30)).await;
    let mut large = send(&server.address, "", &batch(200, "blob", 3_000_000)).await;
    let reading = tokio::spawn(async move {
        let mut bytes = vec![0; 1 << 20];
        while large.read(&mut bytes).await.is_ok_and(|count| count > 0) {}
    });
    let quick_call = async || assert_eq!(post(&server.address, "store", "{\"letters\":\"\"}").await.0, 200);
    let started = || server.held.started.load(Ordering::SeqCst);
    while started() < 3 {
        quick_call().await;
    }
    let before = started();
    for _ in 0..10 {
        quick_call().await;
    }
    let started = started() - before;
    reading.abort();
    assert!(started < 10, "{started} large replies were made during ten quick calls");
}

/// Somebody's large reply does not make the calls of others wait for each other.
#[tokio::test(start_paused = true)]
async fn slow_calls_run_together_after_a_large_reply() {
    let network = HttpServer::new(BlobsServer::new(Held::default())).into_network();
    let exchange = async |batch: String| {
        let request = Request::post("/").header("content-type", "application/json").body(batch.into()).unwrap();
        let mut reply = network.exchange(request).await.unwrap().into_body();
        let mut bytes = 0;
        while let Some(chunk) = reply.recv().await {
            bytes += chunk.unwrap().len();
        }
        bytes
    };
    assert!(exchange(batch(1, "blob", 1_000_000)).await > 1_000_000);
    let before = tokio::time::Instant::now();
    assert!(exchange(batch(100, "slow", 1)).await > 100);
    assert!(before.elapsed() < 10 * SLOW, "100 calls took {:?}", before.elapsed());
}

/// The calls of a batch are started as its caller reads the replies. A caller that does not read causes little work.
#[tokio::test(flavor = "multi_thread")]
async fn calls_are_started_as_their_caller_reads() {
    let server = start(Limits::default()).await;
    let mut stream = send(&server.address, "", &batch(600, "blob", 100_000)).await;
    let mut begin = [0; 12];
    stream.read_exact(&mut begin).await.unwrap();
    // Calls on another connection succeed meanwhile, and give the first one time.
    for _ in 0..50 {
        assert_eq!(post(&server.address, "store", "{\"letters\":\"\"}").await.0, 200);
    }
    let started = server.held.started.load(Ordering::SeqCst);
    assert!(started < 400, "{started} of 600 calls were started for a caller that does not read");
    let mut bytes = Vec::new();
    while !bytes.ends_with(b"0\r\n\r\n") {
        assert_ne!(soon(stream.read_buf(&mut bytes)).await.unwrap(), 0);
    }
    assert_eq!(server.held.started.load(Ordering::SeqCst), 600);
}

/// Asks for 20 MB, more than the socket buffers of a connection hold, and reads only the status.
async fn leave_reply_unread(address: &str, status: u16) -> TcpStream {
    let mut stream = send(address, "blob", "{\"letters\":20000000}").await;
    let mut begin = [0; 12];
    stream.read_exact(&mut begin).await.unwrap();
    assert_eq!(String::from_utf8_lossy(&begin), format!("HTTP/1.1 {status}"));
    stream
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_replies_of_all_callers_share_a_limit() {
    // No timeout may make room meanwhile, however long it takes to encode the replies.
    let server = start(Limits::default().unread_reply_bytes(64 << 20).write_timeout(Duration::from_secs(3600))).await;
    // Two replies fit into the three quarters of the budget that large ones may use.
    let _first = leave_reply_unread(&server.address, 200).await;
    let _second = leave_reply_unread(&server.address, 200).await;
    assert_eq!(post(&server.address, "blob", "{\"letters\":50000}").await.0, 200);
    leave_reply_unread(&server.address, 429).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_is_read_outlasts_replies_that_are_not() {
    let go = Arc::new(Notify::new());
    let services = Services::new().mount(BlobsServer::new(Held::default())).mount(FeedsServer::new(go.clone()));
    // One unread reply takes all the room for large ones.
    let limits = Limits::default().unread_reply_bytes(27_000_000).write_timeout(Duration::from_secs(3600));
    let server = start_with(|_| HttpServer::new(services).limits(limits)).await;
    let feeds = FeedsStub::new(RpcClient::new(format!("http://{}", server.address), 1));
    let mut items = soon(feeds.feed(Wanted { letters: 1_000_000 })).await.unwrap();
    assert_eq!(soon(items.next()).await.unwrap().unwrap().len(), 1_000_000);
    let _unread = leave_reply_unread(&server.address, 200).await;
    go.notify_one();
    assert_eq!(soon(items.next()).await.unwrap().unwrap().len(), 1_000_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_replies_are_dropped_with_their_connections() {
    let server = start(Limits::default().unread_reply_bytes(32 << 20).write_timeout(Duration::from_millis(500))).await;
    let mut silent = leave_reply_unread(&server.address, 200).await;
    // Reading would keep the connection alive, so only a failed write can show that the server has closed it.
    soon(async {
        while silent.write_all(b"\r\n").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    // The budget has room for only one such reply.
    leave_reply_unread(&server.address, 200).await;
}

/// A body counts by its size, not by the number of its chunks.
#[tokio::test(flavor = "multi_thread")]
async fn chunks_of_one_byte_count_as_one_byte() {
    let server = start(Limits::default().body_bytes(64 << 10).total_body_bytes(128 << 10)).await;
    let mut slow = Vec::new();
    for _ in 0..4 {
        let mut stream = TcpStream::connect(&server.address).await.unwrap();
        let head = "POST /store HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n";
        let chunks = "1\r\n \r\n".repeat(8_000);
        stream.write_all(format!("{head}{chunks}").as_bytes()).await.unwrap();
        slow.push(stream);
    }
    let letters = json!({ "letters": "x".repeat(30_000) }).to_string();
    for _ in 0..10 {
        assert_eq!(post(&server.address, "store", &letters).await, (200, json!(30_000)));
    }
    for mut stream in slow {
        let rest = "{\"letters\":\"abc\"}";
        stream.write_all(format!("{:x}\r\n{rest}\r\n0\r\n\r\n", rest.len()).as_bytes()).await.unwrap();
        assert_eq!(receive(&mut stream).await, (200, json!(3)));
    }
}

/// If there is no room, a body that has been arriving for long is given up for one that arrives at once. Peers have
/// room of their own.
#[tokio::test(flavor = "multi_thread")]
async fn slow_bodies_make_room() {
    let limits = Limits::default().body_bytes(100_000).total_body_bytes(200_000).total_peer_body_bytes(200_000);
    let server = start(limits).await;
    let mut slow = Vec::new();
    for _ in 0..3 {
        let mut stream = TcpStream::connect(&server.address).await.unwrap();
        stream.write_all(head("store", 60_001).as_bytes()).await.unwrap();
        for _ in 0..30 {
            stream.write_all(" ".repeat(2_000).as_bytes()).await.unwrap();
            // This lets the pieces arrive one by one.
            tokio::task::yield_now().await;
        }
        slow.push(stream);
    }
    let letters = json!({ "letters": "x".repeat(60_000) }).to_string();
    let returned = post(&server.address, "peer.tell", &letters).await;
    assert_eq!(returned, (200, json!(60_000)), "clients take no room from peers");
    let deadline = Instant::now() + Duration::from_secs(20);
    while post(&server.address, "store", &letters).await.0 != 200 {
        assert!(Instant::now() < deadline, "the slow bodies lock others out");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// A body that is slower than the limit is given up, even if it never pauses. A large one gets the time that its size
/// needs.
#[tokio::test(flavor = "multi_thread")]
async fn slow_bodies_are_given_up() {
    let limits = Limits::default().body_timeout(Duration::from_millis(300)).body_bytes_per_second(50_000);
    let server = start(limits).await;
    let mut drip = TcpStream::connect(&server.address).await.unwrap();
    drip.write_all(head("store", 1_000_000).as_bytes()).await.unwrap();
    let dripping = async {
        let mut reply = Vec::new();
        loop {
            tokio::select! {
                read = drip.read_buf(&mut reply) => {
                    if read.is_ok_and(|bytes| bytes > 0) { return reply } else { panic!("no answer") }
                }
                () = tokio::time::sleep(Duration::from_millis(20)) => {
                    let _ = drip.write_all(b" ").await;
                }
            }
        }
    };
    let reply = soon(dripping).await;
    assert!(reply.starts_with(b"HTTP/1.1 408 "));
    let body = json!({ "letters": "x".repeat(200_000) }).to_string();
    let mut steady = TcpStream::connect(&server.address).await.unwrap();
    steady.write_all(head("store", body.len()).as_bytes()).await.unwrap();
    for piece in body.as_bytes().chunks(20_000) {
        steady.write_all(piece).await.unwrap();
        tokio::time::sleep(Duration::from_millis(60)).await;
    }
    assert_eq!(receive(&mut steady).await, (200, json!(200_000)));
}

/// This limit is above the default limits of the libraries below.
#[tokio::test(flavor = "multi_thread")]
async fn bodies_may_be_as_large_as_their_limit() {
    let server = start(Limits::default().body_bytes(80 << 20)).await;
    let body = json!({ "letters": "x".repeat(70 << 20) }).to_string();
    assert_eq!(post(&server.address, "store", &body).await, (200, json!(70 << 20)));
}

/// Idle connections, whether used before or not, and connections with half-sent headers make room for new ones.
#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_lock_nobody_out() {
    let server = start(Limits::default().connections(20)).await;
    let mut asking = send(&server.address, "late", "{\"letters\":1}").await;
    server.all_began(1).await;
    let mut idle = Vec::new();
    for kind in 0..120 {
        let mut stream = TcpStream::connect(&server.address).await.unwrap();
        match kind % 3 {
            0 => {}
            1 => stream.write_all(b"POST /store HTTP/1.1\r\nhost: loc").await.unwrap(),
            _ => {
                stream.write_all(format!("{}{}", head("blob", 13), "{\"letters\":1}").as_bytes()).await.unwrap();
                assert_eq!(receive(&mut stream).await, (200, json!("x")));
            }
        }
        idle.push(stream);
    }
    assert_eq!(post(&server.address, "blob", "{\"letters\":2}").await, (200, json!("xx")));
    server.held.go.notify_waiters();
    assert_eq!(receive(&mut asking).await, (200, json!("x")), "a call that is under way keeps its connection");
    let mut closed = 0;
    for stream in &mut idle {
        let read = tokio::time::timeout(Duration::from_millis(1), stream.read_u8()).await;
        closed += usize::from(matches!(read, Ok(Err(_))));
    }
    assert!(closed >= 100, "{closed} of 120 idle connections were closed");
}

/// When the calls of clients fill the server, peers still have room, for single calls and batches. A batch of a peer
/// cannot call other methods.
#[tokio::test(flavor = "multi_thread")]
async fn peers_have_room_of_their_own() {
    let server = start(Limits::default().concurrent_calls(3)).await;
    let mut waiting = send(&server.address, "", &batch(3, "late", 1)).await;
    server.all_began(3).await;
    assert_eq!(post(&server.address, "store", "{\"letters\":\"\"}").await.0, 429);
    assert_eq!(post(&server.address, "peer.tell", "{\"letters\":\"abc\"}").await, (200, json!(3)));
    let calls = json!([call("peer.tell", json!({ "letters": "a" }), 1), call("store", json!({ "letters": "a" }), 2)]);
    let replies = post_as_peer(&server.address, &calls).await;
    assert_eq!(replies[0]["result"], 1);
    assert_eq!(replies[1]["error"]["data"]["code"], "permission_denied");
    assert_eq!(replies[1]["error"]["data"]["details"][0]["executed"], "no");
    server.held.go.notify_waiters();
    assert_eq!(results(&receive(&mut waiting).await.1, true), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_and_health_checks_connect_while_clients_use_all_connections() {
    let server = start(Limits::default().connections(2)).await;
    let body = "{\"letters\":1}";
    let mut waiting = [send(&server.address, "late", body).await, send(&server.address, "late", body).await];
    server.all_began(2).await;

    let mut client = send(&server.address, "blob", body).await;
    let (status, refused) = receive(&mut client).await;
    assert_eq!((status, &refused["details"][0]["executed"]), (429, &json!("no")), "{refused}");
    assert!(refused["message"].as_str().unwrap().contains("2 connections"), "{refused}");
    soon(client.read_u8()).await.expect_err("the connection stays open");

    let (mut sender, connection) =
        h2::client::handshake(TcpStream::connect(&server.address).await.unwrap()).await.unwrap();
    let connection = tokio::spawn(connection);
    let mut status_of = async |path: &str| {
        let request =
            Request::post(format!("http://{}/{path}", server.address)).header("content-type", "application/grpc");
        let (response, mut body) = sender.send_request(request.body(()).unwrap(), false).unwrap();
        // An empty message. The server may have refused the call already.
        let _ = body.send_data(vec![0; 5].into(), true);
        soon(response).await.unwrap().headers().get("grpc-status").cloned()
    };
    assert_eq!(status_of("grpc.health.v1.Health/Check").await, None, "a status in the headers is an error");
    assert_eq!(status_of("blobs.Blobs/Blob").await.unwrap(), "8");
    let _ = soon(connection).await.unwrap();

    assert!(soon(reqwest::get(format!("http://{}/livez", server.address))).await.unwrap().status().is_success());
    assert_eq!(post(&server.address, "peer.tell", "{\"letters\":\"abc\"}").await, (200, json!(3)));
    let replies = post_as_peer(&server.address, &json!([call("peer.tell", json!({ "letters": "a" }), 1)])).await;
    assert_eq!(replies[0]["result"], 1, "{replies}");

    server.held.go.notify_waiters();
    for client in &mut waiting {
        assert_eq!(receive(client).await, (200, json!("x")));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_recognized_peers_have_room_of_their_own() {
    for is_peer in [false, true] {
        let limits = Limits::default().concurrent_calls(3);
        let server =
            start_with(|it| it.limits(limits).reserve_for_peers("peer.").recognize_peers(move |_| is_peer)).await;
        let _waiting = send(&server.address, "", &batch(3, "late", 1)).await;
        server.all_began(3).await;
        assert_eq!(post(&server.address, "peer.tell", "{\"letters\":\"\"}").await.0, if is_peer { 200 } else { 429 });
        let replies = post_as_peer(&server.address, &json!([call("peer.tell", json!({ "letters": "a" }), 1)])).await;
        assert_eq!(replies[0]["result"] == 1, is_peer, "{replies}");
    }
}

/// A client keeps its idle connection, although it is the oldest, while callers whose calls fail displace each other.
#[tokio::test(flavor = "multi_thread")]
async fn strangers_do_not_displace_clients() {
    let server = start(Limits::default().connections(8)).await;
    let body = "{\"letters\":1}";
    let mut client = send(&server.address, "blob", body).await;
    assert_eq!(receive(&mut client).await.0, 200);
    let mut strangers = Vec::new();
    for (path, body) in [("blob", "[["), ("unknown", "{}"), ("", &batch(2, "unknown", 1))].repeat(10) {
        let mut stranger = send(&server.address, path, body).await;
        receive(&mut stranger).await;
        strangers.push(stranger);
    }
    client.write_all((head("blob", body.len()) + body).as_bytes()).await.unwrap();
    assert_eq!(receive(&mut client).await, (200, json!("x")));
}

/// When ordinary calls fill the server, urgent ones still have some room, which has a limit too.
#[tokio::test(flavor = "multi_thread")]
async fn urgent_calls_have_room_in_a_busy_server() {
    let server = start(Limits::default().concurrent_calls(32)).await;
    let mut waiting = send(&server.address, "", &batch(30, "late", 1)).await;
    server.all_began(30).await;
    let (status, refused) = post(&server.address, "store", "{\"letters\":\"\"}").await;
    assert_eq!((status, &refused["details"][0]["executed"]), (429, &json!("no")), "{refused}");
    assert_eq!(post(&server.address, "renew", "{\"letters\":\"abc\"}").await, (200, json!(3)));
    server.held.go.notify_waiters();
    assert_eq!(results(&receive(&mut waiting).await.1, true), 30);
}

/// Where nothing is reserved for peers, their batches are answered like those of anybody else.
#[tokio::test(flavor = "multi_thread")]
async fn without_reserved_methods_peers_are_ordinary_callers() {
    let server = start_with(|server| server).await;
    let calls = json!([call("peer.tell", json!({ "letters": "a" }), 1), call("store", json!({ "letters": "ab" }), 2)]);
    let replies = post_as_peer(&server.address, &calls).await;
    assert_eq!((&replies[0]["result"], &replies[1]["result"]), (&json!(1), &json!(2)), "{replies}");
}

/// Sends a batch with the header of peers.
async fn post_as_peer(address: &str, calls: &Value) -> Value {
    let calls = calls.to_string();
    let request =
        format!("POST / HTTP/1.1\r\nhost: localhost\r\n{}: 1\r\ncontent-length: {}\r\n\r\n{calls}", PEER, calls.len());
    let mut peer = TcpStream::connect(address).await.unwrap();
    peer.write_all(request.as_bytes()).await.unwrap();
    receive(&mut peer).await.1
}

/// A server that shuts down refuses new calls with 503. It does not wait for half-sent requests, nor for callers that
/// do not read.
#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_refuses_new_calls_and_only_waits_for_running_ones() {
    // A server that waited for one of those callers would outlast the patience of the test.
    let hour = Duration::from_hours(1);
    let limits = Limits::default().shutdown_timeout(hour).header_timeout(hour).body_timeout(hour).write_timeout(hour);
    let mut server = start(limits).await;
    let mut late = send(&server.address, "late", "{\"letters\":1}").await;
    server.all_began(1).await;
    // The long reply takes a while, so it comes before the requests that must be complete in time.
    let mut unread = send(&server.address, "blob", "{\"letters\":30000000}").await;
    unread.read_exact(&mut [0; 12]).await.unwrap();
    let mut half_body = TcpStream::connect(&server.address).await.unwrap();
    half_body.write_all(format!("{}{{", head("store", 100)).as_bytes()).await.unwrap();
    let mut half_head = TcpStream::connect(&server.address).await.unwrap();
    half_head.write_all(b"POST /store HTTP/1.1\r\nhost").await.unwrap();
    let mut idle = send(&server.address, "blob", "{\"letters\":1}").await;
    assert_eq!(receive(&mut idle).await.0, 200);
    server.stop.take().unwrap().send(()).unwrap();
    let refusal = |(status, error): (u16, Value)| {
        assert_eq!((status, &error["code"]), (503, &json!("unavailable")));
        assert_eq!(error["details"][0]["executed"], "no");
    };
    refusal(receive(&mut half_body).await);
    let body = "{\"letters\":\"\"}";
    idle.write_all(format!("{}{body}", head("store", body.len())).as_bytes()).await.unwrap();
    refusal(receive(&mut idle).await);
    server.held.go.notify_waiters();
    assert_eq!(receive(&mut late).await, (200, json!("x")));
    soon(server.task).await.unwrap().unwrap();
    assert_eq!(half_head.read(&mut [0]).await.unwrap_or(0), 0);
}

/// Blocks its thread like a decoder on a large message, until another call has been answered.
struct SlowDecoder {
    begun: tokio::sync::Notify,
    answered: std::sync::Mutex<std::sync::mpsc::Receiver<()>>,
}

#[traitwire::async_trait]
impl traitwire::Server for SlowDecoder {
    async fn dispatch(&self, name: &str, _args: String) -> String {
        if name == "large" {
            self.begun.notify_one();
            self.answered.lock().unwrap().recv_timeout(Duration::from_secs(60)).unwrap();
            tokio::task::yield_now().await;
        }
        "true".to_owned()
    }
}

#[tokio::test]
async fn large_arguments_do_not_block_a_server_with_one_thread() {
    let (answer, answered) = std::sync::mpsc::channel();
    let server = Arc::new(SlowDecoder { begun: tokio::sync::Notify::new(), answered: answered.into() });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = traitwire::RpcClient::new(format!("http://{}", listener.local_addr().unwrap()), 1);
    tokio::spawn(traitwire::serve(listener, server.clone(), std::future::pending()));
    let escaped = "\n".repeat(500_000);
    let (large, ()) = tokio::join!(client.try_call("large", &escaped), async {
        server.begun.notified().await;
        assert_eq!(client.try_call("small", &()).await, Ok(true));
        answer.send(()).unwrap();
    });
    assert_eq!(large, Ok(true));
}

#[tokio::test]
async fn the_largest_limits_on_bodies_do_not_overflow() {
    let limits = Limits::default().body_bytes(usize::MAX).total_body_bytes(usize::MAX).body_timeout(Duration::MAX);
    let server = start(limits).await;
    let text = json!({ "letters": "x".repeat(5 << 20) });
    assert_eq!(post(&server.address, "store", &text.to_string()).await, (200, json!(5 << 20)));
}
