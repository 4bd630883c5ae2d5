//! A replicated service for the bank of bugs. Unlike puts with versions, two of its commands can be equal and both
//! count. It has an earlier version that lacks commands and has another rule.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use serde::{Deserialize, Serialize};
use traitwire_raft::bugs::RsmBug;
use traitwire_raft::replicated::Replicated;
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
pub fn upgrade(cleared: &Rc<Cell<u64>>) -> Simulation<impl Replicated + use<>> {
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

/// A cluster of counters whose commands panic now and then. `panicked` counts the callers who learn that.
pub fn panics(panicked: &Rc<Cell<u64>>) -> Simulation<impl Replicated + use<>> {
    let panicked = panicked.clone();
    let simulation = simulate::<CounterCalls<Counters>>(Counters::default, async move |client, mut random| {
        let counter = CounterStub::new(client);
        let name = if random.bool() { "a" } else { "b" };
        match random.u8(..8) {
            0..5 => drop(counter.add(name, 1).await),
            5 => {
                let is_void = counter.halve(name).await.is_err_and(|error| error.message().contains("has no effect"));
                panicked.set(u64::from(is_void) + panicked.get());
            }
            _ => drop(counter.value(name).await),
        }
    });
    simulation.allowing_panics()
}

/// Runs a seed with a bug.
pub(crate) fn run_with_bug(seed: u64, bug: Option<RsmBug>) -> Option<Violation> {
    traitwire_raft::bugs::seed(bug);
    let result = upgrade(&Rc::default()).try_seeds([seed]);
    traitwire_raft::bugs::seed(None);
    result.err().map(|failure| failure.violation)
}
