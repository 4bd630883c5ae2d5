//! Reads one snapshot file without a node.

use std::fmt;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use super::snapshot_file::Reader;
use super::snapshots::Stream;
use super::{RealDisk, StorageError};
use crate::services::raft::SnapshotMeta;

/// A snapshot file. Its [`Read`] implementation returns the state, and checks each part before it returns it.
pub struct SnapshotView(Stream);

impl fmt::Debug for SnapshotView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotView").field("meta", self.meta()).finish_non_exhaustive()
    }
}

impl SnapshotView {
    /// Reads the header of a file.
    ///
    /// # Errors
    /// If the file cannot be read, or is not a whole snapshot.
    pub fn open(path: &Path) -> Result<Self, StorageError> {
        let not_a_file = || StorageError::Io { path: path.to_owned(), error: ErrorKind::InvalidInput.into() };
        let name = path.file_name().and_then(|name| name.to_str()).ok_or_else(not_a_file)?;
        let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
        let disk = RealDisk::view(directory.unwrap_or(Path::new(".")));
        Reader::open(&disk, name).map(|reader| Self(Stream::new(reader)))
    }

    /// The last entry that the snapshot contains, and the membership.
    pub fn meta(&self) -> &SnapshotMeta {
        self.0.meta()
    }

    /// The number of bytes read so far.
    pub fn offset(&self) -> u64 {
        self.0.offset()
    }

    /// The error that ended reading, if there was one.
    pub fn failure(&mut self) -> Option<StorageError> {
        self.0.take_failure()
    }
}

impl Read for SnapshotView {
    /// The error is only a message; [`SnapshotView::failure`] returns the cause.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}
