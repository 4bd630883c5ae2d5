//! What a node does around the functions of a worker: their threads, their deadlines, and the pace of their attempts.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use traitwire::http::{HeaderValue, header};
use traitwire::sync::Mutex;
use traitwire::{CallContext, RpcClient, RpcError, RpcResult};
use traitwire_raft::replicated::{Machine, Task};
use traitwire_testkit::wait::{PATIENCE, soon, until};

use super::tasks::start;

#[traitwire::service(prefix = "reader", replicated)]
trait Reader {
    fn read(&mut self, cx: &ReaderContext, page: u32);

    #[rpc(task, attempts = 2, timeout = "2s", then = fetched)]
    async fn fetch(page: u32) -> RpcResult<Option<u32>>;

    /// Goes on with the page that the task names, or with the same one after an error.
    fn fetched(&mut self, cx: &ReaderContext, page: u32, outcome: RpcResult<Option<u32>>);
}

#[derive(Default, Serialize, Deserialize)]
struct Desk {
    outcomes: u32,
}

impl Reader for Desk {
    fn read(&mut self, cx: &ReaderContext, page: u32) {
        cx.task("book").fetch(page);
    }

    fn fetched(&mut self, cx: &ReaderContext, page: u32, outcome: RpcResult<Option<u32>>) {
        self.outcomes += 1;
        if let Some(next) = outcome.unwrap_or(Some(page)) {
            self.read(cx, next);
        }
    }
}

/// A node with the times at which its worker was called.
struct Rig {
    node: ReaderReplica<Desk>,
    reader: ReaderStub,
    attempts: Arc<Mutex<Vec<Instant>>>,
}

impl Rig {
    /// Starts the task for page 0. `answer` gets the number of earlier calls, and the page.
    async fn start(answer: impl Fn(usize, u32) -> RpcResult<Option<u32>> + Send + Sync + 'static) -> Self {
        let attempts = Arc::new(Mutex::new(Vec::new()));
        let noted = attempts.clone();
        let worker = ReaderTasksMock::new().on_fetch(move |_, page| {
            let earlier = noted.lock().len();
            noted.lock().push(Instant::now());
            answer(earlier, page)
        });
        let (node, client) = start(Machine::new(Desk::default()).with_tasks(worker));
        let reader = ReaderStub::new(client);
        soon(reader.read(0)).await.unwrap();
        Self { node, reader, attempts }
    }

    /// The whole seconds between the attempts.
    fn waits(&self) -> Vec<u64> {
        self.attempts.lock().windows(2).map(|pair| (pair[1] - pair[0]).as_secs_f64().round() as u64).collect()
    }

    fn problem(&self) -> String {
        self.node.node().status().problem.unwrap_or_default()
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_that_its_then_keeps_starting_is_paced_and_a_problem_until_it_ends() {
    let rig = Rig::start(|earlier, page| Ok((earlier < 7).then_some(page))).await;
    sleep(Duration::from_secs(5)).await;
    let parts = ["`reader.fetch` keep failing (1)", "its `then` keeps starting it again"];
    assert!(parts.iter().all(|part| rig.problem().contains(part)), "{}", rig.problem());
    sleep(Duration::from_secs(60)).await;
    assert_eq!((rig.waits(), rig.problem()), (vec![0, 1, 2, 4, 8, 10, 10], String::new()));
}

#[tokio::test(start_paused = true)]
async fn a_task_that_makes_progress_or_that_callers_start_again_is_not_paced() {
    let rig = Rig::start(|_, page| Ok((page < 50).then_some(page + 1))).await;
    sleep(Duration::from_millis(100)).await;
    for _ in 0..50 {
        rig.reader.read(50).await.unwrap();
        sleep(Duration::from_millis(10)).await;
    }
    assert_eq!((rig.waits(), rig.problem()), (vec![0; 100], String::new()));
}

#[tokio::test(start_paused = true)]
async fn the_next_attempt_waits_as_the_provider_asks_also_in_a_task_that_starts_again() {
    let rig = Rig::start(|_, _| Err(RpcError::unavailable("busy").with_retry_after(Duration::from_secs(60)))).await;
    sleep(Duration::from_secs(300)).await;
    let waits = rig.waits();
    assert!(waits.len() >= 4 && waits.iter().all(|wait| (60..=75).contains(wait)), "{waits:?}");
}

#[traitwire::service(prefix = "library")]
trait Library: Send + Sync {
    async fn lend(&self) -> RpcResult<Option<u32>>;
}

/// Notes how long its callers wait, and asks them to come back in a minute.
#[derive(Clone, Default)]
struct Closed(Arc<Mutex<Vec<Duration>>>);

#[traitwire::service]
impl Library for Closed {
    async fn lend(&self) -> RpcResult<Option<u32>> {
        let context = CallContext::current().unwrap();
        self.0.lock().push(context.deadline.unwrap() - Instant::now());
        context.add_reply_header(header::RETRY_AFTER, HeaderValue::from_static("60"));
        Err(RpcError::unavailable("closed"))
    }
}

impl ReaderTasks for LibraryStub {
    async fn fetch(&self, _: &Task, _: u32) -> RpcResult<Option<u32>> {
        self.lend().await
    }
}

#[tokio::test(start_paused = true)]
async fn the_timeout_of_an_attempt_is_the_deadline_of_its_calls() {
    let library = Closed::default();
    let worker = LibraryStub::new(RpcClient::in_process(LibraryServer::new(library.clone())));
    let (_node, client) = start(Machine::<ReaderCalls<Desk>>::new(Desk::default()).with_tasks(worker));
    ReaderStub::new(client).read(0).await.unwrap();
    sleep(Duration::from_millis(100)).await;
    assert_eq!(*library.0.lock(), [Duration::from_secs(2)]);
}

#[tokio::test]
async fn the_error_of_a_stub_has_the_wait_that_a_server_asks_for() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let library = LibraryStub::connect(format!("http://{}", listener.local_addr().unwrap()));
    tokio::spawn(traitwire::serve(listener, LibraryServer::new(Closed::default()), std::future::pending()));
    assert_eq!(soon(library.lend()).await.unwrap_err().retry_after(), Duration::from_secs(60));
}

#[tokio::test]
async fn a_node_on_one_thread_answers_and_stops_while_its_worker_blocks() {
    let (_release, released) = mpsc::channel::<()>();
    let released = Mutex::new(released);
    let rig = Rig::start(move |_, _| {
        // Only the end of the test closes the channel.
        assert_eq!(released.lock().recv_timeout(4 * PATIENCE), Err(mpsc::RecvTimeoutError::Disconnected));
        Ok(None)
    })
    .await;
    until(PATIENCE, "the attempt", async || (!rig.attempts.lock().is_empty()).then_some(())).await;
    soon(rig.reader.read(0)).await.unwrap();
    soon(rig.node.stop()).await;
}
