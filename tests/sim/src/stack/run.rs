//! Runs whole nodes, first with faults and then without, and checks the results.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;
use traitwire::KvClient;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::kv_raft::server::with_watch;
use traitwire_kv::kv_single::client::SingleKvClient;
use traitwire_kv::services::kv::KvCalls;
use traitwire_kv::state::KvState;
use traitwire_raft::rsm::WAIT_MAX;

use super::history::RunHistory;
use super::load::{Client, Contest, StoreClient, Work, key};
use super::log::RunLog;
use super::plan::StackPlan;
use super::program::{Program, nodes_with};
use super::watchers::Watchers;
use super::world::World;
use crate::plan::SeededBug;
use crate::trace::Trace;
use crate::violation::{Rule, Violation, ensure};

/// How long clients may take to end their last calls after the faults.
const DRAIN_MAX: Duration = Duration::from_secs(30);
/// How long nodes may take to converge.
const CONVERGE_MAX: Duration = Duration::from_secs(20);

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The rule that was broken, if one was.
    pub violation: Option<Violation>,
    /// The simulated time of the run.
    pub simulated_us: u64,
    /// The number of calls over the network, including those between nodes.
    pub rpcs: u64,
    /// How many calls clients made.
    pub calls: u64,
    /// How many of them received `Maybe`.
    pub maybes: u64,
    /// How many of them had no definite result.
    pub unknown: u64,
    /// How often the lock was held.
    pub lock_cycles: u64,
    /// A hash of the trace, which is equal if the same things happened.
    pub trace: u64,
    /// The last lines of the trace, if they were requested.
    pub lines: Vec<String>,
}

/// The results of many runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    /// How many runs there were.
    pub runs: u64,
    /// How many of them broke a rule.
    pub violations: u64,
    /// See [`Outcome`].
    pub simulated_us: u64,
    /// See [`Outcome`].
    pub rpcs: u64,
    /// See [`Outcome`].
    pub calls: u64,
    /// See [`Outcome`].
    pub maybes: u64,
    /// See [`Outcome`].
    pub unknown: u64,
    /// See [`Outcome`].
    pub lock_cycles: u64,
}

impl Totals {
    /// Adds a run.
    pub fn add(&mut self, outcome: &Outcome) {
        self.runs += 1;
        self.violations += u64::from(outcome.violation.is_some());
        self.simulated_us += outcome.simulated_us;
        self.rpcs += outcome.rpcs;
        self.calls += outcome.calls;
        self.maybes += outcome.maybes;
        self.unknown += outcome.unknown;
        self.lock_cycles += outcome.lock_cycles;
    }

    /// The totals as JSON, for runs that took this many seconds.
    pub fn json(&self, seconds: f64) -> serde_json::Value {
        let hours = Duration::from_micros(self.simulated_us).as_secs_f64() / 3_600.0;
        serde_json::json!({
            "seeds": self.runs,
            "violations": self.violations,
            "rpcs": self.rpcs,
            "calls": self.calls,
            "maybes": self.maybes,
            "unknown": self.unknown,
            "lock_cycles": self.lock_cycles,
            "rpcs_per_s": (self.rpcs as f64 / seconds).round(),
            "cluster_hours_per_min": (hours / (seconds / 60.0) * 10.0).round() / 10.0,
        })
    }
}

impl std::fmt::Display for Totals {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { runs, violations, simulated_us, rpcs, calls, maybes, unknown, lock_cycles } = self;
        let simulated = Duration::from_micros(*simulated_us).as_secs();
        write!(
            formatter,
            "{runs} runs, {violations} broke a rule; {simulated} s of a cluster, {rpcs} RPCs, {calls} calls of clients \
            ({maybes} maybe, {unknown} without an answer), the lock held {lock_cycles} times"
        )
    }
}

