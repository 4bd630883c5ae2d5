//! Logs in simulated clusters.

use traitwire_sim::network::Profile;
use traitwire_sim::scenarios::{
    agreement_under_loss, backup, churn, crash_all, dup_and_reo, figure_8_unreliable, installs, many_entries,
    minority_value, removed_and_committed, repeated_partitions, ten_entries,
};

use crate::volume::{seeds_up_to, volume};

/// Ten entries take few requests.
#[test]
fn ten_entries_cost_few_requests() {
    for seed in seeds_up_to(20) {
        ten_entries(seed).unwrap();
    }
}

/// 50 and 2,000 conflicting entries of many terms take one round trip per term.
#[test]
fn conflicts_are_found_term_by_term() {
    for (entries, terms) in [(50, 10), (2_000, 20)] {
        for profile in [Profile::REL, Profile::U50] {
            backup(entries, terms, profile, 7).unwrap();
        }
    }
}

/// Of many entries from 16 submitters, none is lost, and the last tenth is as fast as the first.
#[test]
fn many_entries_do_not_become_slower() {
    many_entries(volume(5_000, 100_000), 16, 3).unwrap();
}

/// Entries that a majority has committed stay, and entries that only a minority has disappear.
#[test]
fn a_minority_commits_nothing() {
    for seed in seeds_up_to(10) {
        minority_value(3, seed, None).unwrap();
        minority_value(5, seed, None).unwrap();
    }
}

/// An entry that was removed from one log is committed from another one.
#[test]
fn what_is_removed_may_still_be_committed() {
    for seed in seeds_up_to(10) {
        removed_and_committed(seed, None).unwrap();
    }
}

/// The nodes agree after each of several partitions.
#[test]
fn partitions_come_again_and_again() {
    for seed in seeds_up_to(5) {
        repeated_partitions(seed).unwrap();
    }
}

/// All nodes crash five times, with and without snapshots.
#[test]
fn all_nodes_crash() {
    for seed in seeds_up_to(3) {
        crash_all(0, seed).unwrap();
        crash_all(8, seed).unwrap();
    }
}

/// The histories of clients are linearizable under crashes, partitions and losses.
#[test]
fn churn_loses_nothing() {
    for seed in seeds_up_to(5) {
        churn(Profile::REL, seed, None).unwrap();
        churn(Profile::U10, seed, None).unwrap();
        churn(Profile::U50, seed, None).unwrap();
    }
}

/// Random runs like figure 8, first with a tenth of the messages lost and then with late replies.
#[test]
fn figure_8_by_chance() {
    for seed in seeds_up_to(3) {
        figure_8_unreliable(1_000, seed, None).unwrap();
    }
}

/// Each of 49 commands is committed within ten seconds.
#[test]
fn commands_are_agreed_on_under_loss() {
    for seed in seeds_up_to(3) {
        agreement_under_loss(Profile::U10, 49, seed).unwrap();
        agreement_under_loss(Profile::U50, 49, seed).unwrap();
    }
}

/// A follower that was cut off or down receives a snapshot, with and without losses.
#[test]
fn who_was_away_gets_a_snapshot() {
    for profile in [Profile::REL, Profile::U10] {
        for seed in seeds_up_to(3) {
            installs(false, profile, seed).unwrap();
            installs(true, profile, seed).unwrap();
        }
    }
}

/// Every message may arrive twice, and late.
#[test]
fn messages_come_twice_and_late() {
    for seed in seeds_up_to(20) {
        dup_and_reo(seed, None).unwrap();
    }
}
