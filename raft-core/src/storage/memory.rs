//! A storage in memory, for tests and benchmarks.

use std::fmt;
use std::io::Read;
use std::sync::{Arc, MutexGuard};

use traitwire::sync::Mutex;

use bytes::Bytes;

use super::log_state::LogState;
use super::readable::Readable;
use super::{Completed, Opened, SnapshotCheck, Snapshots, Storage, StorageError};
use crate::core::{DiskSpace, Op};
use crate::services::raft::{SnapshotBytes, SnapshotMeta};

/// The content of a disk in memory. Clones share it, so opening it again simulates a restart.
#[derive(Clone, Default)]
pub struct Memory(Arc<Mutex<Synced>>);

impl fmt::Debug for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Memory").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct Synced {
    log: LogState,
    snapshots: Readable<Bytes>,
    /// The received part of a snapshot. It is lost when the storage is opened again.
    received: Option<Received>,
}

/// The pieces of a snapshot that have arrived so far.
struct Received {
    meta: SnapshotMeta,
    bytes: Vec<u8>,
}

impl Received {
    /// Whether a piece of the snapshot `meta` at `offset` is the next one.
    fn is_continued_by(&self, meta: &SnapshotMeta, offset: u64) -> bool {
        self.meta == *meta && self.bytes.len() as u64 == offset
    }
}

impl Memory {
    /// Opens a storage with everything that earlier ones have synced. Use one at a time.
    pub fn open(&self) -> Opened {
        let mut synced = self.locked();
        synced.received = None;
        let snapshot = synced.snapshots.newest_meta().cloned();
        // If the snapshot is ahead of the log, the log begins again after the snapshot.
        synced.log.reconcile(snapshot.as_ref()).expect("a snapshot is there before entries are compacted");
        let restored = synced.log.clone().restored(snapshot);
        drop(synced);
        let storage = MemoryStorage { memory: self.clone(), unsynced: Vec::new() };
        Opened { storage: Box::new(storage), restored }
    }

    fn locked(&self) -> MutexGuard<'_, Synced> {
        self.0.lock()
    }

    /// Makes a snapshot the newest one, unless it or a newer one is there already.
    fn publish(&self, meta: SnapshotMeta, state: Bytes) {
        let mut synced = self.locked();
        if synced.snapshots.newest_meta().is_none_or(|newest| newest.last_index < meta.last_index) {
            synced.snapshots.publish(meta, state);
        }
    }
}

struct MemoryStorage {
    memory: Memory,
    unsynced: Vec<Op>,
}

impl MemoryStorage {
    /// Adds a piece of a snapshot. The last one publishes the snapshot. A piece that neither begins one nor is the next
    /// drops what was received.
    fn receive(&mut self, snapshot: SnapshotMeta, offset: u64, data: &[u8], last: bool) {
        let mut synced = self.memory.locked();
        let mut received = match synced.received.take() {
            _ if offset == 0 => Received { meta: snapshot, bytes: Vec::new() },
            Some(received) if received.is_continued_by(&snapshot, offset) => received,
            _ => return,
        };
        received.bytes.extend(data);
        if last {
            drop(synced);
            self.memory.publish(received.meta, received.bytes.into());
        } else {
            synced.received = Some(received);
        }
    }
}

impl Storage for MemoryStorage {
    fn append(&mut self, ops: &[Op]) -> Result<(), StorageError> {
        self.unsynced.extend_from_slice(ops);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        for op in std::mem::take(&mut self.unsynced) {
            if let Op::SnapshotPiece { snapshot, offset, data, last } = op {
                self.receive(snapshot, offset, &data.0, last);
            } else if let Err(what) = self.memory.locked().log.apply(op) {
                panic!("a write does not continue the log: {what}");
            }
        }
        Ok(())
    }

    fn idle(&mut self) -> Result<(), StorageError> {
        self.sync()
    }

    fn space(&mut self) -> DiskSpace {
        DiskSpace::Free
    }

    fn is_immediate(&self) -> bool {
        true
    }

    fn snapshots(&self) -> Arc<dyn Snapshots> {
        Arc::new(self.memory.clone())
    }
}

impl Snapshots for Memory {
    fn save(&self, meta: &SnapshotMeta, state: &mut dyn Read) -> Result<(), StorageError> {
        let mut bytes = Vec::new();
        state.read_to_end(&mut bytes).map_err(|error| StorageError::Io { path: "memory".into(), error })?;
        self.publish(meta.clone(), bytes.into());
        Ok(())
    }

    fn read(
        &self,
        meta: &SnapshotMeta,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Option<(SnapshotBytes, bool)>, StorageError> {
        let state = self.locked().snapshots.read(meta);
        Ok(state.map(|state| {
            let begin = usize::try_from(offset).unwrap_or(usize::MAX).min(state.len());
            let end = begin.saturating_add(bytes_max).min(state.len());
            (SnapshotBytes(state.slice(begin..end)), end == state.len())
        }))
    }

    fn release(&self) {
        self.locked().snapshots.release();
    }

    fn newest(&self) -> Option<SnapshotMeta> {
        self.locked().snapshots.newest_meta().cloned()
    }

    fn complete(
        &self,
        meta: &SnapshotMeta,
        offset: u64,
        data: &[u8],
        check: SnapshotCheck<'_>,
    ) -> Result<Completed, StorageError> {
        // This snapshot or a newer one is there already.
        if self.newest().is_some_and(|newest| newest.last_index >= meta.last_index) {
            return Ok(Completed::Published);
        }
        let received = self.locked().received.take_if(|received| received.is_continued_by(meta, offset));
        let Some(Received { mut bytes, .. }) = received else { return Ok(Completed::Incomplete) };
        bytes.extend(data);
        Ok(match check(&mut bytes.as_slice()) {
            Ok(()) => {
                self.publish(meta.clone(), bytes.into());
                Completed::Published
            }
            Err(error) => Completed::Refused(error),
        })
    }
}
