//! Replicated services as the target of a check.
//!
//! Each call runs on two copies of the state. The *original* has seen all calls of its run, and the *restored* one is
//! made from its snapshot after each command. They differ if a snapshot loses something, or if a method is not
//! deterministic. The check tells these apart by replaying the original.

mod copy;
mod handover;
mod tasks;

use std::any::{Any, TypeId, type_name};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use traitwire::check::{AnyInvariant, Observation, Outcome, Request, Rule, Sums, Target, Violation, differences};
use traitwire::codegen::Unwritten;
use traitwire::log::Excerpt;
use traitwire::schema::generator::Document;
use traitwire::{Check, Executed, Idempotency, RpcResult, ServiceDescriptor};
use traitwire_raft_client::replicated::call::member;

use self::copy::{Answer, Saved, StateCopy, pending_timers};
use self::handover::Handover;
use self::tasks::TaskEnds;
use super::methods::Methods;
use super::{Machine, Replicated};
use crate::access::caller_name;
use crate::rsm::effects::Timer;
use crate::rsm::runner::Step;
use crate::rsm::{ApplyContext, DynMachine};

const DAY_MS: u64 = 86_400_000;

/// Each run begins at this log time, in a cluster that was bootstrapped on 1 January 2030.
const START_MS: u64 = 1_000;
const BOOTSTRAP_DATE_MS: u64 = 1_893_456_000_000;

/// The waits of a run, besides those until the next timer. No wait is longer than the last.
const WAITS_MS: [u64; 7] = [1, 1_000, 60_000, 3_600_000, DAY_MS, 31 * DAY_MS, 400 * DAY_MS];

/// Timers may keep setting others. After this many, a step ends, and time stays at the last of them.
const TIMERS_PER_STEP_MAX: usize = 8;

/// The revisions of calls are this far apart, which leaves room for timers.
const REVISIONS_PER_CALL: u64 = 20;

/// The check advises a table if the plain state of an atomic service has grown this often within one run.
const COPY_GROWTHS_MAX: usize = 10;

/// Tests a replicated service with calls that are made from its schemas. It needs no cluster.
///
/// The test fails, and shows few calls that cause it, if:
///
/// - a method panics;
/// - a reply, an error or an event does not fit its schema, or the stub cannot decode it;
/// - a method is not deterministic;
/// - a state that was saved and restored differs from the original, or a row cannot be read;
/// - an error with `not_executed`, or the second copy of an `idempotent` command, has changed something;
/// - one of its [invariants](Check::invariant) does not hold.
///
/// No task runs. Their outcomes are made from their schemas too, with errors and with used-up attempts.
///
/// ```
/// # #[traitwire::service(prefix = "counter", replicated)]
/// # trait Counter {
/// #     fn add(&mut self, by: i64) -> i64;
/// # }
/// # impl Counter for i64 {
/// #     fn add(&mut self, by: i64) -> i64 {
/// #         *self = self.saturating_add(by);
/// #         *self
/// #     }
/// # }
/// # fn main() {
/// let summary = traitwire_raft::replicated::check::<CounterCalls<i64>>(i64::default).run();
/// assert_eq!(summary.successes("counter.add"), 2_000);
/// # }
/// ```
pub fn check<'a, R: Replicated>(initial_state: impl Fn() -> R::State + 'a) -> Check<'a> {
    let new_machine: NewMachine<'a> = Box::new(move || Box::new(Machine::<R>::new(initial_state())));
    // Unlike a node, this neither catches the panic of a query nor limits its time.
    let query: Query =
        |machine, cx, method, arguments| R::answer(machine.downcast::<Machine<R>>().state(), cx, method, arguments)?;
    let state = StateAccess {
        id: TypeId::of::<R::State>(),
        name: type_name::<R::State>(),
        of: |machine| machine.downcast::<Machine<R>>().state(),
    };
    Check::new(Box::new(Copies::new(new_machine, Methods::for_services::<R>(), query, state)))
}

type NewMachine<'a> = Box<dyn Fn() -> Box<dyn DynMachine> + 'a>;
type Query = fn(&dyn DynMachine, &ApplyContext, &str, &str) -> RpcResult<Unwritten>;

/// The type of the state, and the way to it, for the author's invariants.
struct StateAccess {
    id: TypeId,
    name: &'static str,
    of: fn(&dyn DynMachine) -> &dyn Any,
}

/// How often the copy that atomic commands take of the plain state has grown.
#[derive(Default)]
struct CopyGrowth {
    largest_bytes: usize,
    in_this_run: usize,
    in_any_run: usize,
}

impl CopyGrowth {
    fn note(&mut self, bytes: usize) {
        if bytes > self.largest_bytes {
            self.largest_bytes = bytes;
            self.in_this_run += 1;
            self.in_any_run = self.in_any_run.max(self.in_this_run);
        }
    }
}

