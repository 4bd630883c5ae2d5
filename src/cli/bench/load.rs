//! The settings of a measurement, and how its figures are shown.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};

use super::closed_loop;
pub(super) use super::closed_loop::{Figures, Worker};
use super::process::{self, Server};
use crate::cli::arguments::{List, ListOf, items};
use crate::cli::failure::Failure;
use crate::cli::output::print_line;

/// The load, and how long it lasts.
#[derive(clap::Args)]
pub(super) struct Load {
    /// The number of concurrent calls, which share one client. Several numbers give several measurements.
    #[arg(long, default_value = "1,16,64,256")]
    #[arg(value_parser = ListOf(clap::value_parser!(u32).range(1..=16_384)))]
    concurrency: Vec<List<u32>>,
    /// The length of each measurement, in seconds.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
    /// How often each measurement is repeated. The round with the median throughput is shown.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

impl Load {
    pub(super) fn time(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    /// Measures every case at every concurrency, prints the median round of each, and returns the exit code.
    ///
    /// Each case comes with its name for the output. `round` measures one case once, at the given concurrency.
    pub(super) async fn measure<C: Copy>(
        &self,
        cases: &[(&str, C)],
        mut round: impl AsyncFnMut(C, usize) -> Result<Figures, Failure>,
    ) -> Result<u8, Failure> {
        let rounds = u64::from(self.rounds) * items(&self.concurrency).count() as u64 * cases.len() as u64;
        // The bar is shown only on a terminal.
        let progress = ProgressBar::new(rounds)
            .with_style(ProgressStyle::with_template("{bar:30} {pos}/{len} {msg}").map_err(Failure::new)?);
        if !self.json {
            print_line(HEADER)?;
        }
        for &concurrency in items(&self.concurrency) {
            let mut measured: Vec<Vec<Figures>> = vec![Vec::new(); cases.len()];
            for _ in 0..self.rounds {
                // The cases take turns, so that noise from other processes affects all of them.
                for (&(name, case), measured) in cases.iter().zip(&mut measured) {
                    progress.set_message(format!("{name} at {concurrency}"));
                    measured.push(round(case, concurrency as usize).await?);
                    progress.inc(1);
                }
            }
            for ((name, _), measured) in cases.iter().zip(measured) {
                let median = median(measured);
                progress.suspend(|| {
                    if self.json {
                        print_line(json(&median, name, concurrency))
                    } else {
                        print_line(row(&median, name, concurrency))
                    }
                })?;
            }
        }
        progress.finish_and_clear();
        Ok(0)
    }
}

/// The header of the table whose rows come from [`row`].
const HEADER: &str = "case          concurrency   calls/s  p50 us  p99 us  errors  client us  server us";

/// A row of the table.
fn row(figures: &Figures, case: &str, concurrency: u32) -> String {
    let Figures { calls_per_second, p50_us, p99_us, errors, client_cpu_us, servers_cpu_us } = figures;
    format!(
        "{case:<13} {concurrency:>11} {calls_per_second:>9.0} {p50_us:>7.0} {p99_us:>7.0} {errors:>7} \
         {client_cpu_us:>10.1} {servers_cpu_us:>10.1}"
    )
}

/// The figures of one case at one concurrency, as the object that `--json` prints.
fn json(figures: &Figures, case: &str, concurrency: u32) -> Value {
    json!({
        "case": case,
        "concurrency": concurrency,
        "ops_per_s": figures.calls_per_second.round(),
        "p50_us": figures.p50_us.round() as u64,
        "p99_us": figures.p99_us.round() as u64,
        "errors": figures.errors,
        "cpu_us_client": (figures.client_cpu_us * 10.0).round() / 10.0,
        "cpu_us_servers": (figures.servers_cpu_us * 10.0).round() / 10.0,
    })
}

/// Runs the workers for `time`, and fails if no call has succeeded. The CPU time of a server that was not started here
/// is unknown and shown as 0.
pub(super) async fn run<W: Worker>(
    workers: Vec<W>,
    server: Option<&Server>,
    time: Duration,
) -> Result<Figures, Failure> {
    let figures = closed_loop::run(workers, time, || process::cpu_times(server), |_| {}).await?;
    if figures.calls_per_second > 0.0 { Ok(figures) } else { Err(Failure::new("no call succeeded")) }
}

/// The round with the median throughput.
fn median(mut rounds: Vec<Figures>) -> Figures {
    rounds.sort_by(|a, b| a.calls_per_second.total_cmp(&b.calls_per_second));
    rounds[rounds.len() / 2]
}
