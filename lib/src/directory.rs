//! Makes the names in a directory outlast a crash. The Raft crates use this too.

use std::fs::{self, File};
use std::io;
use std::path::Path;

/// Creates a directory and its parents. The name of each is durable only once its own parent is synced.
///
/// # Errors
/// If one cannot be created or synced.
pub fn create_directory(directory: &Path) -> io::Result<()> {
    if directory.is_dir() {
        return Ok(());
    }
    let parent = directory_of(directory);
    if parent != directory {
        create_directory(parent)?;
    }
    fs::create_dir_all(directory)?;
    sync_directory(parent)
}

/// Makes the names in a directory durable.
///
/// # Errors
/// If that fails. Some file systems lack the call, and the system's own text for that is only "Invalid argument".
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    // Windows cannot open a directory as a file.
    if cfg!(windows) {
        return Ok(());
    }
    File::open(directory)?.sync_all().map_err(|error| {
        // Any other error keeps its number, by which callers know a full or failing disk.
        if !matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) {
            return error;
        }
        let directory = directory.display();
        io::Error::new(
            error.kind(),
            format!("the file system of {directory} lacks fsync for directories ({error}): use another file system"),
        )
    })
}

/// The directory that contains a path. The parent of a bare file name is the empty path, which cannot be opened.
pub fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        Some(_) | None => Path::new("."),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_that_cannot_sync_a_directory_is_named() {
        let error = sync_directory(Path::new("/proc")).unwrap_err().to_string();
        assert!(error.starts_with("the file system of /proc lacks fsync for directories"), "{error}");
    }
}
