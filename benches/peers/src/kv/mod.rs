//! Three of our nodes beside three members of etcd: processes on this machine, their data on one file system.

pub mod api;
pub mod bare;
pub mod by_grpc;
pub mod by_http;
pub mod etcd;

use std::path::PathBuf;

use anyhow::{Context, Result};

use self::api::Plain;
use self::by_http::Api;
use self::etcd::Etcd;
use crate::harness::cluster::{Cluster, Program, Shape};
use crate::harness::comparison::{self, Row};
use crate::harness::sample::Sample;
use crate::harness::workload::{Load, Op, Size, Store};
use crate::harness::{Folder, Output, Repeat, Threads, block_on, positive, turns};

/// What to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// How many operations are under way at once.
    #[arg(long, value_delimiter = ',', default_value = "1,64,256", value_parser = positive)]
    concurrency: Vec<usize>,
    /// What workers do.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "put,get,mixed")]
    op: Vec<Op>,
    /// Only these.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<System>,
    /// How workers reach the store.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "shared")]
    callers: Vec<Callers>,
    /// Bytes of a value.
    #[arg(long, value_delimiter = ',', default_value = "64")]
    value_bytes: Vec<usize>,
    /// Keys of each worker; by default 16, or fewer with many workers or large values.
    #[arg(long, value_parser = positive)]
    keys_per_worker: Option<usize>,
    /// Milliseconds that a proxy adds to each round trip between nodes; with 0, they connect directly.
    #[arg(long, value_delimiter = ',', default_value = "0")]
    round_trip_ms: Vec<usize>,
    /// Another build of `traitwire`, which takes turns with the others and has rows of its own.
    #[arg(long, value_name = "PATH")]
    baseline: Option<PathBuf>,
    #[command(flatten)]
    threads: Threads,
    #[command(flatten)]
    stores: Stores,
    #[command(flatten)]
    repeat: Repeat,
    #[command(flatten)]
    output: Output,
}

/// The programs of the stores, and where they have their data.
#[derive(clap::Args, Clone, Debug)]
pub struct Stores {
    /// Ours.
    #[command(flatten)]
    pub program: Program,
    /// etcd.
    #[command(flatten)]
    pub etcd: Etcd,
    /// Their data.
    #[command(flatten)]
    pub folder: Folder,
}

/// How workers reach the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Callers {
    /// They share the usual client of the store.
    Shared,
    /// Each has an HTTP connection of its own to the leader.
    AtLeader,
    /// Each has an HTTP connection of its own to the same follower.
    AtFollower,
}

/// The store, and how puts are made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum System {
    /// Our nodes; a put names the version.
    #[value(name = "traitwire")]
    Ours,
    /// Our nodes, called by gRPC at the leader with the client that etcd gets.
    #[value(name = "traitwire-grpc")]
    OursByGrpc,
    /// Our nodes in another build.
    #[value(skip)]
    Baseline,
    /// etcd; a put is a transaction that compares the version.
    Etcd,
    /// etcd; a put does not look at the version.
    EtcdPlain,
    /// Three processes that only pass on values and sync them: the cost of sockets and disks.
    Bare,
}

impl System {
    /// What serves, however puts are made.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ours => "traitwire",
            Self::OursByGrpc => "traitwire-grpc",
            Self::Baseline => "baseline",
            Self::Etcd | Self::EtcdPlain => "etcd",
            Self::Bare => "bare",
        }
    }

    /// Whether it only puts, without looking at versions.
    fn is_plain(self) -> bool {
        matches!(self, Self::EtcdPlain | Self::Bare)
    }
}

/// What one cluster is started for.
#[derive(Clone, Copy, PartialEq)]
struct Case {
    concurrency: usize,
    value_bytes: usize,
    round_trip_ms: usize,
    callers: Callers,
    system: System,
}

impl Case {
    /// Whether this case has a client for the operation.
    fn measures(&self, op: Op) -> bool {
        let is_shared = self.callers == Callers::Shared;
        match self.system {
            System::Bare => op == Op::Put && is_shared,
            System::EtcdPlain => op == Op::Put,
            System::OursByGrpc => matches!(op, Op::Put | Op::Get) && is_shared,
            System::Ours | System::Baseline | System::Etcd => matches!(op, Op::Put | Op::Get) || is_shared,
        }
    }

    fn name(&self, op: Op) -> String {
        let op = if op == Op::Put && !self.system.is_plain() { "put-if-version" } else { op.name() };
        let mut parts = vec![format!("{} {op}", self.system.name())];
        if self.value_bytes != Size::default().value_bytes {
            parts.push(format!("{} B", self.value_bytes));
        }
        match self.callers {
            Callers::Shared => {}
            Callers::AtLeader => parts.push("at the leader".to_owned()),
            Callers::AtFollower => parts.push("at a follower".to_owned()),
        }
        if self.round_trip_ms > 0 {
            parts.push(format!("{} ms", self.round_trip_ms));
        }
        parts.join(", ")
    }
}

/// Measures and shows the table.
pub fn run(arguments: &Arguments) -> Result<()> {
    block_on(arguments.threads.workers, measure(arguments))
}

