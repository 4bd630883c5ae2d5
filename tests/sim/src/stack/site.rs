//! The machines as the production code sees them, and the way in which a node is started on one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use tokio::task::JoinHandle;
use traitwire::{Bytes, Call, RpcError, RpcResult, Transport};
use traitwire_raft::rsm::{NodeConfig, OpenError, RsmConfig, rejoin_from_peers};
use traitwire_raft_core::platform::{self, Simulator};
use traitwire_raft_core::services::raft::{ClusterId, NodeId};
use traitwire_raft_core::storage::{Disk, StorageError};

use super::host::{Boot, CLUSTER, Fenced, Host};
use super::log::RunLog;
use super::plan::StackPlan;
use super::program::Node;
use super::wire::Net;

/// The date at which a run begins: the beginning of 2027.
const FIRST_DATE: Duration = Duration::from_secs(1_798_761_600);

/// Opens the node of a process that sees this disk.
pub(super) type Open = Box<dyn Fn(&NodeConfig, &Fenced) -> Result<Arc<dyn Node>, OpenError> + Send + Sync>;

pub(super) struct Site {
    net: Arc<Net>,
    log: Arc<RunLog>,
    open: Open,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// What the newest process of each machine sees of its disk.
    disks: BTreeMap<NodeId, Fenced>,
    /// The processes that have found damage, and look for a leader.
    searches: BTreeMap<NodeId, JoinHandle<()>>,
    /// The cluster that empty nodes join. Without one, they found a cluster together.
    joined: Option<ClusterId>,
    /// By how many seconds all clocks are wrong.
    clock_error_s: i64,
}

pub(super) fn url(id: NodeId) -> String {
    format!("http://node:{id}")
}

/// The name of the disk of a machine. No real file is touched.
pub(super) fn folder(id: NodeId) -> PathBuf {
    Path::new("simulated-disks").join(id.to_string())
}

impl Site {
    /// Takes the place of this thread's machine.
    pub(super) fn new(net: Arc<Net>, log: Arc<RunLog>, open: Open) -> Arc<Self> {
        let site = Arc::new(Self { net, log, open, state: Mutex::default() });
        platform::simulate(Some(site.clone()));
        site
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics while it is held")
    }

    /// Lets the next process of a machine use its disk.
    pub(super) fn mount(&self, host: &mut Host) -> Fenced {
        let disk = host.next_life();
        self.state().disks.insert(host.id, disk.clone());
        disk
    }

    /// From now on nodes are started with `--join` for this cluster. Damaged ones get `--peers` again.
    pub(super) fn join(&self, cluster_id: ClusterId) {
        let mut state = self.state();
        state.joined = Some(cluster_id);
        state.searches.clear();
    }

    /// Sets all clocks ahead or back, or with 0 corrects them.
    pub(super) fn set_clock_error(&self, seconds: i64) {
        self.state().clock_error_s = seconds;
    }

    fn config(&self, host: &Host, plan: &StackPlan) -> NodeConfig {
        let id = host.id;
        let rsm = RsmConfig { snapshot_log_bytes: plan.snapshot_log_bytes, snapshot_ratio: 1 };
        let config = NodeConfig::new(CLUSTER, id, folder(id)).rsm(rsm).log_cache_bytes(plan.log_cache_bytes);
        let config = config.quota_bytes(0).url(url(id));
        if !host.is_damaged
            && let Some(cluster_id) = self.state().joined
        {
            return config.join(cluster_id);
        }
        (1..=plan.nodes).fold(config, |config, id| config.peer(id, url(id)))
    }

    fn search(&self, disk: Fenced, config: NodeConfig, damage: StorageError) {
        let id = config.id;
        let log = self.log.clone();
        let search = tokio::spawn(async move {
            let members = rejoin_from_peers(&(Arc::new(disk) as Arc<dyn Disk>), &config, damage).await;
            log.line(|| format!("n{id} has looked for a leader: {members:?}"));
        });
        self.state().searches.insert(id, search);
    }
}

impl Boot for Site {
    fn start(&self, host: &mut Host, plan: &StackPlan, net: &Arc<Net>) -> Result<(), OpenError> {
        let config = self.config(host, plan);
        if self.state().searches.get(&host.id).is_some_and(|search| !search.is_finished()) {
            return Ok(());
        }
        let disk = self.mount(host);
        match (self.open)(&config, &disk) {
            Ok(node) => host.serve(node, plan, net),
            Err(OpenError::Storage(damage @ StorageError::Damaged { .. })) => {
                self.log.line(|| format!("n{} finds damage: {damage}", host.id));
                self.search(disk, config, damage);
            }
            // Only a node that has a log needs no more space.
            Err(OpenError::Storage(error)) if error.is_full() && host.is_damaged => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

impl Simulator for Site {
    fn disk(&self, folder: &Path) -> Arc<dyn Disk> {
        let id = folder.file_name().and_then(|name| name.to_str()?.parse().ok());
        Arc::new(self.state().disks[&id.expect("`folder` has named it")].clone())
    }

    fn transport(&self, from: NodeId, url: &str) -> Arc<dyn Transport> {
        let to = url.rsplit(':').next().and_then(|port| port.parse().ok());
        Arc::new(Link { wire: to.map(|to| self.net.transport(from, to)), life: self.state().disks[&from].clone() })
    }

    fn now(&self) -> SystemTime {
        let first_s = FIRST_DATE.as_secs().saturating_add_signed(self.state().clock_error_s);
        SystemTime::UNIX_EPOCH + Duration::from_secs(first_s) + Duration::from_micros(self.log.now_us())
    }
}

/// The way from one process to a URL, which is empty until a restored node has announced its own.
struct Link {
    wire: Option<Arc<dyn Transport>>,
    life: Fenced,
}

#[traitwire::async_trait]
impl Transport for Link {
    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        if let Some(wire) = &self.wire
            && self.life.is_alive()
        {
            return wire.send(call).await;
        }
        Err(RpcError::unavailable("there is no connection").not_executed())
    }
}
