//! Opens a data directory and starts a node with it.

use std::sync::Arc;

use super::apply::replay::{new_row_store, open_base};
use super::config::NodeConfig;
use super::error::OpenError;
use super::join::{MembershipKeeper, identity};
use super::memory::memory_limit;
use super::repair::rejoin::{block_on, rejoin_from_peers};
use super::repair::scrub::Scrub;
use super::resume::resume;
use super::space::monitor::SpaceMonitor;
use super::space::quota::{Quota, SavedBy};
use super::space::shares::{log_cache_bytes, memory_limits, uncommitted_bytes};
use super::state::AppliedState;
use super::{DynMachine, DynRsm};
use crate::core::{RaftConfig, Restored};
use crate::rows::RowStore;
use crate::services::raft::{Incarnation, Membership, NodeId, RunId};
use crate::storage::directory::SnapshotScan;
use crate::storage::wal::{Signals, Wal, WalConfig};
use crate::storage::{Disk, Identity, IdentityFile, NodeIdentity, Opened, RealDisk, Standing, Unfinished};
use crate::{Profile, RaftHandle, RpcTransport, platform};

/// The greatest size of the entries that stay in the log after a snapshot, for followers that are behind. It is a
/// multiple of [`RsmConfig::snapshot_log_bytes`](super::RsmConfig::snapshot_log_bytes).
const TRAILING_PER_SNAPSHOT: usize = 4;

/// What a data directory holds.
struct OpenDirectory {
    /// `None` if the directory is new, or of the first release.
    identity: Option<NodeIdentity>,
    log: Opened,
    rows: Arc<RowStore>,
}

impl NodeConfig {
    /// Checks the settings, and whether the data directory belongs to this node. Changes nothing.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn check_with_data(&self) -> Result<(), OpenError> {
        self.check()?;
        let disk = RealDisk::view(&self.data);
        // A restore or a recovery that has not finished leaves the directory half written.
        Unfinished::refuse(&disk)?;
        // This fails if the identity file names another node or cluster.
        identity::read(&disk, self)?;
        Ok(())
    }
}

/// Why a node cannot run this state machine, if it has tasks and no worker. As a leader, it would let them pile up.
pub(super) fn lack_of_worker(machine: &dyn DynMachine) -> Option<String> {
    if machine.worker().is_some() {
        return None;
    }
    let remedy = "open the node with `open_with_tasks`, or call `Machine::with_tasks`";
    super::machine::task::missing_worker(&(machine.machine_type().task_types)(), remedy)
}

impl DynRsm {
    /// Opens the data directory, checks that this binary can continue from it, and starts Raft, the state machine and
    /// their background tasks. `machine` must be in its initial state.
    ///
    /// This blocks while it replays the log. If the directory is damaged and the other nodes can do without it, this
    /// removes its data, and the node fetches theirs.
    pub(crate) fn open(config: &NodeConfig, machine: Box<dyn DynMachine>) -> Result<Arc<Self>, OpenError> {
        config.check()?;
        let io_error = |error| OpenError::Io { path: config.data.clone(), error };
        if let Some(message) = lack_of_worker(&*machine) {
            return Err(OpenError::NoWorker(message));
        }
        let disk = platform::node_disk(&config.data).map_err(io_error)?;
        // Through these, the scrub and the space monitor talk to the log.
        let signals = Arc::new(Signals::default());

        let memory = memory_limit();
        let saved_by = if machine.is_copied_by_snapshots() { SavedBy::Serde } else { SavedBy::Itself };
        let quota = Quota::new(config.quota_bytes, memory, saved_by);
        let mut config = config.clone();
        config.log_cache_bytes = log_cache_bytes(config.log_cache_bytes, memory);

        let OpenDirectory { identity: found, log, rows } = match open_directory(&disk, &config, &signals) {
            // The simulator has no threads, and calls the repair itself.
            Err(OpenError::Storage(damage)) if damage.is_damage() && !platform::is_simulated() => {
                // The outer error is a failure to start a thread or a runtime, and the inner one is that of the repair.
                config.peers = block_on(rejoin_from_peers(&disk, &config, damage)).map_err(io_error)??;
                open_directory(&disk, &config, &signals)?
            }
            opened => opened?,
        };
        log_recovery(config.id, &log.restored);
        // `settle` decides the identity of the node, now that its log is known, and saves it.
        let identity_file = Arc::new(identity::settle(disk.clone(), &config, found, &log.restored)?);
        // `skipped` lists the entries that an operator has told all nodes not to apply.
        let NodeIdentity { static_members, skipped, .. } = identity_file.get();
        let (incarnation, _) = identity_file.ids();
        let mut start = resume(&config, disk.clone(), incarnation, &log, AppliedState::new(machine, skipped, rows))?;
        start.limits = memory_limits(&quota, memory);

        // A cluster of the first release has its members in the identity file. Later ones have them in the log.
        let membership = Membership::from_voters(static_members.keys().copied());
        identity::warn_of_peers(&config, identity::membership(&log.restored).unwrap_or(&membership));
        let raft_config = raft_config(&config, membership, incarnation, disk.segment_bytes());
        let peers = if config.peers.is_empty() { static_members } else { config.peers.clone() };
        let profile = Profile {
            cluster: config.cluster.clone(),
            identity: Some(identity_file.clone()),
            peers: peers.clone(),
            bootstrap: config.bootstrap,
            joins: identity_file.standing() == Standing::Joining,
            schema: config.schema.clone(),
            run: Some(RunId::random()),
            http: config.http.clone(),
            is_insecure: config.is_insecure,
        };
        let transport = Arc::new(RpcTransport::new(profile.clone(), config.id, &peers));
        let (raft, apply_stream) = RaftHandle::start(profile, raft_config, log, transport).map_err(io_error)?;
        tokio::spawn(MembershipKeeper::new(raft.clone(), identity_file.clone(), &config).run());

        let rsm = Self::start_with(raft.clone(), apply_stream, start, config.rsm);
        let monitor = SpaceMonitor::new(rsm.clone(), disk.clone(), signals.clone(), quota);
        let scrub = Scrub { rsm: rsm.clone(), disk, identity: identity_file, signals };
        tokio::spawn(async move {
            // The last two never return, so they run until the node stops.
            tokio::select! {
                biased;
                _ = raft.join() => {}
                () = scrub.run() => {}
                () = monitor.run() => {}
            }
        });
        Ok(rsm)
    }
}

