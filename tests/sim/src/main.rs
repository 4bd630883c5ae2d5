//! The command line of the simulator of Raft clusters.
//!
//! ```text
//! cargo run --release -p traitwire-sim -- run --seeds 10000    all faults; exit code 1 when a rule is broken
//! cargo run --release -p traitwire-sim -- run --changes all      the same, and the membership changes in every run
//! cargo run --release -p traitwire-sim -- replay 4711          one seed again, with what happened line by line
//! cargo run --release -p traitwire-sim -- bugs                 the bank of bugs: each must be found
//! cargo run --release -p traitwire-sim -- stack --seeds 1000   whole nodes with their clients, in virtual time
//! cargo run --release -p traitwire-sim -- stack --scenario lock      one scenario of them; --show prints what happened
//! cargo run --release -p traitwire-sim -- stack --scenario degraded  damage, full disks, removals and restores
//! ```
//!
//! A seed determines everything: the number of nodes, the network, the faults, the load and every random choice. So a
//! run that breaks a rule can be repeated with the same trace to the last event, and `run` prints the command for that.
//! Time is simulated, so nothing depends on the machine.
//!
//! `plan.rs` describes a run, `nemesis.rs` contains the faults, and `invariants.rs` what must hold nevertheless. To
//! investigate a broken rule, use `replay`: it prints each input of each core with its effects, and the broken rule at
//! the end.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Parser, Subcommand, ValueEnum};
use traitwire_sim::bank::{self, BugResult, SEEDS_MAX};
use traitwire_sim::plan::{Changes, SeededBug};
use traitwire_sim::run::{self, Outcome, run_brief};
use traitwire_sim::stack::{self, SCENARIOS, Scenario, StackPlan, degraded};

/// How many lines of the trace `run` prints for a run that broke a rule.
const LINES_SHOWN: usize = 60;

/// The name under which `stack` runs nodes that are degraded.
const DEGRADED: &str = "degraded";

/// Simulates Raft clusters with faults, and checks every step.
#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs many seeds.
    Run {
        /// How many seeds.
        #[arg(long, default_value_t = 1_000)]
        seeds: u64,
        /// The first seed.
        #[arg(long, default_value_t = 1)]
        start: u64,
        /// The runs in which the membership changes; `some` are those whose seed is a multiple of four.
        #[arg(long, value_enum, default_value_t)]
        changes: Changes,
        /// Prints the result as a line of JSON, too.
        #[arg(long)]
        json: bool,
    },
    /// Runs one seed and prints its trace.
    Replay {
        /// The seed.
        seed: u64,
        /// Whether the membership changes, as in `run`.
        #[arg(long, value_enum, default_value_t)]
        changes: Changes,
        /// A bug of the bank to run with.
        #[arg(long)]
        bug: Option<String>,
    },
    /// Runs whole nodes with their clients in virtual time.
    Stack {
        /// How many seeds.
        #[arg(long, default_value_t = 100)]
        seeds: u64,
        /// The first seed.
        #[arg(long, default_value_t = 1)]
        start: u64,
        /// Runs this scenario instead of a random plan; `all` for all scenarios; `degraded` for random plans with
        /// damage, full disks, removals and restores.
        #[arg(long)]
        scenario: Option<String>,
        /// A bug of `tests/selftest/degraded.rs` for the scenario `degraded`.
        #[arg(long, requires = "scenario", value_parser = degraded_bug)]
        bug: Option<degraded::Bug>,
        /// Prints the trace.
        #[arg(long)]
        show: bool,
        /// Prints the result as a line of JSON, too.
        #[arg(long)]
        json: bool,
    },
    /// Runs each bug of the bank until it is found.
    Bugs {
        /// Prints one line of JSON per bug.
        #[arg(long)]
        json: bool,
        /// Writes the table to `tests/sim/BUGS.md`.
        #[arg(long, conflicts_with = "only")]
        write: bool,
        /// Runs only this bug.
        #[arg(long)]
        only: Option<String>,
    },
}

