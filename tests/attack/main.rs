//! Attacks on a cluster of three processes under load: one caller at a time misbehaves in every way that it can, and
//! well-behaved clients must hardly notice.
//!
//! ```sh
//! cargo test --release --test attack                                            # every attack once
//! cargo test --release --test attack -- --seconds 30 --rounds 10 --json         # long; exit code 1 above a limit
//! cargo test --release --test attack -- --attacks unread-replies,idle-flood
//! cargo test --release --test attack -- --secured no-token                      # with TLS, by callers without rights
//! ```
//!
//! A build for development serves more slowly, which favours the attacker. There the test only runs if attacks are
//! named, or with `--tolerate-stalls`, as in `.ci/attack`.
//!
//! 64 clients get and put at a steady pace. Windows without an attack and attacks take turns. During each attack:
//!
//! - the 99th percentile of the clients' latencies is at most [`RATIO_MAX`] times that of the undisturbed windows
//!   (their median, which neither noise nor the aftermath of an attack raises);
//! - the memory of no node grows by more than [`GROWTH_MAX`], and neither does it over all attacks together;
//! - all nodes keep running, with the same leader and term;
//! - a client that has no connection yet gets its first answer within a second.
//!
//! At the end the nodes agree, no refused request has written anything, and the history of the clients is linearizable,
//! so every acknowledged put is still there. A cluster that an attack has harmed is replaced before the next attack.
//!
//! The attacker is this program in another process. It writes to raw sockets and sends little. The report shows its
//! processor time, which the servers are not to blame for.
#![allow(clippy::unwrap_used)]

#[path = "../common/mod.rs"]
mod common;

mod attacks;
mod bed;
mod report;
mod wire;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};

use attacks::Attack;
use bed::Bed;
use common::harness::HarnessArguments;
use report::Report;
use wire::Targets;

/// The name under which `cargo test` knows this.
const NAME: &str = "attack";
/// How many descriptors a node may have open: few, so that an attacker on this machine can have more.
pub(crate) const DESCRIPTORS_MAX: usize = 512;
/// The largest allowed ratio of the latency under attack to that without.
pub(crate) const RATIO_MAX: f64 = 3.0;
/// By how much the memory of a node may grow.
pub(crate) const GROWTH_MAX: u64 = 200 << 20;
/// How long a window without an attack is, beside attacks of the default length.
const UNDISTURBED: Duration = Duration::from_secs(1);
/// How many attacks there are between two such windows.
const ATTACKS_BETWEEN: usize = 3;

/// Attacks a cluster of three processes in every way that a caller can, and checks that clients that behave well hardly
/// notice.
#[derive(Parser)]
#[command(name = NAME)]
struct Arguments {
    /// The attacks; all of them unless some are named.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    attacks: Vec<Attack>,
    /// How many seconds each attack lasts.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// How often the attacks are repeated, each time on a new cluster.
    #[arg(long, default_value_t = 1)]
    rounds: u64,
    /// Print a JSON object for each attack, and one for the whole.
    #[arg(long)]
    json: bool,
    /// Report latencies, late first answers and changes of the leader without failing because of them: for machines
    /// that other work keeps busy.
    #[arg(long)]
    tolerate_stalls: bool,
    /// Attack nodes with certificates that know callers by tokens. The attackers have a token or not.
    #[arg(long, value_name = "ATTACKERS")]
    secured: Option<Security>,
    #[command(flatten)]
    harness: HarnessArguments,
    #[command(flatten)]
    attacker: AttackerArguments,
}

/// What the attackers of a secured cluster have.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Security {
    /// A token that allows reading and changing all keys, like the one of the well-behaved clients.
    Token,
    NoToken,
}

/// How this program starts itself as an attacker.
#[derive(clap::Args)]
struct AttackerArguments {
    #[arg(long, hide = true)]
    attacker: Option<Attack>,
    #[arg(long, hide = true, value_delimiter = ',', value_parser = target)]
    targets: Vec<(u64, SocketAddr)>,
    #[arg(long, hide = true, default_value_t = 0)]
    leader: u64,
    #[arg(long, hide = true, default_value_t = 0)]
    term: u64,
    #[arg(long, hide = true)]
    authority: Option<PathBuf>,
    #[arg(long, hide = true)]
    token: Option<String>,
}

