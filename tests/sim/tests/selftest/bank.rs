//! The bank of bugs: its table is complete and correct.

use traitwire_sim::bank::{all, find_among, name};

const TABLE: &str = include_str!("../../BUGS.md");

/// The cells of the row of a bug.
fn row(name: &str) -> Vec<&'static str> {
    let begin = format!("| `{name}` |");
    let row = TABLE.lines().find(|line| line.starts_with(&begin));
    let row = row.unwrap_or_else(|| panic!("`{name}` is not in BUGS.md: run `bugs --write`"));
    row.split('|').map(str::trim).collect()
}

/// Every bug is in the table, and was found.
#[test]
fn the_table_has_every_bug_and_what_found_it() {
    for bug in all() {
        let cells = row(&name(bug));
        assert!(cells[2].len() > 10, "{cells:?} does not say what the bug is");
        assert!(cells[4].parse::<u64>().is_ok(), "{cells:?} was found by nothing");
    }
    let rows = TABLE.lines().filter(|line| line.starts_with("| `")).count();
    assert_eq!(rows, all().len(), "the table has bugs that are not there any more");
}

/// Each bug is found again by its recorded seed, and breaks the same rule.
#[test]
fn every_bug_is_found_by_its_seed() {
    let is_missed = |bug: &_| {
        let cells = row(&name(*bug));
        let seed = cells[4].parse().unwrap();
        find_among(*bug, seed..=seed).detection.is_none_or(|found| found.violation.rule.name() != cells[5])
    };
    let missed: Vec<_> = all().into_iter().filter(is_missed).map(name).collect();
    assert!(missed.is_empty(), "{missed:?} are not found as BUGS.md says; if runs have changed, run `bugs --write`");
}