fn main() -> ExitCode {
    // A panic in the code under test is reported as a broken rule.
    let command = Arguments::parse().command;
    if !matches!(command, Command::Stack { .. }) {
        std::panic::set_hook(Box::new(|_| {}));
    }
    let succeeded = match command {
        Command::Run { seeds, start, changes, json } => run(start, seeds, changes, json),
        Command::Replay { seed, changes, bug } => replay(seed, changes, bug.as_deref()),
        Command::Stack { seeds, start, scenario, bug, show, json } => {
            run_stack(&(start..start.saturating_add(seeds)), (scenario.as_deref(), bug), show, json)
        }
        Command::Bugs { json, write, only } => bugs(json, write, only.as_deref()),
    };
    if succeeded { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run(start: u64, seeds: u64, changes: Changes, json: bool) -> bool {
    let begun = Instant::now();
    let mut events = 0;
    let mut simulated_us = 0;
    let mut changed = 0;
    let mut broken = Vec::new();
    for seed in start..start.saturating_add(seeds) {
        let outcome = run_brief(changes.plan(seed, None));
        changed += outcome.counts.changes;
        events += outcome.counts.events;
        simulated_us += outcome.simulated_us;
        if let Some(violation) = &outcome.violation {
            eprintln!("seed {seed}: {violation}");
            broken.push(seed);
        }
    }
    if let Some(seed) = broken.first() {
        show(&run::replay(changes.plan(*seed, None)), LINES_SHOWN);
        let value = changes.to_possible_value();
        let changes = value.as_ref().map_or("some", clap::builder::PossibleValue::get_name);
        println!("to see all of it: cargo run --release -p traitwire-sim -- replay {seed} --changes {changes}");
    }
    let seconds = begun.elapsed().as_secs_f64();
    let events_per_s = (events as f64 / seconds).round();
    let simulated_hours = Duration::from_micros(simulated_us).as_secs_f64() / 3_600.0;
    let hours_per_min = (simulated_hours / (seconds / 60.0) * 10.0).round() / 10.0;
    println!(
        "{seeds} seeds in {seconds:.1} s, {} broke a rule; {changed} changes of the membership; \
        {events} events, {events_per_s} a second; {hours_per_min} hours of a cluster a minute",
        broken.len()
    );
    if json {
        let line = serde_json::json!({
            "seeds": seeds,
            "violations": broken.len(),
            "events": events,
            "changes": changed,
            "events_per_s": events_per_s,
            "cluster_hours_per_min": hours_per_min,
        });
        println!("{line}");
    }
    broken.is_empty()
}

/// Runs whole nodes: a random plan for each seed, or one scenario, or all of them.
fn run_stack(
    seeds: &std::ops::Range<u64>,
    (scenario, bug): (Option<&str>, Option<degraded::Bug>),
    show: bool,
    json: bool,
) -> bool {
    let is_degraded = scenario == Some(DEGRADED);
    let scenarios: Vec<Option<&Scenario>> = match scenario {
        None | Some(DEGRADED) => vec![None],
        Some("all") => SCENARIOS.iter().map(Some).collect(),
        Some(name) => SCENARIOS.iter().filter(|scenario| scenario.name == name).map(Some).collect(),
    };
    if scenarios.is_empty() {
        let names: Vec<_> = SCENARIOS.iter().map(|scenario| scenario.name).chain([DEGRADED]).collect();
        eprintln!("there is no such scenario; there are: {}", names.join(", "));
        return false;
    }
    let begun = Instant::now();
    let mut total = stack::Totals::default();
    for scenario in scenarios {
        for seed in seeds.clone() {
            let plan = scenario.map_or_else(|| StackPlan::draw(seed), |scenario| scenario.plan(seed));
            let outcome = if is_degraded { degraded::run(seed, bug, show) } else { stack::run_plan(&plan, show) };
            outcome.lines.iter().for_each(|line| println!("{line}"));
            total.add(&outcome);
            if let Some(violation) = &outcome.violation {
                let name = match scenario {
                    Some(scenario) => Some(scenario.name),
                    None if is_degraded => Some(DEGRADED),
                    None => None,
                };
                let of = name.map(|name| format!(" --scenario '{name}'")).unwrap_or_default();
                println!("seed {seed}: {violation}");
                println!("to see it: traitwire-sim stack --seeds 1 --start {seed} --show{of}");
            }
        }
    }
    let seconds = begun.elapsed().as_secs_f64();
    println!("{total} in {seconds:.1} s");
    if json {
        println!("{}", total.json(seconds));
    }
    total.violations == 0
}

fn degraded_bug(name: &str) -> Result<degraded::Bug, String> {
    let is_named = |bug: &degraded::Bug| format!("{bug:?}").ends_with(&format!("({name})"));
    degraded::Bug::ALL.iter().copied().find(is_named).ok_or_else(|| format!("there are {:?}", degraded::Bug::ALL))
}

fn replay(seed: u64, changes: Changes, bug: Option<&str>) -> bool {
    let bug = match bug {
        None => None,
        Some(wanted) => match named(wanted) {
            Some(bug) => Some(bug),
            None => {
                eprintln!("there is no bug `{wanted}`: see tests/sim/BUGS.md");
                return false;
            }
        },
    };
    if let Some(bug @ (SeededBug::Rsm(_) | SeededBug::Service(_))) = bug {
        let outcome = stack::run_with_bug(&StackPlan::draw(seed), bug, true);
        outcome.lines.iter().for_each(|line| println!("{line}"));
        outcome.violation.iter().for_each(|violation| println!("seed {seed}: {violation}"));
        return outcome.violation.is_none();
    }
    let outcome = run::replay(changes.plan(seed, bug));
    show(&outcome, usize::MAX);
    println!("{:?}, trace {:016x}", outcome.counts, outcome.trace);
    outcome.violation.is_none()
}

fn show(outcome: &Outcome, lines_max: usize) {
    for line in &outcome.lines[outcome.lines.len().saturating_sub(lines_max)..] {
        println!("{line}");
    }
    match &outcome.violation {
        Some(violation) => println!("seed {}: {violation}", outcome.seed),
        None => println!("seed {}: all rules hold", outcome.seed),
    }
}

fn named(name: &str) -> Option<SeededBug> {
    bank::all().into_iter().find(|bug| bank::name(*bug) == name)
}

fn bugs(json: bool, write: bool, only: Option<&str>) -> bool {
    let mut results = Vec::new();
    for bug in bank::all() {
        if only.is_some_and(|only| only != bank::name(bug)) {
            continue;
        }
        let result = bank::find(bug, SEEDS_MAX);
        print_result(&result, json);
        results.push(result);
    }
    if write {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/BUGS.md");
        if let Err(error) = std::fs::write(path, bank::page(&results)) {
            eprintln!("{path}: {error}");
            return false;
        }
    }
    results.iter().all(|result| result.detection.is_some())
}

fn print_result(result: &BugResult, json: bool) {
    let name = bank::name(result.bug);
    if json {
        let detection = result.detection.as_ref();
        let line = serde_json::json!({
            "bug": name,
            "found_by": detection.map(|detection| detection.by),
            "seeds": detection.map(|detection| detection.seeds),
            "rule": detection.map(|detection| detection.violation.rule.name()),
        });
        println!("{line}");
    } else if let Some(detection) = &result.detection {
        println!("{name}: {} after {} seeds: {}", detection.by, detection.seeds, detection.violation.rule.name());
    } else {
        println!("{name}: found by nothing");
    }
}
