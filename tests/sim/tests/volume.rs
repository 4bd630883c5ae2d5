//! How much each simulation does: little in `cargo test`, more in the deep tier, and most in the full gate.

#![allow(dead_code, reason = "each test binary uses a part of this")]

use std::ops::RangeInclusive;

/// Whether each test runs all of its seeds.
pub(crate) fn is_long() -> bool {
    std::env::var_os("TRAITWIRE_TEST_LONG").is_some()
}

/// `small` in `cargo test`, and `full` in the deep tier and in a long run.
pub(crate) fn volume<T>(small: T, full: T) -> T {
    let is_deep = std::env::var_os("TRAITWIRE_TEST_DEEP").is_some();
    if is_deep || is_long() { full } else { small }
}

/// The seeds from 1 to `count` in a long run, the first tenth of them in the deep tier, and otherwise the first one.
pub(crate) fn seeds_up_to(count: u64) -> RangeInclusive<u64> {
    let last = if is_long() { count } else { volume(1, count.div_ceil(10)) };
    1..=last
}
