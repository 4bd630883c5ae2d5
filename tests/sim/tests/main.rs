//! Simulations of the Raft core and of the store. `TRAITWIRE_TEST_LONG=1` runs ten times the seeds.
#![allow(clippy::unwrap_used)]

mod bank;
mod elections;
mod links;
mod logs;
mod seeds;
mod stack;
mod timing;
mod unwell;

/// Whether each test runs all of its seeds.
fn is_long() -> bool {
    std::env::var_os("TRAITWIRE_TEST_LONG").is_some()
}

/// The seeds from 1 to `count` in a long run, and otherwise the first tenth of them.
fn seeds_up_to(count: u64) -> std::ops::RangeInclusive<u64> {
    1..=if is_long() { count } else { count.div_ceil(10) }
}
