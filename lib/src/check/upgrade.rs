//! Upgrades the states that an earlier release reaches, and goes on from them with the new one.

use super::run::{Run, Step};
use super::runner::Runner;
use super::search::{Search, Stop};
use super::shrink::shrink;

/// How many states are upgraded, and how many calls follow each.
const STATES_MAX: usize = 64;
const CALLS_AFTER_UPGRADE: usize = 8;

pub(super) async fn check(mut earlier: Search<'_>, calls: usize, newer: &mut Search<'_>) -> Result<(), Stop> {
    for steps in earlier.reach_states(calls, STATES_MAX).await? {
        let before = hand_over(&mut earlier.runner, &steps, &mut newer.runner).await?;
        let after = newer.go_on_after(&before, CALLS_AFTER_UPGRADE).await?;
        if after.violation.is_some() {
            let after = shrink(&mut newer.runner, after).await;
            return Err(shrink_before(&mut earlier.runner, before, &mut newer.runner, after).await?);
        }
    }
    Ok(())
}

/// Runs steps on the earlier release, and lets each run of the newer one begin with the result.
async fn hand_over(earlier: &mut Runner<'_>, steps: &[Step], newer: &mut Runner<'_>) -> Result<Run, Stop> {
    let run = earlier.run_again(steps).await;
    let handed_over = if newer.target.is_replicated() { earlier.target.hand_over() } else { None };
    let Some(handed_over) = handed_over else {
        return Err(Stop::Unreachable("`upgraded_from` needs two replicated services whose state can be saved".into()));
    };
    newer.target.take_over(handed_over);
    Ok(run)
}

/// Leaves out each step before the upgrade that the failure does not need.
async fn shrink_before(
    earlier: &mut Runner<'_>,
    mut before: Run,
    newer: &mut Runner<'_>,
    mut after: Run,
) -> Result<Stop, Stop> {
    for position in (0..before.steps.len()).rev() {
        let mut steps = before.steps.clone();
        if position >= steps.len() {
            continue;
        }
        steps.remove(position);
        let shorter = hand_over(earlier, &steps, newer).await?;
        let again = newer.run_again(&after.steps).await;
        if shorter.violation.is_none() && again.broken_rule() == after.broken_rule() {
            before = shorter;
            after = again;
        }
    }
    Ok(Stop::FailedUpgrade { before: Box::new(before), after: Box::new(after) })
}
