//! Nodes of the store that are opened from their folders, as real ones are, and then fall ill.
//!
//! Beside the [faults](FaultKind) of other runs, bits flip in any file, disks fill up, removed nodes keep running,
//! nodes hear nobody or are not heard, and the cluster is restored from a backup or recovered from one folder. Beside
//! the rules of other runs, these hold:
//!
//! - A stream is current or ends (`streams.rs`).
//! - A free lock soon reaches its first waiter, and no token repeats (`locks.rs`).
//! - Damage on a minority is repaired, and loses nothing (`ailments.rs`).
//! - Deletes commit while a disk stays full and a minority stays away (`space.rs`).
//!
//! `operator.rs` does what an operator would.

mod ailments;
mod locks;
pub(super) mod operator;
mod space;
mod streams;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use traitwire_kv::bugs::health::LockBug;
use traitwire_kv::kv_raft::server::{self, NodeState};
use traitwire_raft::bugs::health::HealthBug;

use self::ailments::Ailments;
use self::locks::Tokens;
use self::streams::Beats;
use super::history::RunHistory;
use super::log::RunLog;
use super::plan::StackPlan;
use super::program::running;
use super::run::{Outcome, begin_work, cluster_client, drain, in_virtual_time, last_client, read_all, work};
use super::site::{Open, Site};
use super::watchers::Watchers;
use super::world::{FaultKind, World};
use crate::network::{Profile, Span};
use crate::plan::SECOND_US;
use crate::trace::Trace;
use crate::violation::{Rule, Violation};

/// How long a whole run may take.
const RUN_MAX: Duration = Duration::from_secs(600);

/// A bug that only these runs find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Bug {
    /// A bug of a node.
    Node(HealthBug),
    /// A bug of the lock.
    Lock(LockBug),
}

impl Bug {
    /// All of them.
    pub const ALL: &[Self] = &[
        Self::Node(HealthBug::OutdatedStreamsGoOn),
        Self::Lock(LockBug::WaiterWatchesFromNow),
        Self::Node(HealthBug::RevisionsGoOn),
        Self::Node(HealthBug::DamageStays),
        Self::Node(HealthBug::DamageCutsTheLog),
    ];
}

/// Runs a seed, and keeps the last lines of its trace if they are requested.
pub fn run(seed: u64, bug: Option<Bug>, with_lines: bool) -> Outcome {
    match bug {
        Some(Bug::Node(bug)) => traitwire_raft::bugs::health::seed(Some(bug)),
        Some(Bug::Lock(bug)) => traitwire_kv::bugs::health::seed(Some(bug)),
        None => {}
    }
    let outcome = in_virtual_time(seed, async {
        let log = RunLog::new(if with_lines { Trace::readable() } else { Trace::brief() });
        let tokens = Tokens::new(log.clone());
        let mut run = Run { log: log.clone(), beats: Beats::new(log.clone()), tokens, counts: [0; 3], rpcs: 0 };
        let late = |_| Err(Violation::new(Rule::Liveness, format!("the run has not ended after {RUN_MAX:?}")));
        let result = tokio::time::timeout(RUN_MAX, run.whole(plan(seed))).await.unwrap_or_else(late);
        let [calls, maybes, unknown] = run.counts;
        let (trace, lines) = log.trace();
        let violation = log.check().and(result).err();
        let lock_cycles = run.tokens.count();
        Outcome {
            violation,
            simulated_us: log.now_us(),
            rpcs: run.rpcs,
            calls,
            maybes,
            unknown,
            lock_cycles,
            trace,
            lines,
        }
    });
    traitwire_raft_core::platform::simulate(None);
    traitwire_raft::bugs::health::seed(None);
    traitwire_kv::bugs::health::seed(None);
    outcome
}

