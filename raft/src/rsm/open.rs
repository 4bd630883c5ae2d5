//! Opens a data folder and starts a node with it.

use std::sync::Arc;

use super::apply::Start;
use super::apply::marker::{Answered, Answers, program_id};
use super::apply::replay::{Unfit, check_rows, check_timers, check_versions, open_rows, rehearse};
use super::config::NodeConfig;
use super::error::OpenError;
use super::join::Keeper;
use super::join::identity;
use super::repair::rejoin::{block_on, start_over};
use super::repair::scrub::Scrub;
use super::space::memory::{Quota, memory_limit};
use super::space::monitor::SpaceKeeper;
use super::state::AppliedState;
use super::{DynMachine, DynRsm};
use crate::core::{RaftConfig, Restored};
use crate::rows::RowStore;
use crate::services::raft::{Entry, Incarnation, Membership, NodeId, RunId};
use crate::storage::folder::SnapshotScan;
use crate::storage::wal::{Signals, Wal, WalConfig};
use crate::storage::{
    Disk, Identity, IdentityFile, NodeIdentity, Opened, RealDisk, Standing, StorageError, Unfinished,
};
use crate::{Profile, RaftHandle, RpcTransport, platform};

/// The greatest size of the entries that stay in the log after a snapshot, as a multiple of
/// [`RsmConfig::snapshot_log_bytes`](super::RsmConfig::snapshot_log_bytes).
const TRAILING_PER_SNAPSHOT: usize = 4;

/// A node replays its log before it starts if its program has changed, and also if its snapshot and its log have at
/// most this size. Otherwise it replays while it already votes.
const ALWAYS_REHEARSED_BYTES: u64 = 8 << 20;

/// The log cache takes at most this part of the memory: an eighth.
const MEMORY_PER_LOG_CACHE: u64 = 8;

impl NodeConfig {
    /// Checks the settings, and whether the data directory belongs to this node. Changes nothing.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn check_with_data(&self) -> Result<(), OpenError> {
        self.check()?;
        let disk = RealDisk::view(&self.data);
        Unfinished::refuse(&disk)?;
        identity::read(&disk, self)?;
        Ok(())
    }
}

impl DynRsm {
    pub(crate) fn open(config: &NodeConfig, machine: Box<dyn DynMachine>) -> Result<Arc<Self>, OpenError> {
        config.check()?;
        let failed = |error| OpenError::Io { path: config.data.clone(), error };
        let disk = platform::node_disk(&config.data).map_err(failed)?;
        let (mut config, signals) = (config.clone(), Arc::new(Signals::default()));
        let memory = memory_limit();
        let cache_max = memory.and_then(|memory| usize::try_from(memory / MEMORY_PER_LOG_CACHE).ok());
        config.log_cache_bytes = config.log_cache_bytes.min(cache_max.unwrap_or(usize::MAX));
        let quota = Quota::new(config.quota_bytes, memory, &*machine);
        let (found, opened, rows) = match open_folder(&disk, &config, &signals) {
            Err(OpenError::Storage(damage)) if damage.is_damage() && !platform::is_simulated() => {
                config.peers = block_on(start_over(&disk, &config, damage)).map_err(failed)??;
                open_folder(&disk, &config, &signals)?
            }
            opened => opened?,
        };
        let config @ NodeConfig { cluster, id, peers, rsm, .. } = &config;
        log_recovery(*id, &opened.restored);
        let file = Arc::new(identity::settle(disk.clone(), config, found, &opened.restored)?);
        let NodeIdentity { static_members, skipped, .. } = file.get();
        let start = resume(config, (disk.clone(), file.ids().0), &opened, AppliedState::new(machine, skipped, rows))?;
        let membership = Membership::from_voters(static_members.keys().copied());
        identity::warn_of_peers(config, identity::membership(&opened.restored).unwrap_or(&membership));
        let mut raft_config = RaftConfig::new(*id, membership, fastrand::u64(..))
            .incarnation(file.ids().0)
            .election_timeout(config.election_timeout)
            .heartbeat(config.heartbeat);
        raft_config.log_cache_bytes = config.log_cache_bytes;
        // A log has a segment of room left when it finds its disk full. The entries on their way to it must fit there.
        let segment_bytes = usize::try_from(disk.segment_bytes()).unwrap_or(usize::MAX);
        (raft_config.inflight_bytes_max, raft_config.append_bytes_max) = (segment_bytes / 2, segment_bytes / 8);
        if rsm.snapshot_log_bytes > 0 {
            // Followers that are behind need some old entries. Their size depends on how large the log gets between
            // snapshots.
            let trailing_bytes = rsm.snapshot_log_bytes.saturating_mul(TRAILING_PER_SNAPSHOT);
            raft_config.trailing_bytes_max = raft_config.trailing_bytes_max.min(trailing_bytes);
        }
        let joins = file.standing() == Standing::Joining;
        let urls = if peers.is_empty() { static_members } else { peers.clone() };
        let profile = Profile {
            cluster: cluster.clone(),
            identity: Some(file.clone()),
            peers: urls.clone(),
            bootstrap: config.bootstrap,
            joins,
            schema: config.schema.clone(),
            run: Some(RunId::random()),
            http: config.http.clone(),
        };
        let transport = Arc::new(RpcTransport::new(profile.clone(), *id, &urls));
        let (raft, apply_stream) = RaftHandle::start(profile, raft_config, opened, transport).map_err(failed)?;
        tokio::spawn(Keeper::new(raft.clone(), file.clone(), config).run());
        let rsm = Self::start_with(raft.clone(), apply_stream, start, *rsm);
        let space = SpaceKeeper::new(rsm.clone(), disk.clone(), signals.clone(), quota);
        let scrub = Scrub { rsm: rsm.clone(), disk, identity: file, signals };
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ended = raft.join() => {}
                () = scrub.run() => {}
                () = space.run() => {}
            }
        });
        Ok(rsm)
    }
}

