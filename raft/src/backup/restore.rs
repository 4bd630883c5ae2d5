//! Restores a backup to the data directory of a node, which then forms a new cluster.
//!
//! A marker file says that the directory is unfinished. It is written first and removed once everything is synced, so
//! that a node does not start with what a crash has left.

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
use crate::rsm::{MachineType, Pauses, RawStateMachine, Use};
use crate::services::raft::{ClusterId, Goal, Member, Membership, NodeId, SnapshotMeta};
use crate::storage::wal::{Wal, WalConfig};
use crate::storage::{Disk, Identity, IdentityFile, NodeIdentity, RealDisk, Storage, StorageError, Unfinished, lock};

/// A directory that some file systems create themselves.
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
/// have reached, as long as the clock of this machine is about right. Rows that `M` cannot decode are kept, and logged.
/// The tasks of a replicated service are paused in the new cluster, until `rsm.pause` resumes them.
///
/// # Errors
/// If the backup is not intact, or if the directory is not empty or cannot be written. The directory is unchanged then.
pub fn restore<M: RawStateMachine>(
    directory: &Path,
    backup: &mut Reader<impl Read>,
    node: &NewNode,
) -> Result<RestoredNode, BackupError> {
    let machine_type = MachineType::for_machine::<M>();
    let pauses = Pauses::of_restored_tasks(&M::task_types());
    let Restored { node, warnings } = restore_dyn(directory, backup, node, machine_type, |state| {
        if pauses.is_empty() {
            return Ok(Box::new(state));
        }
        let (paused_state, _) = pauses.add_to_snapshot(state)?;
        Ok(Box::new(paused_state))
    })?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    Ok(node)
}

/// A restored node, with what its operator should know.
pub(crate) struct Restored {
    pub(crate) node: RestoredNode,
    pub(crate) warnings: Vec<String>,
}

/// [`restore()`] without the type of the state machine. After a failure it removes what it has written, and the
/// directory too if it has created it. `edit` may change the bytes of the state on their way.
pub(crate) fn restore_dyn(
    directory: &Path,
    backup: &mut Reader<impl Read>,
    node: &NewNode,
    machine_type: &MachineType,
    edit: impl FnOnce(&mut dyn Read) -> io::Result<Box<dyn Read + '_>>,
) -> Result<Restored, BackupError> {
    let failed = |error| StorageError::Io { path: directory.to_owned(), error };
    check_directory(directory)?;
    let is_new = !directory.exists();
    let disk = platform::disk(directory).map_err(failed)?;
    let restored = restore_into(&disk, backup, node, machine_type, edit);
    // The files in a directory that is in use belong to another process.
    let is_in_use = matches!(restored, Err(BackupError::Storage(StorageError::InUse { .. })));
    if restored.is_err() && !is_in_use {
        // If this fails, the marker keeps a node from starting with what is left.
        let _ = clear(&*disk);
        if is_new {
            // This fails if the directory is not empty, and then it should stay.
            let _ = fs::remove_dir(directory);
        }
    }
    restored
}

/// Keeps a node from starting an empty cluster in a directory that is meant for a restore, until one has succeeded.
#[cfg(feature = "cli")]
pub(crate) fn mark_unfinished(directory: &Path) -> Result<(), BackupError> {
    check_directory(directory)?;
    let disk = platform::disk(directory).map_err(|error| StorageError::Io { path: directory.to_owned(), error })?;
    let _lock = lock(&*disk)?;
    Ok(Unfinished::Restore.mark(&*disk)?)
}

/// Checks that a restore would destroy nothing in a directory, which need not exist.
fn check_directory(directory: &Path) -> Result<(), BackupError> {
    match fs::read_dir(directory).and_then(|entries| foreign_entry(directory, entries)) {
        Ok(Some(entry)) => Err(BackupError::NotEmpty { path: directory.to_owned(), entry }),
        Ok(None) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(StorageError::Io { path: directory.to_owned(), error }.into()),
    }
}

/// The name of an entry that a restore must not remove. `None` if the directory contains nothing except the files of an
/// unfinished restore.
fn foreign_entry(directory: &Path, entries: fs::ReadDir) -> io::Result<Option<String>> {
    let mut names = Vec::new();
    for entry in entries {
        let name = entry?.file_name();
        // A restore creates the lock file and a temporary marker before its marker, so a crash may leave them.
        let precedes_marker = name.to_str().is_some_and(Unfinished::precedes_marker);
        if name != LOST_AND_FOUND && !precedes_marker {
            names.push(name);
        }
    }
    let Some(first) = names.first() else { return Ok(None) };
    let is_unfinished_restore = matches!(Unfinished::read(&RealDisk::view(directory)), Ok(Some(Unfinished::Restore)));
    if is_unfinished_restore {
        return Ok(None);
    }
    Ok(Some(first.to_string_lossy().into_owned()))
}

