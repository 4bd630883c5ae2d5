//! Leaves a data directory usable for the node's user after root has written to it.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::cli::output::note;

const ROOT: u32 = 0;

/// Runs `write`, and then gives root's files in `data` to the user who owned that directory, or its parent if it is
/// new.
pub(in crate::cli) fn keeping_owner<T, E>(data: &Path, write: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    let owner =
        std::path::absolute(data).ok().and_then(|data| data.ancestors().take(2).find_map(|it| fs::metadata(it).ok()));
    let written = write()?;
    if let Some(owner) = owner.filter(|owner| owner.uid() != ROOT)
        && let Err(error) = give(data, &owner)
    {
        let (data, user) = (data.display(), owner.uid());
        note(format_args!("cannot give {data} to user {user} ({error}): check that the node's user owns its files"));
    }
    Ok(written)
}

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
                if entry.file_name() != "lost+found" && !entry.file_type()?.is_symlink() {
                    give_tree(&openat(file, entry.file_name(), FLAGS, Mode::empty())?.into(), &entry.path(), owner)?;
                }
            }
        }
        if metadata.uid() == ROOT && (metadata.is_dir() || metadata.nlink() == 1) {
            std::os::unix::fs::fchown(file, Some(owner.uid()), Some(owner.gid()))?;
        }
        Ok(())
    }

    // The directory itself may be a link to one that the user already owns.
    let mut directory = File::open(data)?;
    if directory.metadata()?.uid() != owner.uid() {
        directory = openat(CWD, data.components().as_path(), FLAGS, Mode::empty())?.into();
    }
    give_tree(&directory, data, owner)
}

/// Other systems only get the advice.
#[cfg(not(target_os = "linux"))]
fn give(data: &Path, _owner: &Metadata) -> io::Result<()> {
    let is_of_root = |entry: fs::DirEntry| entry.metadata().is_ok_and(|metadata| metadata.uid() == ROOT);
    if fs::read_dir(data)?.flatten().any(is_of_root) { Err(io::ErrorKind::Unsupported.into()) } else { Ok(()) }
}
