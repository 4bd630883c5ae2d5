//! Idempotency keys under all faults, and the bugs in them that must be found.

use traitwire::{Code, RpcError, RpcResult};
use traitwire_raft::bugs::keys::{self, KeyBug};
use traitwire_sim::{Simulation, simulate};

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

#[traitwire::service(prefix = "purse", replicated)]
trait Purse {
    fn earn(&mut self);
    /// Fails while the purse is empty, in one of five ways.
    fn pay(&mut self, way: u8) -> RpcResult<u8>;
}

impl Purse for u8 {
    fn earn(&mut self) {
        *self = self.saturating_add(1);
    }

    fn pay(&mut self, way: u8) -> RpcResult<u8> {
        let code =
            [Code::FailedPrecondition, Code::FailedPrecondition, Code::Unavailable, Code::Unavailable, Code::Internal];
        let error = RpcError::new(code[usize::from(way)], "the purse is empty");
        *self = self.checked_sub(1).ok_or(if way % 2 == 1 { error.not_executed() } else { error })?;
        Ok(*self)
    }
}

fn purse() -> Simulation<PurseCalls<u8>> {
    simulate(u8::default, async |client, mut random| {
        let purse = PurseStub::new(client);
        match random.u8(..6) {
            5 => drop(purse.earn().await),
            way => drop(purse.pay(way).await),
        }
    })
}

#[test]
fn equal_commands_that_fail_are_not_taken_for_repeats() {
    let total = purse().with_idempotency_keys().seeds(seeds());
    assert!(total.answered < total.calls / 2, "few commands have failed: {total:?}");
    purse().seeds(seeds());
}

#[test]
fn a_repeat_is_found_among_failing_commands() {
    keys::seed(Some(KeyBug::ALL[0]));
    let found = purse().with_idempotency_keys().try_seeds(0..300);
    keys::seed(None);
    found.expect_err("the bug is found");
}