/// Invariant: between steps, both copies have the digest `digest`, and timers with the same keys and times.
struct Copies<'a> {
    new_machine: NewMachine<'a>,
    methods: &'static Methods,
    query: Query,
    state: StateAccess,
    invariants: Vec<AnyInvariant>,
    task_ends: TaskEnds,
    /// The state of an earlier release, if runs begin with its upgrade.
    handover: Option<Box<Handover>>,
    copy_growth: CopyGrowth,
    /// All runs begin with one saved state, as all nodes adopt that of the first. So it may be random.
    initial: Option<Saved>,
    original: StateCopy,
    restored: StateCopy,
    digest: Sums,
    /// The size of the last snapshot.
    saved_bytes: usize,
    revision: u64,
    time_ms: u64,
}

/// What both copies run.
#[derive(Clone, Copy)]
enum Cause<'a> {
    /// A request, and its text in the log.
    Command(&'a Request, &'a str),
    /// The timer of the original, and that of the restored copy.
    Timers([&'a Timer; 2]),
}

/// What a command has done.
struct Applied {
    result: RpcResult<String>,
    /// One of its effects in words, if it has had any.
    effect: Option<String>,
}

impl<'a> Copies<'a> {
    fn new(new_machine: NewMachine<'a>, methods: &'static Methods, query: Query, state: StateAccess) -> Self {
        Self {
            original: StateCopy::new(new_machine()),
            restored: StateCopy::new(new_machine()),
            new_machine,
            methods,
            query,
            state,
            invariants: Vec::new(),
            task_ends: TaskEnds::new((methods.tasks)()),
            handover: None,
            copy_growth: CopyGrowth::default(),
            initial: None,
            digest: Sums::new(),
            saved_bytes: 0,
            revision: 0,
            time_ms: START_MS,
        }
    }

    fn context(&self, caller: Option<&str>) -> ApplyContext {
        let cx = ApplyContext::new(self.revision, Duration::from_millis(self.time_ms), self.revision);
        let cx = cx.with_date_ms(BOOTSTRAP_DATE_MS + self.time_ms);
        match caller {
            Some(name) => cx.with_caller(name),
            None => cx,
        }
    }

    fn run_query(&self, request: &Request, reply: &Document, seen: &mut Observation) -> Result<(), Violation> {
        let method = request.method.name;
        let arguments = request.arguments.to_string();
        let ask = |copy: &StateCopy| {
            let unwritten = (self.query)(&*copy.machine, &self.context(request.caller.as_deref()), method, &arguments);
            Answer::of_query(method, unwritten.and_then(|mut write| write(String::new())), reply)
        };
        let answer = ask(&self.original);
        seen.outcome = outcome_of(answer.result.clone());
        seen.digests.push(answer.digest.clone());
        compare_answers(&answer, &on_restored(|| ask(&self.restored))?)
    }

    fn run_command(&mut self, request: &Request, seen: &mut Observation) -> Result<(), Violation> {
        let call = member(request.method.name, &request.arguments.to_string());
        self.revision = self.revision.max(request.number * REVISIONS_PER_CALL);
        let first = self.apply(Cause::Command(request, &call), seen)?;
        if first.result.is_err_and(|error| error.executed() == Executed::No) {
            return match first.effect {
                Some(effect) => Err(Rule::NotExecuted.broken(format!("The last call has {effect}"))),
                None => Ok(()),
            };
        }
        // No time passes before the second copy, so an idempotent command may note the time, or restart a timer.
        if request.method.idempotency == Idempotency::Idempotent {
            seen.is_in_second_copy = true;
            if let Some(effect) = self.apply(Cause::Command(request, &call), seen)?.effect {
                return Err(Rule::Idempotent.broken(format!("The second copy has {effect}")));
            }
            seen.is_in_second_copy = false;
        }
        self.advance_to(self.time_ms, seen)
    }

    /// Runs a command or a timer on both copies, and compares them.
    fn apply(&mut self, cause: Cause<'_>, seen: &mut Observation) -> Result<Applied, Violation> {
        let (request, steps) = match cause {
            Cause::Command(request, call) => (Some(request), [(Step::Command, call); 2]),
            Cause::Timers(timers) => (None, timers.map(|timer| (Step::Timer(timer), timer.call()))),
        };
        let [(step, call), (restored_step, restored_call)] = steps;
        self.revision += 1;
        let cx = self.context(request.and_then(|request| request.caller.as_deref()));
        let timers_before = pending_timers(&self.original.runner.effects);
        let answer = self.original.apply(cx.clone(), step, call)?;
        if request.is_some() && !seen.is_in_second_copy {
            seen.outcome = outcome_of(answer.result.clone());
        }
        let digest = self.original.digest();
        let changed = differences(&self.digest, &digest);
        self.digest = digest;
        seen.digests.extend([answer.digest.clone(), self.digest.clone()]);
        seen.items.extend(answer.events.iter().cloned());

        compare_answers(&answer, &on_restored(|| self.restored.apply(cx, restored_step, restored_call))??)?;
        self.compare_states("A copy that was restored before the last step")?;
        // Most calls fail at their first check, and saving the state takes longer than anything else.
        let may_have_changed = answer.result.is_ok() || !changed.is_empty() || self.digest.is_empty();
        if may_have_changed {
            let saved = self.original.save()?;
            self.restored.machine = saved.restore((self.new_machine)(), self.revision)?;
            self.saved_bytes = saved.bytes();
        }
        // An unchanged state has passed this before.
        if !changed.is_empty() {
            self.compare_states("A copy that is saved and restored now")?;
        }
        if may_have_changed {
            self.check_invariants("the last step")?;
        }
        self.copy_growth.note(self.original.runner.copied_bytes.unwrap_or(0));

        let timers = pending_timers(&self.original.runner.effects);
        seen.state_bytes = self.saved_bytes + timers.iter().map(|timer| timer.bytes()).sum::<usize>();
        let changed_timer = timers.symmetric_difference(&timers_before).next();
        let effect = if let Some(path) = changed.first() {
            Some(format!("changed `{path}`"))
        } else if let Some(timer) = changed_timer {
            Some(format!("{} `{}`", timer.change(), Excerpt(&timer.key)))
        } else {
            answer.events.first().map(|(_, item)| format!("emitted {}", Excerpt(item)))
        };
        seen.changed.extend(changed);
        if changed_timer.is_some() {
            seen.changed.insert("timers".to_owned());
        }
        Ok(Applied { result: answer.result, effect })
    }

    fn compare_states(&self, restored_copy: &str) -> Result<(), Violation> {
        match differences(&self.digest, &self.restored.digest()).first() {
            Some(path) => Err(Rule::Restores.broken(format!("{restored_copy} differs in `{path}`"))),
            None => Ok(()),
        }
    }

    /// `after` names what has led to the state.
    fn check_invariants(&self, after: &str) -> Result<(), Violation> {
        let state = (self.state.of)(&*self.original.machine);
        for AnyInvariant { name, holds, .. } in &self.invariants {
            let verb = match catch_unwind(AssertUnwindSafe(|| holds(state))) {
                Ok(true) => continue,
                Ok(false) => "does not hold",
                Err(_) => "panics",
            };
            return Err(Rule::Invariant.broken(format!("The invariant \"{name}\" {verb} after {after}")));
        }
        Ok(())
    }

    /// The log time at which the next timer is due, or the next task ends.
    fn next_due_ms(&self) -> Option<u64> {
        let timer_ms = *self.original.runner.effects.next_due_ms().borrow();
        let task_ms = self.task_ends.next(&self.original).map(|(end_ms, _)| end_ms);
        timer_ms.into_iter().chain(task_ms).min()
    }

    /// Ends the tasks that end by this time and before the next timer, in both copies. An outcome becomes that timer.
    fn end_tasks_by(&mut self, end_ms: u64) -> Result<(), Violation> {
        while let Some((task_ms, task)) = self.task_ends.next(&self.original)
            && task_ms <= end_ms
            && self.original.runner.effects.next_due_ms().borrow().is_none_or(|timer_ms| task_ms < timer_ms)
        {
            self.time_ms = self.time_ms.max(task_ms);
            let ended = [self.task_ends.last_attempt(&task).map_err(|reason| Rule::Decodes.broken(reason))?];
            for copy in [&self.original, &self.restored] {
                copy.runner.effects.end_attempts(&ended, self.time_ms);
            }
        }
        Ok(())
    }

    /// Lets time pass, and runs each timer at its time.
    fn advance_to(&mut self, end_ms: u64, seen: &mut Observation) -> Result<(), Violation> {
        for _ in 0..TIMERS_PER_STEP_MAX {
            self.end_tasks_by(end_ms)?;
            let Some(timer) = self.original.runner.effects.take_due(end_ms) else {
                self.time_ms = end_ms;
                break;
            };
            self.time_ms = self.time_ms.max(timer.due_ms);
            seen.timers.push(timer.call().to_owned());
            // Each copy runs its own timer, whose text may have another order of a set.
            let of_restored = self.restored.runner.effects.take_due(end_ms).unwrap_or_else(|| timer.clone());
            if let Err(error) = self.apply(Cause::Timers([&timer, &of_restored]), seen)?.result {
                seen.failed_timers.push((timer.call().to_owned(), error));
            }
        }
        Ok(())
    }
}

#[traitwire::async_trait(?Send)]
impl Target for Copies<'_> {
    fn services(&self) -> Vec<&'static ServiceDescriptor> {
        (self.methods.services)()
    }

    fn is_replicated(&self) -> bool {
        true
    }

    fn reset(&mut self) -> Result<(), Violation> {
        self.copy_growth = CopyGrowth { in_any_run: self.copy_growth.in_any_run, ..CopyGrowth::default() };
        if self.handover.is_some() {
            return self.upgrade();
        }
        let initial = match &self.initial {
            Some(initial) => initial,
            None => {
                let saved = self.original.save()?;
                self.digest = self.original.digest();
                self.restored.machine = saved.restore((self.new_machine)(), 0)?;
                self.compare_states("A copy that is saved and restored now")?;
                self.initial.insert(saved)
            }
        };
        self.original = StateCopy::new(initial.restore((self.new_machine)(), 0)?);
        self.restored = StateCopy::new(initial.restore((self.new_machine)(), 0)?);
        self.digest = self.original.digest();
        self.saved_bytes = initial.bytes();
        self.revision = 0;
        self.time_ms = START_MS;
        self.check_invariants("the start")
    }

    async fn call(&mut self, request: &Request, reply: &Document, seen: &mut Observation) -> Result<(), Violation> {
        if let Err(refusal) = self.methods.checked(request.method, request.arguments.to_string().into()) {
            seen.outcome = Outcome::Refused(refusal);
            return Ok(());
        }
        if request.method.is_read_only() {
            self.run_query(request, reply, seen)
        } else {
            self.run_command(request, seen)
        }
    }

    fn choose_wait(&mut self, random: u64) -> Option<Duration> {
        let mut random = fastrand::Rng::with_seed(random);
        let wait_ms = match self.next_due_ms() {
            Some(due_ms) if random.bool() => due_ms.saturating_sub(self.time_ms).min(*WAITS_MS.last()?),
            _ => random.choice(WAITS_MS)?,
        };
        Some(Duration::from_millis(wait_ms))
    }

    async fn wait(&mut self, time: Duration, seen: &mut Observation) -> Result<(), Violation> {
        self.advance_to(self.time_ms + time.as_millis() as u64, seen)
    }

    fn current_caller(&self) -> Option<String> {
        caller_name::current_without_cluster()
    }

    fn frees_space(&self, method: &str) -> bool {
        (self.methods.frees_space)(method)
    }

    fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if !self.original.has_digest_of_each_part() {
            notes.push(
                "a state does not implement `Snapshot::add_to_digest`, so the check cannot see whether it changes"
                    .to_owned(),
            );
        }
        if self.copy_growth.in_any_run > COPY_GROWTHS_MAX {
            notes.push(
                "the plain state keeps growing, and each atomic command that can fail copies it: keep collections in a \
                 `Table`"
                    .to_owned(),
            );
        }
        for method in self.services().iter().flat_map(|service| service.methods) {
            if (self.methods.returns_alias_of_result)(method.name) {
                notes.push(format!(
                    "`{}` returns an alias of `Result`, so its `Err` counts as a success, here and for callers: write \
                     `Result<T, E>` if it has no log and no callers yet, and otherwise add a new method",
                    method.name
                ));
            }
        }
        notes
    }

    fn add_invariant(&mut self, invariant: AnyInvariant) -> Result<(), String> {
        if invariant.state_type != self.state.id {
            let AnyInvariant { name, state_name, .. } = invariant;
            return Err(format!(
                "the invariant \"{name}\" takes a `{state_name}`, but the state is a `{}`",
                self.state.name
            ));
        }
        self.invariants.push(invariant);
        Ok(())
    }

    fn hand_over(&self) -> Option<Box<dyn Any>> {
        Some(Box::new(Handover::of(self).ok()?))
    }

    fn take_over(&mut self, handed_over: Box<dyn Any>) {
        self.handover = handed_over.downcast().ok();
    }
}

/// Runs a method on the restored copy, after it has run on the original. So a panic here is a difference between them.
fn on_restored<T>(method: impl FnOnce() -> T) -> Result<T, Violation> {
    let result = catch_unwind(AssertUnwindSafe(method));
    result.map_err(|_| Rule::Restores.broken("The last step panics on a copy that was restored before it"))
}

fn compare_answers(original: &Answer, restored: &Answer) -> Result<(), Violation> {
    let Some(path) = differences(&original.digest, &restored.digest).pop_first() else { return Ok(()) };
    let difference = match &restored.result {
        same if *same == original.result => format!("has another effect in `{path}`"),
        Ok(reply) => format!("returns {}", Excerpt(reply)),
        Err(error) => format!("fails with {}", Excerpt(&error.to_string())),
    };
    Err(Rule::Restores.broken(format!("On a copy that was restored before it, the last step {difference}")))
}

fn outcome_of(result: RpcResult<String>) -> Outcome {
    match result {
        Ok(reply) => Outcome::Replied(reply),
        Err(error) => Outcome::Failed(error),
    }
}
