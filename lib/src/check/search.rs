//! Generates runs until one breaks a rule, or the calls are used up.

use fastrand::Rng;
use serde_json::Value;
use traitwire_schema::MethodDescriptor;
use traitwire_schema::generator::{Generator, Origin};

use super::corpus::Corpus;
use super::run::{Action, Run, Step};
use super::runner::Runner;
use super::shrink::shrink;
use super::summary::{CheckSummary, remedies};
use super::target::{Outcome, Request};

/// The numbers of new calls in a run. Most are short, because small states are quick to check and easy to read.
const RUN_CALLS: [usize; 5] = [8, 12, 16, 24, 60];

/// The shares of edges among the values of a run, in percent. With few, a run gets past the checks of arguments.
const EDGE_PERCENTS: [u8; 4] = [3, 10, 20, 40];

/// A long text exceeds the usual limits of 255 and 1,024, and still fits into a report.
const LONG_TEXT_CHARS: usize = 1_100;

const CALLERS: [Option<&str>; 4] = [None, Some("ada"), Some("ada"), Some("bob")];
const STREAM_ITEMS_MAX: usize = 4;

/// One step in this many is a wait, and one call in this many has another caller than the rest of its run.
const WAIT_ODDS: u8 = 8;
const OTHER_CALLER_ODDS: u8 = 4;

/// Shrinking can get stuck. So a failure with more calls is reported only after this many have been compared.
const SHORT_FAILURE_CALLS: usize = 4;
const FAILURES_MAX: usize = 5;

/// A `frees_space` command is called this many times in a row. It may enlarge each record once, as by noting who has
/// taken a job. So it grows without bound only if it enlarges the state this much more often than there were steps.
const GROWTH_CALLS: usize = 100;
const GROWTHS_MAX: usize = 6;

/// Why a check fails.
pub(super) enum Stop {
    Failure(Run),
    /// A method could not be called. This is the message.
    Unreachable(String),
}

pub(super) struct Search<'a> {
    runner: Runner<'a>,
    /// The steps with which each run begins. The ways of the corpus follow them.
    prepared: Run,
    corpus: Corpus,
    random: Rng,
    summary: CheckSummary,
}

/// A run that is being generated.
struct Draft {
    run: Run,
    generator: Generator,
}

impl<'a> Search<'a> {
    pub(super) fn new(runner: Runner<'a>, prepared: Run, seed: u64) -> Self {
        let summary = CheckSummary::new(runner.contract);
        Self { runner, prepared, corpus: Corpus::default(), random: Rng::with_seed(seed), summary }
    }

    pub(super) async fn run(mut self, calls: usize, replays: usize) -> Result<CheckSummary, Stop> {
        self.expect_no_violation(self.prepared.clone()).await?;
        self.explore(calls, replays).await?;
        if let Some(message) = self.summary.unreached() {
            return Err(Stop::Unreachable(message));
        }
        self.summary.note_gaps();
        if self.runner.target.is_replicated() {
            self.check_clock_and_growth().await?;
        }
        self.summary.notes.extend(self.runner.target.note());
        Ok(self.summary)
    }

    async fn expect_no_violation(&mut self, run: Run) -> Result<Run, Stop> {
        if run.violation.is_some() {
            return Err(Stop::Failure(shrink(&mut self.runner, run).await));
        }
        Ok(run)
    }

    async fn explore(&mut self, mut calls_left: usize, replays: usize) -> Result<(), Stop> {
        let mut failures = Vec::new();
        while calls_left > 0 && failures.len() < FAILURES_MAX {
            let calls = self.pick(&RUN_CALLS).min(calls_left);
            calls_left -= calls;
            let run = self.generate_run(calls).await?;
            let run = self.runner.find_divergence(&run, replays).await.unwrap_or(run);
            if run.violation.is_some() {
                let failure = shrink(&mut self.runner, run).await;
                if failure.requests().count() <= SHORT_FAILURE_CALLS {
                    return Err(Stop::Failure(failure));
                }
                failures.push(failure);
            }
        }
        match failures.into_iter().min_by_key(|failure| failure.requests().count()) {
            Some(shortest) => Err(Stop::Failure(shortest)),
            None => Ok(()),
        }
    }

    async fn generate_run(&mut self, calls: usize) -> Result<Run, Stop> {
        let way = self.choose_way();
        let mut draft = self.begin(&way).await;
        let mut methods = self.choose_methods();
        for _ in 0..calls {
            if self.random.u8(..WAIT_ODDS) == 0
                && let Some(time) = self.runner.target.choose_wait(self.random.u64(..))
            {
                self.explore_step(&mut draft, Action::Wait(time)).await;
            }
            methods.retain(|method| !self.summary.has_waited_enough(method.name));
            let Some(method) = self.random.choice(&methods) else { break };
            let request = self.generate_call(&mut draft, method)?;
            self.explore_step(&mut draft, Action::Call(request)).await;
            if draft.run.violation.is_some() {
                break;
            }
        }
        Ok(draft.run)
    }

    async fn explore_step(&mut self, draft: &mut Draft, action: Action) {
        let Some(step) = self.runner.step(&mut draft.run, action).await else { return };
        remember(&mut draft.generator, step);
        self.summary.count(step);
        self.corpus.add(&draft.run.steps[self.prepared.steps.len()..]);
    }

