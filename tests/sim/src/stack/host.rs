//! A machine with a node on it: the disk outlives the node.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;
use traitwire::{HttpServer, InProcessTransport};
use traitwire_raft::RaftHandle;
use traitwire_raft::rsm::{OpenError, RsmConfig};
use traitwire_raft_core::RpcTransport;
use traitwire_raft_core::core::RaftConfig;
use traitwire_raft_core::services::raft::{Membership, NodeId};
use traitwire_raft_core::storage::Identity;
use traitwire_raft_core::storage::disk::{Disk, DiskFile, DiskLock};
use traitwire_raft_core::storage::wal::{Wal, WalConfig};

use super::plan::StackPlan;
use super::program::{Node, Program, Start};
use super::wire::{Net, Served};
use crate::machine::mix;
use traitwire_testkit::disk::{FaultyDisk, Lies};

/// The name of the cluster.
pub(super) const CLUSTER: &str = "simulated";

/// The bytes of a segment of the log: few, so that there are many segments.
const SEGMENT_BYTES: u64 = 16 << 10;

/// A machine.
pub(super) struct Host {
    pub(super) id: NodeId,
    pub(super) disk: FaultyDisk,
    pub(super) life: Option<Life>,
    /// How often the node was started.
    pub(super) lives: u64,
    /// Whether its disk was made to fail, so that the node may stop by itself.
    pub(super) may_fail: bool,
    /// Whether a bit has flipped on its disk.
    pub(super) is_damaged: bool,
    /// Whether its node is being removed from the cluster, or has been.
    pub(super) is_removed: bool,
    /// Whether its newest process still runs.
    is_alive: Arc<AtomicBool>,
}

/// A way to start the node of a machine with what is on its disk.
pub(super) trait Boot {
    /// The node may stay down although this succeeds. It is then tried again.
    fn start(&self, host: &mut Host, plan: &StackPlan, net: &Arc<Net>) -> Result<(), OpenError>;
}

/// Puts a node together from its parts. Its members are fixed, and it has no folder besides its log.
impl Boot for Program {
    fn start(&self, host: &mut Host, plan: &StackPlan, net: &Arc<Net>) -> Result<(), OpenError> {
        let disk = Arc::new(host.next_life());
        let id = host.id;
        let number = host.lives;
        let identity = Identity { cluster: CLUSTER.to_owned(), node: id };
        let wal_config = WalConfig { segment_bytes: SEGMENT_BYTES, cache_bytes: plan.log_cache_bytes };
        let opened = Wal::open(disk, identity, wal_config)?;
        let mut options = RaftConfig::new(id, Membership::from_voters(1..=plan.nodes), mix(mix(plan.seed, id), number));
        options.trailing_entries = plan.trailing_entries;
        options.log_cache_bytes = plan.log_cache_bytes;
        let others = || {
            let others = (1..=plan.nodes).filter(|other| *other != id);
            others.map(|other| (other, net.client(id, Some(number), other)))
        };
        let transport = Arc::new(RpcTransport::with_clients(CLUSTER, id, others()));
        let (raft, apply_stream) =
            RaftHandle::start(CLUSTER, options, opened, transport).expect("no thread is needed for this disk");
        let config = RsmConfig { snapshot_log_bytes: plan.snapshot_log_bytes, snapshot_ratio: 1 };
        host.serve(self(Start { id, life: number, raft, apply_stream, config, others: others().collect() }), plan, net);
        Ok(())
    }
}

/// A node that is up.
pub(super) struct Life {
    pub(super) node: Arc<dyn Node>,
    gone: Arc<Notify>,
}

impl Host {
    pub(super) fn new(id: NodeId, seed: u64) -> Self {
        let disk = FaultyDisk::new(Lies::default(), mix(seed, id));
        Self {
            id,
            disk,
            life: None,
            lives: 0,
            may_fail: false,
            is_damaged: false,
            is_removed: false,
            is_alive: Arc::default(),
        }
    }

