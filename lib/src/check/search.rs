//! Generates runs until one breaks a rule, or the calls are used up.

use std::ops::RangeInclusive;

use fastrand::Rng;
use serde_json::Value;
use traitwire_schema::MethodDescriptor;
use traitwire_schema::generator::{Document, Generator, Origin};

use super::accepted::AcceptedValues;
use super::corpus::{Behaviour, Corpus, behaviour_of, has_effect};
use super::plan::{Plan, Strategy, choose_weighted};
use super::run::{Action, Run, Step};
use super::runner::Runner;
use super::shrink::{has_budget, shrink};
use super::summary::{CheckSummary, remedies};
use super::target::{Outcome, Request};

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
const GROWTH_EDGE_PERCENT: u8 = 10;

/// Why a check fails.
pub(super) enum Stop {
    Failure(Run),
    /// The second run has failed on the upgraded state of the first.
    FailedUpgrade {
        before: Box<Run>,
        after: Box<Run>,
    },
    /// A method could not be called. This is the message.
    Unreachable(String),
}

pub(super) struct Search<'a> {
    pub(super) runner: Runner<'a>,
    /// The steps with which each run begins. The ways of the corpus follow them.
    prepared: Run,
    corpus: Corpus,
    accepted: AcceptedValues,
    /// The behaviours whose ways may still have steps that they do not need.
    untrimmed: Vec<Behaviour>,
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
        Self {
            runner,
            prepared,
            corpus: Corpus::default(),
            accepted: AcceptedValues::default(),
            untrimmed: Vec::new(),
            random: Rng::with_seed(seed),
            summary,
        }
    }

    /// Makes the least of `calls`, and more while a command has never succeeded.
    pub(super) async fn run(&mut self, calls: RangeInclusive<usize>, replays: usize) -> Result<CheckSummary, Stop> {
        self.expect_no_violation(self.prepared.clone()).await?;
        self.explore(calls, replays).await?;
        if let Some(message) = self.summary.unreached() {
            return Err(Stop::Unreachable(message));
        }
        self.summary.note_gaps();
        if self.runner.target.is_replicated() {
            self.check_clock_and_growth().await?;
        }
        self.summary.notes.extend(self.runner.target.notes());
        Ok(self.summary.clone())
    }

    /// Up to `count` lists of steps that lead to different states, and break no rule.
    pub(super) async fn reach_states(&mut self, calls: usize, count: usize) -> Result<Vec<Vec<Step>>, Stop> {
        let mut long_runs = Vec::new();
        let mut calls_left = calls;
        while calls_left > 0 {
            let plan = Plan::draw(&mut self.random);
            calls_left = calls_left.saturating_sub(plan.calls);
            let run = self.generate_run(&plan).await?;
            if run.violation.is_none() {
                long_runs.push(run.steps);
            }
        }
        // Short ways give short reports, and long runs have more to convert.
        let mut states = vec![self.prepared.steps.clone()];
        for way in self.corpus.ways().filter(|way| way.last().is_some_and(has_effect)).take(count / 2) {
            states.push([&self.prepared.steps, way].concat());
        }
        states.sort_by_key(Vec::len);
        states.extend(long_runs.into_iter().rev().take(count.saturating_sub(states.len())));
        Ok(states)
    }

    /// Generates a run whose calls reuse the values of `earlier`. The target must begin where that has ended.
    pub(super) async fn go_on_after(&mut self, earlier: &Run, calls: usize) -> Result<Run, Stop> {
        let plan = Plan { calls, ..Plan::short(Strategy::Onward) };
        // The preparations were made for the initial state.
        self.prepared = Run::default();
        let mut draft = self.begin(&[], plan.edge_percent).await;
        for step in &earlier.steps {
            remember(&mut draft.generator, step);
        }
        self.add_calls(&mut draft, &plan).await?;
        Ok(draft.run)
    }

    async fn expect_no_violation(&mut self, run: Run) -> Result<Run, Stop> {
        if run.violation.is_some() {
            return Err(Stop::Failure(shrink(&mut self.runner, run).await));
        }
        Ok(run)
    }

    async fn explore(&mut self, calls: RangeInclusive<usize>, replays: usize) -> Result<(), Stop> {
        let mut failures = Vec::new();
        let mut made = 0;
        while failures.len() < FAILURES_MAX {
            let needs_more = made >= *calls.start() && failures.is_empty() && self.summary.has_unsuccessful_command();
            let calls_max = if needs_more { *calls.end() } else { *calls.start() };
            if made >= calls_max {
                break;
            }
            let mut plan = Plan::draw(&mut self.random);
            plan.calls = plan.calls.min(calls_max - made);
            made += plan.calls;
            let run = self.generate_run(&plan).await?;
            let run = self.runner.find_divergence(&run, replays).await.unwrap_or(run);
            if run.violation.is_some() {
                let failure = shrink(&mut self.runner, run).await;
                let is_final = failure.requests().count() <= SHORT_FAILURE_CALLS || !has_budget(&self.runner);
                failures.push(failure);
                if is_final {
                    break;
                }
            }
        }
        match failures.into_iter().min_by_key(|failure| failure.requests().count()) {
            Some(shortest) => Err(Stop::Failure(shortest)),
            None => Ok(()),
        }
    }

    async fn generate_run(&mut self, plan: &Plan) -> Result<Run, Stop> {
        if let Some(failure) = self.trim_new_ways().await {
            return Ok(failure);
        }
        let is_from_start = plan.strategy == Strategy::Broad && self.random.u8(..3) == 0;
        let mut way = if is_from_start { Vec::new() } else { self.choose_way() };
        let mut probed = None;
        match plan.strategy {
            Strategy::Broad | Strategy::Onward => {}
            Strategy::Probing => probed = way.pop_if(|step| step.action.request().is_some()),
            Strategy::Unusual => self.make_unusual(&mut way),
            Strategy::Varied => self.vary_one_call(&mut way, plan),
            Strategy::Joined => {
                // The end of the same way does its last steps once more, to what the first ones have made.
                let is_repeat = self.random.u8(..3) > 0;
                let second =
                    if is_repeat { way[self.random.usize(..way.len().max(1))..].to_vec() } else { self.choose_way() };
                way = joined(way, second);
            }
        }
        let mut draft = self.begin(&way, plan.edge_percent).await;
        // A changed way may do something new already.
        let sound_steps = draft.run.steps.len().saturating_sub(usize::from(draft.run.violation.is_some()));
        for end in self.prepared.steps.len() + 1..=sound_steps {
            self.untrimmed.extend(self.corpus.add(&draft.run.steps[self.prepared.steps.len()..end]));
        }
        match probed.as_ref().and_then(|step| step.action.request()) {
            Some(request) => self.add_probes(&mut draft, request, plan.calls).await,
            None => self.add_calls(&mut draft, plan).await?,
        }
        Ok(draft.run)
    }

    /// Repeats a call with one or two of its arguments changed.
    async fn add_probes(&mut self, draft: &mut Draft, request: &Request, calls: usize) {
        let document = self.runner.contract.arguments(request.method);
        for _ in 0..calls {
            let mut probe = Request { number: draft.run.next_number(), ..request.clone() };
            for _ in 0..self.random.u8(1..=2) {
                probe.arguments = vary(&mut draft.generator, document, &probe);
            }
            self.explore_step(draft, Action::Call(probe)).await;
        }
    }

    async fn add_calls(&mut self, draft: &mut Draft, plan: &Plan) -> Result<(), Stop> {
        let mut methods = plan.weigh(&self.runner.contract.called, &self.summary, &mut self.random);
        for _ in 0..plan.calls {
            if self.random.u8(..WAIT_ODDS) == 0
                && let Some(time) = self.runner.target.choose_wait(self.random.u64(..))
            {
                self.explore_step(draft, Action::Wait(time)).await;
            }
            methods.retain(|(method, _)| !self.summary.has_waited_enough(method.name));
            let Some(method) = choose_weighted(&mut self.random, methods.iter().copied()) else { break };
            let is_plausible = self.random.u8(..100) < plan.plausible_percent;
            let mut request = self.generate_call(draft, method, is_plausible)?;
            if self.random.u8(..100) < plan.varied_percent {
                // The call would probably succeed, so the changed argument gets past the first checks.
                let document = self.runner.contract.arguments(method);
                request.arguments = vary(&mut draft.generator, document, &request);
            }
            self.explore_step(draft, Action::Call(request)).await;
            if draft.run.violation.is_some() {
                break;
            }
        }
        Ok(())
    }

    async fn explore_step(&mut self, draft: &mut Draft, action: Action) {
        let Some(step) = self.runner.step(&mut draft.run, action).await else { return };
        remember(&mut draft.generator, step);
        self.summary.count(step);
        if let Some((last, earlier)) = draft.run.steps.split_last()
            && let (Action::Call(request), Outcome::Replied(_)) = (&last.action, &last.seen.outcome)
        {
            self.accepted.add(request, earlier.iter().flat_map(|step| &step.returned), &mut self.random);
        }
        self.untrimmed.extend(self.corpus.add(&draft.run.steps[self.prepared.steps.len()..]));
    }

    /// Leaves out of each new way the steps that its behaviour does not need. With few things in the state, a later
    /// call soon names the right one. Returns a run that has failed on the way.
    async fn trim_new_ways(&mut self) -> Option<Run> {
        // A plain server may wait in each replay.
        if !self.runner.target.is_replicated() {
            self.untrimmed.clear();
        }
        while let Some(behaviour) = self.untrimmed.pop() {
            for position in (0..self.corpus.way_to(&behaviour).len().saturating_sub(1)).rev() {
                let mut way = self.corpus.way_to(&behaviour).to_vec();
                if position + 1 >= way.len() {
                    continue;
                }
                way.remove(position);
                let run = self.runner.replay(&[self.prepared.steps.clone(), way].concat()).await;
                if run.violation.is_some() {
                    return Some(run);
                }
                if run.steps.last().is_some_and(|last| behaviour_of(last) == behaviour) {
                    self.corpus.add(&run.steps[self.prepared.steps.len()..]);
                }
            }
        }
        None
    }

    /// The steps with which a run begins.
    fn choose_way(&mut self) -> Vec<Step> {
        let mut way = self.corpus.choose(&mut self.random);
        way.retain(|step| match &step.action {
            Action::Call(request) => !self.summary.has_waited_enough(request.method.name),
            Action::Wait(_) => step.seen.waited.is_zero(),
        });
        way
    }

    fn make_unusual(&mut self, way: &mut [Step]) {
        for request in way.iter_mut().filter_map(|step| step.action.request_mut()) {
            let mut unusual = request.clone();
            self.accepted.put_into(&mut unusual, &mut self.random);
            // Arguments may have to fit each other.
            if self.runner.contract.allows(&unusual) {
                *request = unusual;
            }
        }
    }

    /// Changes one argument in one call of a way.
    fn vary_one_call(&mut self, way: &mut [Step], plan: &Plan) {
        let mut generator = Generator::new(self.random.u64(..), plan.edge_percent, LONG_TEXT_CHARS);
        for step in &*way {
            remember(&mut generator, step);
        }
        let requests: Vec<&mut Request> = way.iter_mut().filter_map(|step| step.action.request_mut()).collect();
        if let Some(request) = self.random.choice(requests) {
            request.arguments = vary(&mut generator, self.runner.contract.arguments(request.method), request);
        }
    }

    async fn begin(&mut self, way: &[Step], edge_percent: u8) -> Draft {
        let run = self.runner.replay(&[&self.prepared.steps, way].concat()).await;
        let mut generator = Generator::new(self.random.u64(..), edge_percent, LONG_TEXT_CHARS);
        for step in &run.steps {
            remember(&mut generator, step);
        }
        Draft { run, generator }
    }

    fn generate_call(
        &mut self,
        draft: &mut Draft,
        method: &'static MethodDescriptor,
        is_plausible: bool,
    ) -> Result<Request, Stop> {
        let document = self.runner.contract.arguments(method);
        let sends_stream = self.runner.contract.takes_stream(method);
        let mut message = || {
            if is_plausible {
                draft.generator.plausible_value(document, method.name)
            } else {
                draft.generator.value(document)
            }
        };
        let arguments: Result<Value, _> = if sends_stream {
            (0..self.random.usize(..=STREAM_ITEMS_MAX)).map(|_| message()).collect()
        } else {
            message()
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
            let draft = self.begin(&way, 0).await;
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
        let mut draft = self.begin(&way, GROWTH_EDGE_PERCENT).await;
        let allowed_growths = draft.run.steps.len() + GROWTHS_MAX;
        let mut largest_bytes = 0;
        let mut growths = 0;
        for _ in 0..GROWTH_CALLS {
            let request = self.generate_call(&mut draft, method, false)?;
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

/// The arguments of a call with one of them changed. The items of a stream stay as they are.
fn vary(generator: &mut Generator, document: &Document, request: &Request) -> Value {
    if request.sends_stream { request.arguments.clone() } else { generator.vary(document, &request.arguments) }
}

/// One way after another. The calls of the second get new numbers, and so other revisions and random ids.
fn joined(mut way: Vec<Step>, second: Vec<Step>) -> Vec<Step> {
    let last_number = way.iter().filter_map(|step| step.action.request()).map(|request| request.number).max();
    for mut step in second {
        if let Some(request) = step.action.request_mut() {
            request.number += last_number.unwrap_or(0);
        }
        way.push(step);
    }
    way
}

/// Lets later calls reuse the values of a step. Arguments that have failed are not worth repeating.
fn remember(generator: &mut Generator, step: &Step) {
    let method = step.action.request().map_or("", |request| request.method.name);
    if let Action::Call(request) = &step.action
        && matches!(step.seen.outcome, Outcome::Replied(_) | Outcome::Streaming)
    {
        generator.remember_from(method, &request.arguments, Origin::Caller);
    }
    if !matches!(step.seen.outcome, Outcome::Failed(_)) {
        for value in &step.returned {
            generator.remember_from(method, value, Origin::Service);
        }
    }
}
