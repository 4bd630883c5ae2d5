//! The operations of a real disk that need Unix: permissions, inodes, and reads and writes at an offset.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use traitwire::directory::{directory_of, sync_directory};

use super::is_data;

/// The permissions of a data directory and its files: only the owner has access.
const DIRECTORY_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

/// The permissions of everybody except the owner.
const OTHERS: u32 = 0o077;
/// The permission of users outside the group to replace files.
const WORLD_WRITABLE: u32 = 0o002;

/// Creates a directory durably if it does not exist, and restricts it to its owner.
pub(super) fn create_directory(directory: &Path) -> io::Result<()> {
    let missing = |directory: &&Path| !directory.as_os_str().is_empty() && !directory.is_dir();
    let made: Vec<&Path> = directory.ancestors().take_while(missing).collect();
    DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(directory)?;
    // The name of a new directory is durable once its parent is synced.
    for directory in made {
        sync_directory(directory_of(directory))?;
    }
    close_to_others(directory)
}

/// Options that create a file for its owner alone, or open it.
pub(super) fn open_or_create() -> io::Result<OpenOptions> {
    let mut options = File::options();
    options.read(true).write(true).create(true).mode(FILE_MODE);
    Ok(options)
}

pub(super) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    file.read_at(buffer, offset)
}

pub(super) fn write_all_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.write_all_at(bytes, offset)
}

/// The path by which a file was opened.
pub(super) struct Name {
    path: PathBuf,
    /// The inode number of the open file, read at first use. `None` if that has failed.
    inode: OnceLock<Option<u64>>,
}

impl Name {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, inode: OnceLock::new() }
    }

    /// Whether the path now leads to another file, or to none.
    pub(super) fn is_gone(&self, file: &File) -> bool {
        let own = self.inode.get_or_init(|| file.metadata().ok().map(|metadata| metadata.ino()));
        match inode(&self.path) {
            Ok(named) => own.is_some_and(|own| own != named),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }
}

/// The inode number of a path.
///
/// This avoids asking for the times of the file. Linux would then give its next write an exact time, and so each sync
/// of the log would have an inode to write.
fn inode(path: &Path) -> io::Result<u64> {
    #[cfg(target_os = "linux")]
    if let Ok(found) =
        rustix::fs::statx(rustix::fs::CWD, path, rustix::fs::AtFlags::empty(), rustix::fs::StatxFlags::INO)
    {
        return Ok(found.stx_ino);
    }
    Ok(fs::metadata(path)?.ino())
}

/// Removes the access of everybody except the owner to the directory and the node's files in it. The directory stays as
/// it is if others have files there, or if this user may not change it.
fn close_to_others(directory: &Path) -> io::Result<()> {
    // Whether the directory has files that are not the node's.
    let mut is_shared = false;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        // `is_data` knows the names of the files that a node writes.
        let is_own = entry.file_name().to_str().is_some_and(is_data);
        // The file system itself creates `lost+found` at the root of a volume.
        is_shared |= !is_own && entry.file_name() != "lost+found";
        let metadata = match entry.metadata() {
            // The directory is not locked yet, so a node may be running in it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            metadata => metadata?,
        };
        if is_own && metadata.is_file() && metadata.permissions().mode() & OTHERS != 0 {
            fs::set_permissions(entry.path(), Permissions::from_mode(FILE_MODE))?;
        }
    }
    let mode = fs::metadata(directory)?.permissions().mode();
    if mode & OTHERS == 0 {
        return Ok(());
    }
    if is_shared {
        let directory = directory.display();
        tracing::warn!(
            "{directory} can be used by others and has files of others, so it stays open to them: give the node a \
             directory of its own"
        );
        return Ok(());
    }
    match fs::set_permissions(directory, Permissions::from_mode(DIRECTORY_MODE)) {
        // A volume often belongs to root, and admits the node by its group, as with the `fsGroup` of Kubernetes.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            if mode & WORLD_WRITABLE != 0 {
                tracing::warn!(
                    "every user can write to {}: keep the data in a directory below it",
                    directory.display()
                );
            }
            Ok(())
        }
        result => result,
    }
}
