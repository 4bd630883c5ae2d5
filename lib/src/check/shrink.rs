//! Makes a failure short and simple: tries smaller runs, and continues from the first that breaks the same rule.

use std::time::Duration;

use super::rule::Rule;
use super::run::{Run, Step};
use super::runner::Runner;
use super::simpler::{size_of_run, smaller_runs};

/// Shrinking ends after replaying this many steps, or after waiting this long.
const REPLAYED_STEPS_MAX: usize = 20_000;
const WAIT_MAX: Duration = Duration::from_secs(10);

/// A hash map of two entries has the same order in half of all replays. So twelve miss it once in 4,096 times.
const DIVERGENCE_TRIES: usize = 12;

pub(super) async fn shrink(runner: &mut Runner<'_>, mut failure: Run) -> Run {
    // A restored copy also differs if a method is not deterministic. Then the original differs from its own replays.
    if failure.broken_rule() == Some(Rule::Restores) {
        if let Some(divergence) = runner.find_divergence(&failure, 2 * DIVERGENCE_TRIES).await {
            failure = divergence;
        } else if let Some(divergence) = runner.find_later_divergence(std::slice::from_ref(&failure)).await {
            failure = divergence;
        }
    }
    let mut shrinker = Shrinker { wait_end: runner.waited + WAIT_MAX, runner, steps_left: REPLAYED_STEPS_MAX };
    while let Some(smaller) = shrinker.smaller_failure(&failure).await {
        failure = smaller;
    }
    failure
}

struct Shrinker<'r, 'a> {
    runner: &'r mut Runner<'a>,
    steps_left: usize,
    /// The value of `Runner::waited` at which shrinking ends.
    wait_end: Duration,
}

impl Shrinker<'_, '_> {
    async fn smaller_failure(&mut self, failure: &Run) -> Option<Run> {
        let rule = failure.broken_rule()?;
        let size = size_of_run(&failure.steps);
        let mut repeatable = Vec::new();
        for steps in smaller_runs(&failure.steps, self.runner.contract) {
            let run = self.replay(&steps).await?;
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
    async fn replay(&mut self, steps: &[Step]) -> Option<Run> {
        self.steps_left = self.steps_left.checked_sub(steps.len())?;
        if self.runner.waited > self.wait_end {
            return None;
        }
        Some(self.runner.replay(steps).await)
    }
}
