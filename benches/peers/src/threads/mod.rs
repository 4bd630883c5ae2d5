//! The CPU time of a call in the node that receives it, by thread. Each caller has a connection of its own.

pub mod fixed;
mod times;

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use futures_util::future::{join_all, try_join_all};
use serde::Serialize;
use tokio::process::Command;
use tokio::time::timeout;

use self::times::Times;
use crate::harness::cluster::{Cluster, Program, Shape};
use crate::harness::table::{Column, Table, figure, print_json};
use crate::harness::workload::{CALL_TIME, Load, Op, Size, Store};
use crate::harness::{Output, Repeat, block_on, positive, server, turns};
use crate::kv::by_http::Api;
use crate::kv::{Stores, api, by_grpc, by_http};

/// What to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// The number of callers.
    #[arg(long, default_value_t = 256, value_parser = positive)]
    concurrency: usize,
    /// The values of `--threads` for our nodes.
    #[arg(long, value_delimiter = ',', default_value = "0,4")]
    threads: Vec<usize>,
    /// How callers reach the cluster.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "json,mcp,tls,grpc,follower")]
    ways: Vec<Way>,
    /// Another build of `traitwire`, which runs with its default options.
    #[arg(long, value_name = "PATH")]
    baseline: Option<PathBuf>,
    /// After each run with TLS, begin this many handshakes at once with each node, and fail after an election.
    #[arg(long, default_value_t = 0)]
    handshakes: usize,
    #[command(flatten)]
    stores: Stores,
    #[command(flatten)]
    repeat: Repeat,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Way {
    /// JSON over HTTP/1.1, at the leader.
    Json,
    /// The same with mutual TLS.
    Tls,
    /// gRPC at the leader.
    Grpc,
    /// JSON at a follower.
    Follower,
    /// Tool calls at the leader.
    Mcp,
}

#[derive(Clone, Copy)]
enum System {
    Ours { threads: usize },
    Baseline,
    Etcd,
    Hyper,
}

#[derive(Serialize)]
struct Row {
    name: String,
    op: &'static str,
    #[serde(flatten)]
    times: Times,
}

fn name((system, way): &(System, Way)) -> String {
    let system = match system {
        System::Ours { threads } => &format!("traitwire --threads {threads}"),
        System::Baseline => "baseline",
        System::Etcd => "etcd",
        System::Hyper => "bare hyper",
    };
    format!("{system}, {way:?}").to_lowercase()
}

const OPS: [Op; 2] = [Op::Put, Op::Get];

/// Measures and shows the table.
pub fn run(arguments: &Arguments) -> Result<()> {
    arguments.stores.program.check()?;
    arguments.stores.etcd.check()?;
    block_on(0, async {
        let cases = arguments.cases();
        let runs =
            turns::take(&cases, arguments.repeat.rounds, name, async |case| arguments.measure(*case).await).await?;
        let mut rows = Vec::new();
        for (place, op) in OPS.into_iter().enumerate() {
            for (case, rounds) in cases.iter().zip(&runs) {
                let times = Times::medians(&rounds.iter().map(|round| round[place]).collect::<Vec<_>>());
                rows.push(Row { name: name(case), op: op.name(), times });
            }
        }
        if arguments.output.json {
            return print_json(&rows);
        }
        let heads = ["ops/s", "errors", "process us", "main thread us", "busiest thread us"].map(Column::Figure);
        let mut table = Table::new([Column::Text(""); 2].into_iter().chain(heads));
        for Row { name, op, times } in rows {
            let us = [times.process_us, times.main_thread_us, times.busiest_thread_us].map(|us| figure(us, 1));
            table.row(
                [op.to_owned(), name, figure(times.calls_per_second, 0), times.errors.to_string()]
                    .into_iter()
                    .chain(us),
            );
        }
        table.print();
        Ok(())
    })
}

impl Arguments {
    fn cases(&self) -> Vec<(System, Way)> {
        let mut cases = Vec::new();
        for &way in &self.ways {
            cases.extend(self.threads.iter().map(|&threads| (System::Ours { threads }, way)));
            if self.baseline.is_some() && way != Way::Mcp {
                cases.push((System::Baseline, way));
            }
            if way == Way::Grpc {
                cases.push((System::Etcd, way));
            }
            if way == Way::Json {
                cases.push((System::Hyper, way));
            }
        }
        cases
    }

    async fn measure(&self, (system, way): (System, Way)) -> Result<Vec<Times>> {
        let shape = Shape { has_tls: way == Way::Tls, has_mcp: way == Way::Mcp, ..Shape::with_nodes(3) };
        match system {
            System::Ours { threads } => {
                self.measure_ours(&self.stores.program, Shape { threads: Some(threads), ..shape }, way).await
            }
            System::Baseline => {
                self.measure_ours(&Program::at(self.baseline.as_ref().context("--baseline")?), shape, way).await
            }
            System::Etcd => {
                let mut cluster = self.stores.start_etcd(shape).await?;
                let url = &cluster.leader_first().await?[0];
                let clients = try_join_all((0..self.concurrency).map(|_| api::Client::connect(url))).await?;
                let clients: Vec<_> = clients.into_iter().map(api::Plain).collect();
                self.load(&clients, cluster.pid_at(url).context("the leader is not a member")?).await
            }
            System::Hyper => {
                let mut process = server::start(Command::new(std::env::current_exe()?).arg("serve-hyper"))?;
                let url = server::first_line(&mut process).await?;
                self.load(&by_http::Client::connect(Api::Traitwire, &url, self.concurrency, None).await?, process.pid())
                    .await
            }
        }
    }

    async fn measure_ours(&self, program: &Program, shape: Shape, way: Way) -> Result<Vec<Times>> {
        let cluster = Cluster::start(program, &self.stores.folder.folder, shape).await?;
        let leader = cluster.leader_known_to_all().await?;
        let term = cluster.status(leader).await?.term;
        let place = (leader as usize - 1 + usize::from(way == Way::Follower)) % shape.nodes;
        let url = &cluster.urls()[place];
        let pid = cluster.pids()[place];
        let tls = cluster.tls.as_ref();
        let times = if way == Way::Grpc {
            self.load(&try_join_all((0..self.concurrency).map(|_| by_grpc::Client::connect(url))).await?, pid).await?
        } else {
            let api = if way == Way::Mcp { Api::Mcp } else { Api::Traitwire };
            self.load(&by_http::Client::connect(api, url, self.concurrency, tls).await?, pid).await?
        };
        if way == Way::Tls && self.handshakes > 0 {
            for url in &cluster.urls() {
                let connect = |_| timeout(CALL_TIME, by_http::Client::connect(Api::Traitwire, url, 1, tls));
                let done = join_all((0..self.handshakes).map(connect)).await.iter().flatten().flatten().count();
                eprintln!("{done} of {} handshakes have succeeded", self.handshakes);
            }
        }
        ensure!(cluster.status(leader).await?.term == term, "there was an election");
        Ok(times)
    }

    async fn load<S: Store>(&self, clients: &[S], pid: u32) -> Result<Vec<Times>> {
        let mut times = Vec::new();
        for op in OPS {
            let load = Load { op, concurrency: self.concurrency, size: Size::default(), time: self.repeat.timing() };
            times.push(Times::measure(&load, clients, pid).await?);
        }
        Ok(times)
    }
}