/// Writes the backup as the first snapshot of a new log, checks that the state machine can read it, and gives the
/// directory its identity.
fn restore_into(
    disk: &Arc<dyn Disk>,
    backup: &mut Reader<impl Read>,
    node: &NewNode,
    machine_type: &MachineType,
    edit: impl FnOnce(&mut dyn Read) -> io::Result<Box<dyn Read + '_>>,
) -> Result<Restored, BackupError> {
    {
        // The lock keeps this from clearing a directory in use. It ends with the block: the log takes it again.
        let _lock = lock(&**disk)?;
        Unfinished::Restore.mark(&**disk)?;
        clear_except_marker(&**disk)?;
    }
    let owner = Identity { cluster: node.cluster.clone(), node: node.id };
    let opened = Wal::open_with(disk.clone(), owner, WalConfig::for_disk(&**disk), Arc::default())?;
    let identity = new_cluster_identity(node.id, node.cluster.clone());
    let header = backup.header();
    // The new log begins far above the backup's revision. This may sleep for some seconds.
    let last_index = claim_first_index(header.revision);
    // The backup of a new cluster has no term.
    let last_term = header.term.max(1);
    let snapshot = SnapshotMeta { last_index, last_term, membership: membership(&identity).into() };
    let snapshots = opened.storage.snapshots();
    let edited = edit(backup).map_err(BackupError::State);
    let saved = edited.and_then(|mut state| snapshots.save(&snapshot, &mut state).map_err(BackupError::Storage));
    if let Err(error) = saved {
        // If it was the backup that could not be read, the reader has the precise error.
        return Err(backup.failure().unwrap_or(error));
    }
    let mut state = SnapshotReader::new(snapshots, snapshot.clone());
    let checked = machine_type.check_for(Use::Restore, &mut state).map_err(BackupError::State)?;
    let unreadable = checked.unreadable_rows().map(|rows| format!("{rows}. All rows were restored as they are"));
    let warnings = unreadable.into_iter().chain(checked.unknown_fields()).collect();
    // The new log has only the term and the snapshot. Once it is synced, the closure removes the marker.
    let vote = Op::Vote { term: last_term, voted_for: None };
    let install = Op::Install { snapshot: snapshot.clone(), keep_suffix: false };
    start_log(opened.storage, &[vote, install], || {
        IdentityFile::create(disk.clone(), identity.clone())?;
        Unfinished::done(&**disk)
    })?;
    Ok(Restored { node: RestoredNode { cluster_id: cluster_id(&identity), snapshot }, warnings })
}

/// Writes and syncs the beginning of a log, and then calls `finish`, all while the directory is locked.
pub(super) fn start_log(
    mut storage: Box<dyn Storage>,
    ops: &[Op],
    finish: impl FnOnce() -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    storage.append(ops)?;
    storage.sync()?;
    // This records that the last write was synced, so that damage to it is not taken for an incomplete write.
    storage.idle()?;
    finish()
}

/// The identity of a node that has just bootstrapped a cluster.
pub(super) fn new_cluster_identity(id: NodeId, cluster: String) -> NodeIdentity {
    let mut identity = NodeIdentity::new(id, cluster);
    identity.cluster_id = Some(ClusterId::random());
    identity
}

/// The cluster id in an identity from [`new_cluster_identity`].
pub(super) fn cluster_id(identity: &NodeIdentity) -> ClusterId {
    identity.cluster_id.expect("a founder has a cluster id")
}

/// The membership of a cluster that consists only of this node.
pub(super) fn membership(identity: &NodeIdentity) -> Membership {
    let member = Member {
        id: identity.node,
        incarnation: Some(identity.incarnation),
        // The node announces its URL when it starts.
        url: String::new(),
        goal: Goal::Vote,
    };
    Membership { cluster_id: identity.cluster_id, members: vec![member], ..Membership::from_voters([identity.node]) }
}

/// Removes all files. The marker goes after the data, and the lock file last.
fn clear(disk: &dyn Disk) -> Result<(), StorageError> {
    clear_except_marker(disk)?;
    Unfinished::done(disk)?;
    for name in disk.list().map_err(|error| io_error(disk, error))? {
        disk.remove(&name).map_err(|error| io_error(disk, error))?;
    }
    Ok(())
}

/// Removes the files of an unfinished restore, except for the marker.
fn clear_except_marker(disk: &dyn Disk) -> Result<(), StorageError> {
    let remove = || {
        for name in disk.list()? {
            // The marker and the lock file stay.
            if !Unfinished::is_needed(&name) {
                disk.remove(&name)?;
            }
        }
        // Syncs the directory, so that the files stay removed after a crash.
        disk.sync_names()
    };
    remove().map_err(|error| io_error(disk, error))
}

fn io_error(disk: &dyn Disk, error: io::Error) -> StorageError {
    StorageError::Io { path: disk.path(""), error }
}
