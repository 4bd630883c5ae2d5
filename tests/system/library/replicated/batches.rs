//! Concurrent calls of one client share batches, and their callers notice nothing of it. Time is virtual.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use traitwire::http::HeaderValue;
use traitwire::http::header::AUTHORIZATION;
use traitwire::sync::Mutex;
use traitwire::{Bytes, Call, CallOptions, Code, Executed, RpcClient, RpcError, RpcResult, Transport};
use traitwire_raft::RaftHandle;
use traitwire_raft::client::ClusterTransport;
use traitwire_raft::replicated::Machine;
use traitwire_raft::rsm::{RsmConfig, RsmHandle};
use traitwire_raft::services::rsm::{BATCH_ITEMS_MAX, BATCH_REPLY_BYTES, Rsm as _, RsmStub};
use traitwire_raft_core::RpcTransport;
use traitwire_raft_core::core::RaftConfig;
use traitwire_raft_core::services::raft::Membership;
use traitwire_raft_core::storage::Memory;

const CALLERS: usize = 100;

#[traitwire::service(prefix = "tally", replicated)]
trait Tally {
    /// Counts a call. Returns the count, and a text of this length.
    fn add(&mut self, #[rpc(check = check_note)] note: &str, length: usize) -> (usize, String);

    /// The same without counting. The length 13 is an error.
    fn read(&self, length: usize) -> RpcResult<(usize, String)>;

    /// Occupies the node's thread for this long.
    fn work(&self, ms: u64);
}

fn check_note(note: &str) -> RpcResult<()> {
    if note == "invalid" { Err(RpcError::invalid_argument("the note is invalid")) } else { Ok(()) }
}

#[derive(Default, Serialize, Deserialize)]
struct Count(usize);

impl Tally for Count {
    fn add(&mut self, _: &str, length: usize) -> (usize, String) {
        self.0 += 1;
        (self.0, "x".repeat(length))
    }

    fn read(&self, length: usize) -> RpcResult<(usize, String)> {
        if length == 13 {
            return Err(RpcError::new(Code::OutOfRange, "unlucky").with_detail(json!({ "length": length })));
        }
        Ok((self.0, "x".repeat(length)))
    }

    fn work(&self, ms: u64) {
        std::thread::sleep(Duration::from_millis(ms));
    }
}

/// What happens to batches.
#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    /// They are refused, as by a layer.
    Before(Code),
    /// They run, and their replies are lost.
    After(Code),
    /// They run, and their replies lack the outcomes.
    Empty,
    Hang,
}

/// The link to a node, which carries 16 MiB a second.
struct Link {
    node: RpcClient,
    fault: Fault,
    free_at: Mutex<Instant>,
    calls: AtomicUsize,
    longest_batch_reply: AtomicUsize,
    /// Each batch that is under way has a clone.
    batches: Arc<()>,
}

