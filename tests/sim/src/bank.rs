//! The bank of bugs. Each bug runs until a test finds it, which shows that the rules and scenarios are able to find
//! bugs.

use std::fmt::Write as _;
use std::ops::RangeInclusive;

use traitwire_kv::bugs::ServiceBug;
use traitwire_raft::bugs::RsmBug;
use traitwire_raft_core::core::Bug;

use crate::counters;
use crate::host_bug::HostBug;
use crate::plan::SeededBug;
use crate::run::{guard, run_seed, run_with_changes};
use crate::scenarios;
use crate::stack::{self, StackPlan};
use crate::violation::Violation;

/// The most seeds that a bug is run with.
pub const SEEDS_MAX: u64 = 3_000;

/// The most seeds that a scenario is run with.
const SCENARIO_SEEDS_MAX: u64 = 50;

/// How a bug was found.
#[derive(Clone, Debug)]
pub struct Detection {
    /// The kind of random runs, or the name of a scenario.
    pub by: &'static str,
    /// The seed that found it. A search begins with seed 1, so this is also how many seeds it took.
    pub seeds: u64,
    /// The rule that was broken.
    pub violation: Violation,
}

/// A bug, and how it was found.
#[derive(Clone, Debug)]
pub struct BugResult {
    /// The bug.
    pub bug: SeededBug,
    /// How it was found, if it was.
    pub detection: Option<Detection>,
}

/// All bugs.
pub fn all() -> Vec<SeededBug> {
    let core = Bug::ALL.into_iter().chain(Bug::MEMBERSHIP).map(SeededBug::Core);
    let host = HostBug::ALL.into_iter().chain(HostBug::MEMBERSHIP).map(SeededBug::Host);
    let rsm = RsmBug::ALL.into_iter().chain(RsmBug::OF_SERVICES).map(SeededBug::Rsm);
    core.chain(host).chain(rsm).chain(ServiceBug::ALL.into_iter().map(SeededBug::Service)).collect()
}

/// The name of a bug in the code.
pub fn name(bug: SeededBug) -> String {
    match bug {
        SeededBug::Core(bug) => format!("{bug:?}"),
        SeededBug::Host(bug) => format!("{bug:?}"),
        SeededBug::Rsm(bug) => format!("{bug:?}"),
        SeededBug::Service(bug) => format!("{bug:?}"),
    }
}

/// A scenario that looks for one bug in particular.
type Scenario = fn(u64, Option<SeededBug>) -> scenarios::Result;

/// The scenario for a bug that random runs would miss: it costs time rather than safety, or shows too rarely.
fn scenario_for(bug: SeededBug) -> Option<(&'static str, Scenario)> {
    let bug = match bug {
        SeededBug::Core(bug) => bug,
        SeededBug::Host(HostBug::RemovedMeansNever) => {
            return Some(("removed_and_committed", scenarios::removed_and_committed));
        }
        SeededBug::Host(_) | SeededBug::Rsm(_) | SeededBug::Service(_) => return None,
    };
    Some(match bug {
        Bug::NoRetry => ("idle_under_heavy_loss", |seed, bug| scenarios::idle_under_heavy_loss(seed, bug).map(drop)),
        Bug::NoStickiness => ("returning_node", scenarios::returning_node),
        Bug::LatePieceRestarts => ("late_piece", scenarios::late_piece),
        Bug::DropSuffixOnInstall => ("late_snapshot", scenarios::late_snapshot),
        Bug::SnapshotAheadOfDisk => ("snapshot_ahead_of_disk", scenarios::snapshot_ahead_of_disk),
        Bug::NoCheckQuorum => ("stands_alone", scenarios::stands_alone),
        Bug::RestartTimerOnAnyVoteRequest => ("outdated_candidates", scenarios::outdated_candidates),
        _ => return None,
    })
}

/// Whether a bug shows only if the membership changes.
fn needs_changes(bug: SeededBug) -> bool {
    match bug {
        SeededBug::Core(bug) => Bug::MEMBERSHIP.contains(&bug),
        SeededBug::Host(bug) => HostBug::MEMBERSHIP.contains(&bug),
        SeededBug::Rsm(_) | SeededBug::Service(_) => false,
    }
}

