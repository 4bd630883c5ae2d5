//! The checks that the engine does not make of its own directory.
//!
//! `current` names the manifest `vN` and has its checksum. The manifest lists the files in `tables`, with theirs.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use xxhash_rust::xxh3::xxh3_128;

use crate::rows::stream::require;

pub(super) const FILES_NAME: &str = "tables";
pub(super) const CURRENT_NAME: &str = "current";

/// The last 16 bytes of a file are the position and the length of its list of sections.
const LIST_POSITION: SeekFrom = SeekFrom::End(-16);
const SECTIONS_MAX: u32 = 1_024;

/// Checks the manifest, and returns its number.
pub(super) fn check_manifest(folder: &Path) -> io::Result<u64> {
    let read =
        |name: &str| fs::read(folder.join(name)).map_err(|it| io::Error::new(it.kind(), format!("{name}: {it}")));
    let current = read(CURRENT_NAME)?;
    let (number, checksum) = current.split_first_chunk().ok_or(io::ErrorKind::UnexpectedEof)?;
    let number = u64::from_le_bytes(*number);
    let expected = xxh3_128(&read(&format!("v{number}"))?).to_le_bytes();
    require(checksum.strip_suffix(&[0]) == Some(&expected), "the checksum of the manifest does not match")
        .map(|()| number)
}

/// Refuses what the engine would abort on, or report like damage.
pub(super) fn check_files(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder.join(FILES_NAME))? {
        let (name, path) = entry.map(|entry| (entry.file_name(), entry.path()))?;
        if path.is_dir() || name.to_str().is_none_or(|name| name.parse::<u64>().is_err() && name != ".DS_Store") {
            return Err(io::Error::other(format!(
                "{FILES_NAME}/{} is not a file of this node: remove it",
                name.display()
            )));
        }
        // The engine allocates room for the sections before it checks their list. A file without one is unfinished.
        let sections = count_sections(&path).unwrap_or(0);
        require(sections <= SECTIONS_MAX, &format!("file {} claims {sections} sections", name.display()))?;
    }
    Ok(())
}

fn count_sections(path: &Path) -> io::Result<u32> {
    let (mut file, mut bytes) = (File::open(path)?, [0; 8]);
    file.seek(LIST_POSITION)?;
    file.read_exact(&mut bytes)?;
    file.seek(SeekFrom::Start(u64::from_le_bytes(bytes)))?;
    file.read_exact(&mut bytes)?;
    Ok(if let [b'T', b'O', b'C', b'!', count @ ..] = bytes { u32::from_le_bytes(count) } else { 0 })
}

/// A directory with links to the files. Opening that one cannot change them.
#[cfg(feature = "cli")]
pub(super) fn mirror(folder: &Path) -> io::Result<tempfile::TempDir> {
    let (mirror, manifest) = (tempfile::tempdir()?, format!("v{}", check_manifest(folder)?));
    for name in [CURRENT_NAME, &manifest] {
        fs::copy(folder.join(name), mirror.path().join(name))?;
    }
    fs::create_dir(mirror.path().join(FILES_NAME))?;
    #[cfg(unix)]
    for entry in fs::read_dir(std::path::absolute(folder)?.join(FILES_NAME))? {
        let entry = entry?;
        std::os::unix::fs::symlink(entry.path(), mirror.path().join(FILES_NAME).join(entry.file_name()))?;
    }
    Ok(mirror)
}
