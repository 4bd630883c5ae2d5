//! Gives a file its name only once it is complete.

use std::io;
use std::path::Path;

use tempfile::NamedTempFile;
pub(crate) use traitwire::directory::{directory_of, sync_directory};

/// What happens if a file with the name of a new one exists.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum IfExists {
    Replace,
    Fail,
}

/// The error of a file that is complete and has its name, but whose directory could not be synced.
#[derive(Debug, thiserror::Error)]
#[error("the file was written, but may not survive a crash, because its directory was not synced: {0}")]
pub(crate) struct NotDurable(io::Error);

/// Syncs a complete temporary file, renames it and syncs its directory. So the file at `path` is never incomplete, even
/// after a crash. Only an error with [`NotDurable`] inside leaves the new file there.
pub(crate) fn publish(file: NamedTempFile, path: &Path, if_exists: IfExists) -> io::Result<()> {
    file.as_file().sync_all().map_err(|error| not_written("fsync", error))?;
    match if_exists {
        IfExists::Replace => file.persist(path).map_err(|failed| not_written("rename", failed.error))?,
        IfExists::Fail => file
            .persist_noclobber(path)
            .map_err(|failed| not_written("rename with RENAME_NOREPLACE, or hard links", failed.error))?,
    };
    sync_directory(directory_of(path)).map_err(|error| io::Error::new(error.kind(), NotDurable(error)))
}

/// Names the call, if its error is one with which a file system says that it lacks it. For `link`, that is `EPERM`.
fn not_written(call: &str, error: io::Error) -> io::Error {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    if !matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported) {
        return error;
    }
    io::Error::new(error.kind(), format!("the file was not written, because the file system refuses {call}: {error}"))
}
