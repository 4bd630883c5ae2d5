//! What the benches share: processes, clusters of our nodes, load, figures and tables.

pub mod cluster;
pub mod comparison;
pub mod grpc;
pub mod link;
pub mod load;
pub mod sample;
pub mod server;
pub mod table;
pub mod tls;
pub mod turns;
pub mod workload;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{SignalKind, signal};

use self::load::{Timing, WARM_UP};

/// How the clients run.
#[derive(clap::Args, Clone, Debug)]
pub struct Threads {
    /// The threads of the tokio runtime of the clients; 0 is the runtime of the current thread.
    #[arg(long, default_value_t = 0)]
    pub workers: usize,
}

/// Where clusters have their data.
#[derive(clap::Args, Clone, Debug)]
pub struct Folder {
    /// Where temporary folders for the data of the servers are made; what is under /tmp may live in memory, where
    /// syncing costs nothing.
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub folder: PathBuf,
}

/// How long and how often.
#[derive(clap::Args, Clone, Debug)]
pub struct Repeat {
    /// How many seconds each run is measured.
    #[arg(long, default_value_t = 2.0, value_parser = seconds)]
    seconds: f64,
    /// How many seconds the load runs before it is measured.
    #[arg(long, value_name = "SECONDS", default_value_t = WARM_UP.as_secs_f64(), value_parser = seconds)]
    warm_up: f64,
    /// How many runs there are of each case, in turn; the table has their medians.
    #[arg(long, default_value_t = 5, value_parser = positive)]
    pub rounds: usize,
}

impl Repeat {
    /// How long each run is measured.
    pub fn time(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }

    /// The same, with the warm-up.
    pub fn timing(&self) -> Timing {
        Timing { warm_up: Duration::from_secs_f64(self.warm_up), measured: self.time() }
    }
}

/// How the results are shown.
#[derive(clap::Args, Clone, Debug)]
pub struct Output {
    /// Print a line of JSON for each row.
    #[arg(long)]
    pub json: bool,
}

/// A number of seconds that can be measured.
pub fn seconds(text: &str) -> Result<f64> {
    let seconds: f64 = text.parse()?;
    if !(0.1..=3_600.0).contains(&seconds) {
        bail!("between 0.1 and 3600, please");
    }
    Ok(seconds)
}

/// A number above 0.
pub fn positive(text: &str) -> Result<usize> {
    match text.parse()? {
        0 => bail!("at least 1, please"),
        number => Ok(number),
    }
}

/// The runtime of this process: of the current thread for 0 workers.
pub fn runtime(workers: usize) -> Result<Runtime> {
    let mut builder = if workers == 0 { Builder::new_current_thread() } else { Builder::new_multi_thread() };
    Ok(builder.worker_threads(workers.max(1)).enable_all().build()?)
}

/// Lets this process and its servers open as many files as the system allows: some peers use a connection for each call
/// that is under way.
fn allow_many_files() -> Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).context("cannot raise the limit of open files")
}

/// Runs a bench until it ends or a signal interrupts it. Its servers and its data are removed in any case.
pub fn block_on(workers: usize, bench: impl Future<Output = Result<()>>) -> Result<()> {
    allow_many_files()?;
    runtime(workers)?.block_on(async {
        let mut terminate = signal(SignalKind::terminate()).context("cannot wait for SIGTERM")?;
        tokio::select! {
            done = bench => done,
            _ = tokio::signal::ctrl_c() => bail!("interrupted"),
            _ = terminate.recv() => bail!("terminated"),
        }
    })
}
