//! Tasks, and timers that fail, in an embedded node and in a local server.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use traitwire::{Executed, RpcClient, RpcError, RpcResult, ServiceError};
use traitwire_raft::RaftHandle;
use traitwire_raft::backup::{NewNode, Reader, restore};
use traitwire_raft::replicated::{
    Both, LocalServer, Machine, OUTCOME_BYTES_MAX, Replica, Replicated, Task, assert_history_holds,
    assert_history_holds_with_tasks, check,
};
use traitwire_raft::rsm::{NodeConfig, RsmConfig, RsmHandle};
use traitwire_raft::services::rsm::{Rsm as _, RsmStub};
use traitwire_raft::table::Table;
use traitwire_raft_core::RpcTransport;
use traitwire_raft_core::core::RaftConfig;
use traitwire_raft_core::services::raft::Membership;
use traitwire_raft_core::storage::Memory;
use traitwire_testkit::wait::{PATIENCE, soon, until};

#[traitwire::service(prefix = "post", replicated, rename_all = "camelCase")]
trait Post {
    /// Starts `send` for each of `count` letters from a number on. Returns how many were new.
    fn write(&mut self, cx: &PostContext, first: u32, count: u8, kind: Kind) -> u32;

    fn ring(&mut self, cx: &PostContext, kind: Kind);

    /// While set, `sent` returns an error.
    fn close(&mut self, is_closed: bool);

    #[rpc(task, attempts = 3, timeout = "5s", concurrency = 4, then = sent)]
    async fn send(letter_number: u32, kind: Kind) -> Result<String, PostError>;

    fn sent(&mut self, number: u32, _kind: Kind, result: Result<String, PostError>) -> Result<(), PostError>;

    #[rpc(task, attempts = 2)]
    async fn bell(kind: Kind) -> RpcResult<()>;
}

/// What the worker does.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
enum Kind {
    Works,
    Refuses,
    Fails,
    Panics,
    Hangs,
    AnswersTooMuch,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
enum PostError {
    #[rpc(code = "failed_precondition")]
    Refused,
    #[rpc(transparent)]
    #[serde(skip)]
    Call(RpcError),
}

#[derive(Default, Serialize, Deserialize)]
struct Office {
    outcomes: Table<u32, String>,
    thens: u64,
    is_closed: bool,
}

impl Post for Office {
    fn write(&mut self, cx: &PostContext, first: u32, count: u8, kind: Kind) -> u32 {
        let numbers = first..first.saturating_add(count.into());
        numbers.map(|number| u32::from(cx.task(number).send(number, kind))).sum()
    }

    fn ring(&mut self, cx: &PostContext, kind: Kind) {
        cx.task("bell").bell(kind);
    }

    fn close(&mut self, is_closed: bool) {
        self.is_closed = is_closed;
    }

    fn sent(&mut self, number: u32, _: Kind, result: Result<String, PostError>) -> Result<(), PostError> {
        let outcome = match result {
            Ok(_) => "ok".to_owned(),
            Err(PostError::Refused) => "refused".to_owned(),
            Err(PostError::Call(error)) => {
                assert_eq!(error.executed(), Executed::Unknown);
                error.to_string()
            }
        };
        self.outcomes.insert(number, outcome);
        self.thens += 1;
        if self.is_closed { Err(PostError::Refused) } else { Ok(()) }
    }
}

#[derive(Clone, Default)]
struct Carrier {
    attempts: Arc<AtomicU64>,
    is_mended: Arc<AtomicBool>,
}

impl Carrier {
    fn attempts(&self) -> u64 {
        self.attempts.load(Ordering::Relaxed)
    }

