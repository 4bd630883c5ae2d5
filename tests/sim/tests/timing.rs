//! Bounds on how long callers wait, in virtual time.

use std::time::Duration;

use traitwire_sim::stack::timing::{self, Measured};

use crate::volume::{seeds_up_to, volume};

#[track_caller]
fn at_most(bound_ms: u64, measure: impl Fn(u64) -> Measured) {
    for seed in seeds_up_to(20) {
        let time = measure(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        assert!(time <= Duration::from_millis(bound_ms), "seed {seed}: it took {time:?}");
    }
}

#[test]
fn a_put_succeeds_soon_after_the_leader_is_lost() {
    at_most(3_000, timing::put_after_a_kill);
    at_most(3_000, timing::forwarded_put_after_a_kill);
    at_most(3_000, timing::put_after_a_hang);
}

#[test]
fn a_leader_that_hears_nobody_soon_makes_way() {
    at_most(1_500, |seed| timing::put_after_the_leader_is_deaf(seed, 1 << 10));
    // The link is not measured yet, and a slow one could take half a second for this.
    at_most(2_500, |seed| timing::put_after_the_leader_is_deaf(seed, 64 << 10));
    at_most(2_000, timing::lead_while_deaf_after_an_outage);
}

#[test]
fn watchers_soon_leave_a_node_that_is_cut_off() {
    at_most(3_000, timing::watchers_after_a_cut);
}

#[test]
fn a_put_succeeds_soon_after_a_blackout() {
    at_most(1_000, timing::put_after_a_blackout);
}

#[test]
fn nineteen_of_twenty_puts_are_quick_although_half_of_everything_is_lost() {
    at_most(5_000, timing::put_under_heavy_loss);
}

#[test]
fn a_lock_has_its_next_holder_soon_after_the_leader_is_lost() {
    at_most(5_000, timing::lock_after_a_kill);
}

#[test]
fn a_crowd_takes_a_lock_at_least_a_quarter_as_often_as_one_client() {
    for seed in seeds_up_to(3) {
        let alone = timing::lock_turn(seed, 1).unwrap();
        let crowd = timing::lock_turn(seed, volume(4, 32)).unwrap();
        assert!(crowd <= 4 * alone, "seed {seed}: a turn takes {crowd:?}, and {alone:?} alone");
    }
}

#[test]
fn a_follower_that_is_back_catches_up_soon() {
    at_most(2_000, timing::catching_up);
}

#[test]
fn calls_without_a_majority_end_in_time() {
    at_most(2_500, |seed| timing::call_without_a_majority(seed, None));
    at_most(400, |seed| timing::call_without_a_majority(seed, Some(Duration::from_millis(300))));
}

#[test]
fn a_leader_that_cannot_commit_soon_refuses_its_callers() {
    at_most(1_000, timing::callers_of_a_leader_that_is_cut_off);
    at_most(0, timing::callers_of_a_leader_that_stops);
}
