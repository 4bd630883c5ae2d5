//! Many watchers of keys that change all the time: how soon each one receives each change, and what that costs.

mod readers;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_testkit::usage;

use self::readers::{Changes, PREFIX};
use crate::harness::cluster::Shape;
use crate::harness::sample::median;
use crate::harness::table::{Column, Table, figure, print_json};
use crate::harness::workload::Store;
use crate::harness::{Output, Repeat, Threads, block_on, turns};
use crate::kv::{Stores, System};

/// How many keys change.
const KEYS: usize = 1_000;

/// How many puts are under way at most.
const WRITERS: usize = 64;

/// How long the watchers may take for what is left after the last put.
const CATCH_UP_TIME: Duration = Duration::from_secs(30);

/// What to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// How many watchers there are, all of the same keys.
    #[arg(long, default_value_t = 1_000)]
    watchers: usize,
    /// How many more there are that do not read.
    #[arg(long, default_value_t = 0)]
    stopped: usize,
    /// How many puts there are in a second; 0 for as many as possible.
    #[arg(long, default_value_t = 5_000)]
    rate: u32,
    /// Only these.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<System>,
    #[command(flatten)]
    threads: Threads,
    #[command(flatten)]
    stores: Stores,
    #[command(flatten)]
    repeat: Repeat,
    #[command(flatten)]
    output: Output,
}

/// The figures of one run, or the medians of several.
#[derive(Clone, Copy, Serialize)]
struct Figures {
    puts_per_second: f64,
    /// From the acknowledgement of a put to the arrival of its change.
    p50_ms: f64,
    p99_ms: f64,
    /// Changes that some watcher did not receive.
    missing: u64,
    /// The memory of the largest server at the end.
    server_mb: f64,
    /// Processor time of all servers for each second.
    servers_cpu: f64,
}

#[derive(Serialize)]
struct Row {
    system: &'static str,
    watchers: usize,
    stopped: usize,
    #[serde(flatten)]
    figures: Figures,
}

/// Measures and shows the table.
pub fn run(arguments: &Arguments) -> Result<()> {
    block_on(arguments.threads.workers, measure(arguments))
}

async fn measure(arguments: &Arguments) -> Result<()> {
    let systems = [System::Ours, System::Etcd];
    let systems = systems.into_iter().filter(|it| arguments.only.is_empty() || arguments.only.contains(it));
    let systems: Vec<_> = systems.collect();
    for system in &systems {
        match system {
            System::Ours => arguments.stores.program.check()?,
            _ => arguments.stores.etcd.check()?,
        }
    }
    let name = |system: &System| system.name().to_owned();
    let runs = turns::take(&systems, arguments.repeat.rounds, name, async |system| arguments.measure(*system).await);
    let rows = systems.iter().zip(runs.await?).map(|(system, runs)| Row {
        system: system.name(),
        watchers: arguments.watchers,
        stopped: arguments.stopped,
        figures: Figures::medians(&runs),
    });
    show(&rows.collect::<Vec<_>>(), &arguments.output)
}

impl Arguments {
    async fn measure(&self, system: System) -> Result<Figures> {
        let changes = Arc::new(Changes::default());
        let mut reading = JoinSet::new();
        if system == System::Ours {
            let cluster = self.stores.start_ours(Shape::with_nodes(3)).await?;
            let urls = cluster.urls();
            // They stay open until the end.
            let mut stopped = Vec::new();
            for number in 0..self.watchers + self.stopped {
                let stream = readers::open(&urls[number % urls.len()]).await?;
                if number < self.watchers {
                    reading.spawn(readers::read(stream, changes.clone()));
                } else {
                    stopped.push(stream);
                }
            }
            let client = ClusterKvClient::new(urls, 1);
            return self.load(client, &changes, &cluster.pids()).await;
        }
        let mut cluster = self.stores.start_etcd(Shape::with_nodes(3)).await?;
        let client = cluster.clients(&self.stores.etcd).await?.remove(0);
        let members = cluster.connect_all().await?;
        let mut stopped = Vec::new();
        for number in 0..self.watchers + self.stopped {
            let stream = members[number % members.len()].watch(PREFIX).await?;
            if number < self.watchers {
                reading.spawn(readers::read_etcd(stream, changes.clone()));
            } else {
                stopped.push(stream);
            }
        }
        self.load(client, &changes, &cluster.pids()).await
    }