    /// Begins another process, and returns the disk as it sees it.
    pub(super) fn next_life(&mut self) -> Fenced {
        self.lives += 1;
        self.may_fail = false;
        self.is_alive = Arc::new(AtomicBool::new(true));
        Fenced { disk: self.disk.clone(), is_alive: self.is_alive.clone() }
    }

    /// Puts the node of that process on the network.
    pub(super) fn serve(&mut self, node: Arc<dyn Node>, plan: &StackPlan, net: &Net) {
        let gone = Arc::new(Notify::new());
        let server = Arc::new(InProcessTransport::new(Arc::new(node.services())));
        // It takes a while to make one.
        let http = plan.clients_share.then(|| HttpServer::new(node.services()).into_network());
        net.serve(self.id, Served { server, http, life: self.lives, gone: gone.clone() });
        self.life = Some(Life { node, gone });
    }

    /// Stops the node as if its process were killed: it sends nothing more, and writes nothing more to its disk.
    pub(super) fn kill(&mut self, net: &Net) {
        let Some(life) = self.life.take() else { return };
        net.remove(self.id);
        self.is_alive.store(false, Ordering::Relaxed);
        life.gone.notify_waiters();
        self.disk.kill();
        // Its tasks end, too.
        tokio::spawn(async move { life.node.end().await });
    }

    /// The same for a loss of power: only part of what was not synced survives.
    pub(super) fn lose_power(&mut self, net: &Net, random: &mut fastrand::Rng) {
        self.kill(net);
        self.disk.lose_power(random);
    }

    /// Shuts the node down.
    pub(super) async fn stop(&mut self, net: &Net) {
        if let Some(life) = &self.life {
            life.node.shut_down().await;
            self.kill(net);
        }
    }
}

/// The disk as one life of a node sees it. When that life ends, it loses access.
#[derive(Clone)]
pub(super) struct Fenced {
    disk: FaultyDisk,
    is_alive: Arc<AtomicBool>,
}

impl Fenced {
    pub(super) fn is_alive(&self) -> bool {
        self.disk().is_ok()
    }

    fn disk(&self) -> io::Result<&FaultyDisk> {
        alive(&self.is_alive).map(|()| &self.disk)
    }

    fn file(&self, file: io::Result<Box<dyn DiskFile>>) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(FencedFile { file: file?, is_alive: self.is_alive.clone() }))
    }
}

fn alive(is_alive: &AtomicBool) -> io::Result<()> {
    if is_alive.load(Ordering::Relaxed) { Ok(()) } else { Err(io::Error::other("this node has crashed")) }
}

impl Disk for Fenced {
    fn list(&self) -> io::Result<Vec<String>> {
        self.disk()?.list()
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.file(self.disk()?.create(name))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.file(self.disk()?.open(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk()?.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk()?.remove(name)
    }

    fn sync_names(&self) -> io::Result<()> {
        self.disk()?.sync_names()
    }

    fn lock(&self) -> io::Result<DiskLock> {
        self.disk()?.lock()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.disk.path(name)
    }

    fn free_bytes(&self) -> Option<u64> {
        self.disk.free_bytes()
    }

    fn is_immediate(&self) -> bool {
        true
    }

    fn segment_bytes(&self) -> u64 {
        SEGMENT_BYTES
    }
}

struct FencedFile {
    file: Box<dyn DiskFile>,
    is_alive: Arc<AtomicBool>,
}

impl DiskFile for FencedFile {
    fn bytes(&self) -> io::Result<u64> {
        alive(&self.is_alive)?;
        self.file.bytes()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        alive(&self.is_alive)?;
        self.file.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        alive(&self.is_alive)?;
        self.file.write_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        alive(&self.is_alive)?;
        self.file.sync()
    }

    fn reserve(&self, bytes: u64) -> io::Result<bool> {
        alive(&self.is_alive)?;
        self.file.reserve(bytes)
    }
}
