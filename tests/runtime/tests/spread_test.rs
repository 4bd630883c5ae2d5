//! Calls that are spread over threads, runtimes and servers.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::net::TcpListener;
use traitwire::{CallOptions, Code, HttpServer, Limits, RpcClient, RpcResult};

use crate::common::soon;

#[traitwire::service]
trait Work: Send + Sync {
    /// Returns the number of calls so far.
    async fn count(&self) -> RpcResult<usize>;

    /// Keeps its thread until this many calls have begun, or for this long. Returns whether they have.
    async fn meet(&self, calls: usize, ms: u64) -> RpcResult<bool>;
}

#[derive(Default)]
struct Worker {
    counted: AtomicUsize,
    met: (Mutex<usize>, Condvar),
}

#[traitwire::service]
impl Work for Worker {
    async fn count(&self) -> RpcResult<usize> {
        Ok(self.counted.fetch_add(1, Ordering::Relaxed) + 1)
    }

    async fn meet(&self, calls: usize, ms: u64) -> RpcResult<bool> {
        let (begun, changed) = &self.met;
        let mut begun = begun.lock().unwrap();
        *begun += 1;
        changed.notify_all();
        Ok(*changed.wait_timeout_while(begun, Duration::from_millis(ms), |begun| *begun < calls).unwrap().0 >= calls)
    }
}

async fn serve() -> (String, Arc<Worker>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let worker = Arc::<Worker>::default();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(traitwire::serve(listener, WorkServer::from_arc(worker.clone()), std::future::pending()));
    (url, worker)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 6)]
async fn busy_calls_of_a_batch_run_side_by_side() {
    let (url, _) = serve().await;
    let batch = async |arguments: &str, count: usize| {
        let call = |id| format!(r#"{{"jsonrpc":"2.0","id":{id},"method":"meet","params":{arguments}}}"#);
        let body = format!("[{}]", (0..count).map(call).collect::<Vec<_>>().join(","));
        let replies = soon(reqwest::Client::new().post(&url).body(body).send()).await.unwrap();
        soon(replies.text()).await.unwrap().matches("true").count()
    };
    assert_eq!(batch(r#"{"calls":9,"ms":20}"#, 1).await, 0);
    assert_eq!(batch(r#"{"calls":5,"ms":5000}"#, 4).await, 4);
}

#[test]
fn a_call_does_not_wait_for_a_runtime_that_stands_still() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let server = tokio::runtime::Runtime::new().unwrap();
    let (url, _) = server.block_on(serve());
    let work = WorkStub::new(RpcClient::builder(url).websockets(1).build());
    let first = runtime();
    first.block_on(async {
        for _ in 0..20 {
            work.count().await.unwrap();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    let hasty = work.with(CallOptions::new().timeout(Duration::from_millis(200)));
    // Its HTTP connections may stand still too.
    let ended = runtime().block_on(async { soon(hasty.count()).await });
    assert!(ended.as_ref().err().is_none_or(|error| error.code() == Code::DeadlineExceeded), "{ended:?}");
}

#[tokio::test]
async fn servers_take_turns_and_a_dead_one_fails_no_call() {
    let (one, first) = serve().await;
    let (other, second) = serve().await;
    let work = WorkStub::new(RpcClient::builder_for_any([one, "http://127.0.0.1:1".to_owned(), other]).build());
    assert!(soon(join_all((0..30).map(|_| work.count()))).await.iter().all(Result::is_ok));
    let counts = [first, second].map(|worker| worker.counted.load(Ordering::Relaxed));
    assert!(counts[0] + counts[1] == 30 && counts.iter().all(|count| *count >= 10), "{counts:?}");

    let nobody = WorkStub::new(RpcClient::builder_for_any([""; 0]).build());
    assert_eq!(nobody.count().await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn a_server_that_hangs_is_left_out() {
    let (url, _) = serve().await;
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let urls = [url, format!("http://{}", silent.local_addr().unwrap())];
    let work = WorkStub::new(RpcClient::builder_for_any(urls).timeout(Duration::from_secs(1)).build());
    let failed = async || soon(join_all((0..10).map(|_| work.count()))).await.iter().filter(|it| it.is_err()).count();
    assert_eq!(failed().await, 5);
    // At most the one that finds out whether it is back.
    assert!(failed().await <= 1);
}

async fn until(is_true: impl AsyncFn() -> bool) {
    while !is_true().await {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[traitwire::service(prefix = "peer")]
trait Place: Send + Sync {
    /// The name of the handler's thread.
    async fn thread(&self) -> RpcResult<String>;
}

#[traitwire::service]
impl Place for Worker {
    async fn thread(&self) -> RpcResult<String> {
        Ok(std::thread::current().name().unwrap().to_owned())
    }
}

#[tokio::test]
async fn the_threads_of_a_server_work_side_by_side_share_its_limits_and_end_with_it() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let worker = Arc::<Worker>::default();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let server = HttpServer::new(WorkServer::from_arc(worker.clone())).limits(Limits::default().concurrent_calls(3));
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let serving = tokio::spawn(server.threads(4).serve(listener, async { _ = stopped.await }));
    let stubs = [(); 3].map(|()| WorkStub::connect(&url).with(CallOptions::new().timeout(Duration::from_secs(60))));
    let calls = stubs.map(|stub| tokio::spawn(async move { stub.meet(4, 60_000).await }));
    soon(until(async || *worker.met.0.lock().unwrap() == 3)).await;
    assert_eq!(WorkStub::connect(&url).count().await.unwrap_err().code(), Code::ResourceExhausted);
    drop(stop);
    tokio::task::yield_now().await;
    worker.meet(4, 0).await.unwrap();
    for call in calls {
        assert_eq!(call.await.unwrap(), Ok(true));
    }
    soon(serving).await.unwrap().unwrap();
    soon(until(async || Arc::strong_count(&worker) == 1)).await;
}

#[tokio::test]
async fn the_websocket_of_a_peer_returns_to_the_runtime_of_the_server() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let worker = Arc::<Worker>::default();
    let client = RpcClient::builder(&url).websockets(1);
    let services = traitwire::Services::new().mount(WorkServer::from_arc(worker.clone()));
    let server =
        HttpServer::new(services.mount(PlaceServer::new(Worker::default()))).reserve_for_peers("peer.").threads(1);
    tokio::spawn(server.serve(listener, std::future::pending()));
    let peer = PlaceStub::new(client.header(traitwire::PEER.clone(), 1.into()).build());
    assert_eq!(peer.thread().await.unwrap(), "connections-0", "the first call goes over HTTP");
    let here = Worker::default().thread().await;
    soon(until(async || peer.thread().await == here)).await;
    tokio::spawn(async move { WorkStub::connect(url).meet(2, 60_000).await });
    soon(until(async || *worker.met.0.lock().unwrap() == 1)).await;
    assert_eq!(peer.thread().await, here);
    worker.meet(2, 0).await.unwrap();
}
