//! The Rust client and the command line behind proxies that answer in the place of a node. `tests/foreign/retries.json`
//! has the same rule for Python and TypeScript.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use traitwire::sync::Mutex;
use traitwire::{
    BodyChunks, Bytes, CallOptions, CoalesceLimits, Code, Executed, HttpTransport, Network, Retry, RpcClient,
    RpcResult, http,
};
use traitwire_raft::client::ClusterTransport;
use traitwire_raft::replicated::Machine;

use super::jobs::JobsStub;
use crate::common::exit;
use crate::common::machines::{Machines, PATIENCE, Program};
use crate::common::process::new_command;
use crate::common::wait::within;
use crate::library::replicated::tasks::start as start_in_memory;

/// Gives each request the same answer.
struct Proxy {
    url: String,
    /// The first line of each request.
    requests: Arc<Mutex<Vec<String>>>,
    _task: JoinSet<()>,
}

impl Proxy {
    /// `head` is a status, and perhaps further lines of headers.
    async fn start(head: &str, body: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let response = format!("HTTP/1.1 {head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let requests = Arc::new(Mutex::new(Vec::new()));
        let noted = requests.clone();
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(answer(stream, response.clone(), noted.clone()));
            }
        });
        Self { url, requests, _task: task }
    }

    fn count(&self) -> usize {
        self.requests.lock().len()
    }
}

async fn answer(stream: TcpStream, response: String, requests: Arc<Mutex<Vec<String>>>) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await?;
        requests.lock().extend(head.lines().next().map(str::to_owned));
        stream.write_all(response.as_bytes()).await?;
    }
}