async fn measure(arguments: &Arguments) -> Result<()> {
    let cases = arguments.cases();
    let needs = |systems: [System; 2]| cases.iter().any(|case| systems.contains(&case.system));
    if needs([System::Ours, System::OursByGrpc]) {
        arguments.stores.program.check()?;
    }
    if needs([System::Etcd, System::EtcdPlain]) {
        arguments.stores.etcd.check()?;
    }
    let mut baseline = arguments.stores.clone();
    if let Some(path) = &arguments.baseline {
        baseline.program = Program::at(path);
        baseline.program.check().context("--baseline")?;
    }
    let name = |case: &Case| format!("{} at {}", case.system.name(), case.concurrency);
    let runs = turns::take(&cases, arguments.repeat.rounds, name, async |case: &Case| {
        let stores = if case.system == System::Baseline { &baseline } else { &arguments.stores };
        let shape = Shape::with_round_trip_ms(case.round_trip_ms);
        let loads = arguments.loads(case);
        match case.callers {
            Callers::Shared => stores.measure(case.system, shape, &loads).await,
            Callers::AtLeader | Callers::AtFollower => stores.measure_apart(case, shape, &loads).await,
        }
    });
    let runs = runs.await?;
    comparison::show(&arguments.rows(&cases, &runs), "ops/s", &arguments.output)
}

impl Arguments {
    fn wants(&self, system: System) -> bool {
        if system == System::Baseline {
            return self.baseline.is_some();
        }
        self.only.is_empty() || self.only.contains(&system)
    }

    fn ops(&self, case: &Case) -> Vec<Op> {
        self.op.iter().copied().filter(|op| case.measures(*op)).collect()
    }

    fn cases(&self) -> Vec<Case> {
        let systems =
            [System::Ours, System::OursByGrpc, System::Baseline, System::Etcd, System::EtcdPlain, System::Bare];
        let mut cases = Vec::new();
        for &round_trip_ms in &self.round_trip_ms {
            for &value_bytes in &self.value_bytes {
                for &concurrency in &self.concurrency {
                    for &callers in &self.callers {
                        let case = |system| Case { concurrency, value_bytes, round_trip_ms, callers, system };
                        cases.extend(systems.map(case));
                    }
                }
            }
        }
        cases.retain(|case| self.wants(case.system) && !self.ops(case).is_empty());
        cases
    }

    fn loads(&self, case: &Case) -> Vec<Load> {
        let size = Size { value_bytes: case.value_bytes, keys_per_worker: self.keys_per_worker };
        let load = |op: Op| Load { op, concurrency: case.concurrency, size: size.clone(), time: self.repeat.timing() };
        self.ops(case).into_iter().map(load).collect()
    }

    /// `runs` has the samples by case, round and operation.
    fn rows(&self, cases: &[Case], runs: &[Vec<Vec<Sample>>]) -> Vec<Row> {
        let median_of = |case: Case, op: Op| -> Option<Sample> {
            let rounds = &runs[cases.iter().position(|it| *it == case)?];
            let place = self.ops(&case).iter().position(|it| *it == op)?;
            let samples: Vec<Sample> = rounds.iter().map(|round| round[place]).collect();
            Some(Sample::medians(&samples))
        };
        let mut rows = Vec::new();
        for &op in &self.op {
            for &case in cases {
                let Some(median) = median_of(case, op) else { continue };
                let ours = median_of(Case { system: System::Ours, ..case }, op);
                rows.push(Row::new(case.concurrency, case.name(op), &median, ours.as_ref()));
            }
        }
        rows
    }
}

impl Stores {
    /// Starts a cluster and returns a sample of each load on it. The loads must have different operations.
    pub async fn measure(&self, system: System, shape: Shape, loads: &[Load]) -> Result<Vec<Sample>> {
        if matches!(system, System::Ours | System::Baseline) {
            let cluster = self.start_ours(shape).await?;
            return run_loads(loads, &[cluster.client()], &cluster.pids()).await;
        }
        if system == System::OursByGrpc {
            let cluster = self.start_ours(shape).await?;
            let client = by_grpc::Client::connect(&cluster.leader_first().await?[0]).await?;
            return run_loads(loads, &[client], &cluster.pids()).await;
        }
        if system == System::Bare {
            let mut samples = Vec::new();
            for load in loads {
                samples.push(bare::measure(&self.folder.folder, shape, load).await?);
            }
            return Ok(samples);
        }
        let mut cluster = self.start_etcd(shape).await?;
        let clients = cluster.clients(&self.etcd).await?;
        if system == System::Etcd {
            return run_loads(loads, &clients, &cluster.pids()).await;
        }
        let clients: Vec<_> = clients.into_iter().map(Plain).collect();
        run_loads(loads, &clients, &cluster.pids()).await
    }

    /// The same for workers with a connection each.
    async fn measure_apart(&self, case: &Case, shape: Shape, loads: &[Load]) -> Result<Vec<Sample>> {
        let run = async |api, urls: Vec<String>, servers: Vec<u32>| {
            let url = &urls[usize::from(case.callers == Callers::AtFollower)];
            run_loads(loads, &by_http::Client::connect(api, url, case.concurrency, None).await?, &servers).await
        };
        if matches!(case.system, System::Ours | System::Baseline) {
            let cluster = self.start_ours(shape).await?;
            return run(Api::Traitwire, cluster.leader_first().await?, cluster.pids()).await;
        }
        let mut cluster = self.start_etcd(shape).await?;
        let api = if case.system.is_plain() { Api::EtcdPlain } else { Api::Etcd };
        run(api, cluster.leader_first().await?, cluster.pids()).await
    }

    /// Starts a cluster of our nodes.
    pub async fn start_ours(&self, shape: Shape) -> Result<Cluster> {
        Cluster::start(&self.program, &self.folder.folder, shape).await
    }

    /// Starts a cluster of etcd.
    pub async fn start_etcd(&self, shape: Shape) -> Result<etcd::Cluster> {
        etcd::Cluster::start(&self.etcd, &self.folder.folder, shape).await
    }
}

async fn run_loads<S: Store>(loads: &[Load], clients: &[S], servers: &[u32]) -> Result<Vec<Sample>> {
    let mut samples = Vec::new();
    for load in loads {
        samples.push(load.on(clients, servers).await?);
    }
    Ok(samples)
}
