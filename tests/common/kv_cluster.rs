//! Machines that run the store, with a network between each two and one in front of each, and the history of their
//! clients.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use traitwire::{KVError, KvClient, RpcClient};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::kv_single::client::SingleKvClient;
use traitwire_kv::services::rsm::{Rsm, RsmStub, StatusReply};

use super::credentials::{Connect, Credentials};
use super::history::{RecordedClient, Recorder};
use super::machines::{Machines, Program, required_status};
use super::network::NetworkConfig;
use super::process::ServerProcess;
use super::proxy::Proxy;
use super::wait::{promised, until, within};

/// How long it may take until there is a leader, once a majority can talk.
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a node may take to catch up with the others.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a node may take to report its status. A node that is stopped never does.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long clients may take to end their last calls once the faults are over.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a status is asked for while a test waits for it to change.
const STATUS_EVERY: Duration = Duration::from_millis(20);

/// A cluster of nodes 1 to n, and the record of its clients.
pub(crate) struct Cluster {
    pub(crate) machines: Machines,
    /// What the nodes have got besides their ids and peers.
    arguments: Vec<OsString>,
    links: BTreeMap<(u64, u64), Proxy>,
    fronts: BTreeMap<u64, Proxy>,
    pub(crate) recorder: Arc<Recorder>,
    clients: AtomicU64,
    /// How clients reach nodes that know callers by tokens.
    connect: Option<Connect>,
}

impl Cluster {
    /// A cluster with this network between the nodes and in front of them, and with a long election timeout.
    pub(crate) async fn start(nodes: u64, config: NetworkConfig) -> Self {
        Self::start_with(nodes, config.clone(), config, &[]).await
    }

