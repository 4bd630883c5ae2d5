//! `check` and `check_server`: they find mistakes, accuse no correct service, and say what they could not reach.
#![allow(clippy::unwrap_used)]

mod correct;
mod independent;
mod mistakes;
mod options;
mod reports;
mod shop;
mod workflows;

use std::panic::{AssertUnwindSafe, catch_unwind};

use traitwire::Check;
use traitwire_raft::replicated::{Replicated, check};

/// Makes the check of one service.
type NewCheck = fn() -> Check<'static>;

fn replicated<R: Replicated<State: Default>>() -> Check<'static> {
    check::<R>(Default::default)
}

/// The report of a check, if it fails.
fn failure(check: Check<'_>) -> Option<String> {
    let panic = catch_unwind(AssertUnwindSafe(|| check.run())).err()?;
    Some(*panic.downcast::<String>().unwrap())
}

fn calls_in(report: &str) -> Vec<&str> {
    report.lines().filter_map(|line| line.strip_prefix("    call ")).collect()
}

/// One seed, or `many` with `TRAITWIRE_TEST_LONG`.
fn seeds(many: u64) -> std::ops::RangeInclusive<u64> {
    if std::env::var_os("TRAITWIRE_TEST_LONG").is_some() { 1..=many } else { 1..=1 }
}

/// The service with the mistake fails in 19 of 20 seeds, with a short report that has these words. Without the mistake,
/// it passes.
#[track_caller]
fn assert_found(with_mistake: NewCheck, without: NewCheck, words: &[&str]) {
    let mut missed = Vec::new();
    for seed in seeds(20) {
        let Some(report) = failure(with_mistake().seed(seed)) else {
            missed.push(seed);
            continue;
        };
        assert!(words.iter().all(|word| report.contains(word)), "{words:?} are not in:\n{report}");
        assert!((1..=5).contains(&calls_in(&report).len()), "{report}");
        // No seed decides the order of a hash map, or the time.
        if report.contains(&format!("`.seed({seed}).replays(20)`")) {
            let again = failure(with_mistake().seed(seed).replays(20)).expect("the seed repeats the failure");
            assert_eq!(again.lines().next(), report.lines().next());
        } else {
            assert_eq!(failure(with_mistake().seed(seed)), Some(report));
        }
    }
    println!("missed with the seeds {missed:?}");
    assert!(missed.len() <= seeds(20).count() / 20);
    assert_eq!(failure(without()), None);
}

/// A test that the mistake of a replicated service is found.
macro_rules! finds {
    ($test:ident, $calls:ident, $state:ident, $words:expr) => {
        #[test]
        fn $test() {
            use crate::replicated;
            crate::assert_found(replicated::<$calls<$state<true>>>, replicated::<$calls<$state<false>>>, &$words);
        }
    };
}
use finds;
