//! Nodes whose bounds on memory are tiny and differ, under all faults, and the bugs in those bounds that must be found.

use std::time::Duration;

use traitwire_raft::bugs::bounds::{self, BoundBug};
use traitwire_raft::replicated::Replicated;
use traitwire_sim::Simulation;

use crate::tables::{InMemory, simulation};
use crate::versions::seeds;

#[test]
fn spilled_rows_are_those_of_a_map_under_all_faults_and_panics() {
    bounds::shrink(true);
    println!("{:?}", simulation(false).model::<InMemory>(Default::default).seeds(seeds()));
    println!("{:?}", simulation(true).allowing_panics().seeds(seeds()));
}

#[test]
fn all_nodes_refuse_the_same_keys() {
    bounds::shrink(true);
    let total = simulation(false).with_idempotency_keys().seeds(seeds());
    assert!(total.calls - total.answered > total.calls / 10, "few keys were refused: {total:?}");
}

#[test]
fn all_nodes_refuse_the_same_timers() {
    bounds::shrink(true);
    println!("{:?}", crate::effects::simulation().seeds(0..seeds().end / 2));
}

/// Its timers soon reach any limit, and stay there.
#[traitwire::service(prefix = "alarms", replicated)]
trait Alarms {
    fn set(&mut self, cx: &AlarmsContext) -> u64;
    #[rpc(timer)]
    fn ring(&mut self);
}

impl Alarms for u64 {
    fn set(&mut self, cx: &AlarmsContext) -> u64 {
        for _ in 0..4 {
            *self += 1;
            cx.timer(*self).after(Duration::from_secs(86_400)).ring();
        }
        *self
    }

    fn ring(&mut self) {}
}

#[test]
fn each_bug_of_bounds_is_found() {
    bounds::shrink(true);
    // Timers are what all nodes still refuse while they apply a command.
    let with_timers = traitwire_sim::simulate::<AlarmsCalls<u64>>(u64::default, async |client, _| {
        drop(AlarmsStub::new(client).set().await);
    });
    let with_panics = crate::tables::simulation(true).allowing_panics();
    // That one shows only between two releases, in `careless.rs`.
    for bug in BoundBug::ALL.iter().filter(|bug| **bug != BoundBug::OwnSizesApply) {
        let is_of_spills = matches!(bug, BoundBug::SpillLosesTombstones | BoundBug::SpillOutlivesRestore);
        if is_of_spills {
            assert_found(&with_panics, *bug);
        } else {
            assert_found(&with_timers, *bug);
        }
    }
}

fn assert_found<R: Replicated>(simulation: &Simulation<R>, bug: BoundBug) {
    bounds::seed(Some(bug));
    let found = simulation.try_seeds(0..300);
    bounds::seed(None);
    let failure = found.expect_err(&format!("{bug:?} is not found"));
    println!("{bug:?}: seed {}: {}", failure.seed, failure.violation);
    simulation.seeds([failure.seed]);
}