/// Reads the identity and opens the log and the tables. Checks the checksums of all files but those of rows.
fn open_folder(
    disk: &Arc<dyn Disk>,
    config: &NodeConfig,
    signals: &Arc<Signals>,
) -> Result<(Option<NodeIdentity>, Opened, Arc<RowStore>), OpenError> {
    Unfinished::refuse(&**disk)?;
    let found = identity::read(&**disk, config)?;
    let whose = Identity { cluster: config.cluster.clone(), node: config.id };
    let wal_config = WalConfig { cache_bytes: config.log_cache_bytes, ..WalConfig::for_disk(&**disk) };
    let opened = Wal::open_with(disk.clone(), whose, wal_config, signals.clone())?;
    SnapshotScan::all(&**disk)?;
    if let (None, Some(cluster_id)) = (&found, identity::membership(&opened.restored).and_then(|it| it.cluster_id)) {
        return Err(IdentityFile::missing(&**disk, cluster_id).into());
    }
    let (rows, is_open) = open_rows(&opened.storage.snapshots(), memory_limit());
    is_open?;
    Ok((found, opened, rows))
}

/// Checks that this program can continue from a folder, before the node serves or votes.
fn resume(
    config: &NodeConfig,
    (disk, incarnation): (Arc<dyn Disk>, Incarnation),
    opened: &Opened,
    replica: AppliedState,
) -> Result<Start, OpenError> {
    let refused = |what| OpenError::Storage(StorageError::Foreign { path: config.data.clone(), what });
    replica.program.check().and_then(|()| check_versions(&replica, opened)).map_err(refused)?;
    let (log, is_lenient) = (&opened.restored, config.accepts_changed_replies);
    let mut start = Start::new(replica, log.snapshot.is_some());
    start.holds_version = config.holds_version;
    if is_lenient {
        start.be_lenient_to(log.last_index());
    }
    let answered = Answered::read(&*disk, incarnation, log)?;
    let program = program_id((start.replica.machine.machine_type().name)());
    if let Some(answered) = answered.as_ref().filter(|it| it.program != program || is_small(&*disk, log)) {
        match rehearse(&mut start.replica, opened, answered, is_lenient) {
            Ok(()) => {}
            Err(Unfit::Refused(what)) => return Err(refused(what)),
            Err(Unfit::Fails(error)) => start.failure = Some(error),
        }
    }
    if start.failure.is_none() && answered.as_ref().is_none_or(|it| it.program != program) {
        check_timers(&start.replica, opened).and_then(|()| check_rows(&start.replica)).map_err(refused)?;
    }
    start.answers = Some(Answers::start(disk, (incarnation, program), answered.as_ref()));
    Ok(start)
}

fn is_small(disk: &dyn Disk, log: &Restored) -> bool {
    let snapshots = disk.list().unwrap_or_default().into_iter().filter(|name| name.ends_with(".snap"));
    let snapshot_bytes: u64 = snapshots.filter_map(|name| disk.open(&name).and_then(|file| file.bytes()).ok()).sum();
    let log_bytes: usize = log.entries.iter().map(Entry::command_bytes).sum();
    log.evicted.last_index().is_none() && snapshot_bytes + log_bytes as u64 <= ALWAYS_REHEARSED_BYTES
}

fn log_recovery(id: NodeId, restored: &Restored) {
    let last_index = restored.last_index();
    let snapshot_index = restored.snapshot.as_ref().map(|snapshot| snapshot.last_index);
    if restored.term == 0 && last_index == 0 && snapshot_index.is_none() {
        tracing::info!(id, "the data directory is new");
    } else {
        let term = restored.term;
        tracing::info!(id, term, last_index, snapshot_index, "recovered the log");
    }
}
