//! Simulations of replicated services that users write.

use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{Instant, sleep};
use traitwire::{Invariants, RpcClient, RpcResult};
use traitwire_raft::replicated::{
    Leading, Machine, Replicated, RunsTasksWith, TaskFunction, TaskType, made_up_function,
};
use traitwire_raft::rsm::MACHINERY;
use traitwire_raft::services::rsm::VersionInfo;

use super::archive::Archive;
use super::effects::{LATE_MAX, Subscriber};
use super::later;
use super::log::RunLog;
use super::outcome::{Failure, SEED, Summary};
use super::plan::StackPlan;
use super::program::{Program, nodes_with};
use super::run::{converge, in_virtual_time, live};
use super::saved::SavedState;
use super::watched::{NewestInvariants, Watched, WatchedState};
use super::witness::{Expects, RESTORED, Witness};
use super::workers::{Task, Worker, add_task, subscribe, workers};
use super::world::World;
use crate::trace::Trace;
use crate::violation::{Rule, Violation, ensure};

/// The date at which a run begins, since 1970.
const FIRST_DATE: Duration = Duration::from_secs(1_800_000_000);

/// How long subscribers may take to catch up once the faults have ended.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);

/// How long a cluster runs its first version before an upgrade. A leader names the commands of that version meanwhile.
const BEFORE_UPGRADE: Duration = Duration::from_secs(1);

/// How long a cluster without faults may take to raise its versions.
const RAISE_MAX: Duration = Duration::from_secs(30);

/// A node that restarts must still have the entries that it had not sent to the archive yet.
const TRAILING_FOR_ARCHIVE: u64 = 1_000;

/// What to do about an upgrade in which the programs disagree.
const UPGRADE_ADVICE: &str = "If only the upgrade fails, the new binary cannot take over from the old one. To \
    change what a command answers or stores, raise `version` in `#[service]`, and keep the old rule while \
    `cx.version()` is lower. Give new fields of the state `#[serde(default)]`, and keep `oldest` at most at the \
    version of the old binary";

/// Simulates clusters of a replicated service, with clients that each repeat `work`. The state begins as `first`.
///
/// ```
/// use std::collections::BTreeMap;
///
/// use serde::{Deserialize, Serialize};
/// use traitwire_sim::simulate;
///
/// #[traitwire::service(prefix = "counter", replicated)]
/// trait Counter {
///     fn add(&mut self, name: String, by: i64) -> i64;
///     fn value(&self, name: &str) -> Option<i64>;
/// }
///
/// #[derive(Default, Serialize, Deserialize)]
/// struct Counters(BTreeMap<String, i64>);
///
/// impl Counter for Counters {
///     fn add(&mut self, name: String, by: i64) -> i64 {
///         let count = self.0.entry(name).or_default();
///         *count = count.saturating_add(by);
///         *count
///     }
///
///     fn value(&self, name: &str) -> Option<i64> {
///         self.0.get(name).copied()
///     }
/// }
///
/// simulate::<CounterCalls<Counters>>(Counters::default, async |client, mut random| {
///     let counter = CounterStub::new(client);
///     // Calls may fail while nodes are down.
///     if random.bool() {
///         let _ = counter.add("visits".to_owned(), 1).await;
///     } else {
///         let _ = counter.value("visits").await;
///     }
/// })
/// .seeds(0..5);
/// ```
///
/// A seed decides how many nodes and clients there are, and which faults occur: nodes are killed and lose power, disks
/// fail, and the network delays, loses, repeats and cuts messages. Then the faults end, and the cluster must recover.
/// The time is simulated, so that a run takes far less time than it would in a cluster.
///
/// A run fails unless
///
/// - all nodes have the same state, and gave the same replies to the same commands,
/// - each command has taken effect once, and none without a call,
/// - the clients' replies are linearizable: a single copy of the service, which runs the same commands one after the
///   other, gives the same ones,
/// - each timer has run once, in its turn and not early, and subscribers have received each event once and in order,
/// - each attempt of a task has the key that a committed command has given it, and each `then` has run once,
/// - no command has had another caller than its own,
/// - the cluster recovers, no node ends by itself, and no command panics,
/// - `work` does not panic, so it can make assertions of its own.
///
/// Random numbers must come from the generator that `work` gets; the run could not be repeated otherwise. For the same
/// reason, neither `work` nor the service may use threads, sockets or the clocks of `std`.
pub fn simulate<R: Replicated>(
    first: impl Fn() -> R::State + Send + Sync + 'static,
    work: impl AsyncFn(RpcClient, Rng) + 'static,
) -> Simulation<R> {
    let first: First<R> = Arc::new(first);
    let work = Rc::new(work);
    Simulation {
        check: check_against_itself::<R>(first.clone()),
        begin_work: Box::new(move |clients, working| {
            for client in clients {
                let work = work.clone();
                working.spawn_local(async move { client.repeat(&*work).await });
            }
        }),
        older: None,
        compare_timers: Box::new(|_| Ok(())),
        while_leading: Vec::new(),
        task_function: Box::new(made_up_function),
        expects: Expects::default(),
        key_lifetime: None,
        invariants: Vec::new(),
        first,
    }
}

