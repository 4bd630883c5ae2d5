//! What is in the file of a backup or of a snapshot.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::error::BackupError;
use super::file;
use super::reader::Reader;
use crate::rsm;
use crate::services::backup::BackupHeader;
use crate::services::raft::SnapshotMeta;
use crate::storage::SnapshotView;

/// The kind of a file, with its header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A backup.
    Backup(BackupHeader),
    /// A snapshot of a node.
    Snapshot(SnapshotMeta),
}

/// The contents of a backup or snapshot file that was read and checked as a whole. `T` is what the caller wants to know
/// about the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents<T> {
    /// What the file is.
    pub kind: Kind,
    /// The size of the state in bytes.
    pub state_bytes: u64,
    /// What the caller's function made of the state.
    pub state: T,
}

impl<T> Contents<T> {
    /// Reads a file and checks all of it. `inspect` gets the state as
    /// [`Snapshot::restore`](crate::rsm::Snapshot::restore) reads it. Tables are loaded into memory.
    ///
    /// # Errors
    /// If the file cannot be read, is of another kind or is damaged, or if `inspect` fails.
    pub fn read(path: &Path, inspect: impl FnOnce(&mut dyn Read) -> io::Result<T>) -> Result<Self, BackupError> {
        Self::read_with_head(path, |state| rsm::inspect_state(state, inspect))
    }

    /// Reads a file and checks all of it. `inspect` gets the raw bytes of the snapshot in it, including the header
    /// before the state. The first bytes of the file decide whether it is a snapshot or a backup.
    pub(crate) fn read_with_head(
        path: &Path,
        inspect: impl FnOnce(&mut dyn Read) -> io::Result<T>,
    ) -> Result<Self, BackupError> {
        let file = File::open(path).map_err(BackupError::Io)?;
        if !file.metadata().map_err(BackupError::Io)?.is_file() {
            return Err(BackupError::Io(io::Error::new(io::ErrorKind::InvalidInput, "not a regular file")));
        }
        let mut magic = Vec::new();
        (&file).take(file::MAGIC.len() as u64).read_to_end(&mut magic).map_err(BackupError::Io)?;
        if magic.starts_with(b"TWSNAP") {
            return Self::read_snapshot(path, inspect);
        }
        // A file that ends inside the signature is a backup that was cut off, which the reader reports.
        if magic.is_empty() || !file::MAGIC.starts_with(&magic) {
            return Err(BackupError::NeitherKind);
        }
        // The reader needs the signature too, which was taken from the file above.
        let whole = io::Cursor::new(magic).chain(io::BufReader::new(file));
        Self::read_backup(whole, inspect)
    }

    /// Reads and checks a snapshot file, and lets `inspect` read its state on the way.
    fn read_snapshot(path: &Path, inspect: impl FnOnce(&mut dyn Read) -> io::Result<T>) -> Result<Self, BackupError> {
        let mut view = SnapshotView::open(path)?;
        let state = read_state(&mut view, inspect);
        // Damage is reported first, because it also makes `inspect` fail.
        if let Some(error) = view.failure() {
            return Err(BackupError::Storage(error));
        }
        let state = state.map_err(BackupError::State)?;
        // The state was read to its end, so the offset in it is its size.
        Ok(Self { kind: Kind::Snapshot(view.meta().clone()), state_bytes: view.offset(), state })
    }

    /// Reads and checks a backup file, and lets `inspect` read its state on the way.
    fn read_backup(file: impl Read, inspect: impl FnOnce(&mut dyn Read) -> io::Result<T>) -> Result<Self, BackupError> {
        let mut reader = Reader::open(file)?;
        let state = read_state(&mut reader, inspect);
        let kind = Kind::Backup(reader.header().clone());
        // Damage is reported first, because it also makes `inspect` fail.
        let summary = reader.finish()?;
        let state = state.map_err(BackupError::State)?;
        Ok(Self { kind, state_bytes: summary.state_bytes, state })
    }
}

/// Reads a state to its end, even if `inspect` does not: only then are all checksums checked.
fn read_state<T>(mut state: &mut dyn Read, inspect: impl FnOnce(&mut dyn Read) -> io::Result<T>) -> io::Result<T> {
    let result = inspect(&mut state);
    io::copy(&mut state, &mut io::sink())?;
    result
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::storage::StorageError;

    fn read(path: &Path) -> Result<Contents<()>, BackupError> {
        Contents::read(path, |_| Ok(()))
    }

    #[test]
    fn files_of_other_kinds_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        assert!(matches!(read(folder.path()), Err(BackupError::Io(_))));
        assert!(matches!(read(&folder.path().join("none")), Err(BackupError::Io(_))));
        let file = folder.path().join("file");
        for bytes in [&b""[..], b"T", b"TWLOG\0\r\n", b"other bytes than those of a backup"] {
            std::fs::write(&file, bytes).unwrap();
            let refused = read(&file).unwrap_err();
            let is_cut_off = matches!(refused, BackupError::CutOff { offset: 1, .. });
            assert!(matches!(refused, BackupError::NeitherKind) || bytes == b"T" && is_cut_off, "{refused}");
        }
        std::fs::write(&file, b"TWSNAP\r\nnot a whole header").unwrap();
        assert!(matches!(read(&file), Err(BackupError::Storage(StorageError::Damaged { .. }))));
    }
}
