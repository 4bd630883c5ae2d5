//! The cluster of the tests: nodes that call each other directly over links that can be cut, with storage in memory
//! that outlives them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::value::RawValue;
use tokio::task::JoinSet;
use traitwire::codegen::Unwritten;
use traitwire::{RpcError, RpcResult};
use traitwire_raft::FatalError;
use traitwire_raft::rsm::{ApplyContext, Digest, InvalidInput, RawStateMachine, RsmConfig, RsmHandle, Snapshot};
use traitwire_raft::{ApplyStream, PeerTransport, RaftHandle};
use traitwire_raft_core::core::{RaftConfig, RaftRole, Reply, Request};
use traitwire_raft_core::services::raft::{Command, Index, Membership, NodeId, NodeReport, Raft as _, Sender};
use traitwire_raft_core::storage::Memory;
use traitwire_raft_core::{PROTOCOL, RaftService};

pub(crate) const CLUSTER: &str = "test";
pub(crate) const NODES: u64 = 3;
/// How long anything may take.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

/// A count. A command is what to add, a reply the new count. `"panic"` makes it panic.
#[derive(Default)]
pub(crate) struct Count {
    pub(crate) count: u64,
    /// A fault: what it wrongly adds to each command.
    pub(crate) wrong: AtomicU64,
    pub(crate) fault: Option<Fault>,
    /// Whether `"panic"` only adds [`Count::PANIC_ADDS`].
    pub(crate) is_corrected: AtomicBool,
    /// Restoring waits until the sender of this is dropped.
    pub(crate) gate: Option<Receiver<()>>,
    /// The count after each command that this copy has run.
    pub(crate) history: Arc<Mutex<BTreeMap<Index, u64>>>,
}

/// What a count cannot do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Restoring fails with this.
    Restore(io::ErrorKind),
    /// Reading a snapshot panics.
    Snapshot,
    /// Its snapshots are not numbers.
    Garbled,
}

impl Count {
    pub(crate) const PANIC_ADDS: u64 = 1_000;

    pub(crate) fn wrong(by: u64) -> Self {
        Self { wrong: by.into(), ..Self::default() }
    }
}

impl RawStateMachine for Count {
    fn check_command(_command: &str) -> Result<Option<&'static str>, InvalidInput> {
        Ok(None)
    }

    fn apply_raw(&mut self, cx: &ApplyContext, command: &str) -> Result<String, InvalidInput> {
        if command == "\"panic\"" {
            self.count += Self::PANIC_ADDS;
            assert!(self.is_corrected.load(Ordering::Relaxed), "the command says so");
        }
        let wrong = self.wrong.load(Ordering::Relaxed);
        self.count += serde_json::from_str::<u64>(command).unwrap_or(0) + wrong;
        self.history.lock().unwrap().insert(cx.revision(), self.count);
        Ok(self.count.to_string())
    }

    fn query_raw(&self, _: &ApplyContext, _query: &str) -> Result<RpcResult<Unwritten>, InvalidInput> {
        let count = self.count;
        Ok(Ok(Box::new(move |_| Ok(count.to_string()))))
    }
}

impl Snapshot for Count {
    fn snapshot(&self) -> Box<dyn Read + Send> {
        assert!(self.fault != Some(Fault::Snapshot), "this snapshot cannot be made");
        Box::new(io::Cursor::new(if self.fault == Some(Fault::Garbled) {
            "many".to_owned()
        } else {
            self.count.to_string()
        }))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        if let Some(Fault::Restore(kind)) = self.fault {
            return Err(kind.into());
        }
        self.count = serde_json::from_reader(snapshot)?;
        let _dropped = self.gate.take().map(|gate| gate.recv());
        Ok(())
    }

    fn check_snapshot(snapshot: &mut dyn Read) -> io::Result<()> {
        serde_json::from_reader::<_, u64>(snapshot)?;
        Ok(())
    }

    fn add_to_digest(&self, digest: &mut Digest) {
        digest.add("count", &self.count);
    }
}

/// Which nodes can be reached.
#[derive(Clone, Default)]
pub(crate) struct Board(pub(crate) Arc<Mutex<Reachable>>);

#[derive(Default)]
pub(crate) struct Reachable {
    pub(crate) services: BTreeMap<NodeId, Arc<RaftService>>,
    pub(crate) cut: BTreeSet<NodeId>,
}

