//! Random runs with all faults.

use traitwire_sim::run::{run_seed, run_with_changes};

use crate::volume::seeds_up_to;

/// All rules hold. The command line can run thousands of these seeds.
#[test]
fn all_rules_hold_under_all_faults() {
    for seed in seeds_up_to(200) {
        if let Some(violation) = run_seed(seed, None).violation {
            panic!("{violation}; cargo run --release -p traitwire-sim -- replay {seed}");
        }
    }
}

/// The same while operators change the membership, wipe folders and mix up clusters.
#[test]
fn all_rules_hold_while_the_membership_changes() {
    /// How often an average run must have each kind of event.
    const EVENTS_PER_SEED_MIN: u64 = 3;
    let mut changes = 0;
    let mut joint = 0;
    let mut wipes = 0;
    let mut refused = 0;
    let seeds = seeds_up_to(100);
    let least = EVENTS_PER_SEED_MIN * seeds.end();
    for seed in seeds {
        let outcome = run_with_changes(seed, None);
        if let Some(violation) = outcome.violation {
            panic!("{violation}; cargo run --release -p traitwire-sim -- replay {seed} --changes all");
        }
        changes += outcome.counts.changes;
        joint += outcome.counts.joint;
        wipes += outcome.counts.wipes;
        refused += outcome.counts.refused_senders;
    }
    let counts = [changes, joint, wipes, refused];
    assert!(counts.iter().all(|count| *count > least), "the runs do not reach what they are for: {counts:?}");
}

/// The runs reach the difficult states.
#[test]
#[ignore = "slow: many cases"]
fn the_runs_reach_what_they_are_for() {
    let mut crashes = 0;
    let mut pieces = 0;
    let mut restores = 0;
    let mut conflicts = 0;
    let mut leaders = 0;
    let mut loads = 0;
    for seed in 1..=100 {
        let counts = run_seed(seed, None).counts;
        crashes += counts.crashes;
        pieces += counts.pieces;
        restores += counts.restores;
        conflicts += counts.conflicts;
        leaders += counts.leaders;
        loads += counts.loads;
    }
    let counts = [crashes, pieces, restores, conflicts, leaders, loads];
    assert!(counts.iter().all(|count| *count > 300), "{counts:?}");
}
