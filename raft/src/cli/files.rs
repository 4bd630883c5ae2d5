//! Writes files that other processes may be reading, such as certificates and tokens.

mod edit_lock;

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

pub(super) use self::edit_lock::EditLock;
use super::failure::Failure;
use crate::publish::NotDurable;
pub(super) use crate::publish::{IfExists, directory_of, publish};

/// How many symbolic links may lead to a file. Linux follows as many.
const LINKS_MAX: usize = 40;

/// Gives a file new contents, and leaves all else as it is: its mode, its owner, and the links to it. A node that runs
/// as another user, or reads the file by another name, must still see the change.
///
/// `mode` has the Unix permissions for a file that does not exist yet, such as `0o600`.
pub(super) fn replace(path: &Path, mode: u32, text: &str) -> Result<(), Failure> {
    let cannot = |error| cannot_write(path, &error);
    let target = follow_links(path).map_err(cannot)?;
    let directory = existing_directory_of(&target)?;
    let existing = fs::metadata(&target).ok();
    // Until the copy has the mode of the existing file, nobody else may open it.
    let first_mode = if existing.is_some() { 0o600 } else { mode };
    let copy = tempfile::Builder::new().permissions(Permissions::from_mode(first_mode)).tempfile_in(directory);
    let mut copy = copy.map_err(cannot)?;
    copy.write_all(text.as_bytes()).map_err(cannot)?;
    if let Some(existing) = existing {
        let is_more_than_its_name = existing.nlink() > 1 || has_access_list(&target);
        if is_more_than_its_name || take_owner_and_mode(copy.as_file(), &existing).is_err() {
            return overwrite(&target, text, copy);
        }
    }
    publish(copy, &target, IfExists::Replace).map_err(cannot)
}

/// Writes into a file that a new one cannot stand in for. That is not atomic, so `copy` stays if it fails halfway.
fn overwrite(path: &Path, text: &str, copy: NamedTempFile) -> Result<(), Failure> {
    let cannot = |error| cannot_write(path, &error);
    let file = File::options().write(true).open(path).map_err(cannot)?;
    copy.as_file().sync_all().map_err(cannot)?;
    let write = || {
        file.write_all_at(text.as_bytes(), 0)?;
        file.set_len(text.len() as u64)?;
        file.sync_all()
    };
    let Err(error) = write() else { return Ok(()) };
    let kept = copy.into_temp_path().keep().map_err(|error| cannot(error.error))?;
    Err(Failure::new(format!("cannot write {}: {error}; its new contents are in {}", path.display(), kept.display())))
}

/// Fails if this user may not give files to that owner or group.
fn take_owner_and_mode(file: &File, model: &Metadata) -> io::Result<()> {
    let own = file.metadata()?;
    if own.uid() != model.uid() || own.gid() != model.gid() {
        fchown(file, Some(model.uid()), Some(model.gid()))?;
    }
    file.set_permissions(model.permissions())
}

/// Whether `setfacl` has opened the file to further users.
#[cfg(target_os = "linux")]
fn has_access_list(path: &Path) -> bool {
    // An empty buffer asks only for the size.
    rustix::fs::getxattr(path, "system.posix_acl_access", &mut [0_u8; 0]).is_ok()
}

#[cfg(not(target_os = "linux"))]
fn has_access_list(_: &Path) -> bool {
    false
}

/// The path at the end of all symbolic links, even if no file is there yet.
pub(super) fn follow_links(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        if !path.is_symlink() {
            return Ok(path);
        }
        path = directory_of(&path).join(fs::read_link(&path)?);
    }
    Err(io::Error::other("its symbolic links form a loop"))
}

fn existing_directory_of(file: &Path) -> Result<&Path, Failure> {
    let directory = directory_of(file);
    if !directory.is_dir() {
        return Err(Failure::new(format!("there is no directory {}", directory.display())));
    }
    Ok(directory)
}

/// Like [`publish`], for the output of a command, which may take the place of an earlier one with its owner and mode.
/// `target` must not be a symbolic link.
pub(super) fn publish_output(file: NamedTempFile, target: &Path, if_exists: IfExists) -> io::Result<()> {
    if let Ok(existing) = fs::metadata(target) {
        // A user who cannot give the file to its owner keeps it private.
        let _ = take_owner_and_mode(file.as_file(), &existing);
    }
    publish(file, target, if_exists)
}

pub(super) fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    if error.get_ref().is_some_and(|cause| cause.is::<NotDurable>()) {
        return Failure::new(format!("{}: {error}", path.display()));
    }
    Failure::new(format!("cannot write {}: {error}", path.display()))
}
