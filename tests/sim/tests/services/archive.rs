//! A restore from the log has the state that the nodes had at its revision, whatever faults they went through.

use crate::versions::seeds;
use crate::{effects, tables};

#[test]
fn a_restore_repeats_timers_dates_and_callers() {
    effects::simulation().with_restore().seeds(seeds());
}

#[test]
fn a_restore_leaves_out_the_commands_that_have_panicked() {
    let panics = true;
    tables::simulation(panics).allowing_panics().with_restore().seeds(seeds());
}

#[test]
fn a_restore_runs_no_repeated_command_twice() {
    let panics = false;
    tables::simulation(panics).with_idempotency_keys().with_restore().seeds(seeds());
}