type First<R> = Arc<dyn Fn() -> <R as Replicated>::State + Send + Sync>;

/// Compares the releases of an upgrade in the timers that are pending.
type CompareTimers = Box<dyn Fn(&Witness) -> Result<(), Violation>>;

/// Checks the records of a run, given whether errors about calls that were not executed can be believed. Returns the
/// state that the nodes must have in the end, if that is known.
type Check = Box<dyn Fn(&Witness, bool) -> Result<Option<SavedState>, Violation>>;

/// Lets clients work in tasks of their own.
type BeginWork = Box<dyn Fn(Vec<Worker>, &mut JoinSet<()>)>;

/// Makes a program whose nodes report to a witness, for the run with a seed.
type MakeNodes = Box<dyn Fn(Arc<Witness>, u64) -> Program>;

/// Makes the function of a task, for the run with a seed.
type MakeTaskFunction = Box<dyn Fn(TaskType, u64) -> TaskFunction>;

/// A simulation that [`simulate`] has prepared.
pub struct Simulation<R: Replicated> {
    first: First<R>,
    check: Check,
    begin_work: BeginWork,
    older: Option<MakeNodes>,
    compare_timers: CompareTimers,
    while_leading: Vec<Task>,
    task_function: MakeTaskFunction,
    expects: Expects,
    key_lifetime: Option<Duration>,
    invariants: Vec<Invariants<R::State>>,
}

impl<R: Replicated> fmt::Debug for Simulation<R> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Simulation").finish_non_exhaustive()
    }
}

impl<R: Replicated> Simulation<R> {
    /// Compares the replies with those of another implementation of the same methods, such as a simpler one, instead of
    /// those of a single copy of the service.
    pub fn model<M: Replicated>(self, first: impl Fn() -> M::State + 'static) -> Self {
        let check = move |witness: &Witness, promises_hold| {
            witness.check::<M>(first(), promises_hold)?;
            Ok(None)
        };
        Self { check: Box::new(check), ..self }
    }

    /// Simulates a rolling upgrade: all nodes begin with an earlier version of the service, whose state begins as
    /// `first`, and restart one after the other with the new one. Then the cluster must raise its versions. The two
    /// programs must give the same replies and store the same, except for the words of errors and for fields that only
    /// one of them has. That includes the timers that are still pending.
    pub fn upgraded_from<Old: Replicated>(self, first: impl Fn() -> Old::State + Send + Sync + 'static) -> Self {
        let first: First<Old> = Arc::new(first);
        let old = first.clone();
        let new = self.first.clone();
        let compare_timers: CompareTimers = Box::new(move |it| later::compare_timers::<Old, R>(it, old(), new()));
        let older: MakeNodes = Box::new(move |witness, seed| {
            let functions = Old::tasks().into_iter().map(|task| (task, made_up_function(task, seed))).collect();
            watched_nodes::<Old>(first.clone(), functions, Vec::new(), Vec::new(), witness)
        });
        Self { older: Some(older), compare_timers, expects: Expects { upgrade: true, ..self.expects }, ..self }
    }