/// The settings of Raft for this node, with limits that fit the size of the log's segments and of its snapshots.
fn raft_config(
    config: &NodeConfig,
    membership: Membership,
    incarnation: Incarnation,
    segment_bytes: u64,
) -> RaftConfig {
    // The random number is the seed of Raft's own random choices.
    let mut raft = RaftConfig::new(config.id, membership, fastrand::u64(..))
        .incarnation(incarnation)
        .election_timeout(config.election_timeout)
        .heartbeat(config.heartbeat);
    raft.log_cache_bytes = config.log_cache_bytes;
    raft.uncommitted_bytes_max = uncommitted_bytes(raft.uncommitted_bytes_max, memory_limit());
    // A log has a segment of room left when it finds its disk full. The entries on their way to it must fit there.
    let segment_bytes = usize::try_from(segment_bytes).unwrap_or(usize::MAX);
    raft.inflight_bytes_max = segment_bytes / 2;
    raft.append_bytes_max = segment_bytes / 8;
    // A size of 0 turns snapshots off. The trailing entries are those that stay in the log after a snapshot.
    if config.rsm.snapshot_log_bytes > 0 {
        let trailing_bytes = config.rsm.snapshot_log_bytes.saturating_mul(TRAILING_PER_SNAPSHOT);
        raft.trailing_bytes_max = raft.trailing_bytes_max.min(trailing_bytes);
    }
    raft
}

/// Reads the identity and opens the log and the tables. Checks the checksums of all files but those of rows.
fn open_directory(
    disk: &Arc<dyn Disk>,
    config: &NodeConfig,
    signals: &Arc<Signals>,
) -> Result<OpenDirectory, OpenError> {
    // A restore or a recovery that has not finished leaves the directory half written.
    Unfinished::refuse(&**disk)?;
    let found = identity::read(&**disk, config)?;
    let owner = Identity { cluster: config.cluster.clone(), node: config.id };
    let wal_config = WalConfig { cache_bytes: config.log_cache_bytes, ..WalConfig::for_disk(&**disk) };
    let log = Wal::open_with(disk.clone(), owner, wal_config, signals.clone())?;
    // This reads the whole snapshot, only to verify its checksums.
    SnapshotScan::all(&**disk)?;
    // A node writes its identity before any entry that names its cluster. So this one has lost the file.
    let logged_cluster_id = identity::membership(&log.restored).and_then(|membership| membership.cluster_id);
    if found.is_none()
        && let Some(cluster_id) = logged_cluster_id
    {
        return Err(IdentityFile::missing(&**disk, cluster_id).into());
    }
    let snapshots = log.storage.snapshots();
    let rows = new_row_store(&snapshots, memory_limit());
    // This opens the files of rows that the newest snapshot needs, if it needs any.
    open_base(&rows, &snapshots)?;
    Ok(OpenDirectory { identity: found, log, rows })
}

fn log_recovery(id: NodeId, restored: &Restored) {
    let term = restored.term;
    let last_index = restored.last_index();
    let snapshot_index = restored.snapshot.as_ref().map(|snapshot| snapshot.last_index);
    if term == 0 && last_index == 0 && snapshot_index.is_none() {
        tracing::info!(id, "the data directory is new");
    } else {
        tracing::info!(id, term, last_index, snapshot_index, "recovered the log");
    }
}
