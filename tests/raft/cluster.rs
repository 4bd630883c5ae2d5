//! Machines that run a bare Raft log, with a network between each two, and a witness of all that they commit.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::task::JoinSet;
use traitwire_raft_core::services::raft::{Index, NodeId, Term};

use crate::common::machines::{Machines, Program};
use crate::common::network::NetworkConfig;
use crate::common::proxy::Proxy;
use crate::raft::client::{AGREEMENT_TIMEOUT, Client};
use crate::raft::log_node::{LogNode, Place, State};
use crate::raft::witness::{Process, Side, View, Witness};

/// How long it may take until there is a leader, once a majority can talk.
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a leader may keep its role without a majority.
const STEP_DOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// Where nodes keep their log.
#[derive(Clone, Copy)]
pub(crate) enum Storage {
    Wal,
    Persister,
}

/// A cluster, of nodes 1 to n. A test ends with [`Cluster::finish`].
pub(crate) struct Cluster {
    machines: Machines,
    links: BTreeMap<(NodeId, NodeId), Proxy>,
    pub(crate) client: Client,
    _watching: JoinSet<()>,
    finished: bool,
}

impl Cluster {
    /// Starts nodes with a long election timeout.
    pub(crate) async fn start(nodes: usize, config: NetworkConfig) -> Self {
        Self::start_with(nodes, config, &[]).await
    }

    /// Starts nodes with more arguments.
    pub(crate) async fn start_with(nodes: usize, config: NetworkConfig, arguments: &[&str]) -> Self {
        Self::start_on(Machines::with_program(nodes as u64, Program::RaftLog).await, config, arguments).await
    }

    /// Starts nodes with the default election timeout, for a test with many elections.
    pub(crate) async fn for_elections(nodes: usize, config: NetworkConfig) -> Self {
        Self::for_elections_on(Storage::Wal, nodes, config).await
    }

    /// The same on either storage.
    pub(crate) async fn for_elections_on(storage: Storage, nodes: usize, config: NetworkConfig) -> Self {
        let arguments: &[&str] = match storage {
            Storage::Wal => &[],
            Storage::Persister => &["--persister"],
        };
        let machines = Machines::with_program(nodes as u64, Program::RaftLog).await;
        Self::start_on(machines.with_default_election_timeout(), config, arguments).await
    }

    async fn start_on(mut machines: Machines, config: NetworkConfig, arguments: &[&str]) -> Self {
        let links = machines.link(async |url| Proxy::start(url, config.clone()).await, Proxy::url).await;
        machines.start_all(arguments).await;
        let witness = Witness::new();
        for id in machines.ids() {
            witness.started(id, &machines.url(id));
        }
        let watching = witness.watch();
        Self { machines, links, client: Client(witness), _watching: watching, finished: false }
    }