    /// Lets each leader run a task, as [`Replica::while_leading`](traitwire_raft::replicated::Replica::while_leading)
    /// does. Its calls are checked like those of clients, and each leader must have a greater token than the last.
    pub fn while_leading<F>(mut self, task: impl Fn(Leading) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = RpcResult<()>> + Send + 'static,
    {
        self.while_leading.push(Arc::new(move |leading| Box::pin(task(leading))));
        self
    }

    /// Lets `worker` run the tasks on all nodes and in all runs, such as a model of a provider. It may sleep with
    /// Tokio. Without it, their outcomes are made from their schemas, with errors and with used-up attempts.
    pub fn tasks<W: 'static>(self, worker: W) -> Self
    where
        R: RunsTasksWith<W>,
    {
        let worker = Arc::new(worker);
        let function = move |task: TaskType, _| {
            R::task_function(&worker, task.method.name).expect("both are generated from one trait")
        };
        Self { task_function: Box::new(function), ..self }
    }

    /// Lets the clients call as those in other languages do: at any node, with idempotency keys instead of sessions.
    /// They also send earlier commands again, which must get their first replies.
    pub fn with_idempotency_keys(self) -> Self {
        Self { key_lifetime: R::services().iter().map(|service| service.keep_keys).min(), ..self }
    }

    /// Adds an invariant, which must hold on every node after each command and timer. In an upgrade, it must hold once
    /// the new versions are in force.
    pub fn invariant(self, name: &str, holds: impl Fn(&R::State) -> bool + Send + Sync + 'static) -> Self {
        self.invariants(Invariants::new().with(name, holds))
    }

    /// Adds several invariants, which `check` can share.
    pub fn invariants(mut self, invariants: Invariants<R::State>) -> Self {
        self.invariants.push(invariants);
        self
    }

    /// Lets commands and upgrade methods panic. Each that does must have no effect.
    pub fn allowing_panics(self) -> Self {
        Self { expects: Expects { panics: true, ..self.expects }, ..self }
    }

    /// Keeps an archive, and restores from it at the end of each run. That must reach the state of the nodes at every
    /// revision, from backups of random earlier ones.
    pub fn with_restore(self) -> Self {
        Self { expects: Expects { restore: true, ..self.expects }, ..self }
    }

    /// Runs the simulation once for each seed. If the environment variable `TRAITWIRE_TEST_SEED` is set, it runs only
    /// that seed, and prints what happened.
    ///
    /// # Panics
    /// If a run breaks a rule. The message says which seed it was, and the command that repeats it. Also if no call of
    /// any run was answered, because nothing was tested then.
    pub fn seeds(&self, seeds: impl IntoIterator<Item = u64>) -> Summary {
        let total = match std::env::var(SEED) {
            Ok(seed) => {
                let seed = seed.parse().unwrap_or_else(|_| panic!("{SEED} must be a number, not {seed:?}"));
                let (result, lines) = self.run(seed, Trace::readable());
                lines.iter().for_each(|line| println!("{line}"));
                result.map_err(|violation| Failure { seed, violation })
            }
            Err(_) => self.try_seeds(seeds),
        };
        let total = total.unwrap_or_else(|failure| panic!("{failure}"));
        assert!(total.answered > 0, "no call was answered, so nothing was tested: {total:?}");
        total
    }

    /// Runs the simulation once for each seed, until one fails.
    ///
    /// # Errors
    /// The first run that breaks a rule.
    pub fn try_seeds(&self, seeds: impl IntoIterator<Item = u64>) -> Result<Summary, Failure> {
        let mut total = Summary::default();
        for seed in seeds {
            let (result, _) = self.run(seed, Trace::brief());
            let run = result.map_err(|violation| Failure { seed, violation })?;
            total.seeds += run.seeds;
            total.calls += run.calls;
            total.answered += run.answered;
            total.simulated += run.simulated;
        }
        Ok(total)
    }

    fn run(&self, seed: u64, trace: Trace) -> (Result<Summary, Violation>, Vec<String>) {
        in_virtual_time(seed, async {
            let began = Instant::now();
            traitwire_raft_core::platform::simulate_date(move || std::time::UNIX_EPOCH + FIRST_DATE + began.elapsed());
            let log = RunLog::new(trace);
            let witness = Witness::new(log.clone(), self.expects);
            let result = LocalSet::new().run_until(self.run_cluster(seed, &witness)).await;
            let (_, lines) = log.trace();
            (result.map_err(|violation| self.with_advice(violation)), lines)
        })
    }

    fn with_advice(&self, violation: Violation) -> Violation {
        let is_about_programs = matches!(violation.rule, Rule::EqualReplicas | Rule::Linearizable | Rule::StaysUp);
        if self.older.is_none() || !is_about_programs {
            return violation;
        }
        Violation::new(violation.rule, format!("{}\n\n{UPGRADE_ADVICE}", violation.what))
    }

    async fn run_cluster(&self, seed: u64, witness: &Arc<Witness>) -> Result<Summary, Violation> {
        let mut plan = StackPlan { single_clients: 0, lock_clients: 0, ..StackPlan::draw(seed) };
        if self.expects.restore {
            plan.trailing_entries = plan.trailing_entries.max(TRAILING_FOR_ARCHIVE);
        }
        let promises_hold = plan.promises_hold();
        let archive = Archive::default();
        let program = self.program(witness, seed);
        let program = if self.expects.restore { archive.following(program) } else { program };
        let mut world = World::new(plan, program, witness.log.clone())?;
        let mut working = JoinSet::new();
        let streams = event_streams::<R>();
        let has_timers = R::services().iter().any(|service| !service.timers.is_empty());
        let has_effects = has_timers || !streams.is_empty() || !self.while_leading.is_empty() || !R::tasks().is_empty();
        // Calls with names share no batches, so only some runs have them.
        (self.begin_work)(workers(&world, witness, has_effects && seed % 2 == 1, self.key_lifetime), &mut working);
        // The earlier version may have no events.
        let (subscribers, _following) = subscribe(&world, if self.older.is_some() { &[] } else { &streams });
        let mut before = None;
        if self.older.is_some() {
            world.leader_besides(&[]).await?;
            sleep(BEFORE_UPGRADE).await;
            before = world.nodes().map(|node| node.versions()).find(|versions| versions[0].version > 1);
            world.restart_each();
        }
        let mut lived = live(&mut world, working).await;
        if lived.is_ok() && self.older.is_some() {
            lived = finish_upgrade(&mut world, witness, before).await;
        }
        if lived.is_ok() && has_effects {
            lived = self.check_effects(&world, witness, &subscribers).await;
        }
        // A node that has ended explains what the others do afterwards.
        witness.log.check().and(world.check_alive().await)?;
        witness.check_effects(&R::tasks())?;
        // Timers and tasks may go on, so there is no pause between this and the look at the state.
        let end = Instant::now() + CATCH_UP_MAX;
        while lived.is_ok() && world.nodes().all(|node| node.applied_index() < witness.last_index()) {
            lived = ensure(Instant::now() < end, Rule::Liveness, || "no node has all commands".to_owned());
            sleep(Duration::from_millis(1)).await;
        }
        // What clients saw matters more than a call that hangs.
        let alone = (self.check)(witness, promises_hold)?;
        lived?;
        (self.compare_timers)(witness)?;
        let state = world.nodes().find(|node| node.applied_index() >= witness.last_index());
        let state = state.map(|node| node.state()).transpose()?;
        if let Some(difference) = alone.zip(state).and_then(|(alone, state)| alone.difference(&state)) {
            return Err(Violation::new(
                Rule::EqualReplicas,
                format!("a single copy and the nodes end as {difference}"),
            ));
        }
        if self.expects.restore {
            self.check_restore(&archive, witness, seed).await?;
        }
        let [calls, answered] = witness.counts();
        Ok(Summary { seeds: 1, calls, answered, simulated: Duration::from_micros(witness.log.now_us()) })
    }

    async fn check_restore(&self, archive: &Archive, witness: &Arc<Witness>, seed: u64) -> Result<(), Violation> {
        let last = witness.last_index();
        // The archive needs the entries that abort the last calls too.
        sleep(LATE_MAX).await;
        ensure(archive.last() >= last, Rule::Liveness, || format!("the archive ends at {} of {last}", archive.last()))?;
        let new_machine = || {
            let invariants = NewestInvariants::new::<R>(&self.invariants);
            let state = WatchedState { state: (self.first)(), node: RESTORED, witness: witness.clone(), invariants };
            Machine::<Watched<R>>::new(state)
        };
        let restored = archive.restore_in_steps(new_machine, last, Rng::with_seed(seed));
        restored.map_err(|error| Violation::new(Rule::EqualReplicas, format!("in a restore, {error}")))?;
        witness.check_restore(last)
    }

    /// Checks that a cluster without faults runs its timers, and that its events reach the subscribers.
    async fn check_effects(&self, world: &World, witness: &Witness, all: &[Subscriber]) -> Result<(), Violation> {
        sleep(3 * LATE_MAX).await;
        if !self.expects.panics {
            finish_tasks(world, witness, &R::tasks()).await?;
        }
        let through = witness.last_index();
        let end = Instant::now() + CATCH_UP_MAX;
        loop {
            let expected = witness.check_effects(&R::tasks())?;
            if let Some(now) = world.nodes().find_map(|node| node.log_time())
                && !self.expects.panics
            {
                expected.check_timers(now)?;
            }
            let received = all.iter().try_for_each(|subscriber| expected.check_events(subscriber, through));
            if received.is_ok() || Instant::now() >= end {
                return received;
            }
            sleep(LATE_MAX).await;
        }
    }

    fn program(&self, witness: &Arc<Witness>, seed: u64) -> Program {
        let functions = R::tasks().into_iter().map(|task| (task, (self.task_function)(task, seed))).collect();
        let while_leading = self.while_leading.clone();
        let new =
            watched_nodes::<R>(self.first.clone(), functions, while_leading, self.invariants.clone(), witness.clone());
        match &self.older {
            None => new,
            Some(older) => {
                let old = older(witness.clone(), seed);
                Arc::new(move |start| if start.life == 1 { old(start) } else { new(start) })
            }
        }
    }
}

/// Runs the commands on one more copy, whose state must be that of the nodes in the end.
fn check_against_itself<R: Replicated>(first: First<R>) -> Check {
    Box::new(move |witness, promises_hold| SavedState::new(&witness.check::<R>(first(), promises_hold)?).map(Some))
}

/// Gives the tasks time to end, and checks that none is lost. Some may stay, after a long backoff or in a chain.
async fn finish_tasks(world: &World, witness: &Witness, tasks: &[TaskType]) -> Result<(), Violation> {
    if tasks.is_empty() {
        return Ok(());
    }
    let through = witness.last_index();
    let end = Instant::now() + CATCH_UP_MAX;
    loop {
        let open = witness.check_effects(tasks)?.tasks;
        let is_late = Instant::now() >= end;
        match world.nodes().find(|node| node.applied_index() >= witness.last_index()) {
            Some(node) => {
                let counts = node.timer_counts();
                let has_pending = counts.iter().any(|count| count.is_task && count.pending > 0);
                if is_late || (open.is_empty() && !has_pending) {
                    return open.check(&counts, &witness.attempts, through);
                }
            }
            None => ensure(!is_late, Rule::Liveness, || "no node has all commands".to_owned())?,
        }
        sleep(LATE_MAX).await;
    }
}

/// Waits until all nodes run the new program by its versions. `before` has those with which the cluster began.
async fn finish_upgrade(
    world: &mut World,
    witness: &Witness,
    before: Option<Vec<VersionInfo>>,
) -> Result<(), Violation> {
    world.restart_the_rest().await?;
    let end = Instant::now() + RAISE_MAX;
    let are_newest = |world: &World| world.nodes().flat_map(|node| node.versions()).all(|it| it.version == it.newest);
    while !are_newest(world) && !witness.has_upgrade_panicked() {
        world.check_alive().await?;
        ensure(Instant::now() < end, Rule::Liveness, || format!("the versions have not risen in {RAISE_MAX:?}"))?;
        sleep(Duration::from_millis(50)).await;
    }
    // An upgrade that has panicked is decided by then.
    converge(world).await?;
    let after = world.nodes().flat_map(|node| node.versions()).filter(|it| it.name != MACHINERY);
    for VersionInfo { name, version, .. } in after {
        let began = before.iter().flatten().find(|it| it.name == name).map_or(version, |it| it.version);
        if let Some(to) = (began + 1..=version).find(|to| !witness.has_upgraded(&name, *to)) {
            return Err(Violation::new(
                Rule::AppliedOnce,
                format!("`{name}` has reached version {to} without an upgrade"),
            ));
        }
    }
    Ok(())
}

fn watched_nodes<R: Replicated>(
    first: First<R>,
    functions: Vec<(TaskType, TaskFunction)>,
    tasks: Vec<Task>,
    invariants: Vec<Invariants<R::State>>,
    witness: Arc<Witness>,
) -> Program {
    let worker = (!functions.is_empty()).then(|| witness.attempts.watch(&witness.log, functions));
    let of_tasks = witness.clone();
    let first = move |node| WatchedState {
        state: first(),
        node,
        witness: witness.clone(),
        invariants: NewestInvariants::new::<R>(&invariants),
    };
    nodes_with::<Watched<R>>(first, worker, move |replica| {
        tasks.iter().for_each(|task| add_task(&replica, task.clone(), of_tasks.clone()));
        replica
    })
}

fn event_streams<R: Replicated>() -> Vec<&'static str> {
    let methods = R::services().into_iter().flat_map(|service| service.methods);
    methods.filter(|method| method.stream.is_some_and(|it| it.resume.is_some())).map(|method| method.name).collect()
}
