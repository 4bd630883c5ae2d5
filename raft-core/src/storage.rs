//! The storage of a node: a trait, and its implementations.
//!
//! - [`wal`]: a segmented write-ahead log over a [`Disk`], for production.
//! - [`PersisterStorage`]: one small file that each sync rewrites.
//! - [`Memory`]: for tests and benchmarks.
//!
//! # Invariants
//!
//! - Term, vote, truncations and entries reach the disk as one ordered stream.
//! - A failed sync stops the node and is never retried, because the system may have dropped the data.
//! - A node never guesses at damaged data that is known to have been synced. It rewrites that data from memory, or
//!   gives up its incarnation and fetches everything from a leader. It does the latter only after a quorum of the other
//!   nodes has committed an entry.
//! - With a [`Wal`], a node's memory does not grow with its log, neither while it runs nor when it starts. The newest
//!   entries stay in memory. Of the *evicted* ones before them only the terms do, and an [`EntryReader`] reads the
//!   rest.
//!
//! Only `storage/disk/unix.rs` needs Unix. On other systems, opening a data directory fails.

mod access;
#[doc(hidden)]
pub mod directory;
pub mod disk;
mod evicted;
#[doc(hidden)]
pub mod format;
mod identity_file;
mod log_state;
mod memory;
mod paced;
mod persister;
mod readable;
mod rules;
mod saved_state;
mod snapshot_file;
mod snapshot_view;
mod snapshots;
mod unfinished;
#[doc(hidden)]
pub mod usage;
pub mod wal;

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::core::{DiskSpace, Op, Restored};
use crate::services::raft::{NodeId, SnapshotBytes, SnapshotMeta};

#[doc(hidden)]
pub use access::{Piece, Saving, SnapshotAccess, SnapshotSender};
pub use disk::{Disk, DiskFile, DiskLock, RealDisk};
pub(crate) use evicted::EntryAccess;
pub use evicted::EntryReader;
pub use identity_file::{IdentityFile, NodeIdentity, Standing};
pub use memory::Memory;
pub use persister::PersisterStorage;
#[doc(hidden)]
pub use saved_state::SavedState;
pub use snapshot_view::SnapshotView;
#[doc(hidden)]
pub use snapshots::file_name as snapshot_name;
#[doc(hidden)]
pub use unfinished::Unfinished;
pub use wal::Wal;

/// The log, the term and the vote of one node, as one ordered stream of [`Op`]s. One thread owns it.
///
/// Everything before a successful [`Storage::sync`] survives a crash. Of later operations, a prefix survives.
pub trait Storage: Send {
    /// Adds operations to the stream. They need not be on the disk yet.
    ///
    /// A piece of a snapshot that finds no space is not an error: the snapshot is dropped, and [`Storage::space`]
    /// reports a full disk. Its later pieces are ignored, so the leader must send it from the beginning.
    ///
    /// # Errors
    /// After an error nothing is known about the disk, and every later call fails too. Installing a snapshot that was
    /// not received completely is an error.
    ///
    /// # Panics
    /// If an operation does not continue the stream: entries leave a gap, a second vote in a term, and so on. Writing
    /// it would make the disk unreadable. The panic may come only with [`Storage::sync`].
    fn append(&mut self, ops: &[Op]) -> Result<(), StorageError>;

    /// Makes all added operations durable.
    ///
    /// # Errors
    /// As [`Storage::append`]. A failed sync is never repeated, since the system may have dropped the data.
    fn sync(&mut self) -> Result<(), StorageError>;

    /// Makes all added operations durable, and calls `durable` as soon as they are, before housekeeping such as the
    /// allocation of files.
    ///
    /// # Errors
    /// As [`Storage::sync`]. If only the housekeeping fails, `durable` has been called.
    fn sync_then(&mut self, durable: &mut dyn FnMut()) -> Result<(), StorageError> {
        self.sync()?;
        durable();
        Ok(())
    }

    /// Tells the storage that nothing more will come for a while. It can then prove that the last batch was synced,
    /// which costs a sync unless it is proven already. Operations that were not synced yet are synced too.
    ///
    /// # Errors
    /// As [`Storage::append`].
    fn idle(&mut self) -> Result<(), StorageError>;

    /// Whether another call of [`Storage::idle`] has work to do. Each call does only a little, because the next batch
    /// waits for it.
    fn has_idle_work(&self) -> bool {
        false
    }

    /// Whether there is space for entries. The term, the vote and other promises always find space.
    ///
    /// This costs nothing while there is space. A full disk is checked again with each call except the first, which can
    /// take as long as writing some megabytes. Call it after each sync, and now and then while the disk is full.
    fn space(&mut self) -> DiskSpace;

