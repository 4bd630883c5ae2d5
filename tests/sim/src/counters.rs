//! A replicated service for the bank of bugs. Unlike puts with versions, two of its commands can be equal and both
//! count. It has an earlier version that lacks commands and has another rule.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use serde::{Deserialize, Serialize};
use traitwire_raft::bugs::RsmBug;
use traitwire_raft::rsm::ApplyContext;

use crate::stack::{Simulation, simulate};
use crate::violation::Violation;

/// Named counters. Version 2 multiplies them, and what is added to them.
#[traitwire::service(prefix = "counter", replicated, version = 2)]
trait Counter {
    fn add(&mut self, cx: &ApplyContext, name: &str, by: i64) -> i64;
    fn clear(&mut self, name: &str) -> Option<i64>;
    /// Panics if the counter is odd, after it has removed it.
    fn halve(&mut self, name: &str) -> i64;
    fn value(&self, name: &str) -> Option<i64>;
    #[rpc(upgrade)]
    fn upgrade(&mut self, to: u32);
}

/// The earlier version.
mod before {
    #[traitwire::service(prefix = "counter", replicated)]
    pub(super) trait Counter {
        fn add(&mut self, name: &str, by: i64) -> i64;
        fn value(&self, name: &str) -> Option<i64>;
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Counters(BTreeMap<String, i64>);

impl Counter for Counters {
    fn add(&mut self, cx: &ApplyContext, name: &str, by: i64) -> i64 {
        before::Counter::add(self, name, if cx.version() >= 2 { 11 * by } else { by })
    }

    fn clear(&mut self, name: &str) -> Option<i64> {
        self.0.remove(name)
    }

    fn halve(&mut self, name: &str) -> i64 {
        let count = self.0.remove(name).unwrap_or_default();
        if count % 2 != 0 {
            // Unlike `panic!`, this prints nothing.
            std::panic::resume_unwind(Box::new("the counter is odd"));
        }
        before::Counter::add(self, name, count / 2)
    }

    fn value(&self, name: &str) -> Option<i64> {
        self.0.get(name).copied()
    }

    fn upgrade(&mut self, _: u32) {
        self.0.values_mut().for_each(|count| *count = count.wrapping_mul(10));
    }
}

impl before::Counter for Counters {
    fn add(&mut self, name: &str, by: i64) -> i64 {
        let count = self.0.entry(name.to_owned()).or_default();
        *count = count.wrapping_add(by);
        *count
    }

    fn value(&self, name: &str) -> Option<i64> {
        Counter::value(self, name)
    }
}

/// A cluster of counters that is upgraded while clients use it. `cleared` counts the calls of the new command that
/// succeed.
fn upgrade(cleared: &Rc<Cell<u64>>) -> Simulation<CounterCalls<Counters>> {
    let cleared = cleared.clone();
    let simulation = simulate::<CounterCalls<Counters>>(Counters::default, async move |client, mut random| {
        let counter = CounterStub::new(client);
        let name = if random.bool() { "a" } else { "b" };
        // Calls may fail while nodes are down, and `clear` fails until all nodes know it.
        match random.u8(..8) {
            0..5 => drop(counter.add(name, 1).await),
            5 => cleared.set(u64::from(counter.clear(name).await.is_ok()) + cleared.get()),
            _ => drop(counter.value(name).await),
        }
    });
    simulation.upgraded_from::<before::CounterCalls<Counters>>(Counters::default)
}

/// Runs a seed with a bug.
pub(crate) fn run_with_bug(seed: u64, bug: Option<RsmBug>) -> Option<Violation> {
    traitwire_raft::bugs::seed(bug);
    let result = upgrade(&Rc::default()).try_seeds([seed]);
    traitwire_raft::bugs::seed(None);
    result.err().map(|failure| failure.violation)
}

#[cfg(test)]
mod tests {
    use traitwire_raft::bugs::versions::{self, VersionBug};

    use super::*;
    use crate::violation::Rule;

    /// A cluster of counters whose commands panic now and then. `panicked` counts the callers who learn that.
    fn panics(panicked: &Rc<Cell<u64>>) -> Simulation<CounterCalls<Counters>> {
        let panicked = panicked.clone();
        let simulation = simulate::<CounterCalls<Counters>>(Counters::default, async move |client, mut random| {
            let counter = CounterStub::new(client);
            let name = if random.bool() { "a" } else { "b" };
            match random.u8(..8) {
                0..5 => drop(counter.add(name, 1).await),
                5 => {
                    let is_void =
                        counter.halve(name).await.is_err_and(|error| error.message().contains("has no effect"));
                    panicked.set(u64::from(is_void) + panicked.get());
                }
                _ => drop(counter.value(name).await),
            }
        });
        simulation.allowing_panics()
    }

    /// `TRAITWIRE_TEST_SEEDS` sets how many seeds run.
    fn seeds() -> std::ops::Range<u64> {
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
            let simulation = if VersionBug::OF_PANICS.contains(bug) { panics } else { upgrade };
            versions::seed(Some(*bug));
            let result = simulation(&Rc::default()).try_seeds(0..20);
            versions::seed(None);
            let failure = result.err().unwrap_or_else(|| panic!("{bug:?} is not found"));
            println!("{bug:?}: seed {}: {}", failure.seed, failure.violation.rule.name());
            assert!(
                matches!(failure.violation.rule, Rule::EqualReplicas | Rule::StaysUp | Rule::AppliedOnce),
                "{bug:?}: {failure}"
            );
        }
    }
}
