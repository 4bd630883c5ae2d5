//! The checks that the engine does not make of its own directory. They depend on format 3 of `lsm-tree`.
//!
//! `current` names the manifest `vN` and has its checksum. The manifest lists the files in `tables`, with theirs.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use xxhash_rust::xxh3::xxh3_128;

use crate::rows::stream::require;

/// The subdirectory with the files of all runs.
pub(super) const FILES_NAME: &str = "tables";

/// The file that names the manifest: its number (8 bytes), its checksum (16 bytes), and the kind of that checksum.
const CURRENT_NAME: &str = "current";
const CHECKSUM_KIND_XXH3: u8 = 0;

/// The last 16 bytes of a file are the position and the length of its list of sections.
const LIST_POSITION: SeekFrom = SeekFrom::End(-16);

/// A file has only a few sections, so a count above this is damage.
const SECTIONS_MAX: u32 = 1_024;

/// Checks the manifest against the checksum in `current`, and returns its number: 7 for the file `v7`.
pub(super) fn check_manifest(directory: &Path) -> io::Result<u64> {
    let current = read_file(directory, CURRENT_NAME)?;
    let (number, checksum_and_kind) = current.split_first_chunk().ok_or(io::ErrorKind::UnexpectedEof)?;
    let number = u64::from_le_bytes(*number);
    let stored_checksum = checksum_and_kind.strip_suffix(&[CHECKSUM_KIND_XXH3]);
    let manifest = read_file(directory, &format!("v{number}"))?;
    let checksum = xxh3_128(&manifest).to_le_bytes();
    require(stored_checksum == Some(&checksum), "the checksum of the manifest does not match")?;
    Ok(number)
}

/// Reads a whole file, and adds its name to any error.
fn read_file(directory: &Path, name: &str) -> io::Result<Vec<u8>> {
    fs::read(directory.join(name)).map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))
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

/// A temporary directory with a copy of the manifest, and links to the files. Opening a tree removes the files that it
/// does not need, so a check that must change nothing opens this mirror instead.
#[cfg(feature = "cli")]
pub(super) fn mirror(directory: &Path) -> io::Result<tempfile::TempDir> {
    let mirror = tempfile::tempdir()?;
    let manifest_name = format!("v{}", check_manifest(directory)?);
    for name in [CURRENT_NAME, &manifest_name] {
        fs::copy(directory.join(name), mirror.path().join(name))?;
    }
    let mirrored_files = mirror.path().join(FILES_NAME);
    fs::create_dir(&mirrored_files)?;
    #[cfg(unix)]
    for entry in fs::read_dir(std::path::absolute(directory)?.join(FILES_NAME))? {
        let entry = entry?;
        std::os::unix::fs::symlink(entry.path(), mirrored_files.join(entry.file_name()))?;
    }
    Ok(mirror)
}
