//! `traitwire bench kv`: measures reads and writes of the key-value store.

use std::time::Duration;

use clap::builder::StringValueParser;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_raft::client::ClusterTransport;

use super::load::{self, Figures, Load};
use super::process::Server;
use crate::cli::arguments::{List, ListOf, items};
use crate::cli::failure::Failure;
use crate::cli::http::HttpClient;

/// A call that takes longer counts as an error.
const CALL_TIME: Duration = Duration::from_secs(5);

/// Measure gets and puts of the key-value store.
///
/// Starts a cluster for the measurement, or uses the one at --endpoints. Each worker has its own keys and knows their
/// versions, so that every put names the right version and succeeds.
///
/// Exit codes: 0 done; 1 the cluster cannot be started or does not answer; 2 wrong usage.
#[derive(clap::Args)]
pub(crate) struct Kv {
    /// The URLs of the nodes to measure. Without them, the command starts a cluster in a temporary directory below the
    /// current one.
    #[arg(long, value_name = "URL,…", value_parser = ListOf(StringValueParser::new()))]
    endpoints: Vec<List<String>>,
    /// The number of nodes to start.
    #[arg(long, default_value_t = 3, conflicts_with = "endpoints")]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=15))]
    nodes: u8,
    /// The calls to measure.
    #[arg(long, value_enum, default_value_t = Op::Put)]
    op: Op,
    /// The size of each value, in bytes.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(0..=1_048_576))]
    value_bytes: u32,
    /// The number of keys of each worker.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    keys_per_worker: u32,
    #[command(flatten)]
    http: HttpClient,
    #[command(flatten)]
    load: Load,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Op {
    /// Only puts.
    Put,
    /// Only gets.
    Get,
    /// As many puts as gets.
    Mixed,
}

impl Kv {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        let name = match self.op {
            Op::Put => "put",
            Op::Get => "get",
            Op::Mixed => "mixed",
        };
        self.load.measure(&[(name, self.op)], async |op, concurrency| self.round(op, concurrency).await).await
    }

    /// Measures once, with `concurrency` workers. Without `--endpoints`, it starts a cluster for this round alone. The
    /// keys that it writes stay in the store.
    async fn round(&self, op: Op, concurrency: usize) -> Result<Figures, Failure> {
        let server =
            if self.endpoints.is_empty() { Some(Server::start_cluster(usize::from(self.nodes)).await?) } else { None };
        let urls = match &server {
            Some(server) => server.urls(),
            None => items(&self.endpoints).cloned().collect(),
        };
        // The certificates and the token are for the nodes at --endpoints, not for those that are started here.
        let http = if server.is_none() { self.http.clone() } else { HttpClient::default() };
        let connect = move |url: &str| http.apply(ClusterTransport::node_client(url)).client_id(1).build();
        let client = ClusterKvClient::connecting(urls, connect);
        // Each round uses new keys, whose versions are known.
        let round_id = fastrand::u64(..);
        // The first put finds the leader and opens a session, which is not measured.
        client.try_put(&format!("bench-{round_id:x}"), "", 0, CALL_TIME).await.map_err(Failure::new)?;
        let mut workers = Vec::new();
        for worker in 0..concurrency {
            let keys = (0..self.keys_per_worker).map(|key| (format!("bench-{round_id:x}-{worker}-{key}"), 0));
            let value = "v".repeat(self.value_bytes as usize);
            let mut worker = Worker { client: client.clone(), keys: keys.collect(), value, op, calls: 0 };
            // A load with gets needs keys that exist.
            if op != Op::Put {
                worker.put_all().await?;
            }
            workers.push(worker);
        }
        load::run(workers, server.as_ref(), self.load.time()).await
    }
}

struct Worker {
    client: ClusterKvClient,
    /// Each key with its version.
    keys: Vec<(String, u64)>,
    value: String,
    op: Op,
    calls: usize,
}

impl Worker {
    /// Writes every key once, so that gets find it.
    async fn put_all(&mut self) -> Result<(), Failure> {
        for (key, version) in &mut self.keys {
            self.client.try_put(key, &self.value, *version, CALL_TIME).await.map_err(Failure::new)?;
            *version += 1;
        }
        Ok(())
    }
}

impl load::Worker for Worker {
    async fn call(&mut self) -> bool {
        // Each call takes the next key. A get succeeds only if it finds what this worker has written.
        let index = self.calls % self.keys.len();
        // Alternates after each pass over the keys, so that a mixed load reads and writes every key.
        let is_put = match self.op {
            Op::Put => true,
            Op::Get => false,
            Op::Mixed => (self.calls / self.keys.len()).is_multiple_of(2),
        };
        self.calls += 1;
        let (key, version) = &mut self.keys[index];
        if !is_put {
            let got = self.client.try_get(key, CALL_TIME).await;
            return got.is_ok_and(|(value, found)| value == self.value && found == *version);
        }
        let put = self.client.try_put(key, &self.value, *version, CALL_TIME).await;
        if put.is_ok() {
            *version += 1;
        }
        put.is_ok()
    }
}
