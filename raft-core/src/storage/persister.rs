//! A storage over a [`Persister`]: one file with everything, written whole at each sync.
//!
//! The file is `state.json`: `{"format":1,"crc32":N,"state":{…}}`, with the CRC-32 (IEEE) of the text of `state`.
//! Snapshots are files beside it, as those of the log.

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use traitwire::Persister;

use super::log_state::{LogHead, LogState};
use super::snapshots::SnapshotFiles;
use super::{Disk, DiskLock, Identity, Opened, RealDisk, Snapshots, Storage, StorageError, lock};
use crate::core::{DiskSpace, Op};
use crate::services::raft::{Entry, Index, NodeId, Term};

const FILE_NAME: &str = "state.json";
const FORMAT: u32 = 1;
const ADVICE: &str = "Bring back the file as it was written, or leave this node out: the cluster goes on while most of \
    its nodes do. An older copy of the file may break what this node has promised to the others";

/// A simple storage for short logs: each sync writes the whole log.
pub struct PersisterStorage {
    persister: Persister,
    disk: Arc<RealDisk>,
    identity: Identity,
    log: LogState,
    /// Whether the file lacks changes of `log`.
    unsaved: bool,
    snapshots: Arc<SnapshotFiles>,
    /// A snapshot was dropped because the disk is full, and [`Storage::space`] has not reported it yet.
    ran_out: bool,
    poisoned: bool,
    _lock: DiskLock,
}

impl fmt::Debug for PersisterStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PersisterStorage").finish_non_exhaustive()
    }
}

/// The content of the file: a [`Saved`] as JSON text, with its format and checksum.
#[derive(Serialize, Deserialize)]
struct Envelope {
    format: u32,
    crc32: u32,
    state: Box<RawValue>,
}

/// The owner of the log, and all of its state.
#[derive(Serialize, Deserialize)]
struct Saved {
    cluster: String,
    node: NodeId,
    term: Term,
    voted_for: Option<NodeId>,
    base_index: Index,
    base_term: Term,
    entries: Vec<Entry>,
}

impl PersisterStorage {
    /// Opens the state in a directory, or creates one.
    ///
    /// # Errors
    /// - [`StorageError::InUse`] if another process has it open.
    /// - [`StorageError::Foreign`] if it belongs to another node or cluster, or has a newer format.
    /// - [`StorageError::Damaged`] if the file differs from what was written.
    /// - [`StorageError::Io`] if the disk fails.
    pub fn open(directory: &Path, identity: Identity) -> Result<Opened, StorageError> {
        let disk = RealDisk::new(directory).map_err(|error| StorageError::Io { path: directory.into(), error })?;
        let disk = Arc::new(disk);
        let guard = lock(&*disk)?;
        // Only the error matters: `list` fails if one of the node's files is not a regular file, before any is read.
        disk.list().map_err(StorageError::io(&*disk, ""))?;
        let persister = Persister::new(disk.path(FILE_NAME));
        let found = read(&*disk, &persister, &identity)?;
        let snapshots = SnapshotFiles::open(disk.clone())?;
        let newest = snapshots.newest_meta();
        let damaged = |what: String| damaged(&*disk, 0, what);
        if found.is_none() && newest.is_some() {
            return Err(damaged("there is a snapshot, and no state".to_owned()));
        }
        let mut log = found.unwrap_or_default();
        // After a crash, the snapshot may be ahead of the log. The log then begins again after the snapshot.
        log.reconcile(newest.as_ref())
            .map_err(|index| damaged(format!("the entries up to {index} are compacted, and no snapshot has them")))?;
        let mut storage = Self {
            persister,
            disk,
            identity,
            log,
            // The state is saved again, because the last sync may have failed.
            unsaved: true,
            snapshots,
            ran_out: false,
            poisoned: false,
            _lock: guard,
        };
        storage.save()?;
        let restored = storage.log.clone().restored(newest);
        Ok(Opened { storage: Box::new(storage), restored })
    }

    /// Runs an action, unless an earlier one has failed.
    fn guarded(&mut self, action: impl FnOnce(&mut Self) -> Result<(), StorageError>) -> Result<(), StorageError> {
        if self.poisoned {
            return Err(StorageError::Poisoned { path: self.disk.path("") });
        }
        let result = action(self);
        self.poisoned = result.is_err();
        result
    }

    /// Applies an operation to the log in memory, for the next `save`. A piece of a snapshot goes to its own file
    /// instead. Panics if the operation does not continue the log.
    fn add(&mut self, op: &Op) -> Result<(), StorageError> {
        match op {
            Op::SnapshotPiece { .. } => return self.receive(op),
            // The log may refer to a snapshot only once that, or a newer one, is on the disk.
            Op::Install { snapshot, .. } => self.snapshots.require(snapshot)?,
            Op::Vote { .. } | Op::Truncate(_) | Op::Append { .. } | Op::Compact { .. } => {}
        }
        if let Err(what) = self.log.apply(op.clone()) {
            panic!("a write does not continue the log: {what}");
        }
        self.unsaved = true;
        Ok(())
    }

