//! How long it takes until a lock that is released has its next holder.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde::Serialize;
use tokio::task::JoinSet;
use traitwire::{Bytes, Call, Layer, Next, Retry, RpcClient, RpcResult};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::lock::{LeasedLock, Released};

use crate::harness::cluster::{Cluster, Program, Shape};
use crate::harness::sample::median;
use crate::harness::table::{Column, Table, figure, print_json};
use crate::harness::{Folder, Output, Threads, block_on, positive};

/// How long the lock outlives a dead holder.
const TTL: Duration = Duration::from_secs(10);

/// What to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// How many clients want the lock.
    #[arg(long, value_delimiter = ',', default_value = "2,200", value_parser = positive)]
    clients: Vec<usize>,
    /// How often it is handed over.
    #[arg(long, default_value_t = 1_000, value_parser = positive)]
    handovers: usize,
    #[command(flatten)]
    threads: Threads,
    #[command(flatten)]
    program: Program,
    #[command(flatten)]
    folder: Folder,
    #[command(flatten)]
    output: Output,
}

#[derive(Serialize)]
struct Row {
    clients: usize,
    handovers: usize,
    /// From the begin of a release to the return of the next acquisition.
    median_ms: f64,
    p99_ms: f64,
    /// Calls of all clients for each handover.
    calls: f64,
}

/// What the clients share.
#[derive(Default)]
struct Contest {
    calls: AtomicU64,
    /// When the last holder began to release the lock, and how long each handover took.
    times: Mutex<(Option<Instant>, Vec<f64>)>,
}

struct Count(Arc<Contest>);

#[traitwire::async_trait]
impl Layer for Count {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        self.0.calls.fetch_add(1, Ordering::Relaxed);
        next.run(call).await
    }
}

impl Contest {
    fn handovers(&self) -> usize {
        self.times.lock().unwrap_or_else(PoisonError::into_inner).1.len()
    }

    fn acquired(&self) {
        let mut times = self.times.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(released) = times.0.take() {
            times.1.push(released.elapsed().as_secs_f64() * 1e3);
        }
    }

    fn releasing(&self) {
        self.times.lock().unwrap_or_else(PoisonError::into_inner).0 = Some(Instant::now());
    }
}

/// Measures and shows the table.
pub fn run(arguments: &Arguments) -> Result<()> {
    block_on(arguments.threads.workers, measure(arguments))
}

async fn measure(arguments: &Arguments) -> Result<()> {
    arguments.program.check()?;
    let mut rows = Vec::new();
    for clients in &arguments.clients {
        rows.push(hand_over(arguments, *clients).await?);
    }
    if arguments.output.json {
        return print_json(&rows);
    }
    let mut table = Table::new(["clients", "handovers", "median ms", "p99 ms", "calls each"].map(Column::Figure));
    for Row { clients, handovers, median_ms, p99_ms, calls } in &rows {
        let figures = [figure(*median_ms, 1), figure(*p99_ms, 1), figure(*calls, 1)];
        table.row([clients.to_string(), handovers.to_string()].into_iter().chain(figures));
    }
    table.print();
    Ok(())
}

async fn hand_over(arguments: &Arguments, clients: usize) -> Result<Row> {
    let shape = Shape::with_nodes(3);
    let cluster = Cluster::start(&arguments.program, &arguments.folder.folder, shape).await?;
    let contest = Arc::new(Contest::default());
    let counted = contest.clone();
    let kv = ClusterKvClient::connecting(cluster.urls(), move |url| {
        RpcClient::builder(url).retry(Retry::only_declared()).layer(Count(counted.clone())).build()
    });
    let mut contending = JoinSet::new();
    for _ in 0..clients {
        let (lock, contest, enough) = (LeasedLock::new(kv.clone(), "lock", TTL), contest.clone(), arguments.handovers);
        contending.spawn(async move {
            while contest.handovers() < enough {
                let guard = lock.acquire().await?;
                contest.acquired();
                contest.releasing();
                ensure!(guard.release().await == Released::Freed, "the lock was lost");
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = contending.join_next().await {
        ended??;
    }
    let mut times = contest.times.lock().unwrap_or_else(PoisonError::into_inner).1.clone();
    times.sort_by(f64::total_cmp);
    let handovers = times.len();
    Ok(Row {
        clients,
        handovers,
        median_ms: median(times.iter().copied()),
        p99_ms: times[(handovers * 99).div_ceil(100).max(1) - 1],
        calls: contest.calls.load(Ordering::Relaxed) as f64 / handovers as f64,
    })
}
