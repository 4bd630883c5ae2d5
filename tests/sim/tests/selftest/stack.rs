//! Runs of whole nodes are deterministic.

use std::collections::BTreeSet;

use traitwire_sim::stack::{StackPlan, run_plan};

use crate::volume::seeds_up_to;

/// A seed always gives the same run, to the last event.
#[test]
fn the_same_seed_gives_the_same_run() {
    let mut traces = BTreeSet::new();
    for seed in seeds_up_to(8).map(|seed| 100 + seed) {
        let plan = StackPlan::draw(seed);
        let first = run_plan(&plan, false);
        let second = run_plan(&plan, false);
        assert_eq!((first.trace, first.rpcs), (second.trace, second.rpcs), "seed {seed}");
        traces.insert(first.trace);
    }
    assert_eq!(traces.len(), seeds_up_to(8).count(), "different seeds give different runs");
}