/// Looks for a bug.
pub fn find(bug: SeededBug, seeds_max: u64) -> BugResult {
    find_among(bug, 1..=if scenario_for(bug).is_some() { SCENARIO_SEEDS_MAX } else { seeds_max })
}

/// Looks for a bug with these seeds, in their order.
pub fn find_among(bug: SeededBug, seeds: RangeInclusive<u64>) -> BugResult {
    let detection = match scenario_for(bug) {
        Some((by, scenario)) => first(by, seeds, |seed| guard(|| scenario(seed, Some(bug))).err()),
        None => match bug {
            SeededBug::Core(_) | SeededBug::Host(_) if needs_changes(bug) => {
                first("runs with changes of the membership", seeds, |seed| run_with_changes(seed, Some(bug)).violation)
            }
            SeededBug::Core(_) | SeededBug::Host(_) => {
                first("random runs", seeds, |seed| run_seed(seed, Some(bug)).violation)
            }
            SeededBug::Rsm(bug) if RsmBug::OF_SERVICES.contains(&bug) => {
                first("upgrades of a replicated service", seeds, |seed| counters::run_with_bug(seed, Some(bug)))
            }
            SeededBug::Service(watch) if ServiceBug::OF_WATCHES.contains(&watch) => {
                first("random runs with watchers", seeds, |seed| {
                    stack::run_with_bug(&StackPlan::draw_with_watchers(seed), bug, false).violation
                })
            }
            SeededBug::Service(ServiceBug::LastErrorCounts) => first("long outages", seeds, |seed| {
                stack::run_with_bug(&StackPlan::long_outages(seed), bug, false).violation
            }),
            SeededBug::Rsm(_) | SeededBug::Service(_) => first("random runs of whole nodes", seeds, |seed| {
                stack::run_with_bug(&StackPlan::draw(seed), bug, false).violation
            }),
        },
    };
    BugResult { bug, detection }
}

fn first(
    by: &'static str,
    mut seeds: RangeInclusive<u64>,
    run: impl Fn(u64) -> Option<Violation>,
) -> Option<Detection> {
    seeds.find_map(|seed| run(seed).map(|violation| Detection { by, seeds: seed, violation }))
}

/// The whole bank as a page.
pub fn page(results: &[BugResult]) -> String {
    let mut page = String::from(
        "# The bank of bugs\n\n\
        Each bug was switched on alone, in the code that serves, and run with the seeds from 1 on until a rule was\n\
        broken. The simulator's tests repeat each with its seed. Written by\n\
        `cargo run --release -p traitwire-sim -- bugs --write`.\n\n\
        | bug | what it is | found by | seed | rule that was broken |\n\
        |---|---|---|---|---|\n",
    );
    for BugResult { bug, detection } in results {
        let (by, seeds, rule) = match detection {
            Some(detection) => (detection.by, detection.seeds.to_string(), detection.violation.rule.name()),
            None => ("nothing", "-".to_owned(), "-"),
        };
        // Writing to a string cannot fail.
        let _ = writeln!(page, "| `{}` | {} | {by} | {seeds} | {rule} |", name(*bug), describe(*bug));
    }
    page
}

/// The description of a bug, which is its documentation in the code.
fn describe(bug: SeededBug) -> String {
    let source = match bug {
        SeededBug::Core(_) => include_str!("../../../raft-core/src/core/bugs.rs"),
        SeededBug::Host(_) => include_str!("host_bug.rs"),
        SeededBug::Rsm(_) => include_str!("../../../raft/src/bugs.rs"),
        SeededBug::Service(_) => include_str!("../../../src/bugs.rs"),
    };
    let variant = format!("    {},", name(bug));
    let before = source.lines().take_while(|line| *line != variant);
    let doc = before.collect::<Vec<_>>().into_iter().rev().map_while(|line| line.trim().strip_prefix("/// "));
    let lines: Vec<_> = doc.collect();
    lines.into_iter().rev().collect::<Vec<_>>().join(" ")
}
