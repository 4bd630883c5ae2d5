//! A cluster of our own nodes, as processes on this machine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::process::Command;
use tokio::time::Instant;
use traitwire::{Retry, RpcClient};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_raft::services::raft::{Index, NodeId};
use traitwire_raft::services::rsm::{NodeRole, Rsm as _, RsmStub, StatusReply};
use traitwire_testkit::process::{Process, free_ports};

use super::link::Links;
use super::server::{self, temporary_folder};
use super::tls::Certificates;

/// How often to ask for a status while waiting for a node.
const ASK_EVERY: Duration = Duration::from_millis(5);

/// How long a cluster may take to have a leader.
const ELECTION_TIME: Duration = Duration::from_secs(20);

/// Which program the nodes run.
#[derive(clap::Args, Clone, Debug)]
pub struct Program {
    /// The `traitwire` program.
    #[arg(
        long,
        value_name = "PATH",
        env = "TRAITWIRE_BIN",
        default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/dist/traitwire")
    )]
    traitwire: PathBuf,
}

impl Program {
    /// The program at this path.
    pub fn at(path: &Path) -> Self {
        Self { traitwire: path.to_owned() }
    }

    /// Returns an error if the program is missing.
    pub fn check(&self) -> Result<()> {
        if self.traitwire.is_file() {
            return Ok(());
        }
        bail!(
            "there is no program at {}: build it with `cargo build --profile dist -p traitwire-kv` in the project, or \
             name it with --traitwire or TRAITWIRE_BIN",
            self.traitwire.display()
        )
    }
}

/// The settings of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// How many nodes it has.
    pub nodes: usize,
    /// After how many bytes of log a node takes a snapshot; `None` for the default.
    pub snapshot_log_bytes: Option<usize>,
    /// What the links between nodes add to a round trip. Clients connect directly.
    pub round_trip: Duration,
    /// The option `--threads`; `None` for the default.
    pub threads: Option<usize>,
    /// Whether nodes and clients have certificates.
    pub has_tls: bool,
    /// The option `--mcp`.
    pub has_mcp: bool,
}

impl Shape {
    /// This number of nodes, with default settings and direct connections.
    pub fn with_nodes(nodes: usize) -> Self {
        Self {
            nodes,
            snapshot_log_bytes: None,
            round_trip: Duration::ZERO,
            threads: None,
            has_tls: false,
            has_mcp: false,
        }
    }

    /// Three nodes with round trips of this number of milliseconds between them.
    pub fn with_round_trip_ms(ms: usize) -> Self {
        Self { round_trip: Duration::from_millis(ms as u64), ..Self::with_nodes(3) }
    }
}

/// A cluster whose processes and data are removed when this is dropped.
pub struct Cluster {
    nodes: BTreeMap<NodeId, Node>,
    program: PathBuf,
    peers: String,
    shape: Shape,
    _links: Links,
    /// Set if its shape has TLS.
    pub tls: Option<Certificates>,
    // After the nodes: the folder is removed when no process writes to it any more.
    folder: tempfile::TempDir,
}

struct Node {
    url: String,
    /// Where the other nodes reach it.
    peer_url: String,
    stub: RsmStub,
    /// `None` while it does not run.
    process: Option<Process>,
}

impl Cluster {
    /// Starts nodes with nothing in them and waits until one leads and all know it.
    pub async fn start(program: &Program, folder: &Path, shape: Shape) -> Result<Self> {
        let first_port = free_ports(u16::try_from(shape.nodes)?);
        let folder = temporary_folder(folder)?;
        let tls = if shape.has_tls {
            Some(Certificates::create(&program.traitwire, folder.path(), shape.nodes)?)
        } else {
            None
        };
        let mut links = Links::new(shape.round_trip);
        let mut nodes: BTreeMap<NodeId, Node> = BTreeMap::new();
        for (id, port) in (1..).zip((first_port..).take(shape.nodes)) {
            let url = format!("{}://127.0.0.1:{port}", if shape.has_tls { "https" } else { "http" });
            let peer_url = links.open(&url).await?;
            let mut client = RpcClient::builder(url.clone()).retry(Retry::only_declared());
            if let Some(tls) = &tls {
                client = client.http_client(tls.http_client()?);
            }
            nodes.insert(id, Node { url, peer_url, stub: RsmStub::new(client.build()), process: None });
        }
        let peers: Vec<_> = nodes.iter().map(|(id, node)| format!("{id}={}", node.peer_url)).collect();
        let mut cluster = Self {
            program: program.traitwire.clone(),
            peers: peers.join(","),
            shape,
            _links: links,
            tls,
            folder,
            nodes,
        };
        for id in cluster.ids() {
            cluster.start_node(id).await?;
        }
        cluster.leader_known_to_all().await?;
        Ok(cluster)
    }

