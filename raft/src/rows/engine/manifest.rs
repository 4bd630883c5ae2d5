//! Reads and writes the manifest, the engine's list of its files, in format 3 of `lsm-tree`.
//!
//! The manifest number 7 is the file `v7`. The file `current` names the live one, and has its checksum. The engine can
//! neither read a manifest without deleting all others, nor write the one that it has in memory again.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;

use lsm_tree::{AbstractTree, AnyTree};
use xxhash_rust::xxh3::xxh3_128;

use crate::rows::damage::write_error;
use crate::rows::stream::require;
use crate::storage::{Disk, RealDisk};

const CURRENT_NAME: &str = "current";

/// The release of `lsm-tree` that is pinned. A manifest records the one that has written it.
const ENGINE_RELEASE: &[u8] = b"3.1.14";

const FORMAT: u8 = 3;
const STANDARD_TREE: u8 = 0;
const XXH3: u8 = 0;

/// The content of a manifest.
#[derive(Debug, PartialEq)]
pub(super) struct Manifest {
    pub(super) number: u64,
    engine_release: Vec<u8>,
    /// The runs of each level, the newest first.
    levels: Vec<Vec<ListedRun>>,
}

type ListedRun = Vec<ListedFile>;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct ListedFile {
    pub(super) id: u64,
    pub(super) checksum: u128,
    /// Is added to the sequence number of each row in the file.
    pub(super) seqno: u64,
}

/// The content of `current`.
#[derive(Clone, Copy)]
pub(super) struct Current {
    pub(super) number: u64,
    pub(super) checksum: u128,
}

impl Current {
    pub(super) fn read(directory: &Path) -> io::Result<Self> {
        let bytes = read_file(directory, CURRENT_NAME)?;
        require(bytes.len() == 25 && bytes.ends_with(&[XXH3]), "`current` is malformed")?;
        let rest = &mut &bytes[..];
        Ok(Self { number: u64::from_le_bytes(take(rest)?), checksum: u128::from_le_bytes(take(rest)?) })
    }

    fn encode(self) -> Vec<u8> {
        [&self.number.to_le_bytes()[..], &self.checksum.to_le_bytes(), &[XXH3]].concat()
    }
}

impl Manifest {
    /// The manifest that a tree has in memory.
    pub(super) fn of(lsm: &AnyTree) -> Self {
        let version = lsm.current_version();
        let list = |file: &lsm_tree::Table| ListedFile {
            id: file.id(),
            checksum: file.checksum().into_u128(),
            seqno: file.global_seqno(),
        };
        let mut levels = Vec::new();
        for level in version.iter_levels() {
            levels.push(level.iter().map(|run| run.iter().map(list).collect()).collect());
        }
        Self { number: version.id(), engine_release: ENGINE_RELEASE.to_vec(), levels }
    }

    /// The manifest that `current` names. Fails unless it has the checksum that is recorded there.
    pub(super) fn read_current(directory: &Path) -> io::Result<Self> {
        let current = Current::read(directory)?;
        let manifest = Self::read(directory, current.number)?;
        require(manifest.checksum() == current.checksum, "the checksum of the manifest does not match")?;
        Ok(manifest)
    }

