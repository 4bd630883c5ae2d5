//! Restores a backup to the data folder of a node, which then forms a new cluster.
//!
//! A mark in the folder says that it is unfinished. It is written first and removed once everything is synced, so that
//! a node does not start with what a crash has left.

use std::fs;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use super::error::BackupError;
use super::jump::claim_first_index;
use super::reader::Reader;
use crate::SnapshotReader;
use crate::core::Op;
use crate::platform;
use crate::rsm::{MachineType, RawStateMachine, Use};
use crate::services::raft::{ClusterId, Goal, Member, Membership, NodeId, SnapshotMeta};
use crate::storage::wal::{Wal, WalConfig};
use crate::storage::{Disk, Identity, IdentityFile, NodeIdentity, RealDisk, Storage, StorageError, Unfinished, lock};

/// A folder that some file systems create themselves.
const LOST_AND_FOUND: &str = "lost+found";

/// The identity of a restored node.
#[derive(Clone, Debug)]
pub struct NewNode {
    /// The id of the node.
    pub id: NodeId,
    /// The name of the cluster.
    pub cluster: String,
}

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredNode {
    /// The id of the new cluster.
    pub cluster_id: ClusterId,
    /// The snapshot with which the log begins.
    pub snapshot: SnapshotMeta,
}

/// Restores a backup of a state machine `M` to a directory. Revisions continue far above all that the old cluster can
/// have reached, as long as the clock of this machine is about right.
///
/// # Errors
/// If the backup is not intact, or if the directory is not empty or cannot be written. The directory is unchanged then.
pub fn restore<M: RawStateMachine>(
    folder: &Path,
    backup: &mut Reader<impl Read>,
    node: &NewNode,
) -> Result<RestoredNode, BackupError> {
    restore_dyn(folder, backup, node, MachineType::for_machine::<M>())
}

/// [`restore`] without the type of the state machine.
pub(crate) fn restore_dyn(
    folder: &Path,
    backup: &mut Reader<impl Read>,
    node: &NewNode,
    machine_type: &MachineType,
) -> Result<RestoredNode, BackupError> {
    let failed = |error| StorageError::Io { path: folder.to_owned(), error };
    let is_new = match fs::read_dir(folder) {
        Ok(entries) => {
            check_empty(folder, entries).map_err(failed)??;
            false
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => true,
        Err(error) => return Err(failed(error).into()),
    };
    let disk = platform::disk(folder).map_err(failed)?;
    let restored = restore_into(&disk, backup, node, machine_type);
    if restored.is_err() && !matches!(restored, Err(BackupError::Storage(StorageError::InUse { .. }))) {
        let _left_marked_as_unfinished = clear(&*disk);
        if is_new {
            let _not_ours_alone = fs::remove_dir(folder);
        }
    }
    restored
}

/// Checks that a folder contains nothing except the files of an unfinished restore.
fn check_empty(folder: &Path, entries: fs::ReadDir) -> io::Result<Result<(), BackupError>> {
    let mut names = Vec::new();
    for entry in entries {
        let name = entry?.file_name();
        let is_before_mark = name.to_str().is_some_and(Unfinished::is_before_mark);
        if name != LOST_AND_FOUND && !is_before_mark {
            names.push(name);
        }
    }
    if names.is_empty() || matches!(Unfinished::read(&RealDisk::view(folder)), Ok(Some(Unfinished::Restore))) {
        return Ok(Ok(()));
    }
    let entry = names[0].to_string_lossy().into_owned();
    Ok(Err(BackupError::NotEmpty { path: folder.to_owned(), entry }))
}

fn restore_into(
    disk: &Arc<dyn Disk>,
    backup: &mut Reader<impl Read>,
    node: &NewNode,
    machine_type: &MachineType,
) -> Result<RestoredNode, BackupError> {
    {
        let _lock = lock(&**disk)?;
        Unfinished::Restore.mark(&**disk)?;
        clear_but_mark(&**disk)?;
    }
    let whose = Identity { cluster: node.cluster.clone(), node: node.id };
    let opened = Wal::open_with(disk.clone(), whose, WalConfig::for_disk(&**disk), Arc::default())?;
    let identity = founder(node.id, node.cluster.clone());
    let header = backup.header();
    // The backup of a new cluster has no term.
    let (last_index, last_term) = (claim_first_index(header.revision), header.term.max(1));
    let snapshot = SnapshotMeta { last_index, last_term, membership: membership(&identity).into() };
    let snapshots = opened.storage.snapshots();
    if let Err(error) = snapshots.save(&snapshot, backup) {
        return Err(backup.failure().unwrap_or(BackupError::Storage(error)));
    }
    let mut state = SnapshotReader::new(snapshots, snapshot.clone());
    machine_type.check_for(Use::Restore, &mut state).map_err(BackupError::State)?;
    let term = Op::Vote { term: last_term, voted_for: None };
    begin(opened.storage, &[term, Op::Install { snapshot: snapshot.clone(), keep_suffix: false }], || {
        IdentityFile::create(disk.clone(), identity.clone())?;
        Unfinished::done(&**disk)
    })?;
    Ok(RestoredNode { cluster_id: cluster_id(&identity), snapshot })
}

/// Writes and syncs the beginning of a log, and then calls `last`, all while the folder is locked.
pub(super) fn begin(
    mut storage: Box<dyn Storage>,
    ops: &[Op],
    last: impl FnOnce() -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    storage.append(ops)?;
    storage.sync()?;
    storage.idle()?;
    last()
}

/// The identity of a node that has just founded a cluster.
pub(super) fn founder(id: NodeId, cluster: String) -> NodeIdentity {
    let mut identity = NodeIdentity::new(id, cluster);
    identity.cluster_id = Some(ClusterId::random());
    identity
}

pub(super) fn cluster_id(founder: &NodeIdentity) -> ClusterId {
    founder.cluster_id.expect("a founder has a cluster id")
}

/// The membership of a cluster that consists only of its founder.
pub(super) fn membership(founder: &NodeIdentity) -> Membership {
    let member = Member {
        id: founder.node,
        incarnation: Some(founder.incarnation),
        // The node announces its URL when it starts.
        url: String::new(),
        goal: Goal::Vote,
    };
    Membership { cluster_id: founder.cluster_id, members: vec![member], ..Membership::from_voters([founder.node]) }
}

/// Removes everything, the mark last.
fn clear(disk: &dyn Disk) -> Result<(), StorageError> {
    clear_but_mark(disk)?;
    Unfinished::done(disk)?;
    for name in disk.list().map_err(|error| io_error(disk, error))? {
        disk.remove(&name).map_err(|error| io_error(disk, error))?;
    }
    Ok(())
}

/// Removes the files of an unfinished restore, except for the mark.
fn clear_but_mark(disk: &dyn Disk) -> Result<(), StorageError> {
    let remove = || {
        for name in disk.list()? {
            if !Unfinished::is_needed(&name) {
                disk.remove(&name)?;
            }
        }
        disk.sync_names()
    };
    remove().map_err(|error| io_error(disk, error))
}

fn io_error(disk: &dyn Disk, error: io::Error) -> StorageError {
    StorageError::Io { path: disk.path(""), error }
}
