//! Machines that run the store, with a network between each two and one in front of each, and the history of their
//! clients.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::task::{JoinHandle, JoinSet};
use traitwire::{KVError, KvClient, RpcClient, Version};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::kv_single::client::SingleKvClient;
use traitwire_raft::services::rsm::{Rsm, RsmStub, StatusReply};

use super::credentials::{Connect, Credentials};
use super::history::{RecordedClient, Recorder};
use super::machines::{Machines, Program, required_status};
use super::network::NetworkConfig;
use super::proxy::Proxy;
use super::wait::{promised, until, within};

/// How long it may take until there is a leader, once a quorum (a majority) is connected.
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a node may take to catch up with the others.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a node may take to report its status. A node that is stopped never does.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long clients may take to finish their last calls once the faults are over.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a test polls a status while it waits for a change.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A cluster of nodes 1 to n, and the record of its clients.
pub(crate) struct Cluster {
    pub(crate) machines: Machines,
    /// The arguments of each node besides its id and its peers.
    arguments: BTreeMap<u64, Vec<OsString>>,
    /// The networks between the nodes, by the ids of the sender and the receiver of requests.
    links: BTreeMap<(u64, u64), Proxy>,
    /// The network between the clients and each node.
    fronts: BTreeMap<u64, Proxy>,
    pub(crate) recorder: Arc<Recorder>,
    last_client_id: AtomicU64,
    /// How clients reach nodes that require bearer tokens.
    connect: Option<Connect>,
}

impl Cluster {
    /// A cluster with this network between the nodes and in front of them, and with a long election timeout.
    pub(crate) async fn start(nodes: u64, config: NetworkConfig) -> Self {
        Self::start_with(nodes, config.clone(), config, &[]).await
    }

    /// Like [`Self::start`], with different networks, and more arguments for the nodes.
    pub(crate) async fn start_with(
        nodes: u64,
        between: NetworkConfig,
        in_front: NetworkConfig,
        arguments: &[&str],
    ) -> Self {
        Self::start_on(Machines::new(nodes).await, between, in_front, arguments).await
    }

    /// A cluster with the default election timeout, for a test that has many elections or little time for one.
    pub(crate) async fn for_elections(nodes: u64, config: NetworkConfig, arguments: &[&str]) -> Self {
        let machines = Machines::new(nodes).await.with_default_election_timeout();
        Self::start_on(machines, config.clone(), config, arguments).await
    }

    /// A cluster on these machines.
    pub(crate) async fn start_on(
        mut machines: Machines,
        between: NetworkConfig,
        in_front: NetworkConfig,
        arguments: &[&str],
    ) -> Self {
        let links = machines.link(async |url| Proxy::start(url, between.clone()).await, Proxy::url).await;
        let mut fronts = BTreeMap::new();
        for id in machines.ids() {
            fronts.insert(id, Proxy::start(&machines.url(id), in_front.clone()).await);
        }
        machines.start_all(arguments).await;
        machines.wait_for_bootstrap().await;
        let of_each: Vec<OsString> = arguments.iter().map(Into::into).collect();
        let arguments = machines.ids().into_iter().map(|id| (id, of_each.clone())).collect();
        Self { links, fronts, arguments, ..Self::without_networks(machines) }
    }

    /// A cluster without simulated networks: nodes and clients reach each other directly. Each node may have this
    /// number of descriptors open. With credentials, clients have this bearer token.
    pub(crate) async fn start_exposed(
        nodes: u64,
        descriptors_max: usize,
        credentials: Option<(&Credentials, &str)>,
    ) -> Self {
        let machines = Machines::with_program(nodes, Program::LimitedStore(descriptors_max)).await;
        let mut machines = machines.with_default_election_timeout();
        let Some((credentials, token)) = credentials else {
            machines.start_all(&[]).await;
            return Self::without_networks(machines);
        };
        let mut machines = machines.with_certificates();
        let arguments: BTreeMap<_, _> = machines.ids().into_iter().map(|id| (id, credentials.arguments(id))).collect();
        machines.start_together(&machines.ids(), |id| arguments[&id].clone()).await;
        let connect = credentials.connect_with_token(token);
        Self { connect: Some(connect), arguments, ..Self::without_networks(machines) }
    }

    fn without_networks(machines: Machines) -> Self {
        Self {
            machines,
            arguments: BTreeMap::new(),
            links: BTreeMap::new(),
            fronts: BTreeMap::new(),
            recorder: Recorder::new(),
            last_client_id: AtomicU64::new(0),
            connect: None,
        }
    }

