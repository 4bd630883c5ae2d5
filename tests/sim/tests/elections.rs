//! Elections in simulated clusters.

use traitwire_sim::network::Span;
use traitwire_sim::plan::SECOND_US;
use traitwire_sim::scenarios::{
    first_leader, idle_under_heavy_loss, killed_leaders, many_elections, outdated_candidates, partial_cut,
    returning_node, rpc_counts, slow_disks, stands_alone,
};

use crate::volume::seeds_up_to;

/// Three nodes elect their first leader soon, and it leads for an idle minute.
#[test]
fn the_first_leader_comes_soon_and_stays() {
    let mut took_us: Vec<u64> = seeds_up_to(100).map(|seed| first_leader(seed, None).unwrap()).collect();
    took_us.sort_unstable();
    let p99_us = took_us[(took_us.len() - 1).min(98)];
    assert!(p99_us <= 3 * SECOND_US / 2, "{took_us:?}");
}

/// Disks that take longer to sync than an election timeout delay the first leader, but do not prevent it.
#[test]
fn slow_disks_do_not_prevent_elections() {
    for seed in seeds_up_to(20) {
        for (nodes, sync_us) in [(1, 1_000_000), (3, 300_000), (3, 700_000), (5, 500_000)] {
            let span = Span::new(sync_us, sync_us + 100_000);
            slow_disks(nodes, span, seed).unwrap_or_else(|it| panic!("{nodes} nodes, {sync_us} us, seed {seed}: {it}"));
        }
    }
}

/// The leader and one other node of five, and then the leader and two others of seven, are cut off. Calls to them hang.
#[test]
fn many_leaders_are_cut_off() {
    for seed in seeds_up_to(5) {
        many_elections(5, 2, 5, seed).unwrap();
        many_elections(7, 3, 9, seed).unwrap();
    }
}

/// The leader loses its power a hundred times, and each time there is soon another one.
#[test]
fn the_leader_is_killed_again_and_again() {
    let gaps_us = killed_leaders(100, 1).unwrap();
    assert!(gaps_us[50] <= 600_000 && gaps_us[98] <= 2 * SECOND_US, "{gaps_us:?}");
}

/// An election and an idle cluster take few requests.
#[test]
fn requests_are_few() {
    for seed in seeds_up_to(20) {
        rpc_counts(seed).unwrap();
    }
}

/// Half of the requests and half of the replies are lost, but the leader stays.
#[test]
fn a_leader_stays_under_heavy_loss() {
    for seed in seeds_up_to(3) {
        idle_under_heavy_loss(seed, None).unwrap();
    }
}

/// A node that does not hear the leader cannot depose it while others do.
#[test]
fn a_partial_cut_ends_no_leadership() {
    for seed in seeds_up_to(5) {
        partial_cut(seed, None).unwrap();
        returning_node(seed, None).unwrap();
    }
}

/// Candidates with outdated logs do not keep other nodes from campaigning.
#[test]
fn outdated_candidates_do_not_block_others() {
    for seed in seeds_up_to(10) {
        outdated_candidates(seed, None).unwrap();
    }
}

/// A leader without a majority steps down.
#[test]
fn a_leader_that_is_cut_off_stops() {
    for seed in seeds_up_to(10) {
        stands_alone(seed, None).unwrap();
    }
}