    /// The steps with which a run begins: none, or the longer of two ways, since short ones are reached anyway.
    fn choose_way(&mut self) -> Vec<Step> {
        if self.random.u8(..3) == 0 {
            return Vec::new();
        }
        let first = self.random.choice(self.corpus.ways()).unwrap_or_default();
        let second = self.random.choice(self.corpus.ways()).unwrap_or_default();
        let mut way = if first.len() > second.len() { first.to_vec() } else { second.to_vec() };
        way.retain(|step| match &step.action {
            Action::Call(request) => !self.summary.has_waited_enough(request.method.name),
            Action::Wait(_) => step.seen.waited.is_zero(),
        });
        way
    }

    /// The methods of one run, each as often as its weight. Some are left out: a queue never gets long while each run
    /// takes as often as it adds.
    fn choose_methods(&mut self) -> Vec<&'static MethodDescriptor> {
        let called = &self.runner.contract.called;
        let mut methods = vec![self.pick(called)];
        for method in called {
            let weights = if method.is_read_only() { [0, 1, 1, 2] } else { [0, 2, 2, 5] };
            methods.extend(std::iter::repeat_n(method, self.pick(&weights)));
        }
        methods
    }

    async fn begin(&mut self, way: &[Step]) -> Draft {
        let run = self.runner.replay(&[&self.prepared.steps, way].concat()).await;
        let mut generator = Generator::new(self.random.u64(..), self.pick(&EDGE_PERCENTS), LONG_TEXT_CHARS);
        for step in &run.steps {
            remember(&mut generator, step);
        }
        Draft { run, generator }
    }

    fn generate_call(&mut self, draft: &mut Draft, method: &'static MethodDescriptor) -> Result<Request, Stop> {
        let document = self.runner.contract.arguments(method);
        let sends_stream = self.runner.contract.takes_stream(method);
        let arguments: Result<Value, _> = if sends_stream {
            (0..self.random.usize(..=STREAM_ITEMS_MAX)).map(|_| draft.generator.value(document)).collect()
        } else {
            draft.generator.value(document)
        };
        let arguments = arguments.map_err(|unmet| {
            let name = method.name;
            Stop::Unreachable(format!("The check cannot make arguments for `{name}`: {unmet}.\n{}", remedies(name)))
        })?;
        Ok(Request {
            method,
            arguments,
            sends_stream,
            timeout: self.runner.timeout,
            caller: self.choose_caller(draft),
            number: draft.run.next_number(),
        })
    }

    fn choose_caller(&mut self, draft: &Draft) -> Option<String> {
        if !self.runner.target.is_replicated() {
            return None;
        }
        // An earlier caller owns what the run has created, and may be one that only `prepare` knows.
        match self.random.choice(&draft.run.steps).and_then(|step| step.action.request()) {
            Some(earlier) if self.random.u8(..OTHER_CALLER_ODDS) > 0 => earlier.caller.clone(),
            _ => self.pick(&CALLERS).map(str::to_owned),
        }
    }

    /// Fails if any known behaviour depends on the system's clock. The time that must pass for that is used to check
    /// the `frees_space` commands.
    async fn check_clock_and_growth(&mut self) -> Result<(), Stop> {
        let mut ways: Vec<Vec<Step>> = self.corpus.ways().map(<[Step]>::to_vec).collect();
        ways.sort_by_key(Vec::len);
        let mut runs = Vec::new();
        for way in ways {
            let draft = self.begin(&way).await;
            runs.push(self.expect_no_violation(draft.run).await?);
        }
        for method in &self.runner.contract.called {
            if self.runner.target.frees_space(method.name) {
                self.check_growth(method).await?;
            }
        }
        if let Some(failure) = self.runner.find_later_divergence(&runs).await {
            self.expect_no_violation(failure).await?;
        }
        Ok(())
    }

    /// Adds a note if a `frees_space` command keeps enlarging the state.
    async fn check_growth(&mut self, method: &'static MethodDescriptor) -> Result<(), Stop> {
        let is_effective_call = |step: &Step| {
            !step.seen.changed.is_empty()
                && step.action.request().is_some_and(|request| request.method.name == method.name)
        };
        let ways = self.corpus.ways().filter(|way| way.last().is_some_and(is_effective_call));
        let way = ways.min_by_key(|way| way.len()).unwrap_or_default().to_vec();
        let mut draft = self.begin(&way).await;
        let allowed_growths = draft.run.steps.len() + GROWTHS_MAX;
        let mut largest_bytes = 0;
        let mut growths = 0;
        for _ in 0..GROWTH_CALLS {
            let request = self.generate_call(&mut draft, method)?;
            let Some(step) = self.runner.step(&mut draft.run, Action::Call(request)).await else { break };
            if step.seen.state_bytes > largest_bytes {
                largest_bytes = step.seen.state_bytes;
                growths += 1;
            }
        }
        self.expect_no_violation(draft.run).await?;
        if growths > allowed_growths {
            self.summary.notes.push(format!(
                "`{}` has `frees_space`, so it runs beyond the quota, but {growths} of {GROWTH_CALLS} calls in a row \
                 have made the state larger",
                method.name
            ));
        }
        Ok(())
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.random.usize(..items.len())]
    }
}

/// Lets later calls reuse the values of a step. Arguments that have failed are not worth repeating.
fn remember(generator: &mut Generator, step: &Step) {
    if let Action::Call(request) = &step.action
        && matches!(step.seen.outcome, Outcome::Replied(_) | Outcome::Streaming)
    {
        generator.remember(&request.arguments, Origin::Caller);
    }
    if !matches!(step.seen.outcome, Outcome::Failed(_)) {
        for value in &step.returned {
            generator.remember(value, Origin::Service);
        }
    }
}
