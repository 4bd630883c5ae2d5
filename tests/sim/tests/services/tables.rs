//! Tables under all faults, and the bugs in them that must be found.
//! Disks fail at any step of a checkpoint or a transfer.

use std::collections::BTreeMap;

use traitwire_raft::bugs::tables::{self, TableBug};
use traitwire_raft::table::Table;
use traitwire_sim::stack::Simulation;

#[traitwire::service(prefix = "stock", replicated)]
pub(crate) trait Stock {
    /// Panics for 0, after it has counted.
    fn add(&mut self, item: u8, divisor: u64) -> u64;
    fn take(&mut self) -> Option<(u8, u64)>;
    fn clear(&mut self) -> usize;
    fn list(&self, item: u8) -> String;
}

macro_rules! stocks {
    ($($type:ty),*) => {
        $(impl Stock for $type {
            fn add(&mut self, item: u8, divisor: u64) -> u64 {
                *self.entry(item).or_default() += 1;
                *self.get_mut(&item).unwrap() / divisor
            }

            fn take(&mut self) -> Option<(u8, u64)> {
                self.pop_first()
            }

            fn clear(&mut self) -> usize {
                std::mem::take(self).len()
            }

            fn list(&self, item: u8) -> String {
                format!("{:?}", self.range(item..).take(3).collect::<Vec<_>>())
            }
        })*
    };
}

stocks!(Table<u8, u64>, BTreeMap<u8, u64>);

pub(crate) type InMemory = StockCalls<BTreeMap<u8, u64>>;

pub(crate) fn simulation(panics: bool) -> Simulation<StockCalls<Table<u8, u64>>> {
    traitwire_sim::simulate(Table::new, async move |client, mut random| {
        let stock = StockStub::new(client);
        let item = random.u8(..60);
        match random.u16(..300) {
            0 => drop(stock.clear().await),
            1..60 => drop(stock.take().await),
            60..110 => drop(stock.list(item).await),
            other => drop(stock.add(item, u64::from(!panics || other > 111)).await),
        }
    })
}

#[test]
fn a_table_is_a_map_under_all_faults() {
    println!("{:?}", simulation(false).model::<InMemory>(BTreeMap::new).seeds(crate::versions::seeds()));
}

#[test]
fn a_map_becomes_a_table_under_all_faults() {
    println!("{:?}", simulation(false).upgraded_from::<InMemory>(BTreeMap::new).seeds(crate::versions::seeds()));
}

#[test]
fn a_panic_leaves_nothing_in_a_table() {
    println!("{:?}", simulation(true).allowing_panics().seeds(crate::versions::seeds()));
}

#[test]
fn each_bug_of_tables_is_found() {
    for bug in TableBug::ALL {
        tables::seed(Some(*bug));
        let found = simulation(false).try_seeds(0..300);
        tables::seed(None);
        let failure = found.expect_err(&format!("{bug:?} is not found"));
        println!("{bug:?}: seed {}: {}", failure.seed, failure.violation);
        simulation(false).seeds([failure.seed]);
    }
}