    /// Reads a manifest, and fails unless it is complete.
    pub(super) fn read(directory: &Path, number: u64) -> io::Result<Self> {
        let name = manifest_name(number);
        let bytes = read_file(directory, &name)?;
        // Decoding skips all bytes that follow from the others. Encoding again checks them.
        match Self::decode(number, &bytes) {
            Ok(manifest) if manifest.encode() == bytes => Ok(manifest),
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, format!("the manifest {name} is malformed"))),
        }
    }

    /// Writes this manifest and then `current`, each atomically and durably.
    pub(super) fn make_current(&self, directory: &Path) -> io::Result<()> {
        let current = Current { number: self.number, checksum: self.checksum() };
        replace_file(directory, &manifest_name(self.number), &self.encode()).map_err(write_error)?;
        replace_file(directory, CURRENT_NAME, &current.encode()).map_err(write_error)
    }

    /// Puts copies in the place of the files with these ids. A file without a copy leaves its run.
    pub(super) fn replace_files(&mut self, copies: &BTreeMap<u64, Option<ListedFile>>) {
        for level in &mut self.levels {
            for run in level.iter_mut() {
                let replace = |file: ListedFile| copies.get(&file.id).cloned().unwrap_or(Some(file));
                *run = run.drain(..).filter_map(replace).collect();
            }
            level.retain(|run| !run.is_empty());
        }
        // After a failed commit, `current` may name the very next number.
        self.number += 2;
    }

    /// The runs of all levels, the newest first.
    pub(super) fn runs(&self) -> impl Iterator<Item = &ListedRun> {
        self.levels.iter().flatten()
    }

    pub(super) fn checksum(&self) -> u128 {
        xxh3_128(&self.encode())
    }

    fn decode(number: u64, mut bytes: &[u8]) -> io::Result<Self> {
        let rest = &mut bytes;
        let [_format] = take(rest)?;
        let engine_release: Vec<u8> = rest.iter().copied().take_while(|byte| *byte != STANDARD_TREE).collect();
        *rest = &rest[engine_release.len()..];
        let [_tree_kind, _level_count, _filter_hash_kind, level_count] = take(rest)?;
        let mut levels = Vec::new();
        for _ in 0..level_count {
            let [run_count] = take(rest)?;
            levels.push((0..run_count).map(|_| decode_run(rest)).collect::<io::Result<_>>()?);
        }
        Ok(Self { number, engine_release, levels })
    }

    fn encode(&self) -> Vec<u8> {
        let level_count = self.levels.len() as u8;
        let mut files = vec![level_count];
        for level in &self.levels {
            files.push(level.len() as u8);
            for run in level {
                encode_run(run, &mut files);
            }
        }
        encode_sections(&[
            ("format_version", &[FORMAT]),
            ("crate_version", &self.engine_release),
            ("tree_type", &[STANDARD_TREE]),
            ("level_count", &[level_count]),
            ("filter_hash_type", &[XXH3]),
            ("tables", &files),
            // We keep no values in separate files, so these two lists are empty.
            ("blob_files", &0_u32.to_le_bytes()),
            ("blob_gc_stats", &0_u32.to_le_bytes()),
        ])
    }
}

fn manifest_name(number: u64) -> String {
    format!("v{number}")
}

/// The number of the manifest with this name. `None` for any other file.
pub(super) fn manifest_number(name: &str) -> Option<u64> {
    name.strip_prefix('v')?.parse().ok()
}

fn decode_run(rest: &mut &[u8]) -> io::Result<ListedRun> {
    let mut run = Vec::new();
    for _ in 0..u32::from_le_bytes(take(rest)?) {
        let id = u64::from_le_bytes(take(rest)?);
        let [_checksum_kind] = take(rest)?;
        let checksum = u128::from_le_bytes(take(rest)?);
        let seqno = u64::from_le_bytes(take(rest)?);
        run.push(ListedFile { id, checksum, seqno });
    }
    Ok(run)
}

fn encode_run(run: &ListedRun, bytes: &mut Vec<u8>) {
    bytes.extend((run.len() as u32).to_le_bytes());
    for file in run {
        bytes.extend(file.id.to_le_bytes());
        bytes.push(XXH3);
        bytes.extend(file.checksum.to_le_bytes());
        bytes.extend(file.seqno.to_le_bytes());
    }
}

/// The container of all files of the engine: the sections, a list of them, and a trailer that points to the list.
fn encode_sections(sections: &[(&str, &[u8])]) -> Vec<u8> {
    const CONTAINER_VERSION: u8 = 1;

    let mut bytes = Vec::new();
    let mut list = b"TOC!".to_vec();
    list.extend((sections.len() as u32).to_le_bytes());
    for (name, content) in sections {
        list.extend((bytes.len() as u64).to_le_bytes());
        list.extend((content.len() as u64).to_le_bytes());
        list.extend((name.len() as u16).to_le_bytes());
        list.extend(name.as_bytes());
        bytes.extend(*content);
    }
    let list_position = bytes.len() as u64;
    bytes.extend(&list);
    bytes.extend(b"SFA!");
    bytes.extend([CONTAINER_VERSION, XXH3]);
    bytes.extend(xxh3_128(&list).to_le_bytes());
    bytes.extend(list_position.to_le_bytes());
    bytes.extend((list.len() as u64).to_le_bytes());
    bytes
}

/// Takes the next bytes from a slice.
fn take<const N: usize>(rest: &mut &[u8]) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    rest.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Reads a whole file, and adds its name to any error.
fn read_file(directory: &Path, name: &str) -> io::Result<Vec<u8>> {
    fs::read(directory.join(name)).map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))
}

/// Writes a new file in the place of an old one, so no sync that has failed on the old one is ever repeated.
fn replace_file(directory: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    file.write_all(content)?;
    file.as_file().sync_all()?;
    file.persist(directory.join(name))?;
    RealDisk::view(directory).sync_names()
}
