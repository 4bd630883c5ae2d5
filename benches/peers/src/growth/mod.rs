//! How the cost of an operation grows with concurrency, keys, the log, nodes, values and the delay of links.
//!
//! - `sweeps`: what is measured; `filled`: the clusters with many keys or a long log.
//! - `points`: what was measured, and its table.

mod filled;
mod points;
mod sweeps;

use anyhow::{Result, bail, ensure};
use clap::ValueEnum;

use self::points::Sweep;
use crate::harness::workload::Op;
use crate::harness::{Output, Repeat, block_on, positive};
use crate::kv::Stores;

/// What to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Only these sweeps.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Sweep>,
    /// How many operations are under way at once, in `concurrency` and `calls`.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256,1024,4096", value_parser = positive)]
    concurrency: Vec<usize>,
    /// How many keys the store has, in `keys`.
    #[arg(long, value_delimiter = ',', default_value = "1000,100000,1000000", value_parser = positive)]
    keys: Vec<usize>,
    /// The most keys with which etcd is measured, in `keys`. Its default quota is 2 GiB.
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    etcd_keys_max: usize,
    /// How many entries the log has, in `log`.
    #[arg(long, value_delimiter = ',', default_value = "10000,100000,1000000", value_parser = positive)]
    entries: Vec<usize>,
    /// How many nodes a cluster has, in `nodes`.
    #[arg(long, value_delimiter = ',', default_value = "3,5,7", value_parser = positive)]
    nodes: Vec<usize>,
    /// Bytes of a value, in `values`.
    #[arg(long, value_delimiter = ',', default_value = "16,1024,65536,1048576", value_parser = positive)]
    value_bytes: Vec<usize>,
    /// Milliseconds that a proxy adds to each round trip between nodes, in `links`.
    #[arg(long, value_delimiter = ',', default_value = "0,1,10,50")]
    round_trip_ms: Vec<usize>,
    /// What workers do to a store: put, get or both.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "put,get", hide_possible_values = true)]
    op: Vec<Op>,
    /// How many operations are under way at once, in the sweeps where something else grows.
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = positive)]
    fixed_concurrency: usize,
    /// The threads of the tokio runtime of the clients, and of each server of `calls`; 0 is the runtime of the current
    /// thread.
    #[arg(long, default_value_t = 0)]
    workers: usize,
    #[command(flatten)]
    stores: Stores,
    #[command(flatten)]
    repeat: Repeat,
    #[command(flatten)]
    output: Output,
}

impl Arguments {
    fn sweeps(&self) -> impl Iterator<Item = Sweep> {
        let all = Sweep::value_variants().iter().copied();
        all.filter(|sweep| self.only.is_empty() || self.only.contains(sweep))
    }
}

/// Measures and shows the tables.
pub fn run(arguments: &Arguments) -> Result<()> {
    block_on(arguments.workers, measure(arguments))
}

/// Measures one sweep after the other, and shows each when it is done.
async fn measure(arguments: &Arguments) -> Result<()> {
    if arguments.sweeps().any(|sweep| sweep != Sweep::Calls) {
        arguments.stores.program.check()?;
    }
    ensure!(arguments.op.iter().all(|op| matches!(op, Op::Put | Op::Get)), "--op must be put, get or both");
    let workers = arguments.fixed_concurrency;
    for (filled, sizes) in [(Sweep::Keys, &arguments.keys), (Sweep::Log, &arguments.entries)] {
        let is_wanted = arguments.sweeps().any(|sweep| sweep == filled);
        let has_keys = sizes.iter().all(|size| *size >= workers);
        ensure!(has_keys || !is_wanted, "each worker of {filled} has keys of its own: at least {workers}, please");
    }
    let mut bad = Vec::new();
    for sweep in arguments.sweeps() {
        let points = sweeps::measure(arguments, sweep).await?;
        points::show(&points, &arguments.output)?;
        bad.extend(points.iter().filter(|point| point.is_bad()).map(|point| format!("\n  {point}")));
    }
    if !bad.is_empty() {
        bail!("where operations failed or none succeeded:{}", bad.concat());
    }
    Ok(())
}
