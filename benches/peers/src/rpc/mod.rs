//! Calls between two processes that return their message, compared with other ways to make them. All workers share one
//! client, unless a case gives each its own connection.

mod frames;
mod handwritten;
mod jsonrpsee;
pub mod message;
mod peer;
mod tarpc;
mod tonic;
mod traitwire;

use std::net::SocketAddr;

use anyhow::{Context, Result};
use clap::ValueEnum;
use tokio::process::Command;
use traitwire_testkit::load::Worker;
use traitwire_testkit::process::Process;

use self::message::{Echo, Message};
pub use self::peer::Peer;
use crate::harness::comparison::{self, Row};
use crate::harness::load::{self, Timing};
use crate::harness::sample::Sample;
use crate::harness::{Output, Repeat, block_on, positive, server, turns};

/// What to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// How many calls are under way at once.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256,1024", value_parser = positive)]
    concurrency: Vec<usize>,
    /// Only these.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Peer>,
    /// The threads of the tokio runtime of each process; 0 is the runtime of the current thread.
    #[arg(long, default_value_t = 0)]
    workers: usize,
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
    /// The threads of the tokio runtime; 0 is the runtime of the current thread.
    #[arg(long, default_value_t = 0)]
    workers: usize,
}

/// Serves until the process is killed.
pub fn serve(serve: &Serve) -> Result<()> {
    block_on(serve.workers, serve.peer.serve())
}

#[derive(Clone, Copy)]
struct Case {
    concurrency: usize,
    peer: Peer,
}

/// Measures and shows the table.
pub fn run(arguments: &Arguments) -> Result<()> {
    block_on(arguments.workers, measure(arguments))
}

async fn measure(arguments: &Arguments) -> Result<()> {
    let is_wanted = |peer: &Peer| arguments.only.is_empty() || arguments.only.contains(peer);
    let peers: Vec<_> = Peer::value_variants().iter().copied().filter(is_wanted).collect();
    let mut cases = Vec::new();
    for concurrency in &arguments.concurrency {
        cases.extend(peers.iter().map(|peer| Case { concurrency: *concurrency, peer: *peer }));
    }
    let time = arguments.repeat.timing();
    let name = |case: &Case| format!("{} at {}", case.peer.name(), case.concurrency);
    let samples = turns::take(&cases, arguments.repeat.rounds, name, async |case: &Case| {
        let server = Server::start(case.peer, arguments.workers).await?;
        server.measure(case.concurrency, time).await
    });
    let medians: Vec<_> = samples.await?.iter().map(|samples| Sample::medians(samples)).collect();
    comparison::show(&rows(&cases, &medians), "calls/s", &arguments.output)
}

/// A process that serves until this is dropped.
pub struct Server {
    peer: Peer,
    address: SocketAddr,
    process: Process,
}

impl Server {
    /// Starts it with this number of threads of its tokio runtime; 0 is the runtime of the current thread.
    pub async fn start(peer: Peer, workers: usize) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["serve-rpc", &peer.name(), "--workers", &workers.to_string()]);
        let mut process = server::start(&mut command)?;
        let address = server::first_line(&mut process).await?;
        let address = address.trim().parse().context("the server has not reported its address")?;
        Ok(Self { peer, address, process })
    }

    /// Calls it for `time`, with `concurrency` calls under way at once.
    pub async fn measure(&self, concurrency: usize, time: Timing) -> Result<Sample> {
        self.peer.measure(self.address, self.process.pid(), concurrency, time).await
    }
}

fn rows(cases: &[Case], medians: &[Sample]) -> Vec<Row> {
    let measured = || cases.iter().zip(medians);
    let ours = |other: &Case| {
        let of_ours = (other.peer.ours(), other.concurrency);
        measured().find(|(case, _)| (case.peer, case.concurrency) == of_ours)
    };
    let row = |(case, median): (&Case, &Sample)| {
        let ours = ours(case).map(|(_, median)| median);
        Row::new(case.concurrency, case.peer.name(), median, ours)
    };
    measured().map(row).collect()
}

/// One worker.
struct Caller<E> {
    client: E,
    message: Message,
}

impl<E: Echo> Worker for Caller<E> {
    async fn call(&mut self) -> bool {
        self.message.version += 1;
        let reply = self.client.echo(self.message.clone()).await;
        reply.is_ok_and(|reply| reply == self.message)
    }
}

/// Calls the server whose process has this id, with `concurrency` calls under way at once.
pub async fn call(client: impl Echo, server: u32, concurrency: usize, time: Timing) -> Result<Sample> {
    call_with_each(vec![client; concurrency], server, time).await
}

/// The same with one call under way through each client.
pub async fn call_with_each(clients: Vec<impl Echo>, server: u32, time: Timing) -> Result<Sample> {
    let caller = |(number, client)| Caller { client, message: Message::numbered(u64::from(u32::MAX) * number) };
    load::run((0..).zip(clients).map(caller).collect(), &[server], time).await
}
