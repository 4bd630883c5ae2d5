//! Nodes that are damaged, full, removed or restored.

use traitwire_kv::bugs::health::LockBug;
use traitwire_raft::bugs::health::HealthBug;
use traitwire_sim::stack::unwell::{Bug, run};
use traitwire_sim::violation::Rule;

use crate::{is_long, seeds_up_to};

/// Each bug, a seed that finds it, and the rule that it breaks.
const BUGS: [(Bug, u64, Rule); 5] = [
    (Bug::Node(HealthBug::OutdatedStreamsGoOn), 6, Rule::Watches),
    (Bug::Lock(LockBug::WaiterWatchesFromNow), 2, Rule::Liveness),
    (Bug::Node(HealthBug::RevisionsGoOn), 50, Rule::MutualExclusion),
    (Bug::Node(HealthBug::DamageStays), 4, Rule::Storage),
    (Bug::Node(HealthBug::DamageCutsTheLog), 2, Rule::StaysUp),
];

#[test]
fn all_rules_hold_for_nodes_that_are_unwell() {
    let mut lines = Vec::new();
    for seed in seeds_up_to(10) {
        let outcome = run(seed, None, true);
        let command = "cargo run --release -p traitwire-sim -- stack --scenario unwell --show --seeds 1 --start";
        assert_eq!(outcome.violation, None, "{command} {seed}");
        lines.extend(outcome.lines);
    }
    if is_long() {
        for part in ["finds damage", "FillAllDisks", "Remove", "HearNobody", "is re", "little space"] {
            assert!(lines.iter().any(|line| line.contains(part)), "no run has reached `{part}`");
        }
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let [first, second] = [(); 2].map(|()| run(2, None, true));
    first.lines.iter().zip(&second.lines).for_each(|(first, second)| assert_eq!(first, second));
    assert_eq!((first.trace, first.rpcs), (second.trace, second.rpcs));
}

#[test]
fn each_rule_finds_its_bug() {
    let mut lost = Vec::new();
    for (bug, seed, rule) in BUGS {
        let finds = |seed: &u64| run(*seed, Some(bug), false).violation.is_some_and(|it| it.rule == rule);
        if !finds(&seed) {
            lost.push((bug, (1..=100).find(finds)));
        }
    }
    assert!(lost.is_empty(), "record these seeds instead: {lost:?}");
}