    async fn act(&self, kind: Kind) -> Result<String, PostError> {
        self.attempts.fetch_add(1, Ordering::Relaxed);
        match kind {
            _ if self.is_mended.load(Ordering::Relaxed) => Ok(String::new()),
            Kind::Works => Ok(String::new()),
            Kind::Refuses => Err(PostError::Refused),
            Kind::Fails => Err(RpcError::unavailable("down").not_executed().into()),
            Kind::Panics => panic!("the carrier trips"),
            Kind::Hangs => std::future::pending().await,
            Kind::AnswersTooMuch => Ok("x".repeat(OUTCOME_BYTES_MAX)),
        }
    }
}

impl PostTasks for Carrier {
    async fn send(&self, task: &Task, number: u32, kind: Kind) -> Result<String, PostError> {
        assert_eq!(task.key(), number.to_string());
        self.act(kind).await
    }

    async fn bell(&self, _: &Task, kind: Kind) -> RpcResult<()> {
        self.act(kind).await.map(drop).map_err(|error| error.to_rpc_error())
    }
}

/// A cluster of one node whose log is in memory.
pub(crate) fn start<R: Replicated>(machine: Machine<R>) -> (Replica<R>, RpcClient) {
    let config = RaftConfig::new(1, Membership::from_voters([1]), 1);
    let transport = Arc::new(RpcTransport::new("post", 1, &BTreeMap::new()));
    let (raft, applied) = RaftHandle::start("post", config, Memory::default().open(), transport).unwrap();
    let rsm = RsmHandle::start(raft, applied, machine, RsmConfig::default());
    let node = Replica::with_clients(rsm, []);
    let client = RpcClient::in_process(node.unguarded_services());
    (node, client)
}

fn post_node() -> (PostReplica<Office>, PostStub, Carrier) {
    let carrier = Carrier::default();
    let (node, client) = start(Machine::new(Office::default()).with_tasks(carrier.clone()));
    (node, PostStub::new(client), carrier)
}

fn peek<T>(node: &PostReplica<Office>, look: impl FnOnce(&Office) -> T) -> T {
    node.node().rsm().peek(|machine| look(machine.state()))
}

fn problem(node: &PostReplica<Office>) -> String {
    node.node().status().problem.unwrap_or_default()
}

/// Each kind, with how many attempts it gets and a part of its outcome.
const OUTCOMES: [(Kind, u64, &str); 5] = [
    (Kind::Works, 1, "ok"),
    (Kind::Refuses, 1, "refused"),
    (Kind::Fails, 3, "its 3 attempts: unavailable: down"),
    (Kind::Panics, 3, "it has panicked"),
    (Kind::Hangs, 3, "not ended within 5s"),
];

#[tokio::test(start_paused = true)]
async fn a_node_and_a_local_server_give_each_kind_of_attempt_the_same_outcome() {
    for (kind, attempts, part) in OUTCOMES {
        let (node, post, carrier) = post_node();
        post.write(7, 1, kind).await.unwrap();
        sleep(Duration::from_secs(60)).await;
        let outcome = peek(&node, |office| office.outcomes.get(&7)).unwrap();
        assert!(outcome.contains(part) && carrier.attempts() == attempts, "{kind:?}: {outcome}");

        let carrier = Carrier::default();
        let server = PostServer::local(Office::default()).with_tasks(carrier.clone());
        PostStub::new(server.client()).write(7, 1, kind).await.unwrap();
        for _ in 0..attempts {
            assert_eq!(server.pending_tasks(), 1, "{kind:?}");
            // A panic also fails the test that runs the task.
            let count = AssertUnwindSafe(server.run_due_tasks()).catch_unwind().await.ok();
            assert_eq!(count, if matches!(kind, Kind::Panics) { None } else { Some(1) }, "{kind:?}");
            server.advance(Duration::from_secs(2));
        }
        assert_eq!(server.peek(|office| office.outcomes.get(&7)), Some(outcome));
    }
}

#[tokio::test(start_paused = true)]
async fn a_result_that_is_too_large_leaves_its_task_as_failed() {
    let (node, post, carrier) = post_node();
    post.write(7, 1, Kind::AnswersTooMuch).await.unwrap();
    sleep(Duration::from_secs(60)).await;
    assert_eq!((carrier.attempts(), peek(&node, |office| office.thens)), (1, 0));
    let parts = ["`post.send` have failed (1)", "the limit is 262144"];
    assert!(parts.iter().all(|part| problem(&node).contains(part)), "{}", problem(&node));

    carrier.is_mended.store(true, Ordering::Relaxed);
    RsmStub::new(post.client().clone()).retry_timers().await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!((peek(&node, |office| office.thens), problem(&node)), (1, String::new()));
}

#[tokio::test(start_paused = true)]
async fn tasks_that_are_started_again_and_again_are_a_problem_while_all_attempts_fail() {
    let (node, post, _) = post_node();
    // No task is left for long enough to have three failures.
    for number in 0..10 {
        post.write(number, 1, Kind::Fails).await.unwrap();
        sleep(Duration::from_millis(1_500)).await;
    }
    assert!(problem(&node).contains("`post.send` keep failing"), "{}", problem(&node));
    sleep(Duration::from_secs(10)).await;
    assert_eq!(problem(&node), "");
}

#[tokio::test(start_paused = true)]
async fn a_then_that_returns_an_error_is_undone_keeps_its_key_and_alone_runs_again() {
    let (node, post, carrier) = post_node();
    post.close(true).await.unwrap();
    assert_eq!(post.write(1, 2, Kind::Works).await.unwrap(), 2);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(peek(&node, |office| (office.outcomes.len(), office.thens)), (0, 0));
    assert!(problem(&node).contains("timers have failed (2)"), "{}", problem(&node));
    assert_eq!(post.write(1, 2, Kind::Works).await.unwrap(), 0);

    post.close(false).await.unwrap();
    RsmStub::new(post.client().clone()).retry_timers().await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!((peek(&node, |office| office.thens), carrier.attempts(), problem(&node)), (2, 2, String::new()));
    assert_eq!(post.write(1, 3, Kind::Works).await.unwrap(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_task_without_then_stays_as_failed_until_an_operator_runs_it_again() {
    let (node, post, carrier) = post_node();
    for _ in 0..2 {
        post.ring(Kind::Fails).await.unwrap();
        sleep(Duration::from_secs(60)).await;
    }
    assert_eq!(carrier.attempts(), 2);
    assert!(problem(&node).contains("tasks of `post.bell` have failed (1)"), "{}", problem(&node));
    carrier.is_mended.store(true, Ordering::Relaxed);
    RsmStub::new(post.client().clone()).retry_timers().await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!((carrier.attempts(), problem(&node)), (3, String::new()));
}

#[tokio::test(start_paused = true)]
async fn tasks_that_wait_cost_no_entry_and_hold_up_no_other_method() {
    let (node, post, carrier) = post_node();
    for first in (0..10_000).step_by(250) {
        post.write(first, 250, Kind::Fails).await.unwrap();
    }
    let last_index = || node.node().rsm().applied_index();
    let index_before = last_index();
    let attempts_before = carrier.attempts();
    sleep(Duration::from_secs(70)).await;
    let attempts = carrier.attempts() - attempts_before;
    // Four places, each for 100 ms. Besides those entries, a check each second has two.
    assert!((2_000..=4 * 701).contains(&attempts), "{attempts}");
    assert!(last_index() - index_before <= attempts + 2 * 70, "{} entries", last_index() - index_before);
    assert!(problem(&node).contains("tasks of `post.send` pile up (10000)"), "{}", problem(&node));

    post.ring(Kind::Works).await.unwrap();
    sleep(Duration::from_millis(10)).await;
    let counts = node.node().rsm().versions().timers;
    assert_eq!(Vec::from_iter(counts.iter().map(|count| count.method.as_str())), ["post.send"]);
}

#[tokio::test]
async fn a_node_without_a_worker_does_not_start_and_no_client_reaches_a_task() {
    let directory = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("post", 1, directory.path());
    let error = PostReplica::open(&config, Office::default()).unwrap_err();
    assert!(error.to_string().contains("the task `post.send`, and nothing would run it"), "{error}");
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);

    let node = PostReplica::open_with_tasks(&config, Office::default(), Carrier::default()).unwrap();
    let client = RpcClient::in_process(node.services());
    let rsm = node.node().rsm();
    for (method, arguments) in [
        ("post.sent", r#"{"letterNumber":1,"kind":"Works","outcome":{"Ok":""}}"#),
        ("post.bell", r#"{"kind":"Works"}"#),
    ] {
        assert!(POST_SERVICE.method(method).is_none());
        let arguments: serde_json::Value = serde_json::from_str(arguments).unwrap();
        let error = client.try_call::<_, ()>(method, &arguments).await.unwrap_err();
        assert_eq!(error.code(), traitwire::Code::Unimplemented);
        let command = serde_json::value::to_raw_value(&serde_json::json!({ method: arguments })).unwrap();
        assert!(rsm.submit_raw(&command, None).await.unwrap_err().to_string().contains(method));
    }
    node.stop().await;
}

/// A release that has dropped its tasks.
#[traitwire::service(prefix = "post", replicated)]
trait LaterPost {
    fn close(&mut self, is_closed: bool);
}

impl LaterPost for Office {
    fn close(&mut self, _: bool) {}
}

#[tokio::test]
async fn a_backup_keeps_its_tasks_paused_and_only_for_a_binary_that_has_them() {
    let directory = tempfile::tempdir().unwrap();
    let open = |name: &str, carrier: &Carrier| {
        let config = NodeConfig::new("post", 1, directory.path().join(name));
        PostReplica::open_with_tasks(&config, Office::default(), carrier.clone()).unwrap()
    };
    let node = open("first", &Carrier::default());
    let client = RpcClient::in_process(node.unguarded_services());
    soon(PostStub::new(client.clone()).write(1, 2, Kind::Hangs)).await.unwrap();
    let bytes = super::versions::backup(client).await.unwrap();
    node.stop().await;

    let new = NewNode { id: 1, cluster: "post".into() };
    let reader = || Reader::open(&bytes[..]).unwrap();
    let refused = restore::<Machine<LaterPostCalls<Office>>>(&directory.path().join("later"), &mut reader(), &new);
    assert!(
        refused.as_ref().is_err_and(|error| error.to_string().contains("2 pending tasks of `post.send`")),
        "{refused:?}"
    );

    restore::<Machine<PostCalls<Office>>>(&directory.path().join("second"), &mut reader(), &new).unwrap();
    let carrier = Carrier::default();
    let node = open("second", &carrier);
    until(PATIENCE, "the pause", async || problem(&node).contains("`post.send` are paused").then_some(())).await;
    let post = PostStub::new(RpcClient::in_process(node.services()));
    assert_eq!((soon(post.write(2, 2, Kind::Works)).await.unwrap(), carrier.attempts()), (1, 0));
    node.stop().await;
}

#[traitwire::service(prefix = "fees", replicated)]
trait Fees {
    /// Sets timers, of which every fourth panics after it has changed the state.
    fn bill(&mut self, cx: &FeesContext, count: u32);

    #[rpc(timer)]
    fn charge(&mut self, cx: &FeesContext, number: u32);
}

#[derive(Default, Serialize, Deserialize)]
struct Ledger {
    charged: Table<u32, u32>,
    total: u32,
}

/// How often a node has run `bill`, which it does again in each rebuild.
static BILLS: AtomicU64 = AtomicU64::new(0);

impl Fees for Ledger {
    fn bill(&mut self, cx: &FeesContext, count: u32) {
        BILLS.fetch_add(1, Ordering::Relaxed);
        (0..count).for_each(|number| cx.timer(number).after(Duration::from_secs(1)).charge(number));
    }

    fn charge(&mut self, cx: &FeesContext, number: u32) {
        self.total += 1;
        let mut row = self.charged.entry(number).or_default();
        *row += 1;
        if number.is_multiple_of(4) {
            cx.timer("left behind").after(Duration::ZERO).charge(1);
            panic!("fee {number} cannot be charged");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn timers_that_panic_among_healthy_ones_cause_one_rebuild() {
    let (node, client) = start(Machine::<FeesCalls<Ledger>>::default());
    FeesStub::new(client).bill(200).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    let rsm = node.node().rsm();
    let rows = rsm.peek(|machine| Vec::from_iter(machine.state().charged.iter()));
    assert_eq!(rows, Vec::from_iter((0..200_u32).filter(|number| !number.is_multiple_of(4)).map(|number| (number, 1))));
    assert_eq!(rsm.peek(|machine| machine.state().total), 150);
    assert_eq!(rsm.versions().timers.iter().map(|count| (count.pending, count.failed)).collect::<Vec<_>>(), [(0, 50)]);
    assert_eq!(BILLS.load(Ordering::Relaxed), 2);
}

#[tokio::test(start_paused = true)]
async fn a_local_server_runs_the_tasks_of_one_of_its_services_by_itself() {
    type Services = (FeesCalls<Ledger>, PostCalls<Office>);
    let mock = PostTasksMock::new().on_send(|task, _, _| match task.attempt() {
        1 => Err(RpcError::unavailable("down").into()),
        _ => Ok(String::new()),
    });
    let server = LocalServer::<Services>::local(Both::default()).with_tasks(mock);
    let running = tokio::spawn(server.run_timers());
    PostStub::new(server.client()).write(0, 20, Kind::Works).await.unwrap();
    sleep(Duration::from_secs(3)).await;
    assert_eq!(server.peek(|Both(_, office)| office.thens), 20);
    drop(server);
    running.await.unwrap();
}

#[test]
fn the_check_makes_up_each_kind_of_outcome_and_names_a_then_that_fails() {
    let post = || check::<PostCalls<Office>>(Office::default).calls(300);
    let summary = post().run();
    assert!(summary.successes("post.sent") > 0, "{summary}");
    assert!(summary.notes().iter().any(|note| note.contains("timers of `post.sent` have failed")), "{summary:?}");
    for part in ["ok", "refused", "its 3 attempts"] {
        let lacks_it = move |office: &Office| !office.outcomes.values().any(|outcome| outcome.contains(part));
        let checked = catch_unwind(|| post().invariant("no such outcome", lacks_it).run());
        let report = checked.unwrap_err().downcast::<String>().unwrap();
        assert!(report.contains("a timer runs {\"post.sent\""), "{report}");
    }
}

#[test]
fn a_history_records_outcomes_and_notices_a_changed_then() {
    /// Counts each outcome twice.
    #[derive(Default, Serialize, Deserialize)]
    #[serde(transparent)]
    struct Changed(Office);

    impl Post for Changed {
        fn write(&mut self, cx: &PostContext, first: u32, count: u8, kind: Kind) -> u32 {
            self.0.write(cx, first, count, kind)
        }

        fn ring(&mut self, _: &PostContext, _: Kind) {}

        fn close(&mut self, _: bool) {}

        fn sent(&mut self, number: u32, kind: Kind, result: Result<String, PostError>) -> Result<(), PostError> {
            self.0.thens += 1;
            self.0.sent(number, kind, result)
        }
    }

    let directory = "tests/history/post";
    let calls = async |client| {
        for (number, kind) in [(1, Kind::Works), (2, Kind::Fails)] {
            PostStub::new(RpcClient::clone(&client)).write(number, 1, kind).await.unwrap();
        }
    };
    let failure = |test: &dyn Fn()| *catch_unwind(AssertUnwindSafe(test)).unwrap_err().downcast::<String>().unwrap();
    assert_history_holds_with_tasks::<PostCalls<Office>, _>(directory, Office::default, Carrier::default(), calls);
    let changed = failure(&|| {
        assert_history_holds_with_tasks::<PostCalls<Changed>, _>(
            directory,
            Changed::default,
            Carrier::default(),
            calls,
        );
    });
    assert!(changed.contains(r#"{"post.sent":"#) && changed.contains("stores something else"), "{changed}");
    let without_worker = failure(&|| assert_history_holds::<PostCalls<Office>>(directory, Office::default, calls));
    assert!(without_worker.contains("call `assert_history_holds_with_tasks`"), "{without_worker}");
}