/// The way from one node to the others.
struct Line {
    from: NodeId,
    board: Board,
}

impl Line {
    fn peer(&self, to: NodeId) -> RpcResult<(Arc<RaftService>, Sender)> {
        let board = self.board.0.lock().unwrap();
        let is_cut = board.cut.contains(&self.from) || board.cut.contains(&to);
        if is_cut {
            return Err(RpcError::unavailable("cut"));
        }
        let peer = board.services.get(&to).ok_or_else(|| RpcError::unavailable("cut"))?;
        let sender =
            Sender { cluster: CLUSTER.to_owned(), protocol: PROTOCOL, from: self.from, to, ..Sender::default() };
        Ok((peer.clone(), sender))
    }
}

#[traitwire::async_trait]
impl PeerTransport for Line {
    async fn report(&self, of: NodeId) -> RpcResult<NodeReport> {
        let (peer, sender) = self.peer(of)?;
        peer.report(sender).await
    }

    async fn send(&self, to: NodeId, request: Request) -> RpcResult<Reply> {
        let (peer, sender) = self.peer(to)?;
        Ok(match request {
            Request::PreVote(args) => Reply::PreVote(peer.pre_vote(sender, args).await?),
            Request::Vote(args) => Reply::Vote(peer.request_vote(sender, args).await?),
            Request::Append(args) => Reply::Append(peer.append_entries(sender, args).await?),
            Request::Snapshot(args) => Reply::Snapshot(peer.install_snapshot(sender, args).await?),
            Request::TimeoutNow(args) => Reply::TimeoutNow(peer.timeout_now(sender, args).await?),
        })
    }
}

pub(crate) struct Cluster {
    pub(crate) board: Board,
    disks: BTreeMap<NodeId, Memory>,
    pub(crate) nodes: BTreeMap<NodeId, Arc<RsmHandle<Count>>>,
    options: RsmConfig,
}

impl Cluster {
    pub(crate) fn start(options: RsmConfig) -> Self {
        Self::with_nodes(NODES, options)
    }

    pub(crate) fn with_nodes(nodes: u64, options: RsmConfig) -> Self {
        let disks = (1..=nodes).map(|id| (id, Memory::default())).collect();
        let mut cluster = Self { board: Board::default(), disks, nodes: BTreeMap::new(), options };
        (1..=nodes).for_each(|id| cluster.start_node(id, Count::default()));
        cluster
    }

    /// Two of three nodes, on a log with the entries that `log` makes for a term. Also returns the index of the last.
    pub(crate) async fn with_old_log(log: impl Fn(u64) -> Vec<String>) -> (Self, Index) {
        let disks = (1..=NODES).map(|id| (id, Memory::default())).collect();
        // Without snapshots, all entries stay in the log.
        let options = RsmConfig { snapshot_log_bytes: 0, ..RsmConfig::default() };
        let mut cluster = Self { board: Board::default(), disks, nodes: BTreeMap::new(), options };
        let bare = [cluster.start_raft(1), cluster.start_raft(2)];
        let leader = || bare.iter().map(|(raft, _)| raft).find(|raft| raft.is_leader());
        cluster.until("a leader", |_| leader().is_some()).await;
        let leader = leader().unwrap();
        let entries = log(leader.status().term).into_iter().map(|json| Command::from_json(json).unwrap());
        let entries = Vec::from_iter(entries);
        let count = entries.len() as u64;
        let (first, _) = leader.propose(entries).await.unwrap();
        let last = first + count - 1;
        cluster.until("the commit", |_| leader.status().commit_index >= last).await;
        for (raft, _) in &bare {
            raft.stop().await;
        }
        (1..=2).for_each(|id| cluster.start_node(id, Count::default()));
        (cluster, last)
    }

    pub(crate) fn start_node(&mut self, id: NodeId, machine: Count) {
        let (raft, apply_stream) = self.start_raft(id);
        self.nodes.insert(id, RsmHandle::start(raft, apply_stream, machine, self.options));
    }

