//! Makes a failure short and simple: tries smaller runs, and continues from the first that breaks the same rule.

use std::time::Duration;

use super::rule::Rule;
use super::run::{Run, Step};
use super::runner::{Effort, Runner};
use super::simpler::{size_of_run, smaller_runs};

/// All shrinking in one check ends after replaying this many steps, or after waiting this long.
const REPLAYED_STEPS_MAX: usize = 5_000;
const WAIT_MAX: Duration = Duration::from_secs(5);

/// A hash map of two entries has the same order in half of all replays. So twelve miss it once in 4,096 times.
const DIVERGENCE_TRIES: usize = 12;

/// Whether another failure could be shrunk.
pub(super) fn has_budget(runner: &Runner<'_>) -> bool {
    runner.shrinking.steps < REPLAYED_STEPS_MAX && runner.shrinking.waited < WAIT_MAX
}

pub(super) async fn shrink(runner: &mut Runner<'_>, mut failure: Run) -> Run {
    // A restored copy also differs if a method is not deterministic. Then the original differs from its own replays.
    if failure.broken_rule() == Some(Rule::Restores) {
        if let Some(divergence) = runner.find_divergence(&failure, 2 * DIVERGENCE_TRIES).await {
            failure = divergence;
        } else if let Some(divergence) = runner.find_later_divergence(std::slice::from_ref(&failure)).await {
            failure = divergence;
        }
    }
    let mut shrinker = Shrinker { counted: Effort { steps: runner.step_count, waited: runner.waited }, runner };
    while let Some(smaller) = shrinker.smaller_failure(&failure).await {
        failure = smaller;
    }
    failure
}

struct Shrinker<'r, 'a> {
    runner: &'r mut Runner<'a>,
    /// The runner's totals when its `shrinking` was last brought up to date.
    counted: Effort,
}

impl Shrinker<'_, '_> {
    async fn smaller_failure(&mut self, failure: &Run) -> Option<Run> {
        let rule = failure.broken_rule()?;
        let size = size_of_run(&failure.steps);
        let mut repeatable = Vec::new();
        for steps in smaller_runs(&failure.steps, self.runner.contract) {
            let run = self.run_again(&steps).await?;
            // A replay may rename values. Without this, two runs could replace each other forever.
            if size_of_run(&run.steps) >= size {
                continue;
            }
            if rule == Rule::Deterministic {
                if let Some(divergence) = self.runner.find_divergence(&run, DIVERGENCE_TRIES).await {
                    return Some(divergence);
                }
                repeatable.push(run);
            } else if run.broken_rule() == Some(rule) {
                return Some(run);
            }
        }
        // These share one wait for the clock.
        self.runner.find_later_divergence(&repeatable).await
    }

    /// `None` once shrinking must end.
    async fn run_again(&mut self, steps: &[Step]) -> Option<Run> {
        let now = Effort { steps: self.runner.step_count, waited: self.runner.waited };
        self.runner.shrinking.steps += now.steps - self.counted.steps;
        self.runner.shrinking.waited += now.waited - self.counted.waited;
        self.counted = now;
        if !has_budget(self.runner) {
            return None;
        }
        Some(self.runner.run_again(steps).await)
    }
}