/// Runs a plan, and keeps the last lines of its trace if they are requested.
pub fn run_plan(plan: &StackPlan, with_lines: bool) -> Outcome {
    in_virtual_time(plan.seed, async {
        let log = RunLog::new(if with_lines { Trace::readable() } else { Trace::brief() });
        let history = RunHistory::new(log.clone());
        let contest = Arc::new(Contest::default());
        let (result, rpcs) = match World::new(plan.clone(), store(), log.clone()) {
            Ok(mut world) => (run(&mut world, &history, &contest).await, world.net.calls()),
            Err(violation) => (Err(violation), 0),
        };
        // What clients saw matters more than a call that hangs.
        let violation = history.check(plan.promises_hold()).and(result).err();
        let [calls, maybes, unknown] = history.counts();
        let simulated_us = log.now_us();
        let lock_cycles = contest.cycles.load(Ordering::SeqCst);
        let (trace, lines) = log.trace();
        Outcome { violation, simulated_us, rpcs, calls, maybes, unknown, lock_cycles, trace, lines }
    })
}

/// Nodes of the replicated store.
pub(super) fn store() -> Program {
    nodes_with::<KvCalls<KvState>>(|_| KvState::default(), None, with_watch)
}

/// The same with a bug.
pub fn run_with_bug(plan: &StackPlan, bug: SeededBug, with_lines: bool) -> Outcome {
    match bug {
        SeededBug::Rsm(bug) => traitwire_raft::bugs::seed(Some(bug)),
        SeededBug::Service(bug) => traitwire_kv::bugs::seed(Some(bug)),
        SeededBug::Core(_) | SeededBug::Host(_) => panic!("{bug:?} is a bug for clusters of cores"),
    }
    let outcome = run_plan(plan, with_lines);
    traitwire_raft::bugs::seed(None);
    traitwire_kv::bugs::seed(None);
    outcome
}

/// Runs something in one thread, whose clock stands still while there is something to do, and whose random numbers come
/// from `seed`.
pub(super) fn in_virtual_time<T>(seed: u64, run: impl Future<Output = T>) -> T {
    fastrand::seed(seed);
    // The calendar stays at the time of the log, unless a run has a use for dates.
    traitwire_raft_core::platform::simulate_date(|| std::time::UNIX_EPOCH);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime without I/O asks nothing of the system").block_on(run)
}

async fn run(world: &mut World, history: &Arc<RunHistory>, contest: &Arc<Contest>) -> Result<(), Violation> {
    let mut working = begin_work(world, history, contest);
    let last = last_client(world);
    let watchers = Watchers::begin(world, last - world.plan.watchers..last, work(world), &mut working);
    live(world, working).await?;
    read_all(world, history).await;
    watchers.check(&cluster_client(world, last_client(world))).await?;
    nobody_waits(world).await
}

/// Lets a cluster with clients go through its faults and recover from them.
pub(super) async fn live(world: &mut World, working: JoinSet<()>) -> Result<(), Violation> {
    world.go_wrong().await?;
    world.calm_down().await?;
    drain(working).await?;
    converge(world).await
}

/// Waits until all clients have ended their last calls.
pub(super) async fn drain(mut working: JoinSet<()>) -> Result<(), Violation> {
    let drained = tokio::time::timeout(DRAIN_MAX, async {
        while let Some(ended) = working.join_next().await {
            ended.map_err(|panic| Violation::new(Rule::NoPanic, panic.to_string()))?;
        }
        Ok(())
    });
    let late = |_| Err(Violation::new(Rule::Liveness, format!("a client still waits after {DRAIN_MAX:?}")));
    drained.await.unwrap_or_else(late)
}

