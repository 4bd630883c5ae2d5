//! Replies that are streams, compared with those of others: how many items a client receives, and what a stream costs
//! whose items are rare.

mod jsonrpsee;
mod stopped;
mod tonic;
mod traitwire;

use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::ValueEnum;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt};
use serde::Serialize;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use traitwire_testkit::process::Process;
use traitwire_testkit::usage;

use crate::harness::load::Timing;
use crate::harness::sample::median;
use crate::harness::table::{Column, Table, figure, print_json};
use crate::harness::{Output, Repeat, block_on, positive, server, turns};
use crate::rpc::message::Message;

/// How many streams are opened at the same time.
const OPENING: usize = 64;

/// The items of a stream. An error is the last one.
type Items = BoxStream<'static, Result<Message>>;

/// Opens a stream: of items without a pause, or of a single one.
type Open = Arc<dyn Fn(bool) -> BoxFuture<'static, Result<Items>> + Send + Sync>;

/// A way to serve and to receive streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Peer {
    /// This project: generated code over HTTP.
    Traitwire,
    /// gRPC.
    Tonic,
    /// tonic's client with our server.
    TraitwireGrpc,
    /// JSON-RPC over a WebSocket.
    Jsonrpsee,
}

impl Peer {
    fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Starts a process that serves, and returns it with its address.
    async fn start(self) -> Result<(Process, SocketAddr)> {
        let mut command = Command::new(std::env::current_exe()?);
        let mut process = server::start(command.args(["serve-streams", &self.name()]))?;
        let address = server::first_line(&mut process).await?.trim().parse::<SocketAddr>();
        Ok((process, address.context("the server has not reported its address")?))
    }

    async fn serve(self) -> Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        writeln!(std::io::stdout(), "{}", listener.local_addr()?)?;
        match self {
            Self::Traitwire | Self::TraitwireGrpc => traitwire::serve(listener).await,
            Self::Tonic => tonic::serve(listener).await,
            Self::Jsonrpsee => jsonrpsee::serve(listener).await,
        }
    }

    /// A client of the server at this address. All its streams share a connection if the protocol allows that.
    async fn connect(self, address: SocketAddr) -> Result<Open> {
        match self {
            Self::Traitwire => Ok(traitwire::connect(address)),
            Self::Tonic | Self::TraitwireGrpc => tonic::connect(address).await,
            Self::Jsonrpsee => jsonrpsee::connect(address).await,
        }
    }
}

/// What to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// How many streams are read at once.
    #[arg(long, value_delimiter = ',', default_value = "1,16", value_parser = positive)]
    streams: Vec<usize>,
    /// Instead of the rate, measure the memory of this many streams that are open and have no items.
    #[arg(long, value_parser = positive)]
    idle: Option<usize>,
    /// Instead of the rate, measure calls to our server with and without this many readers that have stopped.
    #[arg(long, value_name = "N", value_parser = positive, conflicts_with_all = ["idle", "only", "streams"])]
    stopped: Option<usize>,
    /// How many calls are under way at once, with --stopped.
    #[arg(long, default_value_t = 16, value_parser = positive)]
    concurrency: usize,
    /// Only these.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Peer>,
    #[command(flatten)]
    repeat: Repeat,
    #[command(flatten)]
    output: Output,
}

/// The arguments of the server process.
#[derive(clap::Args)]
pub struct Serve {
    /// The way to serve.
    #[arg(value_enum)]
    peer: Peer,
}

/// Serves until the process is killed.
pub fn serve(serve: &Serve) -> Result<()> {
    block_on(0, serve.peer.serve())
}

/// The figures of one run, or the medians of several.
#[derive(Clone, Copy, Serialize)]
struct Figures {
    #[serde(skip_serializing_if = "is_missing")]
    items_per_second: f64,
    /// Processor time per item.
    #[serde(skip_serializing_if = "is_missing")]
    client_us: f64,
    #[serde(skip_serializing_if = "is_missing")]
    server_us: f64,
    /// Memory of the server per stream.
    #[serde(skip_serializing_if = "is_missing")]
    stream_kb: f64,
}

/// Whether a figure was not measured.
#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_missing(figure: &f64) -> bool {
    figure.is_nan()
}

#[derive(Serialize)]
struct Row {
    peer: String,
    streams: usize,
    #[serde(flatten)]
    figures: Figures,
}

/// Measures and shows the table.
pub fn run(arguments: &Arguments) -> Result<()> {
    match arguments.stopped {
        Some(readers) => block_on(0, stopped::measure(arguments, readers)),
        None => block_on(0, measure(arguments)),
    }
}