/// The exit code and the error of `kv put`.
async fn put(options: &[&str]) -> (i32, String) {
    let mut command = new_command(env!("CARGO_BIN_EXE_traitwire"));
    command.args(["kv", "put", "colour", "blue"]).args(options).env_remove("NO_PROXY").env_remove("no_proxy");
    let output = within(PATIENCE, "kv put", command.output()).await.unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_put_sends_few_requests_to_a_proxy_that_refuses_all() {
    let refuse = async |head: &str, body: &str, requests_max: usize| {
        let proxy = Proxy::start(head, body).await;
        let (code, error) = put(&["--endpoints", &proxy.url, "--timeout", "5s"]).await;
        assert!(code == exit::FAILED && !error.contains("may or may not"), "{head}: {code}: {error}");
        assert!((1..=requests_max).contains(&proxy.count()), "{head}: {:?}", proxy.requests.lock());
    };
    tokio::join!(
        refuse("429 Too Many Requests", "", 15),
        refuse("503 Service Unavailable", r#"{"code":"Busy"}"#, 15),
        refuse("503 Service Unavailable\r\nretry-after: 2", "", 6),
        refuse("429 Too Many Requests\r\nretry-after: 60", "", 4),
        refuse("400 Bad Request", "", 4),
        refuse("403 Forbidden", "", 4),
        refuse("407 Proxy Authentication Required", "", 4),
        refuse("413 Content Too Large", "", 4),
        refuse("302 Found\r\nlocation: /login", "", 4),
        refuse("200 OK\r\ncontent-type: text/html", "<html>sign in</html>", 4),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_concerns_only_its_url() {
    let mut machines = Machines::with_program(1, Program::Example("jobs")).await;
    machines.start_all(&[]).await;
    machines.settled().await;
    for head in ["403 Forbidden", "302 Found\r\nlocation: /login", "503 Service Unavailable\r\nretry-after: 600"] {
        // A client begins at a random URL.
        for _ in 0..8 {
            let proxy = Proxy::start(head, "").await;
            let jobs = JobsStub::cluster([proxy.url.clone(), machines.url(1)]);
            jobs.with(CallOptions::new().timeout(PATIENCE)).add("print".to_owned()).await.unwrap();
            assert!(proxy.count() <= 4, "{head}: {:?}", proxy.requests.lock());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_goes_through_a_forward_proxy_only_if_it_is_told_to() {
    let server = Proxy::start("403 Forbidden", "the server").await;
    let forward = Proxy::start("403 Forbidden", "the proxy").await;
    let (_, error) = put(&["--endpoints", &server.url, "--forward-proxy", &forward.url]).await;
    assert!(error.contains("the proxy") && server.count() == 0, "{error}");
    assert!(forward.requests.lock().iter().all(|line| line.contains(&server.url)));

    let (_, error) = put(&["--endpoints", &server.url, "--forward-proxy", ""]).await;
    assert!(error.contains("the server"), "{error}");
    let (code, error) = put(&["--endpoints", &server.url, "--forward-proxy", "bob:secret@proxy"]).await;
    assert!(code == exit::USAGE && !error.contains("secret"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_error_shows_the_password_of_a_url() {
    // The socket keeps its port, and does not listen.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    for url in [format!("http://bob:secret@{address}"), format!("bob:secret@{address}"), "http://bob:secret@".into()] {
        let client = RpcClient::builder(&url).build().with(CallOptions::new().timeout(Duration::from_secs(60)));
        let error = client.try_call::<_, u64>("jobs.add", &()).await.unwrap_err();
        assert!(!error.message().contains("secret") && error.executed() == Executed::No, "{error:?}");
        assert!([Code::Unavailable, Code::InvalidArgument].contains(&error.code()), "{error:?}");

        for line in [&["schema", "probe"][..], &["member", "add"], &["status", "--endpoints"]] {
            let output = new_command(env!("CARGO_BIN_EXE_traitwire")).args(line).arg(&url).output().await.unwrap();
            let error = String::from_utf8(output.stderr).unwrap();
            assert!(!output.status.success() && !error.contains("secret"), "{error}");
        }
    }
}

/// Passes on a request every 250 ms, as nginx does with `rate=4r/s`, and refuses the others.
struct Limiter {
    node: RpcClient,
    retry_after: &'static str,
    next_at: Mutex<Instant>,
    count: AtomicUsize,
}

#[traitwire::async_trait]
impl Network for Limiter {
    async fn exchange(&self, request: http::Request<Bytes>) -> RpcResult<http::Response<BodyChunks>> {
        self.count.fetch_add(1, Ordering::Relaxed);
        let (sender, body) = tokio::sync::mpsc::unbounded_channel();
        let response = http::Response::builder();
        if Instant::now() < *self.next_at.lock() {
            return Ok(response.status(503).header("retry-after", self.retry_after).body(body).unwrap());
        }
        *self.next_at.lock() = Instant::now() + Duration::from_millis(250);
        let arguments: Value = serde_json::from_slice(request.body()).unwrap();
        let reply: Value = self.node.try_call(&request.uri().path()[1..], &arguments).await?;
        sender.send(Ok(reply.to_string().into())).unwrap();
        Ok(response.body(body).unwrap())
    }
}

#[traitwire::service(prefix = "tally", replicated)]
trait Tally {
    fn add(&mut self) -> u64;
}

#[derive(Default, Serialize, Deserialize)]
struct Count {
    calls: u64,
}

impl Tally for Count {
    fn add(&mut self) -> u64 {
        self.calls += 1;
        self.calls
    }
}

#[tokio::test(start_paused = true)]
async fn half_as_many_calls_again_as_a_proxy_admits_take_few_more_requests() {
    const CALLS: usize = 270;
    for retry_after in ["5", ""] {
        let (_node, node) = start_in_memory(Machine::<TallyCalls<Count>>::new(Count::default()));
        let limiter = Arc::new(Limiter { node, retry_after, next_at: Mutex::new(Instant::now()), count: 0.into() });
        let transport = HttpTransport::with_network(limiter.clone(), CoalesceLimits::disabled());
        let through_proxy = RpcClient::with_transport(Arc::new(transport)).retry(Retry::only_declared()).build();
        let cluster = ClusterTransport::with_clients([through_proxy]).into_client();
        let tally = TallyStub::new(cluster).with(CallOptions::new().timeout(Duration::from_secs(30)));
        let mut calls = JoinSet::new();
        for _ in 0..CALLS {
            let tally = tally.clone();
            calls.spawn(async move { tally.add().await });
            sleep(Duration::from_secs(1) / 6).await;
        }
        let done = calls.join_all().await.iter().flatten().count();
        let requests = limiter.count.load(Ordering::Relaxed);
        println!("`Retry-After: {retry_after}`: {requests} requests for {CALLS} calls, of which {done} succeed");
        assert!(2 * requests <= 3 * CALLS && done >= CALLS / 3);
    }
}

/// Takes 50 ms for each answer, and refuses all requests until some time.
struct SlowProxy {
    node: RpcClient,
    down_until: Mutex<Instant>,
    refused: AtomicUsize,
}

#[traitwire::async_trait]
impl Network for SlowProxy {
    async fn exchange(&self, request: http::Request<Bytes>) -> RpcResult<http::Response<BodyChunks>> {
        let is_down = Instant::now() < *self.down_until.lock();
        sleep(Duration::from_millis(50)).await;
        let (sender, body) = tokio::sync::mpsc::unbounded_channel();
        if is_down {
            self.refused.fetch_add(1, Ordering::Relaxed);
            return Ok(http::Response::builder().status(503).body(body).unwrap());
        }
        let arguments: Value = serde_json::from_slice(request.body()).unwrap();
        let reply: Value = self.node.try_call(&request.uri().path()[1..], &arguments).await?;
        sender.send(Ok(reply.to_string().into())).unwrap();
        Ok(http::Response::new(body))
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_short_outage_of_a_slow_proxy_all_waiting_calls_return_at_once() {
    const CALLS: usize = 256;
    let (_node, node) = start_in_memory(Machine::<TallyCalls<Count>>::new(Count::default()));
    let proxy = Arc::new(SlowProxy { node, down_until: Mutex::new(Instant::now()), refused: 0.into() });
    let transport = HttpTransport::with_network(proxy.clone(), CoalesceLimits::disabled());
    let through_proxy = RpcClient::with_transport(Arc::new(transport)).retry(Retry::only_declared()).build();
    let tally = TallyStub::new(ClusterTransport::with_clients([through_proxy]).into_client());
    tally.add().await.unwrap();

    let began = Instant::now();
    *proxy.down_until.lock() = began + Duration::from_secs(1);
    let replies = futures_util::future::join_all((0..CALLS).map(|_| tally.add())).await;
    assert_eq!(replies.iter().flatten().count(), CALLS);
    assert!(began.elapsed() <= Duration::from_millis(2_500), "{:?}", began.elapsed());
    assert!(proxy.refused.load(Ordering::Relaxed) <= CALLS + 10);
}
