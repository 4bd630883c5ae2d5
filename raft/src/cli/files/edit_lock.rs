//! Lets one command at a time read, change and write a file. Else the last writer would undo the others' changes.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::{cannot_write, existing_directory_of, follow_links};
use crate::cli::failure::Failure;

/// How long a command waits for the others. An edit takes milliseconds.
const WAIT_MAX: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The right to edit a file, until this is dropped or the process ends.
///
/// The lock is on a second file, `.NAME.lock`, because the edited one may not exist yet, and each edit replaces it.
/// A file with hard links has several names, and is never replaced. So that one is also locked itself.
pub(in crate::cli) struct EditLock {
    path: PathBuf,
    locked_files: Vec<File>,
}

impl EditLock {
    /// Waits for the lock of a file. All links to a file share one lock.
    pub(in crate::cli) fn take(edited: &Path) -> Result<Self, Failure> {
        let cannot = |error| cannot_write(edited, &error);
        let target = follow_links(edited).map_err(cannot)?;
        let mut name = OsString::from(".");
        name.push(target.file_name().unwrap_or_default());
        name.push(".lock");
        let path = existing_directory_of(&target)?.join(name);

        let lock_file = wait_for_lock(&path, File::options().append(true).create(true)).map_err(cannot)?;
        let mut lock = Self { path, locked_files: vec![lock_file] };
        if fs::metadata(&target).is_ok_and(|file| file.nlink() > 1) {
            lock.locked_files.push(wait_for_lock(&target, File::options().append(true)).map_err(cannot)?);
        }
        Ok(lock)
    }
}

fn wait_for_lock(path: &Path, options: &OpenOptions) -> io::Result<File> {
    let began_at = Instant::now();
    while began_at.elapsed() < WAIT_MAX {
        if let Some(locked) = try_lock(path, options)? {
            return Ok(locked);
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
    Err(io::Error::other(format!("another command has been editing it for {WAIT_MAX:?}")))
}

/// `None` if another command has the lock.
fn try_lock(path: &Path, options: &OpenOptions) -> io::Result<Option<File>> {
    let file = options.open(path)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Ok(None),
        Err(TryLockError::Error(error)) => return Err(error),
    }
    // The last holder may have removed this file after it was opened here. Its lock excludes nobody then.
    let inode = file.metadata()?.ino();
    let is_still_there = fs::metadata(path).is_ok_and(|named| named.ino() == inode);
    Ok(if is_still_there { Some(file) } else { None })
}

impl Drop for EditLock {
    fn drop(&mut self) {
        // A file that stays does no harm: the next command locks it again.
        let _ = fs::remove_file(&self.path);
    }
}
