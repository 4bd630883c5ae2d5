//! Runs of the Raft core are deterministic.

use std::collections::BTreeSet;

use traitwire_sim::run::{run_seed, run_with_changes};

use crate::volume::seeds_up_to;

/// A seed always gives the same run, to the last event.
#[test]
fn the_same_seed_gives_the_same_trace() {
    let mut traces = BTreeSet::new();
    for seed in seeds_up_to(20) {
        for run in [run_with_changes, run_seed] {
            let first = run(seed, None);
            let second = run(seed, None);
            assert_eq!(first.trace, second.trace, "seed {seed}");
            assert_eq!(first.counts, second.counts, "seed {seed}");
            traces.insert((first.trace, seed));
        }
    }
    let distinct: BTreeSet<_> = traces.iter().map(|(trace, _)| trace).collect();
    assert_eq!(distinct.len(), traces.len(), "different seeds give different runs");
}