async fn measure(arguments: &Arguments) -> Result<()> {
    let is_wanted = |peer: &Peer| arguments.only.is_empty() || arguments.only.contains(peer);
    let peers: Vec<_> = Peer::value_variants().iter().copied().filter(is_wanted).collect();
    let counts = arguments.idle.map_or_else(|| arguments.streams.clone(), |idle| vec![idle]);
    let cases: Vec<_> = counts.iter().flat_map(|count| peers.iter().map(|peer| (*peer, *count))).collect();
    let name = |(peer, count): &(Peer, usize)| format!("{} with {count} streams", peer.name());
    let runs = turns::take(&cases, arguments.repeat.rounds, name, async |(peer, count)| {
        let (process, address) = peer.start().await?;
        let open = peer.connect(address).await?;
        match arguments.idle {
            None => rate(&open, &process, *count, arguments.repeat.timing()).await,
            Some(_) => memory(&open, &process, *count).await,
        }
    });
    let rows = cases.iter().zip(runs.await?).map(|((peer, streams), runs)| {
        let median = |figure: fn(&Figures) -> f64| median(runs.iter().map(figure));
        let figures = Figures {
            items_per_second: median(|it| it.items_per_second),
            client_us: median(|it| it.client_us),
            server_us: median(|it| it.server_us),
            stream_kb: median(|it| it.stream_kb),
        };
        Row { peer: peer.name(), streams: *streams, figures }
    });
    show(&rows.collect::<Vec<_>>(), &arguments.output)
}

/// Reads streams that never pause.
async fn rate(open: &Open, server: &Process, count: usize, time: Timing) -> Result<Figures> {
    let received = Arc::new(AtomicU64::new(0));
    let mut reading = JoinSet::new();
    for _ in 0..count {
        let mut items = open(true).await?;
        let received = received.clone();
        reading.spawn(async move {
            while let Some(item) = items.next().await {
                item?;
                received.fetch_add(1, Ordering::Relaxed);
            }
            anyhow::bail!("a stream has ended")
        });
    }
    let cpu_time = || usage::cpu_time(&[server.pid()]).context("the server has ended");
    let begin = Instant::now() + time.warm_up;
    sleep_until(begin).await;
    let before = (received.load(Ordering::Relaxed), usage::own_cpu_time(), cpu_time()?);
    tokio::select! {
        () = sleep(time.measured) => {}
        Some(ended) = reading.join_next() => ended??,
    }
    let seconds = begin.elapsed().as_secs_f64();
    let items = (received.load(Ordering::Relaxed) - before.0) as f64;
    let us = |cpu: Duration| cpu.as_secs_f64() * 1e6 / items;
    Ok(Figures {
        items_per_second: items / seconds,
        client_us: us(usage::own_cpu_time() - before.1),
        server_us: us(cpu_time()? - before.2),
        stream_kb: f64::NAN,
    })
}

/// Opens streams that have a single item.
async fn memory(open: &Open, server: &Process, count: usize) -> Result<Figures> {
    // Whatever the first stream needs is there before the measurement.
    let _first = open(false).await?;
    let before = usage::resident_bytes(server.pid())?;
    let opening = futures_util::stream::iter(0..count).map(|_| {
        open(false).then(async |items| {
            let mut items = items?;
            items.next().await.context("a stream has ended")??;
            anyhow::Ok(items)
        })
    });
    let streams: Vec<_> = opening.buffer_unordered(OPENING).collect().await;
    let streams = streams.into_iter().collect::<Result<Vec<_>>>()?;
    let after = usage::resident_bytes(server.pid())?;
    drop(streams);
    let stream_kb = after.saturating_sub(before) as f64 / 1e3 / count as f64;
    Ok(Figures { items_per_second: f64::NAN, client_us: f64::NAN, server_us: f64::NAN, stream_kb })
}

fn show(rows: &[Row], output: &Output) -> Result<()> {
    if output.json {
        return print_json(rows);
    }
    let figures = ["streams", "items/s", "client us", "server us", "kB a stream"].map(Column::Figure);
    let mut table = Table::new([Column::Text("")].into_iter().chain(figures));
    for Row { peer, streams, figures: it } in rows {
        let cells = [figure(it.items_per_second, 0), figure(it.client_us, 2), figure(it.server_us, 2)];
        let names = [peer.clone(), streams.to_string()];
        table.row(names.into_iter().chain(cells).chain([figure(it.stream_kb, 1)]));
    }
    table.print();
    Ok(())
}
