//! Leaves a data directory usable for the node's user after root has written to it.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::cli::output::note;

const ROOT: u32 = 0;

/// Runs `write`, and then gives root's files in `data` to the user who owned that directory, or its parent if it is
/// new.
/// If `write` fails, no owner is changed. If changing them fails, that is only reported on standard error.
pub(in crate::cli) fn keeping_owner<T, E>(data: &Path, write: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    let owner = metadata_or_that_of_parent(data);
    let written = write()?;
    if let Some(owner) = owner
        && owner.uid() != ROOT
        && let Err(error) = give(data, &owner)
    {
        let data = data.display();
        let user = owner.uid();
        note(format_args!("cannot give {data} to user {user} ({error}): check that the node's user owns its files"));
    }
    Ok(written)
}

fn metadata_or_that_of_parent(path: &Path) -> Option<Metadata> {
    let path = std::path::absolute(path).ok()?;
    match fs::metadata(&path) {
        Ok(metadata) => Some(metadata),
        Err(_) => fs::metadata(path.parent()?).ok(),
    }
}

/// Gives root's files in `data` to the user and the group of `owner`.
///
/// Works on descriptors and follows no links, with which the user could obtain other files of root.
#[cfg(target_os = "linux")]
fn give(data: &Path, owner: &Metadata) -> io::Result<()> {
    use std::fs::File;

    use rustix::fs::{CWD, Mode, OFlags, openat};

    const FLAGS: OFlags = OFlags::RDONLY.union(OFlags::NOFOLLOW).union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);

    fn give_tree(file: &File, path: &Path, owner: &Metadata) -> io::Result<()> {
        let metadata = file.metadata()?;
        if metadata.is_dir() {
            for entry in fs::read_dir(path)? {
                let entry = entry?;
                // `lost+found` belongs to the file system, if the directory is a mount point, and must stay root's.
                if entry.file_name() != "lost+found" && !entry.file_type()?.is_symlink() {
                    let child = File::from(openat(file, entry.file_name(), FLAGS, Mode::empty())?);
                    give_tree(&child, &entry.path(), owner)?;
                }
            }
        }
        // A file with another hard link may be one of root's from elsewhere.
        let is_only_here = metadata.is_dir() || metadata.nlink() == 1;
        if metadata.uid() == ROOT && is_only_here {
            std::os::unix::fs::fchown(file, Some(owner.uid()), Some(owner.gid()))?;
        }
        Ok(())
    }

    // `data` itself may be a symbolic link, but only to a directory that the user already owns.
    let mut directory = File::open(data)?;
    if directory.metadata()?.uid() != owner.uid() {
        // The user does not own it, so it is opened again in a way that fails for a link. `components` removes a
        // trailing slash, with which the system would follow the link despite `NOFOLLOW`.
        directory = openat(CWD, data.components().as_path(), FLAGS, Mode::empty())?.into();
    }
    give_tree(&directory, data, owner)
}

/// On other systems nothing is changed. This fails if root owns a file, so that the user gets the advice.
#[cfg(not(target_os = "linux"))]
fn give(data: &Path, _owner: &Metadata) -> io::Result<()> {
    let is_of_root = |entry: fs::DirEntry| entry.metadata().is_ok_and(|metadata| metadata.uid() == ROOT);
    if fs::read_dir(data)?.flatten().any(is_of_root) { Err(io::ErrorKind::Unsupported.into()) } else { Ok(()) }
}
