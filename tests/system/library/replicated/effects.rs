//! Timers, events, live queries, callers and tasks of the leader, on one node and on the local server. Time is virtual.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};
use traitwire::stream::StreamExt;
use traitwire::{CallOptions, Code, RpcClient, RpcError, RpcResult, RpcStream};
use traitwire_raft::replicated::{Both, Emitted, LocalServer, Machine};
use traitwire_raft::rsm::{ApplyContext, EVENT_BYTES_MAX, RsmConfig, RsmHandle};
use traitwire_raft::services::rsm::{ReplyErr, Rsm as _, RsmStub, Ticket};
use traitwire_raft::{Caller, RaftHandle};
use traitwire_raft_core::RpcTransport;
use traitwire_raft_core::core::RaftConfig;
use traitwire_raft_core::services::raft::Membership;
use traitwire_raft_core::storage::Memory;

#[traitwire::service(prefix = "alarms", replicated, events = String)]
trait Alarms {
    /// Sets an alarm, or without a time cancels it.
    fn set(&mut self, cx: &AlarmsContext, name: &str, ms: Option<u64>);

    /// Emits texts, and returns the caller and the date.
    fn say(&mut self, cx: &AlarmsContext, texts: Vec<String>) -> (Option<String>, SystemTime);

    /// The alarm `broken` panics.
    #[rpc(timer)]
    fn ring(&mut self, cx: &AlarmsContext, name: &str);

    #[rpc(live)]
    fn rung(&self, #[rpc(default)] at_most: Option<usize>) -> RpcResult<usize>;

    #[rpc(live)]
    fn me(&self, cx: &ApplyContext) -> Option<String>;

    /// The caller and the number of alarms so far. After an alarm, it panics for `eve`.
    #[rpc(live)]
    fn mine(&self, cx: &ApplyContext) -> String;

    #[rpc(live)]
    fn minutes(&self, cx: &ApplyContext) -> u64 {
        cx.time().as_secs() / 60
    }

    /// Returns the time and the number of alarms so far.
    fn look(&mut self, cx: &ApplyContext) -> (Duration, usize);
}

#[derive(Default, Serialize, Deserialize)]
struct Clock {
    rung: usize,
    #[serde(skip)]
    evaluations: AtomicUsize,
}

impl Alarms for Clock {
    fn set(&mut self, cx: &AlarmsContext, name: &str, ms: Option<u64>) {
        match ms {
            Some(ms) => cx.timer(name).after(Duration::from_millis(ms)).ring(name),
            None => cx.timer(name).cancel(),
        }
    }

    fn say(&mut self, cx: &AlarmsContext, texts: Vec<String>) -> (Option<String>, SystemTime) {
        texts.into_iter().for_each(|text| cx.emit(text));
        (cx.caller().map(str::to_owned), cx.wall_time())
    }

    fn ring(&mut self, cx: &AlarmsContext, name: &str) {
        self.rung += 1;
        cx.emit(name.to_owned());
        assert_ne!(name, "broken");
    }

    fn rung(&self, at_most: Option<usize>) -> RpcResult<usize> {
        self.evaluations.fetch_add(1, Ordering::Relaxed);
        if self.rung > at_most.unwrap_or(usize::MAX) {
            return Err(RpcError::new(Code::NotFound, "too many"));
        }
        Ok(self.rung)
    }

    fn look(&mut self, cx: &ApplyContext) -> (Duration, usize) {
        tracing::info!(target: "alarms", "looked");
        (cx.time(), self.rung)
    }

    fn mine(&self, cx: &ApplyContext) -> String {
        assert!(self.rung == 0 || cx.caller() != Some("eve"));
        format!("{} {}", cx.caller().unwrap(), self.rung)
    }

