//! Turns the directory of one node into a new cluster after a quorum of the old one is lost forever.
//!
//! Everything in the directory becomes a snapshot whose membership contains only this node. Meanwhile, a marker file
//! says that the directory is unfinished. After a crash, the recovery can be run again from any intermediate state.

use std::path::Path;
use std::sync::Arc;

use super::error::BackupError;
use super::jump::claim_first_index;
use super::restore::{cluster_id, membership, new_cluster_identity, start_log};
use crate::core::Op;
use crate::platform;
use crate::rsm::{DynMachine, RawStateMachine, replay, runs_command};
use crate::services::raft::{ClusterId, Entry, Index, NodeId, Payload, SnapshotMeta, Term};
use crate::storage::wal::{Wal, WalConfig, owner};
use crate::storage::{Disk, Identity, IdentityFile, StorageError, Unfinished};

/// The result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The name of the cluster, which has not changed.
    pub cluster: String,
    /// The id of the node, which has not changed.
    pub node: NodeId,
    /// The id of the old cluster, if it had one.
    pub cluster_id_before: Option<ClusterId>,
    /// The nodes of the old cluster, as far as the directory names them.
    pub members_before: Vec<NodeId>,
    /// The index of the last entry in the old log.
    pub last_index: Index,
    /// The term of that entry.
    pub last_term: Term,
    /// Entries up to this index were certainly committed. Those after it may not have been, and are kept all the same.
    pub committed_index: Index,
    /// The id of the new cluster.
    pub cluster_id: ClusterId,
    /// The snapshot with which the new log begins.
    pub snapshot: SnapshotMeta,
}

/// Makes a node skip the command at `index`, which it cannot apply, and returns the command. All nodes of the
/// cluster must skip it, or their states will differ.
///
/// # Errors
/// If the directory is in use or damaged, or has no command at `index`.
pub fn skip_entry(directory: &Path, index: Index) -> Result<String, BackupError> {
    let (disk, owner) = open_directory(directory)?;
    // The directory stays locked until the storage is dropped.
    let opened = Wal::open(disk.clone(), owner, WalConfig::for_disk(&*disk))?;
    let command = match opened.entries_from(index).next().transpose()? {
        Some((found, Entry { payload: Payload::Command(command), .. })) if found == index => Some(command),
        Some(_) | None => None,
    };
    // Only a call of the state machine or a timer can be skipped, not a decision or the opening of a session.
    let Some(command) = command.filter(runs_command) else {
        let first = opened.restored.base_index + 1;
        let last = opened.restored.last_index();
        return Err(BackupError::NoCommand { path: directory.to_owned(), index, first, last });
    };
    let mut identity = IdentityFile::read(&*disk)?.ok_or_else(|| BackupError::NoLog { path: directory.to_owned() })?;
    // The log stays as it is. The identity file lists what the node must skip, and `create` replaces that file.
    identity.skipped.insert(index);
    IdentityFile::create(disk, identity)?;
    Ok(command.json().to_owned())
}

/// Turns a node's directory into a new cluster of one node. Keeps all entries, committed or not. `machine` is a state
/// machine in its initial state. Revisions jump ahead as after [`restore`](super::restore()).
///
/// # Errors
/// If the directory is in use or damaged, has no log, or has a state that `machine` cannot rebuild.
pub fn recover<M: RawStateMachine>(directory: &Path, machine: M) -> Result<Recovered, BackupError> {
    recover_dyn(directory, Box::new(machine))
}

/// Applies the whole log to `machine`, saves the result as the first snapshot of a new cluster, and replaces the log
/// and the identity file. The directory is marked as unfinished meanwhile.
fn recover_dyn(directory: &Path, machine: Box<dyn DynMachine>) -> Result<Recovered, BackupError> {
    let check_state = machine.machine_type().check_state;
    let (disk, owner) = open_directory(directory)?;
    if Unfinished::read(&*disk)? == Some(Unfinished::Restore) {
        return Err(BackupError::UnfinishedRestore { path: directory.to_owned() });
    }
    let opened = Wal::open_with(disk.clone(), owner.clone(), WalConfig::for_disk(&*disk), Arc::default())?;
    // What the directory holds: the term and the vote, the newest snapshot (`before`), and the log after it.
    let restored = &opened.restored;
    let snapshots = opened.storage.snapshots();
    let before = restored.snapshot.as_ref();
    let last_index = restored.last_index();
    let last_term = restored.last_term();
    // The memberships of the log and then that of the snapshot, so the newest comes first.
    let memberships = restored.memberships().rev().map(|(_, membership)| membership);
    let memberships: Vec<_> = memberships.chain(before.map(|meta| &*meta.membership)).collect();
    let skipped = IdentityFile::read(&*disk)?.map(|identity| identity.skipped).unwrap_or_default();
    // The state after all entries except those that an operator has skipped, in the format of a snapshot.
    let mut state = replay(machine, skipped, &opened)?;

    let identity = new_cluster_identity(owner.node, owner.cluster.clone());
    // The directory has no snapshot of this index yet. The term need not be new, because the new cluster has no other
    // nodes.
    let snapshot = SnapshotMeta {
        // Far above the old log, so that no revision is used again. This may sleep for some seconds.
        last_index: claim_first_index(last_index),
        last_term: restored.term.max(1),
        membership: membership(&identity).into(),
    };
    let recovered = Recovered {
        cluster: owner.cluster,
        node: owner.node,
        cluster_id_before: memberships.iter().find_map(|membership| membership.cluster_id),
        members_before: memberships.first().map(|membership| membership.nodes()).unwrap_or_default(),
        last_index,
        last_term,
        committed_index: before.map_or(0, |meta| meta.last_index),
        cluster_id: cluster_id(&identity),
        snapshot: snapshot.clone(),
    };
    // An earlier recovery may have been interrupted. Its marker must stay even if this one changes nothing.
    let was_unfinished = Unfinished::read(&*disk)?.is_some();
    Unfinished::Recovery.mark(&*disk)?;
    if let Err(error) = snapshots.save_checked(&snapshot, &mut state, &check_state) {
        if !was_unfinished && snapshots.newest().as_ref() == before {
            // The directory is as it was, and its cluster may still come back. If the marker cannot be removed, the
            // recovery has to be run again.
            let _ = Unfinished::done(&*disk);
        }
        return Err(error.into());
    }
    let term = restored.term.max(1);
    let voted_for = restored.voted_for;
    // The log keeps its term and its vote. The snapshot replaces all of its entries.
    let ops = [Op::Vote { term, voted_for }, Op::Install { snapshot, keep_suffix: false }];
    // The closure runs once the log is synced. Removing the marker comes last, and lets the node start again.
    start_log(opened.storage, &ops, || {
        IdentityFile::create(disk.clone(), identity)?;
        Unfinished::done(&*disk)
    })?;
    Ok(recovered)
}

/// Opens a directory that has a log, and returns the node that it belongs to.
fn open_directory(directory: &Path) -> Result<(Arc<dyn Disk>, Identity), BackupError> {
    let no_log = || BackupError::NoLog { path: directory.to_owned() };
    // It is only viewed at first, because opening it would create it.
    let view = platform::view(directory).ok_or_else(no_log)?;
    let owner = owner(&*view)?.ok_or_else(no_log)?;
    let failed = |error| StorageError::Io { path: directory.to_owned(), error };
    Ok((platform::disk(directory).map_err(failed)?, owner))
}