/// Lets all clients work.
pub(super) fn begin_work(world: &World, history: &Arc<RunHistory>, contest: &Arc<Contest>) -> JoinSet<()> {
    let StackPlan { nodes, clients, clients_share, single_clients, lock_clients, seed, .. } = world.plan;
    let work = work(world);
    let mut random = fastrand::Rng::with_seed(!seed);
    let shared = clients_share.then(|| ClusterKvClient::with_clients(world.net.coalescing_clients(nodes + 1)));
    let mut working = JoinSet::new();
    for number in 1..=clients + single_clients + lock_clients {
        let id = nodes + number;
        if number > clients + single_clients {
            // Every other client knows only one node, so that it sometimes receives `Maybe`.
            let kv: Arc<dyn KvClient> = if number.is_multiple_of(2) {
                Arc::new(cluster_client(world, id))
            } else {
                Arc::new(single_client(world, id, random.u64(1..=nodes)))
            };
            let contest = contest.clone();
            let log = world.log.clone();
            working.spawn(async move { contest.contend(kv, &log, work.end).await });
            continue;
        }
        let store = if number <= clients {
            StoreClient::Cluster(shared.clone().unwrap_or_else(|| cluster_client(world, id)))
        } else {
            StoreClient::Single(single_client(world, id, random.u64(1..=nodes)))
        };
        let client = Client { id, store, history: history.clone() };
        let random = random.fork();
        working.spawn(async move { client.work(work, random).await });
    }
    working
}

/// What clients do from now on.
pub(super) fn work(world: &World) -> Work {
    let StackPlan { keys, think_us, busy_us, .. } = world.plan;
    Work { keys, think_us, end: Instant::now() + Duration::from_micros(busy_us) }
}

/// The client that checks the results.
pub(super) fn last_client(world: &World) -> u64 {
    world.plan.nodes + world.plan.all_clients()
}

pub(super) fn cluster_client(world: &World, id: u64) -> ClusterKvClient {
    ClusterKvClient::with_clients(world.net.clients(id))
}

pub(super) fn single_client(world: &World, id: u64, node: u64) -> SingleKvClient {
    SingleKvClient::new(world.net.client(id, None, node))
}

/// Checks that all nodes reach the same index, with the same state.
pub(super) async fn converge(world: &World) -> Result<(), Violation> {
    world.leader_besides(&[]).await?;
    let end = Instant::now() + CONVERGE_MAX;
    loop {
        // After a restart, the nodes learn only from a new leader what is committed.
        let logged = world.nodes().map(|node| node.raft().status().last_index).max();
        let applied: BTreeSet<_> = world.nodes().map(|node| node.applied_index()).collect();
        if applied.len() == 1 && applied.last() == logged.as_ref() {
            break;
        }
        ensure(Instant::now() < end, Rule::Liveness, || {
            format!("the log ends at {logged:?}, and applied is {applied:?}")
        })?;
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    // Nothing happens between the two reads.
    let states = world.nodes().map(|node| node.state()).collect::<Result<Vec<_>, _>>()?;
    let difference = states.iter().find_map(|state| state.difference(&states[0]));
    let problem = || world.nodes().find_map(|node| node.raft().problems().all().filter(|it| it.contains(" differ")));
    difference.or_else(problem).map_or(Ok(()), |what| Err(Violation::new(Rule::EqualReplicas, what)))
}

/// Reads all keys once more: acknowledged values are still there.
pub(super) async fn read_all(world: &World, history: &Arc<RunHistory>) {
    let id = last_client(world);
    let client = Client { id, store: StoreClient::Cluster(cluster_client(world, id)), history: history.clone() };
    for place in 0..world.plan.keys {
        client.get(&key(place)).await;
    }
}

/// Nothing is left of clients that have gone.
async fn nobody_waits(world: &World) -> Result<(), Violation> {
    for id in 1..=world.plan.nodes {
        let end = Instant::now() + WAIT_MAX;
        let waiting = || world.node(id).map_or(0, |node| node.waiting());
        while waiting() > 0 {
            ensure(Instant::now() <= end, Rule::Liveness, || {
                format!("{} commands still wait at node {id}", waiting())
            })?;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    Ok(())
}
