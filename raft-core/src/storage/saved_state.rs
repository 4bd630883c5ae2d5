//! Reads the state in the file of a snapshot, at any offset.

use std::io::{self, Read, Seek, SeekFrom};
use std::sync::Arc;

use super::Disk;
use super::snapshot_file::Reader;
use super::snapshots::newest_in;
use crate::services::raft::Index;

/// A position in the state of a snapshot. Clones share the open file, which stays readable when a newer snapshot has
/// replaced it.
#[derive(Clone)]
#[allow(missing_debug_implementations, reason = "only `traitwire-raft` uses it")]
pub struct SavedState {
    file: Arc<Reader>,
    offset: u64,
}

impl SavedState {
    /// Opens the newest snapshot. Fails with `NotFound` unless it is the one at `index`.
    pub fn open(disk: &dyn Disk, index: Index) -> io::Result<Self> {
        let newest = newest_in(disk).map_err(io::Error::other)?;
        let file = newest.filter(|file| file.meta.last_index == index).ok_or(io::ErrorKind::NotFound)?;
        Ok(Self { file: Arc::new(file), offset: 0 })
    }
}

impl Read for SavedState {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (bytes, _is_last) = self.file.read(self.offset, buffer.len()).map_err(io::Error::other)?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        self.offset += bytes.len() as u64;
        Ok(bytes.len())
    }
}

impl Seek for SavedState {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        let offset = match position {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::Current(distance) => self.offset.checked_add_signed(distance),
            SeekFrom::End(distance) => self.file.state_bytes.checked_add_signed(distance),
        };
        self.offset = offset.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.offset)
    }
}