    /// Whether this storage never blocks, not even on a full disk, so that it needs no thread.
    fn is_immediate(&self) -> bool {
        false
    }

    /// The snapshots, which other threads may save and read at the same time.
    fn snapshots(&self) -> Arc<dyn Snapshots>;

    /// Reads entries in other threads. By default there is no reader, and a node keeps its whole log in memory.
    fn entry_reader(&self) -> Option<Arc<dyn EntryReader>> {
        None
    }
}

/// The snapshots of one node: the newest complete one, and the received part of another.
pub trait Snapshots: Send + Sync {
    /// Saves the state at `meta`. When this returns, the snapshot is on the disk, and it or a newer one is the newest.
    ///
    /// # Errors
    /// An error loses nothing: the previous snapshot stays.
    fn save(&self, meta: &SnapshotMeta, state: &mut dyn io::Read) -> Result<(), StorageError>;

    /// Saves the state at `meta` as a snapshot, but only if `check` accepts it. By default `check` reads a copy in
    /// memory. A storage with files lets it read back what was written.
    ///
    /// # Errors
    /// As [`Snapshots::save`], or that of `check`.
    fn save_checked(
        &self,
        meta: &SnapshotMeta,
        state: &mut dyn io::Read,
        check: SnapshotCheck<'_>,
    ) -> Result<(), StorageError> {
        let mut bytes = Vec::new();
        let failed = |error| StorageError::Io { path: "the snapshot".into(), error };
        state.read_to_end(&mut bytes).map_err(failed)?;
        check(&mut &bytes[..]).map_err(not_read_back).map_err(failed)?;
        self.save(meta, &mut &bytes[..])
    }

    /// Returns at most `bytes_max` bytes of a snapshot from `offset` on, and whether they are its last ones. `None` if
    /// the snapshot is gone.
    ///
    /// Each time a new snapshot is published, an older one stays readable only if it was read since the previous time.
    /// At most [`OLDER_MAX`] older ones stay.
    ///
    /// # Errors
    /// If the disk fails or the file is damaged.
    fn read(
        &self,
        meta: &SnapshotMeta,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Option<(SnapshotBytes, bool)>, StorageError>;

    /// Drops all snapshots except the newest.
    fn release(&self);

    /// The newest snapshot.
    fn newest(&self) -> Option<SnapshotMeta>;

    /// The disk on which tables can keep their rows.
    #[doc(hidden)]
    fn disk(&self) -> Option<Arc<dyn Disk>> {
        None
    }

    /// Adds the last piece to a snapshot that was received up to `offset`. Lets `check` read the whole state, and makes
    /// it the newest snapshot if `check` accepts it. Otherwise the received part is removed, and the previous snapshot
    /// stays.
    ///
    /// The term in which the snapshot was received must be on the disk before this.
    ///
    /// # Errors
    /// If the disk fails or is full. The received part is removed, and the previous snapshot stays.
    fn complete(
        &self,
        meta: &SnapshotMeta,
        offset: u64,
        data: &[u8],
        check: SnapshotCheck<'_>,
    ) -> Result<Completed, StorageError>;
}

/// Checks that a state can be restored, without restoring it.
pub type SnapshotCheck<'a> = &'a dyn Fn(&mut dyn io::Read) -> io::Result<()>;

/// A [`SnapshotCheck`] that captures nothing, such as that of a state machine.
#[doc(hidden)]
pub type Check = fn(&mut dyn io::Read) -> io::Result<()>;

/// Explains the error of a [`SnapshotCheck`] that has refused the node's own snapshot.
#[doc(hidden)]
pub fn not_read_back(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("the state cannot be read back: {error}"))
}

/// The result of [`Snapshots::complete`].
#[derive(Debug)]
pub enum Completed {
    /// This snapshot or a newer one is now the newest.
    Published,
    /// Another received snapshot is still being checked.
    Busy,
    /// The pieces before `offset` are missing.
    Incomplete,
    /// The check has refused the state.
    Refused(io::Error),
}

/// The greatest number of older snapshots that stay readable while they are being read.
pub const OLDER_MAX: usize = 2;

