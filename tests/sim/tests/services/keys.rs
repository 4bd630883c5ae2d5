//! Idempotency keys under all faults, and the bugs in them that must be found.

use traitwire_raft::bugs::keys::{self, KeyBug};

use crate::tables::{InMemory, simulation};
use crate::versions::seeds;

#[test]
fn a_key_runs_one_command_under_all_faults_and_panics() {
    println!("{:?}", simulation(true).allowing_panics().with_idempotency_keys().seeds(seeds()));
}

#[test]
fn keys_survive_a_rolling_upgrade() {
    let upgrade = simulation(false).upgraded_from::<InMemory>(Default::default);
    println!("{:?}", upgrade.with_idempotency_keys().seeds(seeds()));
}

#[test]
fn each_bug_of_keys_is_found() {
    for bug in KeyBug::ALL {
        keys::seed(Some(*bug));
        let found = simulation(false).with_idempotency_keys().try_seeds(0..300);
        keys::seed(None);
        let failure = found.expect_err(&format!("{bug:?} is not found"));
        println!("{bug:?}: seed {}: {}", failure.seed, failure.violation);
        simulation(false).with_idempotency_keys().seeds([failure.seed]);
    }
}
