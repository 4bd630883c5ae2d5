//! Marks a folder while a restore or a recovery writes it. A marked folder does not open.
//!
//! In format 1, the mark is the line `restore` or `recover`. A later format is a JSON object with `format`.

use std::io;

use traitwire::log::Excerpt;

use super::disk::{LOCK_NAME, MARK_NAME, TEMPORARY_MARK_NAME};
use super::{Disk, StorageError, format};
use crate::program_name::program_name;

/// The most that is read of a mark.
const MARK_BYTES_MAX: usize = 4 << 10;

/// The operation that writes the folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unfinished {
    /// A backup is being restored.
    Restore,
    /// The folder of a lost cluster is being turned into a cluster of its own.
    Recovery,
}

impl Unfinished {
    fn text(self) -> &'static str {
        match self {
            Self::Restore => "restore\n",
            Self::Recovery => "recover\n",
        }
    }

    /// The operation that has marked the folder, if any.
    pub(crate) fn read(disk: &dyn Disk) -> Result<Option<Self>, StorageError> {
        let file = match disk.open(MARK_NAME) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => other.map_err(StorageError::io(disk, MARK_NAME))?,
        };
        let mut text = [0; MARK_BYTES_MAX];
        let read = file.read_at(&mut text, 0).map_err(StorageError::io(disk, MARK_NAME))?;
        let text = String::from_utf8_lossy(&text[..read]);
        if let Some(known) = [Self::Restore, Self::Recovery].into_iter().find(|known| known.text() == text) {
            return Ok(Some(known));
        }
        let what = match format::check(text.as_bytes(), 1) {
            Err(newer) => format!("this marker of unfinished work {newer}"),
            Ok(()) => format!("this marker names work that this binary does not know: `{}`", Excerpt(text.trim_end())),
        };
        Err(StorageError::Foreign { path: disk.path(MARK_NAME), what })
    }

    /// Whether a file stays while a folder is cleared: the mark, and the lock.
    pub(crate) fn is_needed(name: &str) -> bool {
        name == MARK_NAME || name == LOCK_NAME
    }

    /// Whether a file may be in an empty folder, because a restore has left it before it could write its mark.
    pub(crate) fn is_before_mark(name: &str) -> bool {
        name == TEMPORARY_MARK_NAME || name == LOCK_NAME
    }

    /// Marks a folder.
    pub(crate) fn mark(self, disk: &dyn Disk) -> Result<(), StorageError> {
        let write = || {
            // An empty mark after a crash would not say whether the folder has data. So the mark gets its name last.
            let file = disk.create(TEMPORARY_MARK_NAME)?;
            file.write_at(self.text().as_bytes(), 0)?;
            file.sync()?;
            drop(file);
            disk.rename(TEMPORARY_MARK_NAME, MARK_NAME)?;
            disk.sync_names()
        };
        write().map_err(StorageError::io(disk, MARK_NAME))
    }

    /// Removes the mark, because the folder is complete.
    pub(crate) fn done(disk: &dyn Disk) -> Result<(), StorageError> {
        let remove = || {
            // All other names must be durable before the mark goes.
            disk.sync_names()?;
            disk.remove(MARK_NAME)?;
            disk.sync_names()
        };
        remove().map_err(StorageError::io(disk, MARK_NAME))
    }

    /// Refuses a folder with a mark.
    pub(crate) fn refuse(disk: &dyn Disk) -> Result<(), StorageError> {
        let (what, command, how) = match Self::read(disk)? {
            None => return Ok(()),
            Some(Self::Restore) => ("a restore into", "restore", ", with the same directory"),
            Some(Self::Recovery) => ("a recovery of", "debug recover", ""),
        };
        let what = format!("{what} this directory has not finished: run `{} {command}` again{how}", program_name());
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
            std::fs::write(folder.path().join(MARK_NAME), text).unwrap();
            Unfinished::read(&RealDisk::view(folder.path())).map_err(|error| error.to_string())
        };
        assert_eq!(read("restore\n"), Ok(Some(Unfinished::Restore)));
        assert!(read("compact\n").unwrap_err().contains("does not know: `compact`"));
        assert!(read(r#"{"format":2,"work":"restore"}"#).unwrap_err().contains("has format 2"));
    }
}
