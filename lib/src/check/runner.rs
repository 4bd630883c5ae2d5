//! Carries out steps on the target, and replays runs.

use std::time::{Duration, SystemTime};

use super::contract::Contract;
use super::renames::Renames;
use super::rule::Rule;
use super::run::{Action, Run, Step};
use super::target::{Observation, Request, Target, differences};
use super::watchdog::Watchdog;
use super::{panics, report};

/// What some steps have cost.
#[derive(Clone, Copy, Default)]
pub(super) struct Effort {
    pub(super) steps: usize,
    pub(super) waited: Duration,
}

/// Invariant: the target has the state of the run that was begun last, and only that run may be continued.
pub(super) struct Runner<'a> {
    pub(super) target: Box<dyn Target + 'a>,
    pub(super) contract: &'a Contract,
    /// How long each call may wait.
    pub(super) timeout: Duration,
    pub(super) is_verbose: bool,
    /// How long all steps have waited, in real time.
    pub(super) waited: Duration,
    /// How many steps have run.
    pub(super) step_count: usize,
    /// What shrinking has used of both so far.
    pub(super) shrinking: Effort,
    watchdog: Watchdog,
}

impl<'a> Runner<'a> {
    pub(super) fn new(target: Box<dyn Target + 'a>, contract: &'a Contract, timeout: Duration) -> Self {
        Self {
            target,
            contract,
            timeout,
            is_verbose: false,
            waited: Duration::ZERO,
            step_count: 0,
            shrinking: Effort::default(),
            watchdog: Watchdog::start(),
        }
    }

    pub(super) async fn begin(&mut self) -> Run {
        if self.is_verbose {
            report::print("# from the initial state");
        }
        let violation = panics::catch(async { self.target.reset() }).await.err();
        Run { violation, ..Run::default() }
    }

    /// Adds a step to a run, and returns it. `None` if the run has failed, in this step or before.
    pub(super) async fn step<'r>(&mut self, run: &'r mut Run, action: Action) -> Option<&'r Step> {
        if run.violation.is_some() {
            return None;
        }
        if self.is_verbose {
            report::print(&report::action_line(&action));
        }
        let mut seen = Observation::default();
        self.watchdog.enter(&action);
        let result = panics::catch(async {
            let method = action.request().map(|request| request.method);
            match &action {
                Action::Call(request) => {
                    self.target.call(request, self.contract.reply(request.method), &mut seen).await?;
                }
                Action::Wait(time) => self.target.wait(*time, &mut seen).await?,
            }
            self.contract.read(method, &seen)
        })
        .await;
        self.watchdog.leave();
        self.waited += seen.waited;
        self.step_count += 1;
        run.ended_at = system_time();
        run.violation = result.as_ref().err().cloned();
        let returned = result.unwrap_or_default();
        let variants = action.request().map(|request| self.contract.variants(request.method, &seen, &returned));
        run.steps.push(Step { action, seen, returned, variants: variants.unwrap_or_default() });
        if run.violation.is_some() { None } else { run.steps.last() }
    }

    /// Begins a run with these steps. Their arguments follow replies that differ from the steps' `returned`.
    pub(super) async fn run_again(&mut self, steps: &[Step]) -> Run {
        let mut run = self.begin().await;
        let mut renames = Renames::default();
        for original in steps {
            let mut action = original.action.clone();
            if let Action::Call(request) = &mut action {
                let renamed = Request { arguments: renames.apply(&request.arguments), ..request.clone() };
                if renamed.arguments != request.arguments && self.contract.allows(&renamed) {
                    *request = renamed;
                }
            }
            let Some(replayed) = self.step(&mut run, action).await else { break };
            for (old, new) in original.returned.iter().zip(&replayed.returned) {
                renames.learn(old, new);
            }
        }
        run
    }

    /// Replays a run up to `tries` times. Returns it as a failure, up to the first step that has had another result.
    pub(super) async fn find_divergence(&mut self, run: &Run, tries: usize) -> Option<Run> {
        for _ in 0..tries {
            let mut again = self.begin().await;
            for (position, step) in run.steps.iter().enumerate() {
                self.step(&mut again, step.action.clone()).await;
                let Some(repeated) = again.steps.get(position) else { break };
                let mut digests = step.seen.digests.iter().zip(&repeated.seen.digests);
                if let Some(path) = digests.find_map(|(one, other)| differences(one, other).pop_first()) {
                    let violation = Rule::Deterministic.broken(report::divergence(&step.seen, &repeated.seen, &path));
                    return Some(Run { steps: run.steps[..=position].to_vec(), violation: Some(violation), ..*run });
                }
            }
        }
        None
    }

    /// Like [`Runner::find_divergence`] in a later second of the system's clock, which a method may read in whole
    /// seconds. Returns the failure of the first run that has one.
    pub(super) async fn find_later_divergence(&mut self, runs: &[Run]) -> Option<Run> {
        let now = system_time();
        if runs.iter().any(|run| run.ended_at.as_secs() == now.as_secs()) {
            let rest_of_second = Duration::from_secs(now.as_secs() + 1) - now;
            // A test may have paused Tokio's clock, and a state machine has no task that this could hold up.
            std::thread::sleep(rest_of_second);
            self.waited += rest_of_second;
        }
        for run in runs {
            if let Some(failure) = self.find_divergence(run, 1).await {
                return Some(failure);
            }
        }
        None
    }
}

fn system_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}