    /// The ids of all nodes.
    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.machines.running.keys().copied().collect()
    }

    pub(crate) fn size(&self) -> usize {
        self.machines.running.len()
    }

    /// Others than these, from the one with the next id on.
    pub(crate) fn others(&self, than: &[NodeId]) -> Vec<NodeId> {
        let mut ids = self.ids();
        let after_first = than.first().map_or(0, |first| ids.iter().position(|id| id == first).unwrap());
        ids.rotate_left(after_first);
        ids.retain(|id| !than.contains(id));
        ids
    }

    /// A client of a node that must answer, without a network between them.
    pub(crate) fn node(&self, id: NodeId) -> LogNode {
        LogNode::new(&self.machines.url(id))
    }

    /// What has been seen.
    pub(crate) fn see<T>(&self, look: impl FnOnce(&View) -> T) -> T {
        self.client.0.see(look)
    }

    /// Waits until the main side has one leader, as of now, and returns it with its term.
    pub(crate) async fn leader(&self) -> (NodeId, Term) {
        let since = Instant::now();
        self.client.0.wait(ELECTION_TIMEOUT, "one leader", |view| view.leader(since)).await
    }

    /// Waits until nobody leads.
    pub(crate) async fn no_leader(&self) {
        let since = Instant::now();
        let nobody = |view: &View| view.nobody_leads(since).then_some(());
        self.client.0.wait(STEP_DOWN_TIMEOUT, "no leader", nobody).await;
    }

    /// Watches for `time` that nobody leads.
    pub(crate) async fn stays_without_leader(&self, time: Duration) {
        let anybody = |view: &View| view.nodes.values().find_map(|node| node.seen.filter(|(_, seen)| seen.leads));
        let leader = self.client.0.within(time, anybody).await;
        assert_eq!(leader, None, "a leader without a majority");
    }

    /// Submits a record until `nodes` nodes have applied it, and returns its index.
    pub(crate) async fn agree(&self, record: impl Into<Value>, nodes: usize) -> Index {
        self.client.agree(record, nodes).await
    }

    /// Submits a record to this node, once.
    pub(crate) async fn submit_to(&self, id: NodeId, record: impl Into<Value>) -> Option<Place> {
        self.node(id).append(&record.into()).await.expect("a client reaches every node that runs")
    }

    /// What a node says now.
    pub(crate) async fn state(&self, id: NodeId) -> State {
        self.node(id).state().await.expect("a client reaches every node that runs")
    }

    /// The record that was seen committed at an index, on any node.
    pub(crate) fn committed(&self, index: Index) -> Option<Value> {
        self.see(|view| view.committed(index).cloned())
    }

    /// Waits until these nodes have applied everything up to an index.
    pub(crate) async fn applied(&self, nodes: &[NodeId], index: Index) {
        let what = format!("{nodes:?} have applied {index}");
        let all = |view: &View| nodes.iter().all(|id| view.nodes[id].applied >= index).then_some(());
        self.client.0.wait(AGREEMENT_TIMEOUT, what, all).await;
    }

    /// Cuts all links of a node.
    pub(crate) fn cut(&self, id: NodeId) {
        self.move_to(&[id], Side::Alone(id));
    }

    /// Partitions these nodes from the others.
    pub(crate) fn partition(&self, ids: &[NodeId]) {
        self.move_to(ids, Side::Other);
    }

    /// Brings nodes back to the main side.
    pub(crate) fn heal(&self, ids: &[NodeId]) {
        self.move_to(ids, Side::Main);
    }

    fn move_to(&self, ids: &[NodeId], side: Side) {
        for id in ids {
            self.client.0.change(*id, |node| node.side = side);
        }
        let sides: BTreeMap<_, _> = self.see(|view| view.nodes.iter().map(|(id, node)| (*id, node.side)).collect());
        for ((from, to), link) in &self.links {
            if sides[from] == sides[to] { link.heal() } else { link.cut() }
        }
    }

    /// Cuts the links from a node, but not those to it, until nodes are moved: it can only answer.
    pub(crate) fn cut_from(&self, id: NodeId) {
        for (_, link) in self.links.iter().filter(|((from, _), _)| *from == id) {
            link.cut();
        }
    }

    /// Kills a node.
    pub(crate) async fn kill(&mut self, id: NodeId) {
        self.client.0.ends(id);
        self.machines.running.get_mut(&id).unwrap().kill().await;
    }

    /// Starts a node again, after a SIGKILL if it still runs.
    pub(crate) async fn restart(&mut self, id: NodeId) {
        self.kill(id).await;
        let process = self.machines.running.get_mut(&id).unwrap();
        process.restart().await;
        self.client.0.started(id, process.url());
    }

    /// Ends all nodes, and starts them again.
    pub(crate) async fn restart_all(&mut self) {
        for id in self.ids() {
            self.kill(id).await;
        }
        for id in self.ids() {
            self.restart(id).await;
        }
    }

    /// Stops the process of a node. Its connections stay open, but it does not answer.
    pub(crate) async fn pause(&self, id: NodeId) {
        self.client.0.change(id, |node| node.process = Process::Paused);
        self.machines.running[&id].signal("STOP").await;
    }

    /// Lets a stopped node continue.
    pub(crate) async fn resume(&self, id: NodeId) {
        self.machines.running[&id].signal("CONT").await;
        self.client.0.change(id, |node| node.process = Process::Running);
    }

    /// What the test has last done to the process of a node.
    pub(crate) fn process(&self, id: NodeId) -> Process {
        self.see(|view| view.nodes[&id].process)
    }

    /// Lets a node run that is down or stopped.
    pub(crate) async fn bring_back(&mut self, id: NodeId) {
        match self.process(id) {
            Process::Down => self.restart(id).await,
            Process::Paused => self.resume(id).await,
            Process::Running => {}
        }
    }

    /// The bytes that the nodes have exchanged so far.
    pub(crate) fn traffic_bytes(&self) -> u64 {
        self.links.values().map(Proxy::counts).map(|link| link.request_bytes + link.reply_bytes).sum()
    }

    /// Brings all nodes back and commits one more record. Asserts that all nodes then have the same records, and that
    /// none has ended by itself.
    pub(crate) async fn finish(mut self) {
        self.heal(&self.ids());
        for id in self.ids() {
            self.bring_back(id).await;
        }
        let last = self.agree("the last record", self.size()).await;
        self.applied(&self.ids(), self.see(View::last_committed).max(last)).await;
        for (id, process) in &mut self.machines.running {
            assert!(process.is_running(), "node {id} has ended by itself");
        }
        self.finished = true;
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        assert!(self.finished || std::thread::panicking(), "a test must end with `finish`");
    }
}

/// The arguments of a node that knows the others by these URLs.
pub(crate) fn node_arguments(id: NodeId, peers: &BTreeMap<NodeId, String>, data: &Path) -> Vec<OsString> {
    let mut arguments = ["--listen", "127.0.0.1:0", "--id"].map(OsString::from).to_vec();
    arguments.extend([id.to_string().into(), "--data".into(), data.into()]);
    for (id, url) in peers {
        arguments.extend(["--peers".into(), format!("{id}={url}").into()]);
    }
    arguments
}
