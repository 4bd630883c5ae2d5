//! The exhaustive search of the guard of rollouts finds no violation, and finds each seeded bug.

use traitwire_raft::rsm::guard_search::{Changed, GuardBug, Scenario, Violation, search};

fn holds(changed: Changed, is_first_flaky: bool) {
    let scenario = Scenario { changed, is_first_flaky, bug: None };
    match search(scenario) {
        Ok(states) => println!("{scenario:?}: {states} states"),
        Err(counterexample) => panic!("{scenario:?}: {counterexample:?}"),
    }
}

#[test]
fn no_order_of_events_changes_a_protected_reply() {
    holds(Changed::Reply, false);
}

#[test]
fn nor_protected_data() {
    holds(Changed::State, false);
}

#[test]
fn a_release_whose_replies_depend_on_the_node_can_be_replaced() {
    holds(Changed::Reply, true);
}

#[test]
fn so_can_one_whose_data_does() {
    holds(Changed::State, true);
}

#[test]
fn each_rule_is_needed() {
    for (bug, changed, expected) in [
        (GuardBug::OutvotedComeIntoForce, Changed::Reply, Violation::NoWayBack),
        (GuardBug::QuorumAlwaysDecides, Changed::Reply, Violation::ProtectedReplyChanged),
        (GuardBug::BackupBeforeCheck, Changed::State, Violation::OutvotedDataPassedOff),
        (GuardBug::SnapshotBeforeCheck, Changed::State, Violation::OutvotedDataPassedOff),
        (GuardBug::OutvotedDecide, Changed::Reply, Violation::ProtectedReplyChanged),
        (GuardBug::MissedChecksIgnored, Changed::State, Violation::ProtectedReplyChanged),
        (GuardBug::TrialBinds, Changed::State, Violation::RollbackRefused),
    ] {
        let scenario = Scenario { changed, is_first_flaky: false, bug: Some(bug) };
        let found = search(scenario).expect_err("the bug is found");
        println!("{bug:?}: {found:?}");
        assert_eq!(found.violation, expected, "{bug:?}: {found:?}");
    }
}

#[test]
fn one_wiped_node_inverts_the_ages_of_binaries() {
    let bug = Some(GuardBug::Ages);
    let scenario = Scenario { changed: Changed::Reply, is_first_flaky: false, bug };
    let found = search(scenario).expect_err("the inversion is found");
    println!("{found:?}");
    assert!(found.moves.iter().any(|made| made.starts_with("Wipe")), "{found:?}");
}
