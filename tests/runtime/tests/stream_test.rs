//! Replies that are streams: the same over every transport, also if the connection breaks anywhere.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use crate::common::soon;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc};
use traitwire::http::{HeaderValue, Request, Response, header};
use traitwire::stream::{self, RpcStream, StreamExt};
use traitwire::{
    BodyChunks, Bytes, Call, CallContext, CallOptions, CoalesceLimits, Code, HttpServer, HttpTransport, Layer, Limits,
    Network, Next, RpcClient, RpcError, RpcResult, Server, ServiceError,
};

/// Entries in order, and ways to fail.
#[traitwire::service(prefix = "journal")]
trait Journal: Send + Sync {
    /// The entries after a revision, up to the newest.
    #[rpc(read_only, resume(after = revision))]
    async fn follow(&self, #[rpc(default)] after: u64) -> RpcResult<RpcStream<Entry>>;

    /// The same without an end, with a message of its own and signs of life.
    #[rpc(read_only, resume(after = name), heartbeat = "30ms")]
    async fn tail(&self, from: From) -> Result<RpcStream<Named>, JournalError>;

    /// Numbers, and then an error or a panic.
    #[rpc(read_only)]
    async fn fail(&self, numbers: u32, panics: bool) -> RpcResult<RpcStream<u32>>;

    /// As many numbers as the caller reads.
    async fn flood(&self) -> RpcResult<RpcStream<u64>>;

    /// Returns these items.
    #[rpc(read_only)]
    async fn echo(&self, items: Vec<Value>) -> RpcResult<RpcStream<Value>>;

    #[rpc(read_only)]
    async fn newest(&self) -> RpcResult<u64>;
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Entry {
    revision: u64,
    text: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct From {
    after: Option<String>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Named {
    name: String,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, ServiceError)]
enum JournalError {
    /// The position is gone.
    #[rpc(code = "out_of_range")]
    Gone { oldest: String },
    #[rpc(transparent)]
    Call(RpcError),
}

const NEWEST: u64 = 9;

#[derive(Default)]
struct Paper {
    made: Arc<AtomicU64>,
    dropped: Arc<Notify>,
}

/// Notes that the stream that owns it was dropped.
struct Dropped(Arc<Notify>);

impl Drop for Dropped {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

fn entry(revision: u64) -> Entry {
    // Texts that look like the end of a line, of an event and of the stream.
    Entry { revision, text: format!("\n\ndata: {revision}\r{{\"end\":{{}}}}\u{2028}é") }
}

#[traitwire::service]
impl Journal for Paper {
    async fn follow(&self, after: u64) -> RpcResult<RpcStream<Entry>> {
        if after > NEWEST {
            return Err(RpcError::new(Code::OutOfRange, "this is in the future"));
        }
        Ok(Box::pin(futures_util::stream::iter((after + 1..=NEWEST).map(|revision| Ok(entry(revision))))))
    }

    async fn tail(&self, from: From) -> Result<RpcStream<Named>, JournalError> {
        let begin = match from.after.as_deref() {
            None => 0,
            Some("lost") => return Err(JournalError::Gone { oldest: "item 1".to_owned() }),
            Some(name) => name.trim_start_matches("item ").parse().unwrap(),
        };
        let dropped = Dropped(self.dropped.clone());
        Ok(stream::generate(async move |items| {
            let _dropped = dropped;
            items.send(Named { name: format!("item {}", begin + 1) }).await?;
            std::future::pending().await
        }))
    }

    async fn fail(&self, numbers: u32, panics: bool) -> RpcResult<RpcStream<u32>> {
        Ok(stream::generate(async move |items| {
            for number in 0..numbers {
                items.send(number).await?;
            }
            assert!(!panics, "as asked");
            let caller = CallContext::current().and_then(|context| context.client_id());
            Err(RpcError::internal(format!("client {caller:?} wanted this")))
        }))
    }

    async fn flood(&self) -> RpcResult<RpcStream<u64>> {
        let made = self.made.clone();
        Ok(Box::pin(futures_util::stream::repeat_with(move || Ok(made.fetch_add(1, Ordering::SeqCst)))))
    }

    async fn echo(&self, items: Vec<Value>) -> RpcResult<RpcStream<Value>> {
        Ok(Box::pin(futures_util::stream::iter(items.into_iter().map(Ok))))
    }

    async fn newest(&self) -> RpcResult<u64> {
        Ok(NEWEST)
    }
}

async fn serve(server: HttpServer) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(server.serve(listener, std::future::pending()));
    url
}

async fn all<T>(stream: RpcStream<T>) -> Vec<RpcResult<T>> {
    soon(stream.collect()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_are_the_same_over_every_transport() {
    let http = serve(HttpServer::new(JournalServer::new(Paper::default()))).await;
    let network = HttpServer::new(JournalServer::new(Paper::default())).into_network();
    let network = HttpTransport::with_network(network, CoalesceLimits::default());
    for client in [
        RpcClient::in_process(JournalServer::new(Paper::default())),
        RpcClient::new(http, 0),
        RpcClient::with_transport(Arc::new(network)).build(),
    ] {
        let journal = JournalStub::new(client.clone());
        let entries = |from: u64| (from..=NEWEST).map(|revision| Ok(entry(revision))).collect::<Vec<_>>();
        assert_eq!(all(journal.follow(0).await.unwrap()).await, entries(1));
        assert_eq!(all(journal.follow(NEWEST).await.unwrap()).await, []);
        assert_eq!(journal.follow(NEWEST + 1).await.err().unwrap().code(), Code::OutOfRange);

        let lost = journal.tail(From { after: Some("lost".to_owned()) }).await.err().unwrap();
        assert_eq!(lost, JournalError::Gone { oldest: "item 1".to_owned() });
        let mut tail = journal.tail(From { after: None }).await.unwrap();
        assert_eq!(soon(tail.next()).await, Some(Ok(Named { name: "item 1".to_owned() })));

        let failed = all(journal.fail(2, false).await.unwrap()).await;
        assert_eq!(failed[..2], [Ok(0), Ok(1)]);
        assert_eq!(failed[2].as_ref().unwrap_err().message(), "client Some(0) wanted this");
        let panicked = all(journal.fail(1, true).await.unwrap()).await;
        assert_eq!(panicked.last().unwrap().as_ref().unwrap_err().code(), Code::Internal);

        // Items that look like a sign of life, like progress, or like the end.
        let odd = [json!(null), json!({}), json!(""), json!([]), json!({"id": "1"}), json!({"end": {}}), json!(null)];
        assert_eq!(all(journal.echo(odd.to_vec()).await.unwrap()).await, odd.map(Ok));

        let by_name = client.stream::<_, Value>("journal.follow", &json!({"after": 8})).await.unwrap();
        assert_eq!(all(by_name).await, [Ok(serde_json::to_value(entry(9)).unwrap())]);
        let single = client.stream::<_, u64>("journal.newest", &json!({})).await.err().unwrap();
        assert_eq!(single.code(), Code::Unimplemented, "{single}");
        let single: RpcResult<Value> = client.try_call("journal.follow", &json!({})).await;
        assert_eq!(single.unwrap_err().code(), Code::InvalidArgument);
        assert_eq!(soon(journal.newest()).await, Ok(NEWEST), "the connection survives");
    }
}

/// Breaks the connection after a number of bytes of each response.
struct Cut {
    inner: Arc<dyn Network>,
    after: usize,
    requests: AtomicUsize,
}

#[traitwire::async_trait]
impl Network for Cut {
    async fn exchange(&self, request: Request<Bytes>) -> RpcResult<Response<BodyChunks>> {
        // Each further response is longer, or the same item would be cut forever.
        let requests = self.requests.fetch_add(1, Ordering::SeqCst);
        let mut left = self.after + 100 * requests;
        let (head, mut body) = self.inner.exchange(request).await?.into_parts();
        let (sender, chunks) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Some(Ok(chunk)) = body.recv().await {
                // These sends fail if the client has gone.
                let _ = sender.send(Ok(chunk.slice(..left.min(chunk.len()))));
                if left < chunk.len() {
                    let _ = sender.send(Err(RpcError::unavailable("cut")));
                    return;
                }
                left -= chunk.len();
            }
        });
        Ok(Response::from_parts(head, chunks))
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_continues_wherever_its_connection_breaks() {
    let mut requests = BTreeSet::new();
    for after in 0..1_200 {
        let inner = HttpServer::new(JournalServer::new(Paper::default())).into_network();
        let cut = Arc::new(Cut { inner, after, requests: AtomicUsize::new(0) });
        let transport = HttpTransport::with_network(cut.clone(), CoalesceLimits::default());
        let journal = JournalStub::new(RpcClient::with_transport(Arc::new(transport)).build());
        let entries: Vec<_> = journal.follow(0).await.unwrap().map(Result::unwrap).collect().await;
        assert_eq!(entries, (1..=NEWEST).map(entry).collect::<Vec<_>>(), "cut after {after} bytes");
        requests.insert(cut.requests.load(Ordering::SeqCst));
    }
    assert!(requests.contains(&1) && requests.len() > 3, "the connection was cut at few places: {requests:?}");
}

/// Sends bytes, and reads until the server closes or `end` has come.
async fn raw(url: &str, request: String, end: &str) -> String {
    let mut socket = TcpStream::connect(url.trim_start_matches("http://")).await.unwrap();
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut reply = Vec::new();
    let mut buffer = [0; 4096];
    while !String::from_utf8_lossy(&reply).contains(end) {
        match soon(socket.read(&mut buffer)).await.unwrap() {
            0 => break,
            count => reply.extend_from_slice(&buffer[..count]),
        }
    }
    String::from_utf8_lossy(&reply).into_owned()
}

fn post(path: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    format!("POST /{path} HTTP/1.1\r\nhost: localhost\r\n{headers}content-length: {length}\r\n\r\n{body}")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_request_chooses_the_encoding() {
    let url = serve(HttpServer::new(JournalServer::new(Paper::default()))).await;
    let events = raw(&url, post("journal.follow", "", r#"{"after":8}"#), "event:end").await;
    assert!(events.starts_with("HTTP/1.1 200") && events.contains("content-type: text/event-stream"), "{events}");
    for header in ["cache-control: no-store", "x-accel-buffering: no"] {
        assert!(events.contains(header), "{events}");
    }
    assert!(events.contains("id:9\ndata:{\"revision\":9,"), "{events}");

    let lines = raw(&url, post("journal.follow", "accept: application/x-ndjson\r\n", r#"{"after":8}"#), "end").await;
    assert!(lines.contains("{\"id\":\"9\",\"item\":{\"revision\":9,"), "{lines}");

    let connect = "content-type: application/connect+json\r\n";
    let enveloped = "\0\0\0\0\x0b{\"after\":8}";
    let envelopes = raw(&url, post("journal.follow", connect, enveloped), "\x02\0\0\0\x02{}").await;
    assert!(envelopes.contains("content-type: application/connect+json"), "{envelopes}");
    let failed = raw(&url, post("journal.follow", connect, "\0\0\0\0\x0c{\"after\":99}"), "out_of_range").await;
    assert!(failed.starts_with("HTTP/1.1 200"), "{failed}");
    let other = raw(&url, post("journal.newest", connect, "\0\0\0\0\x02{}"), "}").await;
    assert!(other.starts_with("HTTP/1.1 415"), "{other}");

    // What an `EventSource` sends when it connects again.
    let get =
        "GET /journal.follow?message=%7B%22after%22%3A1%7D HTTP/1.1\r\nhost: localhost\r\nlast-event-id: 8\r\n\r\n";
    let events = raw(&url, get.to_owned(), "event:end").await;
    assert!(events.contains("\nid:9\n") && !events.contains("\nid:8\n"), "{events}");
    let wrong = raw(&url, get.replace("-id: 8", "-id: x"), "}").await;
    assert!(wrong.starts_with("HTTP/1.1 400") && wrong.contains("is not a position"), "{wrong}");
    let changes = raw(&url, get.replace("follow", "flood"), "}").await;
    assert!(changes.starts_with("HTTP/1.1 405"), "{changes}");
    let single = raw(&url, get.replace("follow?message=%7B%22after%22%3A1%7D", "newest?message={}"), "\r\n\r\n9").await;
    assert!(single.starts_with("HTTP/1.1 200"), "{single}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_without_grpc_has_no_paths_in_connect() {
    let url = serve(HttpServer::new(JournalServer::new(Paper::default()))).await;
    for (method, media_type, body) in [("Newest", "json", "{}"), ("Follow", "connect+json", "\0\0\0\0\x02{}")] {
        let path = format!("traitwire.journal.Journal/{method}");
        let refusal = raw(&url, post(&path, &format!("content-type: application/{media_type}\r\n"), body), "}").await;
        assert!(refusal.starts_with("HTTP/1.1 404") && refusal.contains(&path), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_in_a_batch_is_an_invalid_request() {
    let url = serve(HttpServer::new(JournalServer::new(Paper::default()))).await;
    let call = |id: u32, method: &str| format!(r#"{{"jsonrpc":"2.0","id":{id},"method":"journal.{method}"}}"#);
    let batch = format!("[{},{}]", call(1, "follow"), call(2, "newest"));
    let reply = raw(&url, post("", "", &batch), "]").await;
    assert!(reply.contains(r#""id":1,"error":{"code":-32600"#) && reply.contains("POST /journal.follow"), "{reply}");
    assert!(reply.contains(r#""id":2,"result":9"#), "{reply}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_stream_shows_signs_of_life_and_ends_with_its_caller() {
    let paper = Paper::default();
    let dropped = paper.dropped.clone();
    let url = serve(HttpServer::new(JournalServer::new(paper))).await;
    let events = raw(&url, post("journal.tail", "", "{}"), ":\n\n\r\n3\r\n:\n\n\r\n3\r\n:\n\n").await;
    assert!(events.contains("id:item 1\ndata:{\"name\":\"item 1\"}"), "{events}");
    soon(dropped.notified()).await;
    // The deadline of a caller is for the whole stream.
    let late = raw(&url, post("journal.tail", "connect-timeout-ms: 50\r\n", "{}"), "event:end").await;
    assert!(late.contains("deadline_exceeded"), "{late}");
    soon(dropped.notified()).await;
}

/// A server for two streams that gives up on callers after this time, and one that does not read its stream. Also
/// counts the items.
async fn with_unread_stream(write_timeout: Duration) -> (String, TcpStream, Arc<AtomicU64>) {
    let paper = Paper::default();
    let made = paper.made.clone();
    let limits = Limits::default().streams(2).write_timeout(write_timeout);
    let url = serve(HttpServer::new(JournalServer::new(paper)).limits(limits)).await;
    let mut unread = TcpStream::connect(url.trim_start_matches("http://")).await.unwrap();
    unread.write_all(post("journal.flood", "", "").as_bytes()).await.unwrap();
    (url, unread, made)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_that_does_not_read_stops_only_its_own_stream() {
    let (url, _unread, made) = with_unread_stream(Duration::from_secs(600)).await;
    let journal = JournalStub::connect(url);
    let mut read = soon(journal.flood()).await.unwrap();
    soon(read.next()).await.unwrap().unwrap();
    // The server may not have seen the other request before.
    let refused = async {
        loop {
            match journal.follow(0).await {
                Ok(_stream) => tokio::time::sleep(Duration::from_millis(20)).await,
                Err(error) => return error,
            }
        }
    };
    let full = soon(refused).await;
    assert_eq!((full.code(), full.message().contains("2 streams")), (Code::ResourceExhausted, true), "{full}");
    assert_eq!(soon(journal.newest()).await, Ok(NEWEST));
    // Sockets buffer some megabytes at most.
    assert!(made.load(Ordering::SeqCst) < 10_000_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_that_does_not_read_loses_its_stream() {
    let (url, _unread, made) = with_unread_stream(Duration::from_millis(300)).await;
    // The server has taken the request.
    while made.load(Ordering::SeqCst) == 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let journal = JournalStub::connect(url);
    let both = async {
        loop {
            if let (Ok(_one), Ok(_other)) = (journal.follow(0).await, journal.flood().await) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    soon(both).await;
}

/// Refuses callers without a token, and counts the others.
struct Guard(Arc<AtomicUsize>);

#[traitwire::async_trait]
impl Layer for Guard {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        if !call.headers.contains_key(header::AUTHORIZATION) {
            return Err(RpcError::new(Code::Unauthenticated, "who are you?"));
        }
        self.0.fetch_add(1, Ordering::SeqCst);
        next.run(call).await
    }
}

/// Answers everything itself.
struct Cache;

#[traitwire::async_trait]
impl Layer for Cache {
    async fn call(&self, _call: Call, _next: Next<'_>) -> RpcResult<Bytes> {
        Ok("7".into())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn layers_surround_the_beginning_of_a_stream() {
    let seen = Arc::new(AtomicUsize::new(0));
    let server = HttpServer::new(JournalServer::new(Paper::default())).layer(Guard(seen.clone()));
    let url = serve(server).await;
    let journal = JournalStub::connect(url.clone());
    assert_eq!(soon(journal.follow(0)).await.err().unwrap().code(), Code::Unauthenticated);
    let token = CallOptions::new().header(header::AUTHORIZATION, HeaderValue::from_static("Bearer sesame"));
    assert_eq!(all(journal.with(token).follow(8).await.unwrap()).await.len(), 1);
    assert_eq!(seen.load(Ordering::SeqCst), 1);
    let cached = JournalStub::new(RpcClient::builder(url).layer(Cache).build());
    assert_eq!(soon(cached.follow(0)).await.err().unwrap().code(), Code::Unimplemented);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_moves_on_when_its_server_stops() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let stop = Arc::new(Notify::new());
    let stopped = stop.clone();
    let first = HttpServer::new(JournalServer::new(Paper::default()));
    let serving = tokio::spawn(first.serve(listener, async move { stopped.notified().await }));
    let mut tail = JournalStub::connect(format!("http://{address}")).tail(From { after: None }).await.unwrap();
    assert_eq!(soon(tail.next()).await.unwrap().unwrap().name, "item 1");
    let next = tokio::spawn(async move { tail.next().await.unwrap().unwrap().name });
    stop.notify_one();
    soon(serving).await.unwrap().unwrap();
    let second = HttpServer::new(JournalServer::new(Paper::default()));
    tokio::spawn(second.serve(TcpListener::bind(address).await.unwrap(), std::future::pending()));
    assert_eq!(soon(next).await.unwrap(), "item 2");
}

/// Never answers anything after the first bytes.
struct Mute(AtomicBool);

#[traitwire::async_trait]
impl Network for Mute {
    async fn exchange(&self, _request: Request<Bytes>) -> RpcResult<Response<BodyChunks>> {
        if self.0.swap(true, Ordering::SeqCst) {
            return Err(RpcError::new(Code::OutOfRange, "a second request has come"));
        }
        let (sender, chunks) = mpsc::unbounded_channel();
        sender.send(Ok("{}\n".into())).unwrap();
        tokio::spawn(async move { sender.closed().await });
        Ok(Response::builder().header(header::CONTENT_TYPE, "application/jsonl").body(chunks).unwrap())
    }
}

#[tokio::test(start_paused = true)]
async fn silence_counts_as_a_broken_connection() {
    let transport = HttpTransport::with_network(Arc::new(Mute(AtomicBool::new(false))), CoalesceLimits::default());
    let journal = JournalStub::new(RpcClient::with_transport(Arc::new(transport)).build());
    let began = tokio::time::Instant::now();
    let items = all(journal.tail(From { after: None }).await.unwrap()).await;
    assert_eq!(items[0].as_ref().unwrap_err().code(), Code::OutOfRange);
    assert!(began.elapsed() >= Duration::from_millis(90) && began.elapsed() < Duration::from_secs(1));
}

/// Answers with these chunks.
struct Garbage(Vec<Bytes>);

#[traitwire::async_trait]
impl Network for Garbage {
    async fn exchange(&self, _request: Request<Bytes>) -> RpcResult<Response<BodyChunks>> {
        let (sender, chunks) = mpsc::unbounded_channel();
        self.0.iter().for_each(|chunk| sender.send(Ok(chunk.clone())).unwrap());
        Ok(Response::builder().header(header::CONTENT_TYPE, "application/jsonl").body(chunks).unwrap())
    }
}

#[tokio::test]
async fn whatever_a_server_sends_a_stream_ends() {
    const PIECES: [&str; 12] = [
        "{",
        "}",
        "\n",
        "\"id\":\"x\"",
        "\"id\":7",
        ",",
        "\"item\":",
        "\"end\":{}",
        "\"end\":{\"error\":",
        "[1,2]",
        "\r",
        "\u{fffd}",
    ];
    let mut random = fastrand::Rng::with_seed(7);
    let limits = CoalesceLimits::default().max_reply_bytes(100);
    for round in 0..2_000 {
        let mut chunk = || (0..random.usize(..12)).filter_map(|_| random.choice(PIECES)).collect::<String>().into();
        let mut chunks: Vec<Bytes> = (0..5).map(|_| chunk()).collect();
        if round % 10 == 0 {
            chunks.push("x".repeat(101).into());
        }
        let transport = HttpTransport::with_network(Arc::new(Garbage(chunks)), limits.clone());
        let client = RpcClient::with_transport(Arc::new(transport)).build();
        let items = all(client.stream::<_, Value>("any", &json!({})).await.unwrap()).await;
        assert!(items.iter().rev().skip(1).all(Result::is_ok), "an error is the last item: {items:?}");
    }
}

#[tokio::test]
async fn mocks_have_streams_too() {
    let journal = JournalMock::new().on_follow(|after| Ok(Box::pin(futures_util::stream::iter([Ok(entry(after))]))));
    assert_eq!(all(journal.follow(3).await.unwrap()).await, [Ok(entry(3))]);
    assert_eq!(JournalServer::new(journal).services()[0].methods.iter().filter(|method| method.is_stream()).count(), 5);
}
