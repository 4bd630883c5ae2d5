//! Marks a directory while a restore or a recovery writes it. A marked directory does not open.
//!
//! In format 1, the marker is the line `restore` or `recover`. A later format is a JSON object with `format`.

use std::io;

use traitwire::log::Excerpt;

use super::disk::{LOCK_NAME, MARKER_NAME, TEMPORARY_MARKER_NAME};
use super::{Disk, StorageError, format};
use crate::program_name::program_name;

/// The most that is read of a marker.
const MARKER_BYTES_MAX: usize = 4 << 10;

/// The operation that writes the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unfinished {
    /// A backup is being restored.
    Restore,
    /// The directory of a lost cluster is being turned into a cluster of its own.
    Recovery,
}

impl Unfinished {
    fn text(self) -> &'static str {
        match self {
            Self::Restore => "restore\n",
            Self::Recovery => "recover\n",
        }
    }

    /// The operation that has marked the directory, if any. A marker that this release does not know is an error.
    pub fn read(disk: &dyn Disk) -> Result<Option<Self>, StorageError> {
        let file = match disk.open(MARKER_NAME) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => other.map_err(StorageError::io(disk, MARKER_NAME))?,
        };
        let mut text = [0; MARKER_BYTES_MAX];
        let read = file.read_at(&mut text, 0).map_err(StorageError::io(disk, MARKER_NAME))?;
        let text = String::from_utf8_lossy(&text[..read]);
        if let Some(known) = [Self::Restore, Self::Recovery].into_iter().find(|known| known.text() == text) {
            return Ok(Some(known));
        }
        // An unknown marker is refused either way. `check` only tells whether it names a format above 1.
        let what = match format::check(text.as_bytes(), 1) {
            Err(newer) => format!("this marker of unfinished work {newer}"),
            Ok(()) => format!("this marker names work that this binary does not know: `{}`", Excerpt(text.trim_end())),
        };
        Err(StorageError::Foreign { path: disk.path(MARKER_NAME), what })
    }

    /// Whether a file stays while a directory is cleared: the marker, and the lock.
    pub fn is_needed(name: &str) -> bool {
        name == MARKER_NAME || name == LOCK_NAME
    }

    /// Whether a restore creates this file before its marker. A directory with only such files counts as empty.
    pub fn precedes_marker(name: &str) -> bool {
        name == TEMPORARY_MARKER_NAME || name == LOCK_NAME
    }

    /// Marks a directory.
    pub fn mark(self, disk: &dyn Disk) -> Result<(), StorageError> {
        let write = || {
            // An empty marker after a crash would not say whether the directory has data. So it gets its name last.
            let file = disk.create(TEMPORARY_MARKER_NAME)?;
            file.write_at(self.text().as_bytes(), 0)?;
            file.sync()?;
            drop(file);
            disk.rename(TEMPORARY_MARKER_NAME, MARKER_NAME)?;
            disk.sync_names()
        };
        write().map_err(StorageError::io(disk, MARKER_NAME))
    }

    /// Removes the marker, because the directory is complete.
    pub fn done(disk: &dyn Disk) -> Result<(), StorageError> {
        let remove = || {
            // All other names must be durable before the marker goes.
            disk.sync_names()?;
            disk.remove(MARKER_NAME)?;
            disk.sync_names()
        };
        remove().map_err(StorageError::io(disk, MARKER_NAME))
    }

    /// Refuses a directory with a marker.
    pub fn refuse(disk: &dyn Disk) -> Result<(), StorageError> {
        let Some(unfinished) = Self::read(disk)? else { return Ok(()) };
        let program = program_name();
        let what = match unfinished {
            Self::Restore => format!(
                "a restore into this directory has not finished: run `{program} restore` again, with the same \
                 directory. To start an empty cluster here, empty the directory"
            ),
            Self::Recovery => {
                format!("a recovery of this directory has not finished: run `{program} debug recover` again")
            }
        };
        Err(StorageError::Foreign { path: disk.path(""), what })
    }
}

#[cfg(test)]
mod tests {
    use super::super::RealDisk;
    use super::*;

    #[test]
    fn a_mark_of_a_newer_program_is_not_taken_for_a_restore() {
        let folder = tempfile::tempdir().unwrap();
        let read = |text: &str| {
            std::fs::write(folder.path().join(MARKER_NAME), text).unwrap();
            Unfinished::read(&RealDisk::view(folder.path())).map_err(|error| error.to_string())
        };
        assert_eq!(read("restore\n"), Ok(Some(Unfinished::Restore)));
        assert!(read("compact\n").unwrap_err().contains("does not know: `compact`"));
        assert!(read(r#"{"format":2,"work":"restore"}"#).unwrap_err().contains("has format 2"));
    }
}
