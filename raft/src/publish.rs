//! Gives a file its name only once it is complete.

use std::fs::File;
use std::io;
use std::path::Path;

use tempfile::NamedTempFile;

/// What happens if a file with the name of a new one exists.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum IfExists {
    Replace,
    Fail,
}

/// Syncs a complete temporary file, renames it and syncs its directory. So the file at `path` is never incomplete, even
/// after a crash.
pub(crate) fn publish(file: NamedTempFile, path: &Path, if_exists: IfExists) -> io::Result<()> {
    file.as_file().sync_all()?;
    match if_exists {
        IfExists::Replace => file.persist(path)?,
        IfExists::Fail => file.persist_noclobber(path)?,
    };
    File::open(directory_of(path))?.sync_all()
}

/// The directory that contains a file. The parent of a bare file name is the empty path, which cannot be opened.
pub(crate) fn directory_of(file: &Path) -> &Path {
    match file.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        Some(_) | None => Path::new("."),
    }
}