    /// Puts keys, and waits until all watchers have received the changes.
    async fn load<S: Store>(&self, client: S, changes: &Arc<Changes>, servers: &[u32]) -> Result<Figures> {
        let cpu_time = || usage::cpu_time(servers).context("a server has ended");
        let (begin, cpu_before) = (Instant::now(), cpu_time()?);
        let end = begin + self.repeat.time();
        let mut writing = JoinSet::new();
        for place in 0..WRITERS {
            let (client, changes, rate) = (client.clone(), changes.clone(), self.rate);
            writing.spawn(async move {
                let own = (place..KEYS).step_by(WRITERS);
                let mut keys: Vec<_> = own.map(|key| (format!("{PREFIX}{key}"), 0)).collect();
                for round in 0.. {
                    let at = keys.len();
                    let (key, version) = &mut keys[round % at];
                    if rate > 0 {
                        sleep_until(begin + Duration::from_secs(1) * (round * WRITERS + place) as u32 / rate).await;
                    }
                    if Instant::now() >= end {
                        break;
                    }
                    let number = changes.begin();
                    client.put(key, &readers::value(number), *version).await?;
                    changes.acknowledge(number);
                    *version += 1;
                }
                anyhow::Ok(())
            });
        }
        while let Some(written) = writing.join_next().await {
            written??;
        }
        let (time, cpu) = (begin.elapsed().as_secs_f64(), cpu_time()? - cpu_before);
        let puts = changes.begun();
        let expected = puts * self.watchers as u64;
        let late = Instant::now() + CATCH_UP_TIME;
        while changes.received() < expected && Instant::now() < late {
            sleep(Duration::from_millis(10)).await;
        }
        let memory = servers.iter().map(|pid| usage::resident_bytes(*pid)).collect::<Result<Vec<_>, _>>()?;
        let [p50_ms, p99_ms] = changes.latencies_ms([0.5, 0.99]);
        Ok(Figures {
            puts_per_second: puts as f64 / time,
            p50_ms,
            p99_ms,
            missing: expected.saturating_sub(changes.received()),
            server_mb: memory.into_iter().max().unwrap_or_default() as f64 / 1e6,
            servers_cpu: cpu.as_secs_f64() / time,
        })
    }
}

impl Figures {
    fn medians(runs: &[Self]) -> Self {
        let median = |figure: fn(&Self) -> f64| median(runs.iter().map(figure));
        Self {
            puts_per_second: median(|it| it.puts_per_second),
            p50_ms: median(|it| it.p50_ms),
            p99_ms: median(|it| it.p99_ms),
            missing: runs.iter().map(|it| it.missing).sum(),
            server_mb: median(|it| it.server_mb),
            servers_cpu: median(|it| it.servers_cpu),
        }
    }
}

fn show(rows: &[Row], output: &Output) -> Result<()> {
    if output.json {
        return print_json(rows);
    }
    let figures = ["watchers", "stopped", "puts/s", "p50 ms", "p99 ms", "missing", "server MB", "servers CPU"];
    let columns = [Column::Text("system")].into_iter().chain(figures.map(Column::Figure));
    let mut table = Table::new(columns);
    for Row { system, watchers, stopped, figures: it } in rows {
        let counts = [(*system).to_owned(), watchers.to_string(), stopped.to_string()];
        let times = [figure(it.puts_per_second, 0), figure(it.p50_ms, 1), figure(it.p99_ms, 1)];
        let costs = [it.missing.to_string(), figure(it.server_mb, 0), figure(it.servers_cpu, 2)];
        table.row(counts.into_iter().chain(times).chain(costs));
    }
    table.print();
    Ok(())
}
