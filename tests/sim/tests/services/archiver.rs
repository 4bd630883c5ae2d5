//! The archiver beside a cluster that goes through incidents.

use traitwire_sim::stack::archived::{Incident, draw, fuzz, run};

use crate::volume::is_long;

/// Eight seeds have each incident.
fn seed_count() -> u64 {
    if is_long() { 100 } else { 8 }
}

#[test]
fn an_archive_restores_all_that_it_claims_and_lacks_only_the_last_seconds() {
    for seed in 1..=seed_count() {
        let incidents = draw(seed);
        let outcome = run(seed, &incidents, None);
        if let Some(violation) = outcome.violation {
            let lines = outcome.lines.iter().filter(|line| !line.contains(" rsm.") && !line.contains(" tally."));
            panic!("seed {seed}, {incidents:?}: {violation:?}\n{}", Vec::from_iter(lines.cloned()).join("\n"));
        }
        assert!(outcome.calls >= 1_000 && outcome.restores >= 20, "seed {seed}: {outcome:?}");
        println!("seed {seed}: {} calls, {} restores", outcome.calls, outcome.restores);
    }
}

#[test]
fn the_nodes_hear_of_a_fork_after_lost_reports_and_a_kill_of_the_archiver() {
    for seed in 1..=3 {
        assert_eq!(run(seed, &[Incident::UnreportedFork], None).violation, None, "seed {seed}");
    }
}

#[test]
fn mangled_files_cause_no_panic_and_no_wrong_state() {
    let copies = if is_long() { 10_000 } else { 500 };
    let outcome = fuzz(1, &[Incident::ShortSeries, Incident::Rewind], copies);
    assert_eq!(outcome.violation, None);
    assert!(outcome.restores >= copies as u64 / 10, "{}", outcome.restores);
}
