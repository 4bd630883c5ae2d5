//! How the tasks of a node save and send snapshots.

use std::io;
use std::sync::{Arc, OnceLock};

use tokio::task::JoinError;
use traitwire::sync::Mutex;

use super::paced::Paced;
use super::{Check, Snapshots, Storage, StorageError};
use crate::services::raft::{Index, NodeId, SnapshotBytes, SnapshotMeta};

/// How a node saves its own state.
#[derive(Clone, Copy)]
#[allow(missing_debug_implementations, reason = "only `traitwire-raft` uses it")]
pub struct Saving {
    /// Reads the saved state back. The snapshot is published only if this succeeds.
    pub check: Option<Check>,
    /// Whether the saving thread pauses to leave the disk to the log.
    pub is_paced: bool,
    /// How much of the log a leader keeps for nodes that are behind, because sending the state would cost more.
    pub kept_log_bytes: usize,
}

/// A piece of a snapshot and whether it is the last one, or `None` if the snapshot is gone; see [`Snapshots::read`].
pub type Piece = Result<Option<(SnapshotBytes, bool)>, StorageError>;

/// Reads snapshots for other nodes, if their files are not the whole state.
pub trait SnapshotSender: Send + Sync {
    /// Reads a piece for the node `to`, as [`Snapshots::read`] does.
    fn read(&self, to: NodeId, meta: &SnapshotMeta, offset: u64, bytes_max: usize) -> Piece;

    /// Ends all transfers.
    fn release(&self);
}

/// Gives the tasks of a node access to its snapshots.
#[derive(Clone)]
#[allow(missing_debug_implementations, reason = "only `traitwire-raft` uses it")]
pub struct SnapshotAccess {
    /// The files of the snapshots.
    pub snapshots: Arc<dyn Snapshots>,
    /// What sends them to other nodes, if their files are not the whole state.
    pub sender: Arc<OnceLock<Box<dyn SnapshotSender>>>,
    /// The snapshots from this index on hold wrong data, and are sent to no other node.
    withheld_from: Arc<Mutex<Option<Index>>>,
    is_immediate: bool,
}

impl SnapshotAccess {
    pub(crate) fn new(storage: &dyn Storage) -> Self {
        Self {
            snapshots: storage.snapshots(),
            sender: Arc::default(),
            withheld_from: Arc::default(),
            is_immediate: storage.is_immediate(),
        }
    }

    /// Keeps the snapshots from this index on from other nodes. `None` releases all.
    pub fn withhold_from(&self, index: Option<Index>) {
        *self.withheld_from.lock() = index;
    }

    pub(crate) fn is_withheld(&self, snapshot: &SnapshotMeta) -> bool {
        self.withheld_from.lock().is_some_and(|first| snapshot.last_index >= first)
    }

    /// Saves a state as the snapshot `meta`, and returns `meta` once it is on the disk. With a `check`, the snapshot is
    /// read back first, and counts only if the check accepts it.
    ///
    /// With `is_paced`, the saving thread pauses to leave the disk to the log, unless the log grows much faster than
    /// the snapshot. To tell that, `log_growth` returns how many bytes were added to the log since this call.
    ///
    /// # Errors
    /// The outer error means that the saving thread has panicked, or that the runtime is shutting down. The inner one
    /// means that the snapshot could not be written, or that the check has refused it.
    pub(crate) async fn save(
        &self,
        meta: SnapshotMeta,
        mut state: impl io::Read + Send + 'static,
        Saving { check, is_paced, .. }: Saving,
        log_growth: impl Fn() -> u64 + Send + 'static,
    ) -> Result<Result<SnapshotMeta, StorageError>, JoinError> {
        // An immediate storage saves on the runtime's thread, which must not sleep.
        let is_paced = is_paced && !self.is_immediate;
        self.run(move |snapshots| {
            let state: &mut dyn io::Read = if is_paced { &mut Paced::new(state, &log_growth) } else { &mut state };
            let saved = match check {
                None => snapshots.save(&meta, state),
                Some(check) if is_paced => {
                    snapshots.save_checked(&meta, state, &|written| check(&mut Paced::new(written, &log_growth)))
                }
                Some(check) => snapshots.save_checked(&meta, state, &check),
            };
            saved.map(|()| meta)
        })
        .await
    }

    /// Runs work on a blocking thread, or in place if the storage never blocks.
    ///
    /// # Errors
    /// If the work has panicked, or the runtime is shutting down.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Arc<dyn Snapshots>) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let snapshots = self.snapshots.clone();
        if self.is_immediate {
            Ok(work(&snapshots))
        } else {
            tokio::task::spawn_blocking(move || work(&snapshots)).await
        }
    }
}