    fn me(&self, cx: &ApplyContext) -> Option<String> {
        cx.caller().map(str::to_owned)
    }
}

async fn node() -> AlarmsReplica<Clock> {
    let config = RaftConfig::new(1, Membership::from_voters([1]), 1);
    let transport = Arc::new(RpcTransport::new("alarms", 1, &BTreeMap::new()));
    let (raft, applied) = RaftHandle::start("alarms", config, Memory::default().open(), transport).unwrap();
    let rsm = RsmHandle::start(raft, applied, Machine::new(Clock::default()), RsmConfig::default());
    let node = AlarmsReplica::with_clients(rsm, []);
    stub(&node).set("", None).await.unwrap();
    node
}

fn stub(node: &AlarmsReplica<Clock>) -> AlarmsStub {
    AlarmsStub::new(RpcClient::in_process(node.unguarded_services()))
}

/// A client of a node, and one of a local server.
async fn both() -> [AlarmsStub; 2] {
    [stub(&node().await), AlarmsStub::new(AlarmsServer::local(Clock::default()).client())]
}

async fn next<T>(stream: &mut RpcStream<T>) -> RpcResult<T> {
    timeout(Duration::from_secs(100_000), stream.next()).await.expect("an item comes").expect("the stream goes on")
}

async fn subscribe(alarms: &AlarmsStub) -> RpcStream<Emitted<String>> {
    let mut events = alarms.events(None).await.unwrap();
    assert!(next(&mut events).await.unwrap().events.is_empty());
    events
}

#[tokio::test(start_paused = true)]
async fn timers_run_on_time_and_in_order_unless_they_are_replaced_or_cancelled() {
    for alarms in both().await {
        let mut events = subscribe(&alarms).await;
        let began = Instant::now();
        let set = [("day", 86_400_000), ("moved", 10), ("gone", 20), ("b", 70), ("a", 70), ("moved", 1_234)];
        for (name, ms) in set {
            alarms.set(name, Some(ms)).await.unwrap();
        }
        alarms.set("gone", None).await.unwrap();
        for (name, ms) in [("b", 70), ("a", 70), ("moved", 1_234)] {
            assert_eq!(next(&mut events).await.unwrap().events, [name]);
            assert!((ms..ms + 3).contains(&began.elapsed().as_millis()), "{name} after {:?}", began.elapsed());
        }
        assert!(timeout(Duration::from_secs(100), events.next()).await.is_err());
        let refused = alarms.client().try_call::<_, ()>("alarms.ring", &json!({ "name": "a" })).await.unwrap_err();
        assert_eq!((refused.code(), alarms.rung(None).await), (Code::Unimplemented, Ok(3)));
    }
}

#[tokio::test(start_paused = true)]
async fn no_client_gets_a_timer_into_the_log() {
    let command = json!({ "command": { "alarms.ring": { "name": "a" } } });
    let alarms = stub(&node().await);
    let refused = alarms.client().try_call::<_, ()>("rsm.submit", &command).await.unwrap_err();
    assert_eq!((refused.code(), alarms.rung(None).await), (Code::InvalidArgument, Ok(0)));
}

#[tokio::test(start_paused = true)]
async fn a_timer_that_panics_has_no_effect_and_spares_the_others() {
    for alarms in both().await {
        let mut events = subscribe(&alarms).await;
        for (name, ms) in [("first", 10), ("broken", 20), ("last", 30)] {
            alarms.set(name, Some(ms)).await.unwrap();
        }
        for name in ["first", "last"] {
            assert_eq!(next(&mut events).await.unwrap().events, [name]);
        }
        assert!(timeout(Duration::from_secs(30), events.next()).await.is_err());
        assert_eq!(alarms.rung(None).await, Ok(2));
    }
}

#[tokio::test(start_paused = true)]
async fn commands_run_during_a_burst_of_timers_and_see_no_time_beyond_them() {
    const TIMERS: usize = 2_000;
    let alarms = stub(&node().await);
    let due = alarms.look().await.unwrap().0 + Duration::from_millis(50);
    for name in 0..TIMERS {
        alarms.set(&name.to_string(), Some(50)).await.unwrap();
    }
    tokio::time::advance(Duration::from_millis(500)).await;
    for during in 0.. {
        let (time, rung) = alarms.look().await.unwrap();
        if rung == TIMERS {
            return assert!(during > 1 && time > due, "{during} commands, and then {time:?}");
        }
        assert_eq!(time, due);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_does_not_log_its_commands_again() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let lines = tracing_subscriber::fmt().with_env_filter("alarms=info").with_writer(log.reopen().unwrap());
    // With a single subscriber, another test's thread could disable the line for this one too.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
    let _default = tracing::subscriber::set_default(lines.finish());
    let alarms = stub(&node().await);
    alarms.look().await.unwrap();
    alarms.set("broken", Some(0)).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    alarms.look().await.unwrap();
    assert_eq!(std::fs::read_to_string(log.path()).unwrap().lines().count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_live_query_that_reads_the_time_follows_it() {
    for alarms in both().await {
        let mut minutes = alarms.minutes_live().await.unwrap();
        let first = next(&mut minutes).await.unwrap();
        assert_eq!(timeout(Duration::from_secs(75), minutes.next()).await, Ok(Some(Ok(first + 1))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_date_from_a_wrong_clock_is_reported_until_it_is_reset() {
    let node = node().await;
    let wrong = SystemTime::now() + Duration::from_secs(300_000_000);
    let date = async || {
        let (_, date) = stub(&node).say(Vec::new()).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        (date > SystemTime::now() + Duration::from_secs(86_400), node.node().status().problem.is_some())
    };
    traitwire_raft_core::platform::simulate_date(move || wrong);
    date().await;
    traitwire_raft_core::platform::simulate_date(SystemTime::now);
    assert_eq!(date().await, (true, true));
    RsmStub::new(stub(&node).client().clone()).reset_date().await.unwrap();
    assert_eq!(date().await, (false, false));
}

#[tokio::test(start_paused = true)]
async fn the_replies_of_an_idle_session_expire_and_the_session_stays() {
    let node = node().await;
    let rsm = node.node().rsm();
    let look = serde_json::value::to_raw_value(&json!({ "alarms.look": {} })).unwrap();
    let session = rsm.open_session().await.unwrap();
    let submit = async |number| {
        rsm.submit_raw(&look, Some(Ticket { session, number, answered_below: 1 })).await.map(|reply| reply.to_string())
    };
    let reply = submit(1).await;
    sleep(Duration::from_secs(299)).await;
    assert_eq!(submit(1).await, reply);
    sleep(Duration::from_secs(620)).await;
    assert_eq!((submit(1).await, submit(2).await.is_ok()), (Err(ReplyErr::NoSession), true));
}

#[tokio::test(start_paused = true)]
async fn a_node_without_timers_writes_only_its_comparisons() {
    let node = node().await;
    sleep(Duration::from_secs(10)).await;
    let before = node.node().status().last_log_index;
    sleep(Duration::from_secs(90)).await;
    assert!(node.node().status().last_log_index - before <= 20, "two entries in 9 s");
}

#[tokio::test(start_paused = true)]
async fn events_continue_after_a_revision_until_they_are_gone() {
    for alarms in both().await {
        let mut events = subscribe(&alarms).await;
        for texts in [&["a", "b"][..], &[], &["c"]] {
            alarms.say(texts.iter().map(|text| (*text).to_owned()).collect()).await.unwrap();
        }
        let first = next(&mut events).await.unwrap();
        let second = next(&mut events).await.unwrap();
        assert_eq!((first.events.concat(), second.events.concat()), ("ab".to_owned(), "c".to_owned()));
        assert_eq!(next(&mut alarms.events(Some(first.revision)).await.unwrap()).await, Ok(second.clone()));
        for _ in 0..3 {
            alarms.say(vec!["x".repeat(EVENT_BYTES_MAX / 3)]).await.unwrap();
        }
        for after in [second.revision, second.revision + 1_000] {
            assert_eq!(alarms.events(Some(after)).await.err().map(|error| error.code()), Some(Code::OutOfRange));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_live_query_reports_each_different_answer_until_it_fails() {
    for alarms in both().await {
        let mut rung = alarms.rung_live(Some(1)).await.unwrap();
        assert_eq!(next(&mut rung).await, Ok(0));
        for (name, ms) in [("a", 1_000), ("b", 2_000)] {
            alarms.set(name, Some(ms)).await.unwrap();
        }
        assert_eq!(next(&mut rung).await, Ok(1));
        assert_eq!(next(&mut rung).await.unwrap_err().code(), Code::NotFound);
    }
}

#[tokio::test(start_paused = true)]
async fn a_thousand_followers_cost_one_evaluation_for_each_change() {
    let node = node().await;
    let alarms = stub(&node);
    let evaluations = || node.node().rsm().peek(|machine| machine.state().evaluations.swap(0, Ordering::Relaxed));
    let mut followers: Vec<_> =
        join_all((0..1_000).map(|_| alarms.rung_live(None))).await.into_iter().flatten().collect();
    for rung in 0..5 {
        assert_eq!(join_all(followers.iter_mut().map(next)).await, vec![Ok(rung); 1_000]);
        // The command is one change, and its timer another.
        assert_eq!(evaluations(), if rung == 0 { 1 } else { 2 });
        alarms.set("a", Some(100)).await.unwrap();
        sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_is_woken_only_if_its_answer_has_changed() {
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    let alarms = stub(&node().await);
    let mut rung = alarms.rung_live(None).await.unwrap();
    assert_eq!(next(&mut rung).await, Ok(0));
    let wakes = Arc::new(Wakes(AtomicUsize::new(0)));
    let waker = Waker::from(wakes.clone());
    // The first poll may still pass the last item on.
    for _ in 0..2 {
        wakes.0.store(0, Ordering::Relaxed);
        assert!(rung.poll_next_unpin(&mut Context::from_waker(&waker)).is_pending());
    }
    for (ms, is_woken) in [(None, false), (None, false), (Some(0), true)] {
        alarms.set("a", ms).await.unwrap();
        sleep(Duration::from_millis(100)).await;
        assert_eq!(wakes.0.load(Ordering::Relaxed) > 0, is_woken);
    }
}

#[tokio::test(start_paused = true)]
async fn each_caller_gets_its_own_answers_and_a_panic_ends_only_its_own_stream() {
    for alarms in both().await {
        let mut streams = Vec::new();
        for name in ["ada", "eve", "zoe", "ada"] {
            let named = alarms.with(CallOptions::new().extension(Caller::Client(name.to_owned())));
            let mut stream = named.mine_live().await.unwrap();
            assert_eq!(next(&mut stream).await, Ok(format!("{name} 0")));
            streams.push(stream);
        }
        alarms.set("a", Some(0)).await.unwrap();
        let answers = join_all(streams.iter_mut().map(next)).await;
        let answers = Vec::from_iter(answers.iter().map(|answer| answer.as_deref().map_err(RpcError::code)));
        assert_eq!(answers, [Ok("ada 1"), Err(Code::Internal), Ok("zoe 1"), Ok("ada 1")]);
    }
}

#[test]
fn live_queries_outlast_the_runtime_of_their_first_subscriber() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let alarms = AlarmsStub::new(AlarmsServer::local(Clock::default()).client());
    let first = runtime();
    let second = runtime();
    let _of_first = first.block_on(alarms.rung_live(None)).unwrap();
    let mut rung = second.block_on(alarms.rung_live(None)).unwrap();
    assert_eq!(second.block_on(next(&mut rung)), Ok(0));
    drop(first);
    second.block_on(async {
        alarms.set("a", Some(0)).await.unwrap();
        assert_eq!(next(&mut rung).await, Ok(1));
    });
}

#[tokio::test(start_paused = true)]
async fn commands_and_queries_know_their_callers_and_the_date() {
    for alarms in both().await {
        let named = |name: &str| alarms.with(CallOptions::new().extension(Caller::Client(name.to_owned())));
        let mut followers = Vec::new();
        for name in ["ada", "b\"öb"] {
            let before = SystemTime::now() - Duration::from_secs(60);
            let (caller, date) = named(name).say(Vec::new()).await.unwrap();
            assert!(caller.as_deref() == Some(name) && before < date && date < before + Duration::from_secs(120));
            assert_eq!(named(name).me().await, Ok(caller.clone()));
            followers.push(named(name).me_live().await.unwrap());
            assert_eq!(next(followers.last_mut().unwrap()).await, Ok(caller));
        }
        let forged = CallOptions::new().header("x-traitwire-caller".parse().unwrap(), "ada".parse().unwrap());
        assert_eq!(alarms.with(forged).say(Vec::new()).await.unwrap().0, None);
    }
}

#[tokio::test(start_paused = true)]
async fn the_task_of_a_leader_starts_again_after_a_failure_and_ends_with_its_node() {
    let node = node().await;
    let starts = Arc::new(AtomicUsize::new(0));
    let counted = starts.clone();
    node.while_leading(move |leading| {
        let starts = counted.clone();
        async move {
            match starts.fetch_add(1, Ordering::Relaxed) {
                0 => return Err(RpcError::unavailable("not yet")),
                1 => panic!("still not"),
                _ => AlarmsStub::new(leading.client()).set("a", Some(0)).await?,
            }
            std::future::pending().await
        }
    });
    sleep(Duration::from_secs(10)).await;
    assert_eq!((starts.load(Ordering::Relaxed), stub(&node).rung(None).await), (3, Ok(1)));
    node.stop().await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(Arc::strong_count(&starts), 1);
}

#[traitwire::service(prefix = "ticker", replicated)]
trait Ticker {
    fn start(&mut self, cx: &TickerContext, ms: u64);

    #[rpc(timer)]
    fn tick(&mut self, cx: &TickerContext, ms: u64);
}

impl Ticker for u64 {
    fn start(&mut self, cx: &TickerContext, ms: u64) {
        cx.timer("a").after(Duration::from_millis(ms)).tick(ms);
    }

    fn tick(&mut self, cx: &TickerContext, ms: u64) {
        *self += 1;
        self.start(cx, ms);
    }
}

#[tokio::test(start_paused = true)]
async fn a_test_advances_the_clock_of_services_whose_timers_have_the_same_key() {
    let server = LocalServer::<(TickerCalls<u64>, AlarmsCalls<Clock>)>::local(Both::default());
    let ticker = TickerStub::new(server.client());
    ticker.start(100).await.unwrap();
    AlarmsStub::new(server.client()).set("a", Some(1_000)).await.unwrap();
    for (ms, expected) in [(999, (9, 0, 2)), (1, (10, 1, 1))] {
        server.advance(Duration::from_millis(ms));
        let (ticks, rung) = server.peek(|Both(ticks, clock)| (*ticks, clock.rung));
        assert_eq!((ticks, rung, server.pending_timers()), expected);
    }
    // A timer that sets itself again at once does not keep the call from ending.
    ticker.start(0).await.unwrap();
    server.advance(Duration::from_millis(50));
    assert!((60..70).contains(&server.peek(|Both(ticks, _)| *ticks)));
}
