//! Saves and reads snapshots, and distinguishes a newer snapshot from a failure.

use std::fmt;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::RaftHandle;
use crate::driver::Inbound;
use crate::services::raft::{Index, SnapshotMeta};
use crate::storage::{Saving, SnapshotAccess, Snapshots, StorageError};

/// The size of one read.
const SNAPSHOT_READ_BYTES: usize = 1 << 20;

/// Reads the state in a snapshot; see [`RaftHandle::read_snapshot`].
pub struct SnapshotReader {
    snapshots: Arc<dyn Snapshots>,
    meta: SnapshotMeta,
    /// The offset of the next piece.
    offset: u64,
    /// What is left of the current piece.
    piece: bytes::Bytes,
    /// Whether the current piece is the last one.
    is_last: bool,
    superseded: Superseded,
}

impl fmt::Debug for SnapshotReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReader").field("meta", &self.meta).field("offset", &self.offset).finish_non_exhaustive()
    }
}

/// Whether a read has failed because a newer snapshot has replaced this one.
#[derive(Clone, Debug, Default)]
pub struct Superseded(Arc<AtomicBool>);

impl Superseded {
    /// Whether the snapshot was replaced. [`ApplyStream`](crate::ApplyStream) returns the newer snapshot later. Entries
    /// that come before it belong to the replaced one, and must not be applied to another state.
    pub fn get(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

impl SnapshotReader {
    #[doc(hidden)]
    pub fn new(snapshots: Arc<dyn Snapshots>, meta: SnapshotMeta) -> Self {
        Self {
            snapshots,
            meta,
            offset: 0,
            piece: bytes::Bytes::new(),
            is_last: false,
            superseded: Superseded::default(),
        }
    }

    /// Returns a flag that outlives the reader: whether a newer snapshot has replaced this one.
    pub fn superseded(&self) -> Superseded {
        self.superseded.clone()
    }
}

impl Read for SnapshotReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.piece.is_empty() && !self.is_last {
            let piece = self.snapshots.read(&self.meta, self.offset, SNAPSHOT_READ_BYTES);
            let Some((piece, is_last)) = piece.map_err(io::Error::other)? else {
                self.superseded.0.store(true, Ordering::Release);
                return Err(io::Error::other("there is a newer snapshot"));
            };
            self.offset += piece.0.len() as u64;
            self.piece = piece.0;
            self.is_last = is_last;
        }
        let count = self.piece.len().min(buffer.len());
        buffer[..count].copy_from_slice(&self.piece.split_to(count));
        Ok(count)
    }
}

impl RaftHandle {
    /// Sets the check for snapshots from a leader. A state that `check` cannot read is refused and removed, and does
    /// not replace the state of this node. Only the first call has an effect.
    pub fn check_snapshots(&self, check: impl Fn(&mut dyn Read) -> io::Result<()> + Send + Sync + 'static) {
        let _ = self.snapshot_check.set(Box::new(check));
    }

    /// Saves the state after the entry at `index` as a snapshot, and compacts the log up to there.
    ///
    /// # Errors
    /// If the disk fails. The previous snapshot stays, and the node continues.
    pub async fn save_snapshot(&self, index: Index, state: impl Read + Send + 'static) -> Result<(), StorageError> {
        self.save_as(index, state, Saving { check: None, is_paced: true, kept_log_bytes: 0 }, 0).await
    }

    /// Saves the state after the entry at `index` as a snapshot, as `saving` says, and has the log compacted. Entries
    /// up to `obsolete` leave the log, even if nodes that are behind lack them. It first waits until the entry at
    /// `index` is on this node's disk. It returns `Ok` without saving if a newer snapshot has compacted that entry
    /// meanwhile, or the node has stopped.
    #[doc(hidden)]
    pub async fn save_as(
        &self,
        index: Index,
        state: impl Read + Send + 'static,
        saving: Saving,
        obsolete: Index,
    ) -> Result<(), StorageError> {
        // Other nodes may have committed entries that are not on the disk of this one yet.
        let mut status = self.status.clone();
        // The wait fails if the node has stopped, which `inspect` reports too.
        let _ = status.wait_for(|status| status.durable_index >= index).await;
        let drops_obsolete_entries = obsolete > status.borrow().snapshot_index;
        if drops_obsolete_entries {
            self.log_readers.wait_briefly_for(obsolete.min(index)).await;
        }
        let meta = self.inspect(move |core| core.snapshot_meta(index)).await.flatten();
        // A newer snapshot was installed meanwhile, or the node has stopped.
        let Some(meta) = meta else { return Ok(()) };
        let logged = self.metrics().logged_bytes.clone();
        let before = logged.get();
        // The closure says how much the log has grown, by which saving is paced. The outer result is that of the task,
        // the inner one that of the disk.
        match self.snapshots.save(meta, state, saving, move || logged.get() - before).await {
            Ok(saved) => {
                let saved = Inbound::SnapshotSaved {
                    snapshot: saved?,
                    obsolete,
                    kept_log_bytes: saving.kept_log_bytes,
                    slowest_reader: self.log_readers.slowest(),
                };
                // A node that has stopped finds the snapshot at its next start.
                let _ = self.inbox.send(saved).await;
            }
            Err(panic) if panic.is_panic() => std::panic::resume_unwind(panic.into_panic()),
            // The runtime is shutting down.
            Err(_) => {}
        }
        Ok(())
    }

    #[doc(hidden)]
    pub fn snapshot_access(&self) -> &SnapshotAccess {
        &self.snapshots
    }

    /// The newest snapshot on the disk.
    #[doc(hidden)]
    pub fn newest_snapshot(&self) -> Option<SnapshotMeta> {
        self.snapshots.snapshots.newest()
    }

    /// Reads the state in a snapshot. This blocks. It fails if a newer snapshot has replaced this one, which
    /// [`ApplyStream`](crate::ApplyStream) returns later; see [`SnapshotReader::superseded`].
    pub fn read_snapshot(&self, meta: SnapshotMeta) -> SnapshotReader {
        SnapshotReader::new(self.snapshots.snapshots.clone(), meta)
    }
}
