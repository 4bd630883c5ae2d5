//! Upgrades and commands that panic under all faults, and the bugs in them that must be found.

use std::rc::Rc;

use traitwire_raft::bugs::versions::{self, VersionBug};
use traitwire_sim::counters::{panics, upgrade};
use traitwire_sim::violation::Rule;

/// `TRAITWIRE_TEST_SEEDS` sets how many seeds run.
pub(crate) fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("TRAITWIRE_TEST_SEEDS").map_or(40, |seeds| seeds.parse().unwrap())
}

#[test]
fn an_upgrade_under_load_loses_and_repeats_nothing() {
    let cleared = Rc::default();
    let total = upgrade(&cleared).seeds(seeds());
    println!("{total:?}, {cleared:?} with the new command");
    assert!(total.answered > 1_000 && cleared.get() > 100);
}

/// In this run, the network repeats a command that its client has meanwhile sent through another node.
#[test]
fn a_late_copy_of_a_forwarded_command_has_no_effect() {
    assert!(upgrade(&Rc::default()).seeds([372]).answered > 0);
}

#[test]
fn a_command_that_panics_has_no_effect_and_costs_no_other() {
    let panicked = Rc::default();
    let total = panics(&panicked).seeds(seeds());
    println!("{total:?}, {panicked:?} void");
    assert!(total.answered > 1_000 && panicked.get() > 40);
}

/// Each of these bugs shows in most runs, so the first seeds find it.
#[test]
fn every_bug_of_versions_and_panics_is_found() {
    for bug in VersionBug::OF_UPGRADES.iter().chain(VersionBug::OF_PANICS) {
        versions::seed(Some(*bug));
        let result = if VersionBug::OF_PANICS.contains(bug) {
            panics(&Rc::default()).try_seeds(0..20)
        } else {
            upgrade(&Rc::default()).try_seeds(0..20)
        };
        versions::seed(None);
        let failure = result.err().unwrap_or_else(|| panic!("{bug:?} is not found"));
        println!("{bug:?}: seed {}: {}", failure.seed, failure.violation.rule.name());
        let rule = failure.violation.rule;
        // A follower that has restored such a snapshot stays at the first version for good.
        let stays_behind = *bug == VersionBug::SnapshotForgetsVersions && rule == Rule::Liveness;
        let differs = matches!(rule, Rule::EqualReplicas | Rule::StaysUp | Rule::AppliedOnce);
        assert!(differs || stays_behind, "{bug:?}: {failure}");
    }
}