    fn start_raft(&self, id: NodeId) -> (Arc<RaftHandle>, ApplyStream) {
        let mut options = RaftConfig::new(id, Membership::from_voters(self.disks.keys().copied()), fastrand::u64(..));
        options.trailing_entries = 10;
        let line = Arc::new(Line { from: id, board: self.board.clone() });
        let (raft, apply_stream) = RaftHandle::start(CLUSTER, options, self.disks[&id].open(), line).unwrap();
        self.board.0.lock().unwrap().services.insert(id, raft.service());
        (raft, apply_stream)
    }

    pub(crate) async fn stop_node(&mut self, id: NodeId) {
        self.board.0.lock().unwrap().services.remove(&id);
        self.nodes.remove(&id).unwrap().stop().await;
    }

    /// Starts all nodes again.
    pub(crate) async fn restart(&mut self) {
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.stop_node(id).await;
        }
        for id in self.disks.keys().copied().collect::<Vec<_>>() {
            self.start_node(id, Count::default());
        }
    }

    /// Waits until a node has ended by itself.
    pub(crate) async fn failure(&self, id: NodeId) -> FatalError {
        let ended = tokio::time::timeout(PATIENCE, self.nodes[&id].join()).await;
        let failure = ended.unwrap_or_else(|_| panic!("node {id} goes on")).unwrap_err();
        // Nobody can speak to a process that has ended.
        self.board.0.lock().unwrap().services.remove(&id);
        failure
    }

    pub(crate) fn cut(&self, id: NodeId) {
        self.board.0.lock().unwrap().cut.insert(id);
    }

    pub(crate) fn heal(&self) {
        self.board.0.lock().unwrap().cut.clear();
    }

    /// Waits for a leader that all nodes can reach.
    pub(crate) async fn leader(&self) -> Arc<RsmHandle<Count>> {
        let end = Instant::now() + PATIENCE;
        loop {
            let cut = self.board.0.lock().unwrap().cut.clone();
            let ended = |id: &NodeId| !self.board.0.lock().unwrap().services.contains_key(id);
            let here = self.nodes.iter().filter(|(id, _)| !cut.contains(id) && !ended(id)).map(|(_, node)| node);
            let leading = here.filter(|node| node.raft().status().role == RaftRole::Leader);
            if let Some(leader) = leading.max_by_key(|node| node.raft().status().term) {
                return leader.clone();
            }
            assert!(Instant::now() < end, "no leader");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Adds at the leader until it is certain that this has taken effect.
    pub(crate) async fn add(&self, by: u64) -> u64 {
        let end = Instant::now() + PATIENCE;
        loop {
            match self.leader().await.submit_raw(&number(by), None).await {
                Ok(reply) => return reply.get().parse().unwrap(),
                Err(error) => {
                    assert!(!error.may_be_submitted(), "{error}");
                    assert!(Instant::now() < end, "no leader takes a command: {error}");
                }
            }
        }
    }

    /// Adds ones at the leader, many at once, but not enough to delay the messages between the nodes. If the leader
    /// ends meanwhile, it is not certain that all of them were added. Returns the number of those that are uncertain.
    pub(crate) async fn add_ones(&self, mut count: u64) -> u64 {
        let mut uncertain = 0;
        while count > 0 {
            let leader = self.leader().await;
            let mut adding = JoinSet::new();
            for _ in 0..count.min(250) {
                let leader = leader.clone();
                adding.spawn(async move { leader.submit_raw(&number(1), None).await });
            }
            for outcome in adding.join_all().await {
                let maybe = outcome.as_ref().is_err_and(|error| error.may_be_submitted());
                count -= u64::from(outcome.is_ok() || maybe);
                uncertain += u64::from(maybe);
            }
        }
        uncertain
    }

    /// Waits until a condition holds.
    pub(crate) async fn until(&self, what: &str, is_so: impl Fn(&Self) -> bool) {
        let end = Instant::now() + PATIENCE;
        while !is_so(self) {
            assert!(Instant::now() < end, "{what}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until every node has counted to this.
    pub(crate) async fn all_count(&self, expected: u64) {
        let end = Instant::now() + PATIENCE;
        let counts = || -> Vec<_> { self.nodes.values().map(|node| node.peek(|count| count.count)).collect() };
        while counts().iter().any(|count| *count != expected) {
            assert!(Instant::now() < end, "{:?} and not {expected}", counts());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

pub(crate) fn number(by: u64) -> Box<RawValue> {
    RawValue::from_string(by.to_string()).unwrap()
}
