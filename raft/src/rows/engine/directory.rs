//! The checks and the cleaning that the engine omits in its own directory. They depend on format 3 of `lsm-tree`.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use super::manifest::{Manifest, manifest_number};
use crate::rows::damage::write_error;
use crate::rows::stream::require;
use crate::storage::{Disk, RealDisk};

/// The subdirectory with the files of all runs.
pub(super) const FILES_NAME: &str = "tables";

/// `current` is written under a name such as `.tmpAb12Cd` first.
const TEMPORARY_PREFIX: &str = ".tmp";

/// The last 16 bytes of a file are the position and the length of its list of sections.
const LIST_POSITION: SeekFrom = SeekFrom::End(-16);

/// A file has only a few sections, so a count above this is damage.
const SECTIONS_MAX: u32 = 1_024;

/// Makes the names in the directory durable, and its own.
pub(super) fn sync_names(directory: &Path) -> io::Result<()> {
    // `RealDisk::view` opens a directory without creating it.
    RealDisk::view(directory).sync_names().map_err(write_error)?;
    if let Some(parent) = directory.parent() {
        RealDisk::view(parent).sync_names().map_err(write_error)?;
    }
    Ok(())
}

/// Removes all other manifests, temporary files, and the files that `manifest` lacks. `current` must durably name it,
/// and nothing may be writing.
pub(super) fn remove_leftovers(directory: &Path, manifest: &Manifest) -> io::Result<()> {
    for name in RealDisk::view(directory).list()? {
        let is_other_manifest = manifest_number(&name).is_some_and(|number| number != manifest.number);
        if is_other_manifest || name.starts_with(TEMPORARY_PREFIX) {
            remove(&directory.join(name))?;
        }
    }
    remove_unlisted(directory, manifest, u64::MAX)
}

/// Removes the files with an id below `end_id` that `manifest` lacks. `current` must durably name it or a later one,
/// and none of those files may still be written.
pub(super) fn remove_unlisted(directory: &Path, manifest: &Manifest, end_id: u64) -> io::Result<()> {
    let listed: BTreeSet<u64> = manifest.runs().flatten().map(|file| file.id).collect();
    let files = directory.join(FILES_NAME);
    for name in RealDisk::view(&files).list()? {
        if name.parse::<u64>().is_ok_and(|id| id < end_id && !listed.contains(&id)) {
            remove(&files.join(name))?;
        }
    }
    Ok(())
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        // Dropping an old view may just have removed it.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(write_error),
    }
}

/// The size of the files with this id or a higher one, finished or not. Files that cannot be found count as empty.
pub(super) fn bytes_from(directory: &Path, first_id: u64) -> u64 {
    let files = directory.join(FILES_NAME);
    let mut bytes = 0;
    for name in RealDisk::view(&files).list().unwrap_or_default() {
        if name.parse::<u64>().is_ok_and(|id| id >= first_id) {
            bytes += fs::metadata(files.join(name)).map_or(0, |metadata| metadata.len());
        }
    }
    bytes
}

/// Checks the files of the runs before the engine opens them. Fails on two things that the engine handles badly: a
/// foreign file, which it would report like damage, and a file with an absurd count of sections, on which it would
/// abort the process.
pub(super) fn check_files(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory.join(FILES_NAME))? {
        let entry = entry?;
        let name = entry.file_name();
        let path = entry.path();
        if path.is_dir() || !is_accepted_name(&name) {
            let message = format!("{FILES_NAME}/{} is not a file of this node: remove it", name.display());
            return Err(io::Error::other(message));
        }
        // A file ends with a list of its sections, and the engine allocates room for them before it checks that list. A
        // file whose list cannot be read is unfinished, and passes.
        let sections = count_sections(&path).unwrap_or(0);
        require(sections <= SECTIONS_MAX, &format!("file {} claims {sections} sections", name.display()))?;
    }
    Ok(())
}

/// Whether the engine accepts a name among its files: it numbers its own, and ignores the `.DS_Store` of macOS.
fn is_accepted_name(name: &OsStr) -> bool {
    let Some(name) = name.to_str() else { return false };
    name.parse::<u64>().is_ok() || name == ".DS_Store"
}

/// The number of sections that a file claims to have, or 0 if its end does not point to a list of them.
fn count_sections(path: &Path) -> io::Result<u32> {
    let mut file = File::open(path)?;
    let mut list_position = [0; 8];
    file.seek(LIST_POSITION)?;
    file.read_exact(&mut list_position)?;

    let mut list_start = [0; 8];
    file.seek(SeekFrom::Start(u64::from_le_bytes(list_position)))?;
    file.read_exact(&mut list_start)?;
    match list_start {
        [b'T', b'O', b'C', b'!', count @ ..] => Ok(u32::from_le_bytes(count)),
        _ => Ok(0),
    }
}
