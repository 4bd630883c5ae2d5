//! Nodes that are damaged, full, removed or restored.

use traitwire_sim::stack::degraded::run;

use crate::volume::{is_long, seeds_up_to};

#[test]
fn all_rules_hold_for_nodes_that_are_degraded() {
    let mut lines = Vec::new();
    for seed in seeds_up_to(10) {
        let outcome = run(seed, None, true);
        let command = "cargo run --release -p traitwire-sim -- stack --scenario degraded --show --seeds 1 --start";
        assert_eq!(outcome.violation, None, "{command} {seed}");
        lines.extend(outcome.lines);
    }
    if is_long() {
        for part in ["finds damage", "FillAllDisks", "Remove", "HearNobody", "is re", "little space"] {
            assert!(lines.iter().any(|line| line.contains(part)), "no run has reached `{part}`");
        }
    }
}