    /// The ids of all nodes.
    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// The URLs of all nodes.
    pub fn urls(&self) -> Vec<String> {
        self.nodes.values().map(|node| node.url.clone()).collect()
    }

    /// The same, once all follow one leader. That of the leader comes first.
    pub async fn leader_first(&self) -> Result<Vec<String>> {
        let leader = self.leader_known_to_all().await?;
        let mut urls = self.urls();
        urls.sort_by_key(|url| *url != self.nodes[&leader].url);
        Ok(urls)
    }

    /// A client that reaches all nodes directly. It also learns the URLs of the links, but uses one only when the URL
    /// that it was given for that node no longer answers. So it must be given those of all nodes.
    pub fn client(&self) -> ClusterKvClient {
        ClusterKvClient::new(self.urls(), 1)
    }

    /// The processes of the nodes that run.
    pub fn pids(&self) -> Vec<u32> {
        self.nodes.values().filter_map(|node| node.process.as_ref()).map(Process::pid).collect()
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).expect("ids come from this cluster")
    }

    fn data(&self, id: NodeId) -> PathBuf {
        self.folder.path().join(format!("node-{id}"))
    }

    /// Starts a node that does not run, and waits until it listens.
    pub async fn start_node(&mut self, id: NodeId) -> Result<()> {
        let mut command = Command::new(&self.program);
        let address = self.nodes[&id].url.rsplit('/').next().unwrap_or_default();
        command.args(["serve", "--listen", address, "--peers", &self.peers, "--id", &id.to_string()]);
        command.arg("--data").arg(self.data(id));
        if let Some(bytes) = self.shape.snapshot_log_bytes {
            command.args(["--snapshot-log-bytes", &bytes.to_string()]);
        }
        if self.shape.has_mcp {
            command.arg("--mcp");
        }
        command.args(self.shape.threads.map(|threads| format!("--threads={threads}")));
        command.args(self.tls.iter().flat_map(|tls| tls.options(id)));
        let mut process = server::start(&mut command)?;
        server::first_line(&mut process).await.with_context(|| format!("node {id}"))?;
        self.node(id).process = Some(process);
        Ok(())
    }

    /// Kills a node, as a crash would.
    pub fn kill(&mut self, id: NodeId) {
        self.node(id).process = None;
    }

    /// Removes all that a node has on disk. It must not run.
    pub fn remove_data(&self, id: NodeId) -> Result<()> {
        let data = self.data(id);
        std::fs::remove_dir_all(&data).with_context(|| format!("cannot remove {}", data.display()))
    }

    /// The status of a node.
    pub async fn status(&self, id: NodeId) -> Result<StatusReply> {
        Ok(self.nodes[&id].stub.status().await?)
    }

    /// A client of a node for its status.
    pub fn stub(&self, id: NodeId) -> RsmStub {
        self.nodes[&id].stub.clone()
    }

    /// The node that leads, once every node that runs follows it.
    pub async fn leader_known_to_all(&self) -> Result<NodeId> {
        let end = Instant::now() + ELECTION_TIME;
        while Instant::now() < end {
            if let Some(leader) = self.leader_of_all().await {
                return Ok(leader);
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
        bail!("after {ELECTION_TIME:?} there is no leader that all nodes follow")
    }

    /// Waits until every node has applied all there is, each within `time`; returns the node that leads.
    pub async fn all_applied(&mut self, time: Duration) -> Result<NodeId> {
        let leader = self.leader_known_to_all().await?;
        let applied = self.status(leader).await?.applied_index;
        for id in self.ids() {
            self.applied(id, applied, time).await?;
        }
        Ok(leader)
    }

    async fn leader_of_all(&self) -> Option<NodeId> {
        let mut leaders = Vec::new();
        for (id, _) in self.nodes.iter().filter(|(_, node)| node.process.is_some()) {
            let status = self.status(*id).await.ok()?;
            leaders.push((status.leader?, status.term));
        }
        let first = *leaders.first()?;
        let leads = self.status(first.0).await.ok()?.role == NodeRole::Leader;
        (leads && leaders.iter().all(|leader| *leader == first)).then_some(first.0)
    }

    /// Waits until a node has applied the log up to `index`; ends with an error if that takes longer than `time`.
    pub async fn applied(&mut self, id: NodeId, index: Index, time: Duration) -> Result<StatusReply> {
        let end = Instant::now() + time;
        loop {
            let status = self.status(id).await;
            if let Ok(status) = &status
                && status.applied_index >= index
            {
                return Ok(status.clone());
            }
            if Instant::now() >= end {
                bail!("node {id} has not come to index {index} within {time:?}: {status:?}");
            }
            if let Some(process) = &mut self.node(id).process
                && !process.is_running()
            {
                return Err(server::failure(process, "has ended"));
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }
}