/// Why a disk cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// Reading or writing failed.
    #[error("{path}: {error}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error of the system.
        error: io::Error,
    },
    /// A file differs from what was written and synced.
    #[error("{path}: damaged{}: {what}. {advice}", at_byte(*offset))]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The offset of the damage, or 0 if it has no known place.
        offset: u64,
        /// The damage.
        what: String,
        /// Advice for the operator.
        advice: &'static str,
    },
    /// The directory belongs to another node or cluster, or was written by a release with another format.
    #[error("{path}: {what}")]
    Foreign {
        /// The file.
        path: PathBuf,
        /// The owner of the directory.
        what: String,
    },
    /// Another process uses the directory.
    #[error("{path}: in use by another process")]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// The thread that writes has panicked. Its last writes are only known once the directory is opened again.
    #[error("the thread that writes to the disk has panicked; its message is on standard error")]
    Panicked,
    /// An earlier call has failed.
    #[error("{path}: not usable since an earlier error")]
    Poisoned {
        /// The directory.
        path: PathBuf,
    },
}

/// The place of damage, for messages.
pub(crate) fn at_byte(offset: u64) -> String {
    if offset == 0 { String::new() } else { format!(" at byte {offset}") }
}

/// The owner of a directory. The directory records its owner, and no other node can open it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The name of the cluster.
    pub cluster: String,
    /// The node.
    pub node: NodeId,
}

/// The result of opening a disk.
pub struct Opened {
    /// The storage, ready for new operations.
    pub storage: Box<dyn Storage>,
    /// The recovered state.
    pub restored: Restored,
}

impl fmt::Debug for Opened {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opened").field("restored", &self.restored).finish_non_exhaustive()
    }
}

/// The error number of a disk that cannot read a block.
#[doc(hidden)]
pub const EIO: i32 = 5;

impl StorageError {
    /// Adds the file to an error of a [`Disk`].
    fn io(disk: &dyn Disk, name: &str) -> impl FnOnce(io::Error) -> Self {
        let path = disk.path(name);
        move |error| Self::Io { path, error }
    }

    /// The error of a read. Only there does `EIO` mean that bytes are lost.
    fn read_failed(path: PathBuf, offset: u64, error: io::Error) -> Self {
        match error.raw_os_error() {
            Some(EIO) => Self::Damaged { path, offset, what: error.to_string(), advice: "Check the disk" },
            _ => Self::Io { path, error },
        }
    }

    /// Whether the disk has lost bytes: they have changed, or cannot be read.
    #[doc(hidden)]
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. })
    }

    /// Whether the disk is full, and otherwise works.
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Io { error, .. } if is_disk_full(error))
    }
}

/// Whether an error says that the disk, or this user's share of it, is full.
#[doc(hidden)]
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Locks a directory for this process. It does not wait: a directory that is locked already gives
/// `StorageError::InUse`.
#[doc(hidden)]
pub fn lock(disk: &dyn Disk) -> Result<DiskLock, StorageError> {
    disk.lock().map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => StorageError::InUse { path: disk.path("") },
        _ => StorageError::Io { path: disk.path(""), error },
    })
}

/// The greatest length of a file that is read as a whole. A node writes far shorter ones.
const WHOLE_FILE_BYTES_MAX: u64 = 1 << 30;

/// The whole content of a file.
fn read_all(disk: &dyn Disk, name: &str) -> Result<Vec<u8>, StorageError> {
    let read = || {
        let file = disk.open(name)?;
        let bytes = file.bytes()?;
        if bytes > WHOLE_FILE_BYTES_MAX {
            let message = format!("{bytes} bytes exceed the limit of {WHOLE_FILE_BYTES_MAX}");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
        }
        let bytes = usize::try_from(bytes).map_err(|_| io::ErrorKind::FileTooLarge)?;
        let mut buffer = vec![0; bytes];
        let read = file.read_at(&mut buffer, 0)?;
        buffer.truncate(read);
        Ok(buffer)
    };
    // `read_failed` reports `EIO` as damage at offset 0, and any other error as `Io`.
    read().map_err(|error| StorageError::read_failed(disk.path(name), 0, error))
}

/// Removes a file durably, unless it is gone already.
fn remove(disk: &dyn Disk, name: &str) -> Result<(), StorageError> {
    let removed = match disk.remove(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    };
    removed.and_then(|()| disk.sync_names()).map_err(StorageError::io(disk, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node gives up damaged data, which a failed write must never cause.
    #[test]
    fn only_a_failed_read_is_damage() {
        let eio = || io::Error::from_raw_os_error(5);
        assert!(StorageError::read_failed("file".into(), 0, eio()).is_damage());
        assert!(!StorageError::read_failed("file".into(), 0, io::ErrorKind::PermissionDenied.into()).is_damage());
        assert!(!StorageError::io(&RealDisk::view("data".as_ref()), "file")(eio()).is_damage());
    }
}
