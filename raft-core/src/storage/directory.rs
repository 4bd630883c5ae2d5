//! The files of a data directory as a whole.

use super::snapshot_file::Reader;
use super::snapshots::{is_snapshot, newest_in};
use super::wal::segment_number;
use super::{Disk, StorageError, remove};
use crate::services::raft::Index;

/// How much of a snapshot is checked at once.
const PIECE_BYTES: usize = 1 << 20;

/// Checks the checksums of the newest snapshot, piece by piece.
#[allow(missing_debug_implementations, reason = "only `traitwire-raft` uses it")]
pub struct SnapshotScan {
    reader: Reader,
    offset: u64,
}

impl SnapshotScan {
    /// Checks the header. `None` if there is no snapshot.
    pub fn begin(disk: &dyn Disk) -> Result<Option<Self>, StorageError> {
        Ok(newest_in(disk)?.map(|reader| Self { reader, offset: 0 }))
    }

    /// The index of the last entry in the snapshot.
    pub fn index(&self) -> Index {
        self.reader.meta.last_index
    }

    /// Reads the next piece of the snapshot, which verifies its checksums. Returns the scan of the rest, or `None`
    /// after the last piece.
    pub fn step(self) -> Result<Option<Self>, StorageError> {
        let (piece, is_last) = self.reader.read(self.offset, PIECE_BYTES)?;
        if is_last {
            return Ok(None);
        }
        Ok(Some(Self { offset: self.offset + piece.len() as u64, ..self }))
    }

    /// Checks the whole snapshot, if there is one.
    pub fn all(disk: &dyn Disk) -> Result<(), StorageError> {
        let mut scan = Self::begin(disk)?;
        while let Some(rest) = scan {
            scan = rest.step()?;
        }
        Ok(())
    }
}

/// The state in the newest snapshot.
pub fn newest_state(disk: &dyn Disk) -> Result<Option<impl std::io::Read>, StorageError> {
    Ok(newest_in(disk)?.map(super::snapshots::Stream::new))
}

/// Whether a directory may have more than one snapshot. An older one goes once the name of the newer is durable, so it
/// is then unknown which of them a start would find.
pub fn may_have_several_snapshots(disk: &dyn Disk) -> bool {
    let Ok(names) = disk.list() else { return true };
    names.iter().filter(|name| is_snapshot(name)).count() > 1
}

/// The snapshots and then the segments, each the oldest first.
fn data_files(disk: &dyn Disk) -> Result<Vec<String>, StorageError> {
    let mut names = disk.list().map_err(StorageError::io(disk, ""))?;
    names.retain(|name| is_snapshot(name) || segment_number(name).is_some());
    names.sort_unstable();
    Ok(names)
}

/// Drops the files that are no longer written from the system's cache, so that the next read shows what the disk has.
pub fn evict_cold_files(disk: &dyn Disk) {
    // The last two are the active segment and the next one.
    for name in data_files(disk).unwrap_or_default().iter().rev().skip(2) {
        if let Ok(file) = disk.open(name) {
            file.evict();
        }
    }
}

/// Removes the snapshot and the log. Whatever a crash leaves of them lacks its beginning, and so counts as damaged.
pub fn remove_data(disk: &dyn Disk) -> Result<(), StorageError> {
    data_files(disk)?.iter().try_for_each(|name| remove(disk, name))
}