fn target(text: &str) -> Result<(u64, SocketAddr), String> {
    let (id, address) = text.split_once('=').ok_or("write ID=ADDRESS")?;
    let id = id.parse().map_err(|error| format!("{id}: {error}"))?;
    Ok((id, address.parse().map_err(|error| format!("{address}: {error}"))?))
}

fn main() -> ExitCode {
    let mut arguments = Arguments::parse();
    if let Some(attack) = arguments.attacker.attacker {
        be_attacker(attack, arguments);
        return ExitCode::SUCCESS;
    }
    if !arguments.harness.selects(NAME) {
        return ExitCode::SUCCESS;
    }
    if arguments.harness.list {
        println!("{NAME}: test");
        return ExitCode::SUCCESS;
    }
    if arguments.attacks.is_empty() {
        if cfg!(debug_assertions) && !arguments.tolerate_stalls {
            println!("{NAME}: latencies under attack are measured with `--release`: see .ci/attack for the rest");
            return ExitCode::SUCCESS;
        }
        arguments.attacks = Attack::value_variants().to_vec();
    }
    let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
    let held = runtime.block_on(async {
        tokio::select! {
            held = attack(&arguments) => held,
            Ok(()) = tokio::signal::ctrl_c() => {
                eprintln!("interrupted");
                false
            }
        }
    });
    // The nodes end with the tasks that own them.
    drop(runtime);
    if held { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Attacks for the time that the arguments give, and reports on standard output.
fn be_attacker(attack: Attack, arguments: Arguments) {
    let AttackerArguments { targets, leader, term, authority, token, .. } = arguments.attacker;
    let targets = Targets::new(targets, leader, term).expect("the leader is one of the targets");
    let targets = Arc::new(match authority {
        Some(authority) => targets.with_tls(&authority),
        None => targets,
    });
    token.iter().for_each(|token| wire::use_token(token));
    let time = Duration::from_secs_f64(arguments.seconds);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime starts");
    // The timeout is how an attack ends, so it is no failure.
    let _ = runtime.block_on(async { tokio::time::timeout(time, attack.run(Arc::clone(&targets))).await });
    let mut counts = targets.counts();
    counts.processor_share = traitwire_testkit::usage::thread_cpu_time().as_secs_f64() / time.as_secs_f64();
    println!("{}", serde_json::to_string(&counts).expect("counters are numbers"));
}

/// Runs the attacks, and says whether all bars were met.
async fn attack(arguments: &Arguments) -> bool {
    let time = Duration::from_secs_f64(arguments.seconds);
    let undisturbed_time = UNDISTURBED.max(time / 2);
    let mut report = Report::new(arguments.json, arguments.tolerate_stalls);
    for _ in 0..arguments.rounds {
        let began = Instant::now();
        let mut bed: Option<Bed> = None;
        for (place, attack) in arguments.attacks.iter().enumerate() {
            let current = match &mut bed {
                Some(current) => current,
                None => bed.insert(Bed::start(arguments.secured).await),
            };
            if place % ATTACKS_BETWEEN == 0 {
                report.undisturbed(current.undisturbed(undisturbed_time).await);
            }
            let attacked = current.attack(*attack, time).await;
            let is_harmed = !attacked.faults.is_empty() || !attacked.stalls.is_empty();
            report.attacked(*attack, attacked);
            if is_harmed && let Some(harmed) = bed.take() {
                harmed.abandon();
            }
        }
        if let Some(last) = bed {
            report.undisturbed(last.undisturbed(undisturbed_time).await);
            report.grown_in_all(last.growth_in_all());
            // In a task of its own: a broken promise is a panic, as in any test.
            report.checked(tokio::spawn(last.check()).await);
        }
        report.round(began.elapsed());
    }
    report.end()
}