    /// Keeps a piece of a snapshot. If the disk is full, the snapshot is dropped, because the leader can send it again.
    fn receive(&mut self, piece: &Op) -> Result<(), StorageError> {
        // The last piece makes the snapshot durable. Everything before it in the stream must be durable first.
        if matches!(piece, Op::SnapshotPiece { last: true, .. }) {
            self.save()?;
        }
        match self.snapshots.receive(piece) {
            Err(error) if error.is_full() => {
                self.ran_out = true;
                Ok(())
            }
            other => other,
        }
    }

    /// Rewrites the file if the log has changed.
    fn save(&mut self) -> Result<(), StorageError> {
        if !self.unsaved {
            return Ok(());
        }
        let head = &self.log.head;
        let saved = Saved {
            cluster: self.identity.cluster.clone(),
            node: self.identity.node,
            term: head.term,
            voted_for: head.voted_for,
            base_index: head.base_index,
            base_term: head.base_term,
            entries: self.log.entries().cloned().collect(),
        };
        let text = encode(&saved);
        self.persister.try_save(&text).map_err(StorageError::io(&*self.disk, FILE_NAME))?;
        self.unsaved = false;
        Ok(())
    }
}

impl Storage for PersisterStorage {
    fn append(&mut self, ops: &[Op]) -> Result<(), StorageError> {
        self.guarded(|storage| ops.iter().try_for_each(|op| storage.add(op)))
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.guarded(Self::save)
    }

    fn idle(&mut self) -> Result<(), StorageError> {
        self.sync()
    }

    /// Reports only a snapshot that found no space. Nothing is allocated in advance here, so a sync on a full disk
    /// fails.
    fn space(&mut self) -> DiskSpace {
        if std::mem::take(&mut self.ran_out) { DiskSpace::Full } else { DiskSpace::Free }
    }

    fn snapshots(&self) -> Arc<dyn Snapshots> {
        self.snapshots.clone()
    }
}

fn encode(saved: &Saved) -> String {
    let state = serde_json::value::to_raw_value(saved).expect("numbers, texts and commands have a JSON form");
    let crc32 = crc32fast::hash(state.get().as_bytes());
    let envelope = Envelope { format: FORMAT, crc32, state };
    serde_json::to_string(&envelope).expect("numbers, texts and commands have a JSON form")
}

/// Reads the log from `state.json`, and checks its checksum, its format and its owner. `None` if there is no such file.
fn read(disk: &dyn Disk, persister: &Persister, identity: &Identity) -> Result<Option<LogState>, StorageError> {
    let text = match persister.try_read() {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            return Err(damaged(disk, 0, error.to_string()));
        }
        Err(error) => return Err(StorageError::io(disk, FILE_NAME)(error)),
    };
    if text.is_empty() {
        // The persister does not distinguish a missing file from an empty one, and never writes an empty one.
        let names = disk.list().map_err(StorageError::io(disk, ""))?;
        let exists = names.iter().any(|name| name == FILE_NAME);
        return if exists { Err(damaged(disk, 0, "the file is empty".to_owned())) } else { Ok(None) };
    }
    let no_json = |error: serde_json::Error| damaged(disk, error_offset(&text, &error), error.to_string());
    let Envelope { format, crc32, state } = serde_json::from_str(&text).map_err(no_json)?;
    let foreign = |what| Err(StorageError::Foreign { path: disk.path(FILE_NAME), what });
    if crc32 != crc32fast::hash(state.get().as_bytes()) {
        return Err(damaged(disk, 0, "the checksum does not match".to_owned()));
    }
    if format != FORMAT {
        return foreign(format!("written in format {format}, which this version does not know"));
    }
    let saved: Saved = serde_json::from_str(state.get()).map_err(no_json)?;
    if saved.node != identity.node || saved.cluster != identity.cluster {
        return foreign(format!(
            "belongs to node {} of cluster `{}`, not to node {} of cluster `{}`",
            saved.node, saved.cluster, identity.node, identity.cluster
        ));
    }
    // Begin with an empty log at the saved base, and append the saved entries to it.
    let head = LogHead {
        term: saved.term,
        voted_for: saved.voted_for,
        base_index: saved.base_index,
        base_term: saved.base_term,
        last_index: saved.base_index,
    };
    let mut log = LogState::at(head);
    log.apply(Op::Append { first: saved.base_index + 1, entries: saved.entries })
        .map_err(|what| damaged(disk, 0, what))?;
    Ok(Some(log))
}

fn damaged(disk: &dyn Disk, offset: u64, what: String) -> StorageError {
    StorageError::Damaged { path: disk.path(FILE_NAME), offset, what, advice: ADVICE }
}

/// The offset in `text` of a JSON error, whose line and column count from 1.
fn error_offset(text: &str, error: &serde_json::Error) -> u64 {
    let lines_before = text.split_inclusive('\n').take(error.line().saturating_sub(1));
    let line_start: usize = lines_before.map(str::len).sum();
    (line_start + error.column().saturating_sub(1)) as u64
}