    /// The same with different networks, and more arguments for the nodes.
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
        machines.founding_is_known().await;
        let arguments = arguments.iter().map(Into::into).collect();
        Self { links, fronts, arguments, ..Self::without_networks(machines) }
    }

    /// A cluster without simulated networks: nodes and clients reach each other directly. Each node may have this
    /// number of descriptors open. With credentials, clients have this token.
    pub(crate) async fn start_exposed(
        nodes: u64,
        descriptors_max: usize,
        credentials: Option<(&Credentials, &str)>,
    ) -> Self {
        let mut machines =
            Machines::with_program(nodes, Program::LimitedStore(descriptors_max)).await.with_default_election_timeout();
        if credentials.is_some() {
            machines = machines.with_certificates();
        }
        let security = |id| credentials.map(|(files, _)| files.arguments(id)).unwrap_or_default();
        machines.start_together(&machines.ids(), security).await;
        let connect = credentials.map(|(files, token)| files.connect_with_token(token));
        Self { connect, ..Self::without_networks(machines) }
    }

    fn without_networks(machines: Machines) -> Self {
        let (arguments, links, fronts, clients) = Default::default();
        Self { machines, arguments, links, fronts, recorder: Recorder::new(), clients, connect: None }
    }

    /// A new client of all nodes, recorded, behind the networks in front.
    pub(crate) fn client(&self) -> Arc<RecordedClient> {
        let id = self.clients.fetch_add(1, Ordering::Relaxed) + 1;
        let kv = match self.connect.clone() {
            None => ClusterKvClient::new(self.urls(), usize::try_from(id).unwrap()),
            Some(connect) => ClusterKvClient::connecting(self.urls(), move |url| connect(url)),
        };
        self.recorder.client(id, kv)
    }

    /// Where clients reach the nodes, in the order of their ids: the networks in front of them, or the nodes
    /// themselves if there are no networks.
    pub(crate) fn urls(&self) -> Vec<String> {
        let front =
            |(id, node): (&u64, &ServerProcess)| self.fronts.get(id).map_or(node.url(), |front| front.url()).to_owned();
        self.machines.running.iter().map(front).collect()
    }

    /// A new client of one node alone, recorded, which knows nothing of clusters. No network is in front of it.
    pub(crate) fn client_of(&self, node: u64) -> Arc<RecordedClient> {
        let id = self.clients.fetch_add(1, Ordering::Relaxed) + 1;
        self.recorder.client(id, SingleKvClient::new(self.line(node)))
    }

    /// A client of one node, without a network between them.
    pub(crate) fn line(&self, id: u64) -> RpcClient {
        let url = self.machines.running[&id].url();
        self.connect.as_ref().map_or_else(|| RpcClient::new(url.to_owned(), 0), |connect| connect(url))
    }

    /// The folder of a node's data.
    pub(crate) fn data(&self, id: u64) -> PathBuf {
        self.machines.data(id)
    }

    /// One look at a node that may be stopped. A busy node can miss it too.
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
                let status = self.status(*id).await;
                leaders.extend(status.filter(|it| it.leader == Some(*id)).map(|it| (it.term, *id)));
            }
            leaders.into_iter().max().map(|(_, leader)| leader)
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
        let end = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            let mut statuses = Vec::new();
            for id in self.ids() {
                statuses.extend(self.status(id).await);
            }
            let first = statuses.first().map(|it| (it.term, it.leader, it.commit_index));
            let is_same = |it: &StatusReply| {
                first == Some((it.term, it.leader, it.commit_index)) && it.applied_index == it.commit_index
            };
            if statuses.len() == self.machines.running.len() && statuses.iter().all(is_same) {
                return statuses;
            }
            promised!(Instant::now() < end, "the nodes do not agree: {statuses:?}");
            tokio::time::sleep(STATUS_EVERY).await;
        }
    }

    /// Cuts a node off from its peers; clients still reach it.
    pub(crate) fn cut(&self, id: u64) {
        self.links.iter().filter(|((from, to), _)| *from == id || *to == id).for_each(|(_, link)| link.cut());
    }

    /// Partitions these nodes from the others.
    pub(crate) fn partition(&self, ids: &[u64]) {
        for ((from, to), link) in &self.links {
            if ids.contains(from) == ids.contains(to) { link.heal() } else { link.cut() }
        }
    }

    /// Loses the requests of a node to its peers, but not their requests to it.
    pub(crate) fn cut_from(&self, id: u64) {
        self.links.iter().filter(|((from, _), _)| *from == id).for_each(|(_, link)| link.cut());
    }

    /// Loses the requests of the peers of a node to it, but not its own requests.
    pub(crate) fn cut_to(&self, id: u64) {
        self.links.iter().filter(|((_, to), _)| *to == id).for_each(|(_, link)| link.cut());
    }

    pub(crate) fn heal(&self) {
        self.links.values().for_each(Proxy::heal);
    }

    fn networks(&self) -> impl Iterator<Item = &Proxy> {
        self.links.values().chain(self.fronts.values())
    }

    /// Changes the network between the nodes and in front of them.
    pub(crate) fn set_network(&self, config: &NetworkConfig) {
        self.networks().for_each(|network| network.set(config.clone()));
    }

    /// Seeds the random choices of all networks from this generator.
    pub(crate) fn reseed(&self, random: &mut fastrand::Rng) {
        self.networks().for_each(|network| network.reseed(random.u64(..)));
    }

    pub(crate) async fn kill(&mut self, id: u64) {
        self.machines.running.get_mut(&id).unwrap().kill().await;
    }

    pub(crate) async fn restart(&mut self, id: u64) {
        self.machines.crash_and_restart(id).await;
    }

    /// Heals all links. Asserts that all nodes still run, and that they reach the same index. Returns their statuses.
    pub(crate) async fn settle(&mut self) -> Vec<StatusReply> {
        self.heal();
        self.leader().await;
        let statuses = self.agreed().await;
        for (id, node) in &mut self.machines.running {
            promised!(node.is_running(), "node {id} has ended by itself");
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
        self.machines.start_together(&self.machines.ids(), |_| self.arguments.clone()).await;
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

/// Clients read and overwrite keys for `time`. Returns how many puts have succeeded.
///
/// This is not the loop of `traitwire_testkit::load`, which measures calls: here each put needs the version that the
/// get before it has returned, and the histories of the clients are what matters.
pub(crate) async fn load(clients: Vec<Arc<RecordedClient>>, keys: usize, time: Duration) -> u64 {
    let end = Instant::now() + time;
    load_at(Duration::ZERO, clients, keys, move || Instant::now() >= end).await
}

/// The same until `is_over`. Each client waits at least `every` between the beginnings of two pairs of a get and a put.
pub(crate) async fn load_at(
    every: Duration,
    clients: Vec<Arc<RecordedClient>>,
    keys: usize,
    is_over: impl Fn() -> bool + Clone + Send + 'static,
) -> u64 {
    let (mut running, mut random) = (JoinSet::new(), super::random());
    for (place, client) in clients.into_iter().enumerate() {
        let (is_over, mut random) = (is_over.clone(), random.fork());
        running.spawn(async move {
            let mut done = 0;
            for number in 0_u64.. {
                if is_over() {
                    break;
                }
                let next = tokio::time::Instant::now() + every;
                let key = format!("k{}", random.usize(..keys));
                let version = match client.get(&key).await {
                    Ok((_, version)) => version,
                    Err(KVError::NoKey) => 0,
                    Err(other) => unreachable!("the recorder has failed a get answered {other:?}"),
                };
                done += u64::from(client.put(&key, &format!("{place}-{number}"), version).await.is_ok());
                if !every.is_zero() {
                    tokio::time::sleep_until(next).await;
                }
            }
            done
        });
    }
    running.join_all().await.into_iter().sum()
}

/// Waits until clients that work until `end` have ended their last calls.
pub(crate) async fn drained<T>(loading: tokio::task::JoinHandle<T>, end: Instant) -> T {
    let bound = (end + DRAIN_TIMEOUT).saturating_duration_since(Instant::now());
    match within(bound, "the clients to end their last calls", loading).await {
        Ok(result) => result,
        // What the client has panicked with says whether it is a broken promise.
        Err(failed) => std::panic::resume_unwind(failed.into_panic()),
    }
}