fn plan(seed: u64) -> StackPlan {
    let mut random = fastrand::Rng::with_seed(seed);
    let gap_max = [1, 2, 4][random.usize(..3)] * SECOND_US;
    StackPlan {
        nodes: [3, 3, 5][random.usize(..3)],
        between: [Profile::REL, Profile::REL, Profile::U10, Profile::DUP][random.usize(..4)],
        faults: FaultKind::ALL.into_iter().filter(|_| random.bool()).collect(),
        fault_gap_us: Span::new(gap_max / 10, gap_max),
        busy_us: random.u64(4..10) * SECOND_US,
        clients: 2,
        watchers: 1,
        think_us: Span::new(0, 200_000),
        snapshot_log_bytes: [0, 1_000, 10_000][random.usize(..3)],
        ..StackPlan::calm(seed)
    }
}

/// What lasts from one cluster to the one that is restored from it.
struct Run {
    log: Arc<RunLog>,
    beats: Arc<Beats>,
    tokens: Arc<Tokens>,
    /// See [`RunHistory::counts`].
    counts: [u64; 3],
    rpcs: u64,
}

impl Run {
    async fn whole(&mut self, plan: StackPlan) -> Result<(), Violation> {
        let mut random = fastrand::Rng::with_seed(!plan.seed);
        let beats = self.beats.clone();
        let open: Open = Box::new(move |config, disk| {
            let node = server::start(config)?;
            tokio::spawn(beats.clone().follow(NodeState::new(&node), config.id, disk.clone()));
            Ok(running(node))
        });
        let boot = |net: &Arc<_>| Site::new(Arc::clone(net), self.log.clone(), open);
        let (mut world, site) = World::booting(plan, self.log.clone(), boot)?;
        let result = self.clusters(&mut world, &site, &mut random).await;
        self.rpcs = world.net.calls();
        result
    }

    async fn clusters(&mut self, world: &mut World, site: &Site, random: &mut fastrand::Rng) -> Result<(), Violation> {
        operator::wait_for_voters(world).await?;
        let after = Duration::from_micros(random.u64(..world.plan.busy_us));
        let backup = tokio::spawn(operator::back_up(world.net.clone(), last_client(world), after));
        self.cluster(world, random).await?;
        if random.u8(..4) > 0 {
            return space::deletes_commit(world, random).await;
        }
        let backup = backup.await.map_err(|panic| Violation::new(Rule::NoPanic, panic.to_string()))?;
        operator::begin_again(world, site, random.bool().then_some(backup)).await?;
        world.plan.busy_us /= 2;
        self.cluster(world, random).await
    }

    /// The life of one cluster, whose store is empty at first.
    async fn cluster(&mut self, world: &mut World, random: &mut fastrand::Rng) -> Result<(), Violation> {
        let history = RunHistory::new(self.log.clone());
        let result = self.live(world, &history, random).await;
        self.counts.iter_mut().zip(history.counts()).for_each(|(sum, count)| *sum += count);
        history.check(true).and(result)
    }

    async fn live(
        &self,
        world: &mut World,
        history: &Arc<RunHistory>,
        random: &mut fastrand::Rng,
    ) -> Result<(), Violation> {
        let work = work(world);
        let last = last_client(world);
        let mut working = begin_work(world, history, &Arc::default());
        let watchers = Watchers::begin(world, last - 1..last, work, &mut working);
        for _ in 0..3 {
            working.spawn(self.tokens.clone().contend(cluster_client(world, last), work.end));
        }
        let beating = self.beats.begin(cluster_client(world, last));
        let mut ailments = Ailments::new(world, random.fork());
        world.begin_faults();
        while Instant::now() < work.end {
            world.pass(random.u64(..SECOND_US)).await?;
            ailments.inflict(world);
        }
        ailments.end(world).await?;
        operator::wait_for_voters(world).await?;
        drain(working).await?;
        locks::line_moves(world, &self.tokens, random).await?;
        ailments.check_repairs(world).await?;
        drop(beating);
        ailments.damage_while_idle(world).await?;
        read_all(world, history).await;
        watchers.check(&cluster_client(world, last)).await
    }
}