    fn next_client_id(&self) -> u64 {
        self.last_client_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// A new client of all nodes, recorded, behind the networks in front.
    pub(crate) fn client(&self) -> Arc<RecordedClient> {
        let id = self.next_client_id();
        let kv = match self.connect.clone() {
            None => ClusterKvClient::new(self.urls(), usize::try_from(id).unwrap()),
            Some(connect) => ClusterKvClient::connecting(self.urls(), move |url| connect(url)),
        };
        self.recorder.client(id, kv)
    }

    /// Where clients reach the nodes, in the order of their ids: the networks in front of them, or the nodes
    /// themselves if there are no networks.
    pub(crate) fn urls(&self) -> Vec<String> {
        let mut urls = Vec::new();
        for (id, node) in &self.machines.running {
            let url = match self.fronts.get(id) {
                Some(front) => front.url(),
                None => node.url(),
            };
            urls.push(url.to_owned());
        }
        urls
    }

    /// A new client of one node alone, recorded, which knows nothing of clusters. No network is in front of it.
    pub(crate) fn client_of(&self, node: u64) -> Arc<RecordedClient> {
        let id = self.next_client_id();
        self.recorder.client(id, SingleKvClient::new(self.line(node)))
    }

    /// A client of one node, without a network between them.
    pub(crate) fn line(&self, id: u64) -> RpcClient {
        let url = self.machines.running[&id].url();
        match &self.connect {
            Some(connect) => connect(url),
            None => RpcClient::new(url.to_owned(), 0),
        }
    }

    /// The data directory of a node.
    pub(crate) fn data(&self, id: u64) -> PathBuf {
        self.machines.data(id)
    }

    /// Asks a node for its status once. `None` if it is stopped, or too busy to answer in time.
    pub(crate) async fn status(&self, id: u64) -> Option<StatusReply> {
        let answer = tokio::time::timeout(STATUS_TIMEOUT, RsmStub::new(self.line(id)).status()).await;
        answer.ok()?.ok()
    }

    /// The status of a node that must be running, however busy it is.
    pub(crate) async fn status_of(&self, id: u64) -> StatusReply {
        required_status(id, self.line(id)).await
    }

    /// Waits until one of these nodes leads, and returns it.
    pub(crate) async fn leader_among(&self, ids: &[u64]) -> u64 {
        until(ELECTION_TIMEOUT, format!("a leader among {ids:?}"), || async {
            let mut leaders = Vec::new();
            for id in ids {
                if let Some(status) = self.status(*id).await
                    && status.leader == Some(*id)
                {
                    leaders.push((status.term, *id));
                }
            }
            // A deposed leader may not know it yet, so the highest term decides.
            let (_term, leader) = leaders.into_iter().max()?;
            Some(leader)
        })
        .await
    }

    pub(crate) fn ids(&self) -> Vec<u64> {
        self.machines.running.keys().copied().collect()
    }

    pub(crate) async fn leader(&self) -> u64 {
        self.leader_among(&self.ids()).await
    }

    /// The nodes other than this one.
    pub(crate) fn others(&self, than: u64) -> Vec<u64> {
        self.ids().into_iter().filter(|id| *id != than).collect()
    }

    /// Waits until a node has applied the log up to an index.
    pub(crate) async fn caught_up(&self, id: u64, index: u64) -> StatusReply {
        until(CATCH_UP_TIMEOUT, format!("node {id} to apply the log up to {index}"), || async {
            self.status(id).await.filter(|status| status.applied_index >= index)
        })
        .await
    }

    /// Waits until all nodes have applied the same committed entries, and returns their statuses.
    pub(crate) async fn agreed(&self) -> Vec<StatusReply> {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            let mut statuses = Vec::new();
            for id in self.ids() {
                statuses.extend(self.status(id).await);
            }
            let have_all_answered = statuses.len() == self.machines.running.len();
            if have_all_answered && statuses.iter().all(|status| agrees_with(status, &statuses[0])) {
                return statuses;
            }
            promised!(Instant::now() < deadline, "the nodes do not agree: {statuses:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Cuts a node off from its peers; clients still reach it.
    pub(crate) fn cut(&self, id: u64) {
        self.cut_from(id);
        self.cut_to(id);
    }

    /// Partitions these nodes from the others.
    pub(crate) fn partition(&self, ids: &[u64]) {
        for ((from, to), link) in &self.links {
            let is_on_one_side = ids.contains(from) == ids.contains(to);
            if is_on_one_side {
                link.heal();
            } else {
                link.cut();
            }
        }
    }

    /// Loses the requests of a node to its peers, but not their requests to it.
    pub(crate) fn cut_from(&self, id: u64) {
        for ((from, _), link) in &self.links {
            if *from == id {
                link.cut();
            }
        }
    }

    /// Loses the requests of the peers of a node to it, but not its own requests.
    pub(crate) fn cut_to(&self, id: u64) {
        for ((_, to), link) in &self.links {
            if *to == id {
                link.cut();
            }
        }
    }

    pub(crate) fn heal(&self) {
        for link in self.links.values() {
            link.heal();
        }
    }

    fn networks(&self) -> impl Iterator<Item = &Proxy> {
        self.links.values().chain(self.fronts.values())
    }

    /// Changes the network between the nodes and in front of them.
    pub(crate) fn set_network(&self, config: &NetworkConfig) {
        for network in self.networks() {
            network.set(config.clone());
        }
    }

    /// Seeds the random choices of all networks from this generator.
    pub(crate) fn reseed(&self, random: &mut fastrand::Rng) {
        for network in self.networks() {
            network.reseed(random.u64(..));
        }
    }

    pub(crate) async fn kill(&mut self, id: u64) {
        self.machines.running.get_mut(&id).unwrap().kill().await;
    }

    pub(crate) async fn restart(&mut self, id: u64) {
        self.machines.crash_and_restart(id).await;
    }

    /// Lets these clients of the cluster read and overwrite keys, until at least `puts` puts have succeeded.
    pub(crate) async fn load_until(&self, puts: u64, clients: Vec<Arc<RecordedClient>>, keys: usize) {
        let is_over = Arc::new(AtomicBool::new(false));
        let seen_by_clients = is_over.clone();
        let counting = async {
            self.recorder.wait_for_puts(puts).await;
            is_over.store(true, Ordering::Relaxed);
        };
        tokio::join!(counting, load_at(Duration::ZERO, clients, keys, move || seen_by_clients.load(Ordering::Relaxed)));
    }

    /// Heals all links. Asserts that all nodes still run, and that they reach the same index. Returns their statuses.
    pub(crate) async fn settle(&mut self) -> Vec<StatusReply> {
        self.heal();
        self.leader().await;
        let statuses = self.agreed().await;
        for (id, node) in &mut self.machines.running {
            promised!(node.is_running(), "node {id} has exited by itself");
        }
        statuses
    }

    /// Ends a test whose nodes all run. Asserts that they agree and that the history is linearizable.
    pub(crate) async fn finish(mut self) {
        self.settle().await;
        self.recorder.check();
    }

    /// Kills all nodes, and starts them with the arguments of their first start.
    pub(crate) async fn start_all_again(&mut self) {
        self.machines.kill_all().await;
        let arguments_of = |id| self.arguments.get(&id).cloned().unwrap_or_default();
        self.machines.start_together(&self.machines.ids(), arguments_of).await;
    }

    /// Kills all nodes at once, and then starts them again.
    pub(crate) async fn restart_all(&mut self) {
        for node in self.machines.running.values_mut() {
            node.kill().await;
        }
        for id in self.ids() {
            self.restart(id).await;
        }
    }
}

/// Whether a node has the same term, leader and commit index as another, and has applied all that is committed.
fn agrees_with(status: &StatusReply, other: &StatusReply) -> bool {
    let has_same_leader = status.term == other.term && status.leader == other.leader;
    let has_same_log = status.commit_index == other.commit_index;
    let has_applied_all = status.applied_index == status.commit_index;
    has_same_leader && has_same_log && has_applied_all
}

/// Clients read and overwrite keys for `time`. Returns how many puts have succeeded.
///
/// This is not the loop of `traitwire_testkit::load`, which measures calls: here each put needs the version that the
/// get before it has returned, and the histories of the clients are what matters.
pub(crate) async fn load(clients: Vec<Arc<RecordedClient>>, keys: usize, time: Duration) -> u64 {
    let end = Instant::now() + time;
    load_at(Duration::ZERO, clients, keys, move || Instant::now() >= end).await
}

/// Like [`load`], until `is_over`. Each client begins a get and its put at most once in `every`.
pub(crate) async fn load_at(
    every: Duration,
    clients: Vec<Arc<RecordedClient>>,
    keys: usize,
    is_over: impl Fn() -> bool + Clone + Send + 'static,
) -> u64 {
    let mut running = JoinSet::new();
    let mut seeds = super::random();
    for (client_number, client) in clients.into_iter().enumerate() {
        let is_over = is_over.clone();
        let mut random = seeds.fork();
        running.spawn(async move {
            let mut successes = 0_u64;
            let mut round = 0_u64;
            while !is_over() {
                let next_round_at = tokio::time::Instant::now() + every;
                let key = format!("k{}", random.usize(..keys));
                let version = current_version(&client, &key).await;
                // No two puts have the same value, so a get shows which of them it has seen.
                let value = format!("{client_number}-{round}");
                if client.put(&key, &value, version).await.is_ok() {
                    successes += 1;
                }
                // Even a sleep until a past moment can take a millisecond.
                if !every.is_zero() {
                    tokio::time::sleep_until(next_round_at).await;
                }
                round += 1;
            }
            successes
        });
    }
    running.join_all().await.into_iter().sum()
}

/// The version that a put of this key needs: 0 if the key does not exist.
async fn current_version(client: &RecordedClient, key: &str) -> Version {
    match client.get(key).await {
        Ok((_, version)) => version,
        Err(KVError::NoKey) => 0,
        Err(other) => unreachable!("the recorder panics if a get is answered {other:?}"),
    }
}

/// Waits until clients that work until `end` have finished their last calls.
pub(crate) async fn drained<T>(loading: JoinHandle<T>, end: Instant) -> T {
    let bound = (end + DRAIN_TIMEOUT).saturating_duration_since(Instant::now());
    match within(bound, "the clients to finish their last calls", loading).await {
        Ok(result) => result,
        // Pass the client's own panic on, since its message says whether a promise is broken.
        Err(failed) => std::panic::resume_unwind(failed.into_panic()),
    }
}