#[traitwire::async_trait]
impl Transport for Link {
    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        let arrives_at = {
            let mut free_at = self.free_at.lock();
            *free_at = free_at.max(Instant::now()) + Duration::from_secs(call.arguments.len() as u64) / (16 << 20);
            *free_at
        };
        tokio::time::sleep_until(arrives_at).await;
        if !call.method.ends_with("_batch") {
            return self.node.forward(call).await;
        }
        let _under_way = self.batches.clone();
        let reply = self.node.forward(call);
        let reply = match self.fault {
            Fault::None => reply.await,
            Fault::Before(code) => Err(RpcError::new(code, "refused").not_executed()),
            Fault::After(code) => reply.await.and(Err(RpcError::new(code, "lost").maybe_executed())),
            Fault::Empty => reply.await.and(Ok(r#"{"outcomes":[]}"#.into())),
            Fault::Hang => std::future::pending().await,
        }?;
        self.longest_batch_reply.fetch_max(reply.len(), Ordering::Relaxed);
        Ok(reply)
    }
}

/// A client with a session at a cluster of one node, whose count is 1.
async fn start(fault: Fault) -> (TallyStub, Arc<Link>) {
    let config = RaftConfig::new(1, Membership::from_voters([1]), 1);
    let transport = Arc::new(RpcTransport::new("tally", 1, &BTreeMap::new()));
    let (raft, applied) = RaftHandle::start("tally", config, Memory::default().open(), transport).unwrap();
    let rsm = RsmHandle::start(raft, applied, Machine::new(Count::default()), RsmConfig::default());
    let link = Arc::new(Link {
        node: RpcClient::in_process(TallyReplica::<Count>::with_clients(rsm, []).unguarded_services()),
        fault,
        free_at: Mutex::new(Instant::now()),
        calls: AtomicUsize::new(0),
        longest_batch_reply: AtomicUsize::new(0),
        batches: Arc::default(),
    });
    let node = RpcClient::with_transport(link.clone()).build();
    let tally = TallyStub::new(ClusterTransport::with_clients([node]).into_client());
    tally.add("", 0).await.unwrap();
    link.calls.store(0, Ordering::Relaxed);
    (tally, link)
}

/// Makes concurrent commands, then queries. Each must get its own reply, of at least `length` bytes, and run once.
async fn check(tally: &TallyStub, length: usize) {
    let lengths = length..length + CALLERS;
    let before = tally.read(0).await.unwrap().0;
    let added = join_all(lengths.clone().map(|length| tally.add("", length))).await;
    assert!(added.into_iter().map(|reply| reply.unwrap().1.len()).eq(lengths.clone()));
    let read = join_all(lengths.clone().map(|length| tally.read(length))).await;
    let read = read.into_iter().map(Result::unwrap).map(|(count, text)| (count, text.len()));
    assert!(read.eq(lengths.map(|length| (before + CALLERS, length))));
}

#[tokio::test(start_paused = true)]
async fn concurrent_calls_share_batches_unless_they_have_headers() {
    let (tally, link) = start(Fault::None).await;
    check(&tally, 20).await;
    assert!(link.calls.swap(0, Ordering::Relaxed) < CALLERS / 5);
    check(&tally.with(CallOptions::new().header(AUTHORIZATION, HeaderValue::from_static("ada"))), 20).await;
    assert!(link.calls.load(Ordering::Relaxed) > 2 * CALLERS);
}

#[tokio::test(start_paused = true)]
async fn each_call_runs_once_whatever_happens_to_its_batch() {
    let codes = [
        Code::Unimplemented,
        Code::PermissionDenied,
        Code::InvalidArgument,
        Code::ResourceExhausted,
        Code::Unavailable,
        Code::Internal,
    ];
    for fault in [&codes.map(Fault::Before)[..], &codes.map(Fault::After), &[Fault::Empty, Fault::Hang]].concat() {
        println!("{fault:?}");
        check(&start(fault).await.0, 20).await;
    }
}

#[tokio::test(start_paused = true)]
async fn large_replies_are_fetched_alone_and_batches_return_later() {
    let (tally, link) = start(Fault::None).await;
    check(&tally, BATCH_REPLY_BYTES / 4).await;
    assert!((1..2 * BATCH_REPLY_BYTES).contains(&link.longest_batch_reply.swap(0, Ordering::Relaxed)));
    check(&tally, 20).await;
    assert_eq!(link.longest_batch_reply.load(Ordering::Relaxed), 0);
    sleep(Duration::from_secs(2)).await;
    check(&tally, 20).await;
    assert!(link.longest_batch_reply.load(Ordering::Relaxed) > 0);
}

#[tokio::test(start_paused = true)]
async fn a_reply_that_takes_longer_than_a_first_attempt_arrives() {
    /// Carries 1,000 bytes of replies a second.
    struct Slow(Arc<Link>);

    #[traitwire::async_trait]
    impl Transport for Slow {
        async fn send(&self, call: Call) -> RpcResult<Bytes> {
            let reply = self.0.send(call).await?;
            sleep(Duration::from_millis(reply.len() as u64)).await;
            Ok(reply)
        }
    }

    let node = RpcClient::with_transport(Arc::new(Slow(start(Fault::None).await.1))).build();
    let tally = TallyStub::new(ClusterTransport::with_clients([node]).into_client());
    let tally = tally.with(CallOptions::new().timeout(Duration::from_secs(100)));
    assert_eq!(tally.add("", 20_000).await.map(|(count, text)| (count, text.len())), Ok((2, 20_000)));
    assert_eq!(tally.read(20_000).await.map(|(count, text)| (count, text.len())), Ok((2, 20_000)));
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_the_same_as_alone_and_spares_its_neighbours() {
    let (tally, _) = start(Fault::None).await;
    let add = |caller| tally.add(if caller == 13 { "invalid" } else { "" }, 0);
    let added = join_all((0..CALLERS).map(add)).await;
    let read = join_all((0..CALLERS).map(|caller| tally.read(caller))).await;
    for (mut replies, alone) in [(added, add(13).await), (read, tally.read(13).await)] {
        assert_eq!(replies.remove(13).unwrap_err(), alone.unwrap_err());
        assert!(replies.iter().all(Result::is_ok));
    }
    assert_eq!(tally.read(0).await.unwrap().0, CALLERS);
}

#[tokio::test(start_paused = true)]
async fn each_caller_keeps_its_deadline_and_the_batch_ends_with_the_last() {
    let (tally, link) = start(Fault::Hang).await;
    let add = async |caller: usize| {
        let time = Duration::from_millis(10 + 5 * caller as u64);
        let began = Instant::now();
        let error = tally.with(CallOptions::new().timeout(time)).add("", 0).await.err()?;
        assert_eq!((began.elapsed(), error.executed()), (time, Executed::Unknown));
        Some(())
    };
    assert!(join_all((0..CALLERS).map(add)).await.into_iter().flatten().count() > CALLERS / 2);
    sleep(Duration::from_millis(1)).await;
    assert_eq!(Arc::strong_count(&link.batches), 1);
}

#[tokio::test(start_paused = true)]
async fn commands_that_are_dropped_before_their_batch_leaves_are_not_sent() {
    let (tally, _) = start(Fault::None).await;
    let mut calls: Vec<_> = (0..20).map(|_| Box::pin(tally.add("", 0))).collect();
    assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
    calls.truncate(10);
    assert!(join_all(calls).await.iter().all(Result::is_ok));
    assert_eq!(tally.read(0).await.unwrap().0, 11);
}

#[tokio::test(start_paused = true)]
async fn a_node_accepts_batches_up_to_their_limit() {
    let (tally, link) = start(Fault::None).await;
    let rsm = RsmStub::new(link.node.clone());
    for items in [0, 1, BATCH_ITEMS_MAX, BATCH_ITEMS_MAX + 1] {
        let command = |number| json!({ "number": number, "command": { "tally.add": { "note": "", "length": 0 } } });
        let session = rsm.open_session().await.unwrap().session;
        let commands = (1..=items).map(command);
        let commands = json!({ "session": session, "answered_below": 1, "commands": commands.collect::<Value>() });
        let queries = json!({ "questions": vec![json!({ "tally.read": { "length": 0 } }); items] });
        for (method, batch) in [("rsm.submit_batch", commands), ("rsm.query_batch", queries)] {
            let reply = link.node.try_call::<_, Value>(method, &batch).await;
            let outcomes = reply.map(|reply| reply["outcomes"].as_array().unwrap().len()).map_err(|error| error.code());
            assert_eq!(outcomes, if items <= BATCH_ITEMS_MAX { Ok(items) } else { Err(Code::InvalidArgument) });
        }
    }
    assert_eq!(tally.read(0).await.unwrap().0, 2 + BATCH_ITEMS_MAX);
}

/// Time is real here, because the queries block their thread.
#[tokio::test]
async fn a_batch_of_slow_queries_ends_after_twenty_milliseconds() {
    let (_, link) = start(Fault::None).await;
    let queries = json!({ "questions": vec![json!({ "tally.work": { "ms": 5 } }); 50] });
    let reply: Value = link.node.try_call("rsm.query_batch", &queries).await.unwrap();
    let outcomes = reply["outcomes"].as_array().unwrap();
    let answered = outcomes.iter().filter(|outcome| *outcome != "omitted").count();
    assert!(outcomes.len() == 50 && (1..=4).contains(&answered), "{reply}");
}

#[tokio::test(start_paused = true)]
async fn other_tasks_run_between_commands_with_large_replies() {
    let (_, link) = start(Fault::None).await;
    let rsm = RsmStub::new(link.node.clone());
    let add = json!({ "tally.add": { "note": "", "length": BATCH_REPLY_BYTES } });
    let commands: Value = (1..=20).map(|number| json!({ "number": number, "command": add })).collect();
    let session = rsm.open_session().await.unwrap().session;
    let batch = json!({ "session": session, "answered_below": 1, "commands": commands });
    let mut applied = rsm.status().await.unwrap().applied_index;
    let last = applied + 20;
    let submitted = tokio::spawn(async move { link.node.try_call::<_, Value>("rsm.submit_batch", &batch).await });
    while applied < last && !submitted.is_finished() {
        tokio::task::yield_now().await;
        let before = std::mem::replace(&mut applied, rsm.status().await.unwrap().applied_index);
        assert!(applied - before <= 4, "entries {before} to {applied} were applied at once");
    }
    submitted.await.unwrap().unwrap();
}

/// Together they take longer than an attempt may. Copies of those that wait would make all others late too.
#[tokio::test(start_paused = true)]
async fn many_large_commands_are_each_sent_once() {
    for (count, bytes) in [(400, 64 << 10), (3_000, 8 << 10)] {
        let (tally, link) = start(Fault::None).await;
        let note = "x".repeat(bytes);
        let impatient = async {
            sleep(Duration::from_millis(1)).await;
            tally.with(CallOptions::new().timeout(Duration::from_millis(5))).add(&note, 0).await.unwrap_err()
        };
        let (added, error) = tokio::join!(join_all((0..count).map(|_| tally.add(&note, 0))), impatient);
        assert!(added.iter().all(Result::is_ok));
        assert_eq!((error.code(), error.executed()), (Code::DeadlineExceeded, Executed::No));
        assert_eq!(link.calls.load(Ordering::Relaxed), count);
    }
}
