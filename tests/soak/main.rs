//! A soak test of the replicated store: one cluster runs for long, with rounds of work under changing faults.
//!
//! ```sh
//! cargo test --release --test soak -- --minutes 30 --small-disks
//! cargo test --release --test soak -- --each 1                # every scenario once
//! cargo test --release --test soak -- --seed 7 --rounds 1     # one round again
//! cargo test --release --test soak -- --scenarios loss-half,pause --rounds 20 --json
//! ```
//!
//! Without arguments it is a short test like the others. The seed of a round decides its scenario and all random
//! choices in it, but not how processes interleave. The next round has the next seed. `soak/round.rs` documents what a
//! round does and what must hold after it, `soak/scenario.rs` the faults. The run ends with the first broken promise,
//! since the next round could not rely on the store.
//!
//! | exit code | |
//! |---|---|
//! | 0 | every round has kept all promises |
//! | 1 | a promise was broken |
//! | 2 | the arguments are wrong |
//! | 3 | a round lacked something that it needs, such as a snapshot, so it has tested nothing |
//! | 4 | the soak test itself has failed |
//! | 130 | it was interrupted |
//!
//! The last line shows how fast the mean memory of the nodes has grown, over the rounds after the first quarter. A
//! crash frees memory: to find a leak, choose scenarios without crashes and a long run.
#![allow(clippy::unwrap_used)]

#[path = "../common/mod.rs"]
mod common;

mod illness;
mod report;
mod round;
mod scenario;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};

use common::harness::HarnessArguments;
use report::{Failure, Report};
use round::Soak;
use scenario::Scenario;

/// The name under which `cargo test` knows this.
const NAME: &str = "soak";
/// The default number of rounds.
const ROUNDS_DEFAULT: u64 = 4;
/// The exit code after a Ctrl-C: 128 and the number of SIGINT.
const INTERRUPTED: u8 = 130;

/// Test a replicated store of five processes under changing faults.
#[derive(Parser)]
#[command(name = NAME)]
struct Arguments {
    /// The number of rounds; a few by default.
    #[arg(long, conflicts_with = "minutes")]
    rounds: Option<u64>,
    /// Run every scenario this many times.
    #[arg(long, value_name = "TIMES", conflicts_with_all = ["minutes", "rounds"])]
    each: Option<u64>,
    /// Begin new rounds for this number of minutes.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    minutes: Option<u64>,
    /// The seed of the first round; each further round has the next one. Random by default.
    #[arg(long)]
    seed: Option<u64>,
    /// The scenarios that take turns; all of them by default.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    scenarios: Vec<Scenario>,
    /// How long clients work under faults in each round.
    #[arg(long, value_name = "SECONDS", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=60))]
    round_seconds: u64,
    /// Give each node a small file system, so that it can be filled. This needs user namespaces.
    #[arg(long, required_if_eq("scenarios", "full-disks"))]
    small_disks: bool,
    /// Print a JSON object for each round, and one for the whole run.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    harness: HarnessArguments,
}

fn main() -> ExitCode {
    let mut arguments = Arguments::parse();
    if !arguments.harness.selects(NAME) {
        return ExitCode::SUCCESS;
    }
    if arguments.harness.list {
        println!("{NAME}: test");
        return ExitCode::SUCCESS;
    }
    if arguments.scenarios.is_empty() {
        arguments.scenarios = Scenario::value_variants().to_vec();
        arguments.scenarios.retain(|scenario| arguments.small_disks || *scenario != Scenario::FullDisks);
    }
    let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
    let code = runtime.block_on(async {
        tokio::select! {
            code = soak(&arguments) => code,
            Ok(()) = tokio::signal::ctrl_c() => {
                eprintln!("interrupted");
                INTERRUPTED
            }
        }
    });
    // The nodes end with the tasks that own them.
    drop(runtime);
    ExitCode::from(code)
}

/// Runs the rounds, and returns the exit code.
async fn soak(arguments: &Arguments) -> u8 {
    let first_seed = arguments.seed.unwrap_or_else(|| u64::from(fastrand::u32(..)));
    let rounds = arguments.round_count();
    let time = arguments.minutes.map(|minutes| Duration::from_secs(60 * minutes));
    let mut report = Report::new(arguments.json, rounds, time);
    let mut soak = if arguments.small_disks { Soak::start_on_small_disks().await } else { Soak::start().await };
    let began = Instant::now();
    for number in 0..rounds {
        if time.is_some_and(|time| began.elapsed() >= time) {
            break;
        }
        let seed = first_seed.wrapping_add(number);
        let scenario = arguments.scenarios[usize::try_from(seed % arguments.scenarios.len() as u64).unwrap()];
        report.begin(seed, scenario);
        let round_time = Duration::from_secs(arguments.round_seconds);
        let repeat = [arguments.command(seed, 1), arguments.command(first_seed, number + 1)];
        // In a task of its own: a broken promise is a panic, as in any test.
        let round = tokio::spawn(async move {
            let outcome = soak.round(seed, scenario, round_time).await;
            (soak, outcome)
        });
        match round.await {
            Ok((same, outcome)) => {
                soak = same;
                match outcome {
                    Ok(measured) => report.round(seed, scenario, &measured),
                    Err(unmet) => report.unmet(seed, scenario, &unmet, &repeat),
                }
            }
            Err(failed) => {
                let (failure, why) = Failure::from_panic(failed);
                report.failure(seed, scenario, (failure, &why), &repeat);
                break;
            }
        }
    }
    report.end()
}

impl Arguments {
    fn round_count(&self) -> u64 {
        let each = self.each.map(|times| times.saturating_mul(self.scenarios.len() as u64));
        let default = if self.minutes.is_some() { u64::MAX } else { ROUNDS_DEFAULT };
        self.rounds.or(each).unwrap_or(default)
    }

    /// The command that runs these rounds.
    fn command(&self, seed: u64, rounds: u64) -> String {
        let profile = if cfg!(debug_assertions) { "" } else { " --release" };
        let mut command = format!("cargo test{profile} --test {NAME} -- --seed {seed} --rounds {rounds}");
        command += &format!(" --round-seconds {}", self.round_seconds);
        if self.small_disks {
            command += " --small-disks";
        }
        if self.scenarios.len() < Scenario::value_variants().len() {
            let names: Vec<_> = self.scenarios.iter().map(|scenario| scenario.name()).collect();
            command += &format!(" --scenarios {}", names.join(","));
        }
        command
    }
}
