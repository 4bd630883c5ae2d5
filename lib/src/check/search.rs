//! Generates runs until one breaks a rule, or the calls are used up.

mod calls;
mod growth;
mod limits;
mod ways;

use std::ops::RangeInclusive;

use fastrand::Rng;

use self::calls::remember;
use self::ways::joined;
use super::accepted::AcceptedValues;
use super::corpus::{Behaviour, Corpus, has_effect};
use super::plan::{Plan, Strategy};
use super::run::{Run, Step};
use super::runner::Runner;
use super::shrink::{has_budget, shrink};
use super::summary::CheckSummary;

/// Shrinking can get stuck. So a failure with more calls is reported only after this many have been compared.
const SHORT_FAILURE_CALLS: usize = 4;
const FAILURES_MAX: usize = 5;

/// A method that chance has left out gets this many calls, since the arguments of one may be refused.
const MISSED_METHOD_CALLS: usize = 8;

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
    pub(super) async fn run(&mut self, calls: RangeInclusive<usize>, replays: usize) -> Result<(), Stop> {
        self.expect_no_violation(self.prepared.clone()).await?;
        let makes_calls = *calls.end() > 0;
        self.explore(calls, replays).await?;
        if makes_calls {
            self.call_missed_methods().await?;
        }
        if let Some(message) = self.summary.unreached() {
            return Err(Stop::Unreachable(message));
        }
        if self.runner.target.is_replicated() {
            self.check_clock_and_growth().await?;
            self.check_limits().await?;
        }
        self.summary.notes.extend(self.runner.target.notes());
        Ok(())
    }

    /// What all calls have reached, with those after an upgrade.
    pub(super) fn into_summary(mut self) -> CheckSummary {
        self.summary.note_gaps();
        self.summary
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

    /// Calls each method that the search has never chosen. That is no fault of the service.
    async fn call_missed_methods(&mut self) -> Result<(), Stop> {
        let contract = self.runner.contract;
        for method in &contract.called {
            if self.summary.was_called(method.name) {
                continue;
            }
            let run = self.call_only(method, MISSED_METHOD_CALLS).await?;
            self.expect_no_violation(run).await?;
        }
        Ok(())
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
}
