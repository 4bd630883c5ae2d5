//! Nodes whose bounds on memory are tiny and differ, under all faults, and the bugs in those bounds that must be found.

use traitwire_raft::bugs::bounds::{self, BoundBug};

use crate::tables::{InMemory, simulation};
use crate::versions::seeds;

#[test]
fn spilled_rows_are_those_of_a_map_under_all_faults_and_panics() {
    bounds::shrink(true);
    println!("{:?}", simulation(false).model::<InMemory>(Default::default).seeds(seeds()));
    println!("{:?}", simulation(true).allowing_panics().seeds(seeds()));
}

#[test]
fn all_nodes_refuse_the_same_keys() {
    bounds::shrink(true);
    let total = simulation(false).with_idempotency_keys().seeds(seeds());
    assert!(total.calls - total.answered > total.calls / 10, "few keys were refused: {total:?}");
}

#[test]
fn all_nodes_refuse_the_same_timers() {
    bounds::shrink(true);
    println!("{:?}", crate::effects::simulation().seeds(0..seeds().end / 2));
}

#[test]
fn each_bug_of_bounds_is_found() {
    bounds::shrink(true);
    let simulation = simulation(false).model::<InMemory>(Default::default).with_idempotency_keys();
    let with_panics = crate::tables::simulation(true).allowing_panics();
    for bug in BoundBug::ALL {
        let is_of_spills = matches!(bug, BoundBug::SpillLosesTombstones | BoundBug::SpillOutlivesRestore);
        let simulation = if is_of_spills { &with_panics } else { &simulation };
        bounds::seed(Some(*bug));
        let found = simulation.try_seeds(0..300);
        bounds::seed(None);
        let failure = found.expect_err(&format!("{bug:?} is not found"));
        println!("{bug:?}: seed {}: {}", failure.seed, failure.violation);
        simulation.seeds([failure.seed]);
    }
}
