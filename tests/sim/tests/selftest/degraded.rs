//! Runs of degraded nodes are deterministic, and their rules find the seeded bugs.

use traitwire_kv::bugs::health::LockBug;
use traitwire_raft::bugs::health::{self, HealthBug};
use traitwire_sim::stack::degraded::{Bug, run};
use traitwire_sim::stack::timing;
use traitwire_sim::violation::Rule;

/// Each bug, a seed that finds it, and the rule that it breaks.
const BUGS: [(Bug, u64, Rule); 5] = [
    (Bug::Node(HealthBug::OutdatedStreamsGoOn), 6, Rule::Watches),
    (Bug::Lock(LockBug::WaiterWatchesFromNow), 2, Rule::Liveness),
    (Bug::Node(HealthBug::RevisionsGoOn), 26, Rule::MutualExclusion),
    (Bug::Node(HealthBug::DamageStays), 4, Rule::Storage),
    (Bug::Node(HealthBug::DamageCutsTheLog), 17, Rule::StaysUp),
];

#[test]
fn the_same_seed_gives_the_same_run() {
    let first = run(2, None, true);
    let second = run(2, None, true);
    // The first line that differs says more than two hashes.
    for (first_line, second_line) in first.lines.iter().zip(&second.lines) {
        assert_eq!(first_line, second_line);
    }
    assert_eq!((first.trace, first.rpcs), (second.trace, second.rpcs));
}

#[test]
fn each_rule_finds_its_bug() {
    let mut lost = Vec::new();
    for (bug, seed, rule) in BUGS {
        let finds = |seed: &u64| run(*seed, Some(bug), false).violation.is_some_and(|found| found.rule == rule);
        if !finds(&seed) {
            lost.push((bug, (1..=100).find(finds)));
        }
    }
    assert!(lost.is_empty(), "record these seeds instead: {lost:?}");
}

#[test]
fn watchers_that_stay_at_a_cut_off_node_are_found() {
    health::seed(Some(HealthBug::OutdatedStreamsGoOn));
    let with_bug = timing::watchers_after_a_cut(1);
    health::seed(None);
    assert!(with_bug.is_err(), "the seeded bug is not found: {with_bug:?}");
}
