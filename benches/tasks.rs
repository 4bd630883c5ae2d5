//! Tasks on a node with a real directory: their rate beside that of `jobs.add`, how soon they begin, and what a backlog
//! does to commands. Each round has all cases, each on a new node. `cargo bench --bench tasks`
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::sleep;
use traitwire::{RpcClient, RpcError, RpcResult};
use traitwire_raft::replicated::Task;
use traitwire_raft::rsm::NodeConfig;
use traitwire_raft::table::{Table, TableSet};

const ROUNDS: usize = 5;
const CALLERS: u64 = 256;
const CALLS_PER_CALLER: u64 = 400;
const BACKLOG: u64 = 100_000;
const PER_COMMAND: u64 = 1_000;
const SAMPLES: u64 = 3_000;

#[traitwire::service(prefix = "bench", replicated, events = u64)]
trait Bench {
    /// Does what `add` of the example `jobs` does.
    fn add(&mut self, cx: &BenchContext, task: String) -> u64;

    /// Starts one `nothing`.
    fn start(&mut self, cx: &BenchContext, number: u64);

    /// Starts many `unreachable`.
    fn pile_up(&mut self, cx: &BenchContext, first: u64, count: u64);

    #[rpc(task, then = done)]
    async fn nothing(number: u64) -> RpcResult<()>;
    fn done(&mut self, number: u64, outcome: RpcResult<()>);

    #[rpc(task)]
    async fn unreachable(number: u64) -> RpcResult<()>;
}

#[derive(Clone, Serialize, Deserialize)]
struct Job {
    number: u64,
    task: String,
    attempt: u32,
    worker: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
struct State {
    added: u64,
    open: Table<u64, Job>,
    free: TableSet<u64>,
    done: u64,
}

impl Bench for State {
    fn add(&mut self, cx: &BenchContext, task: String) -> u64 {
        self.added += 1;
        let number = self.added;
        self.open.insert(number, Job { number, task, attempt: 0, worker: None });
        self.free.insert(number);
        cx.emit(number);
        number
    }

    fn start(&mut self, cx: &BenchContext, number: u64) {
        cx.task(number).nothing(number);
    }

    fn pile_up(&mut self, cx: &BenchContext, first: u64, count: u64) {
        for number in first..first + count {
            cx.task(number).unreachable(number);
        }
    }

    fn done(&mut self, _: u64, _: RpcResult<()>) {
        self.done += 1;
    }
}

#[derive(Clone)]
struct Worker {
    /// When the last `nothing` has begun.
    began: watch::Sender<Instant>,
    failures: Arc<AtomicU64>,
}

impl BenchTasks for Worker {
    async fn nothing(&self, _: &Task, _: u64) -> RpcResult<()> {
        self.began.send_replace(Instant::now());
        Ok(())
    }

    async fn unreachable(&self, _: &Task, _: u64) -> RpcResult<()> {
        self.failures.fetch_add(1, Ordering::Relaxed);
        Err(RpcError::unavailable("the provider is down"))
    }
}

struct Node {
    replica: BenchReplica<State>,
    bench: BenchStub,
    worker: Worker,
    _directory: TempDir,
}

impl Node {
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let worker = Worker { began: watch::Sender::new(Instant::now()), failures: Arc::default() };
        let config = NodeConfig::new("bench", 1, directory.path());
        let replica = BenchReplica::open_with_tasks(&config, State::default(), worker.clone()).unwrap();
        let bench = BenchStub::new(RpcClient::in_process(replica.services()));
        let node = Self { replica, bench, worker, _directory: directory };
        node.bench.start(u64::MAX).await.unwrap();
        node.wait_for_thens(1).await;
        node
    }

    async fn wait_for_thens(&self, count: u64) {
        while self.replica.node().rsm().peek(|machine| machine.state().done) < count {
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Makes all calls, and returns when that began.
    async fn load(&self, call: impl AsyncFn(&BenchStub, u64)) -> Instant {
        let began = Instant::now();
        let call = &call;
        let caller = async |caller| {
            for number in 0..CALLS_PER_CALLER {
                call(&self.bench, caller * CALLS_PER_CALLER + number).await;
            }
        };
        join_all((0..CALLERS).map(caller)).await;
        began
    }

    /// The 99th percentile of the times of one caller's commands, in milliseconds.
    async fn p99_ms(&self) -> f64 {
        let mut times = Vec::new();
        for _ in 0..SAMPLES {
            let began = Instant::now();
            self.bench.add("print".to_owned()).await.unwrap();
            times.push(began.elapsed().as_secs_f64() * 1e3);
        }
        percentile(times, 99)
    }
}

fn percentile(mut values: Vec<f64>, percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() * percent / 100]
}

fn rate(began: Instant) -> f64 {
    (CALLERS * CALLS_PER_CALLER) as f64 / began.elapsed().as_secs_f64()
}

/// How many tasks are started, run and followed by their `then` in the time of one `add`.
async fn rate_ratio() -> f64 {
    let node = Node::start().await;
    let adds = rate(node.load(async |bench, _| bench.add("print".to_owned()).await.map(drop).unwrap()).await);
    node.replica.stop().await;
    let node = Node::start().await;
    let began = node.load(async |bench, number| bench.start(number).await.unwrap()).await;
    node.wait_for_thens(1 + CALLERS * CALLS_PER_CALLER).await;
    let tasks = rate(began);
    node.replica.stop().await;
    println!("  {adds:.0} adds and {tasks:.0} tasks a second");
    tasks / adds
}

/// The median time from the reply of a command to the beginning of its task, in milliseconds. It is 0 if that came
/// first.
async fn delay_ms() -> f64 {
    let node = Node::start().await;
    let mut began = node.worker.began.subscribe();
    let mut delays = Vec::new();
    for number in 0..SAMPLES / 10 {
        node.bench.start(number).await.unwrap();
        let replied = Instant::now();
        began.changed().await.unwrap();
        delays.push(began.borrow_and_update().saturating_duration_since(replied).as_secs_f64() * 1e3);
    }
    node.replica.stop().await;
    percentile(delays, 50)
}

/// The p99 of commands beside a backlog whose provider is down, against that without it.
async fn backlog_ratio() -> f64 {
    let node = Node::start().await;
    let without = node.p99_ms().await;
    for first in (0..BACKLOG).step_by(PER_COMMAND as usize) {
        node.bench.pile_up(first, PER_COMMAND).await.unwrap();
    }
    let with = node.p99_ms().await;
    node.bench.start(0).await.unwrap();
    node.wait_for_thens(2).await;

    let counts = || (node.replica.node().rsm().applied_index(), node.worker.failures.load(Ordering::Relaxed));
    let (index_before, failures_before) = counts();
    sleep(Duration::from_secs(2)).await;
    let (index, failures) = counts();
    node.replica.stop().await;
    let entries = index - index_before;
    println!(
        "  p99 {without:.2} and {with:.2} ms; {} attempts and {entries} entries in 2 s",
        failures - failures_before
    );
    with / without
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let mut figures = [const { Vec::new() }; 3];
    for round in 1..=ROUNDS {
        println!("round {round}");
        figures[0].push(rate_ratio().await);
        figures[1].push(delay_ms().await);
        figures[2].push(backlog_ratio().await);
    }
    let names = ["tasks, of the rate of adds", "ms from a reply to its task", "p99 with a backlog, of that without"];
    for (name, values) in names.into_iter().zip(figures) {
        let range = [0, 99].map(|percent| percentile(values.clone(), percent));
        println!("{name}: median {:.2}, from {:.2} to {:.2}", percentile(values, 50), range[0], range[1]);
    }
}
