//! Writes files that other processes may be reading, such as certificates and tokens.

use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use tempfile::NamedTempFile;

use super::failure::Failure;

/// Replaces a file atomically, so that no process reads a partial file.
/// `mode` has the Unix permissions of the new file, such as `0o600`.
pub(super) fn replace(path: &Path, mode: u32, text: &str) -> Result<(), Failure> {
    let directory = directory_of(path);
    if !directory.is_dir() {
        return Err(Failure::new(format!("there is no directory {}", directory.display())));
    }
    let written = || -> io::Result<()> {
        let mut file = tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(directory)?;
        file.write_all(text.as_bytes())?;
        publish(file, path, IfExists::Replace)
    };
    written().map_err(|error| cannot_write(path, &error))
}

/// How the name of a file of an archive begins until it is complete.
pub(super) const UNFINISHED: &str = ".traitwire-backup-";
/// The same for one that its writer locks, as earlier releases do not.
pub(super) const LOCKED_WHILE_UNFINISHED: &str = ".traitwire-backup-locked-";

/// Creates a temporary file for a backup or for entries. It is locked while this process lives, so that others can tell
/// it from one that a killed process has left.
pub(super) fn unfinished_file(directory: &Path) -> io::Result<NamedTempFile> {
    let file = tempfile::Builder::new().prefix(LOCKED_WHILE_UNFINISHED).tempfile_in(directory)?;
    // On a file system without locks, the others cannot take one either, and go by its age.
    let _ = file.as_file().lock();
    Ok(file)
}

/// What happens if a file with the name of a new one exists.
#[derive(Clone, Copy)]
pub(super) enum IfExists {
    Replace,
    Fail,
}

/// Syncs a complete temporary file, renames it and syncs its directory. So the file at `path` is never incomplete, even
/// after a crash.
pub(super) fn publish(file: NamedTempFile, path: &Path, if_exists: IfExists) -> io::Result<()> {
    file.as_file().sync_all()?;
    match if_exists {
        IfExists::Replace => file.persist(path)?,
        IfExists::Fail => file.persist_noclobber(path)?,
    };
    File::open(directory_of(path))?.sync_all()
}

/// The directory that contains a file. The parent of a bare file name is the empty path, which cannot be opened.
pub(super) fn directory_of(file: &Path) -> &Path {
    match file.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        Some(_) | None => Path::new("."),
    }
}

pub(super) fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    Failure::new(format!("cannot write {}: {error}", path.display()))
}
