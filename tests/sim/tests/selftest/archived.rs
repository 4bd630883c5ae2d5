//! Runs with an archiver are deterministic, and find a seeded bug for each rule of the archive.

use traitwire_sim::stack::archived::{ArchiveBug, Incident, run};
use traitwire_sim::violation::Rule;

/// Each bug, with an incident in which one of the first seeds finds it.
const BUGS: [(ArchiveBug, Incident); 9] = [
    (ArchiveBug::NamesCount, Incident::DamagedArchive),
    (ArchiveBug::TargetIsNotProven, Incident::ShortSeries),
    (ArchiveBug::TailIsNotCompared, Incident::Rewind),
    (ArchiveBug::ReleaseChangeIsIgnored, Incident::ChangedRollout),
    (ArchiveBug::StopTrustsSource, Incident::StoppedArchiver),
    (ArchiveBug::StaysWithLaggard, Incident::FullNode),
    (ArchiveBug::RetentionIsIgnored, Incident::ShortSeries),
    (ArchiveBug::HighestRevisionWins, Incident::GivenUpRestore),
    (ArchiveBug::FirstReadingCounts, Incident::ClockJump),
];

#[test]
fn the_same_seed_gives_the_same_run() {
    let [first, second] = [(); 2].map(|()| run(1, &[Incident::Chaos, Incident::DamagedArchive], None));
    for (first_line, second_line) in first.lines.iter().zip(&second.lines) {
        assert_eq!(first_line, second_line);
    }
    assert_eq!((first.trace, first.calls), (second.trace, second.calls));
}

#[test]
fn each_rule_finds_its_bug() {
    let mut lost = Vec::new();
    for (bug, incident) in BUGS {
        let violation = |seed, bug| run(seed, &[incident], bug).violation;
        let found = (1..=150).find_map(|seed| Some((seed, violation(seed, Some(bug))?)));
        println!("{bug:?}: {found:?}");
        if !found.is_some_and(|(seed, found)| found.rule == Rule::Archive && violation(seed, None).is_none()) {
            lost.push(bug);
        }
    }
    assert!(lost.is_empty(), "no seed fails only with these bugs: {lost:?}");
}
