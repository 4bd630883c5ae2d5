//! A file with consecutive entries of a cluster's log: `log/CLUSTER-FIRST-LAST.log`.
//!
//! Integers are little-endian. Nothing in a file depends on who has written it, so equal ranges have equal content.
//!
//! | offset | bytes | |
//! |---|---|---|
//! | 0 | 8 | `TWARCH`, CR, LF |
//! | 8 | 4 | version of the format, 1; this and the checksum stay in all versions |
//! | 12 | 16 | id of the cluster |
//! | 28 | 8 | index of the first entry |
//! | 36 | 8 | index of the last entry |
//! | 44 | | the [records](crate::backup::records) of the entries |
//! | end | 4 | CRC-32 of all bytes before |

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use super::backups::Unreadable;
use crate::cli::files::{IfExists, publish, unfinished_file};
use crate::services::raft::{ClusterId, Index};

const MAGIC: &[u8; 8] = b"TWARCH\r\n";
const VERSION: u32 = 1;

/// The subdirectory of an archive.
pub(in crate::cli) const DIRECTORY: &str = "log";

/// A file is read whole, so that no entry of a damaged one is used. Those that an archiver writes are far smaller.
const FILE_BYTES_MAX: u64 = 128 << 20;

#[derive(Clone, Debug, PartialEq)]
pub(in crate::cli) struct LogFile {
    pub(in crate::cli) path: PathBuf,
    pub(in crate::cli) cluster_id: ClusterId,
    pub(in crate::cli) first: Index,
    pub(in crate::cli) last: Index,
}

impl LogFile {
    pub(in crate::cli) fn new(archive: &Path, cluster_id: ClusterId, first: Index, last: Index) -> Self {
        let path = archive.join(DIRECTORY).join(format!("{cluster_id}-{first:016}-{last:016}.log"));
        Self { path, cluster_id, first, last }
    }

    /// The files of all clusters in an archive, by their first entries. Those with other names are left out.
    pub(in crate::cli) fn list(archive: &Path) -> io::Result<Vec<Self>> {
        Self::list_in(&archive.join(DIRECTORY))
    }

    pub(super) fn list_in(directory: &Path) -> io::Result<Vec<Self>> {
        let entries = match fs::read_dir(directory) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(Vec::new());
            }
            entries => entries?,
        };
        let mut files = Vec::new();
        for entry in entries {
            files.extend(Self::from_path(entry?.path()));
        }
        files.sort_by_key(|file| (file.first, file.last));
        Ok(files)
    }

    fn from_path(path: PathBuf) -> Option<Self> {
        let mut parts = path.file_name()?.to_str()?.strip_suffix(".log")?.splitn(3, '-');
        let cluster_id = parts.next()?.parse().ok()?;
        let first = parts.next()?.parse().ok()?;
        let last = parts.next()?.parse().ok()?;
        if (1..=last).contains(&first) { Some(Self { path, cluster_id, first, last }) } else { None }
    }

    fn header(&self) -> Vec<u8> {
        let mut header = MAGIC.to_vec();
        header.extend(VERSION.to_le_bytes());
        header.extend(self.cluster_id.0.to_le_bytes());
        header.extend(self.first.to_le_bytes());
        header.extend(self.last.to_le_bytes());
        header
    }

    /// Writes and syncs the file. Another archiver may have written it already.
    pub(in crate::cli) fn write(&self, records: &[u8]) -> io::Result<()> {
        let directory = self.path.parent().expect("the path has the subdirectory");
        if !directory.is_dir() {
            fs::create_dir_all(directory)?;
            File::open(directory.join(".."))?.sync_all()?;
        }
        let header = self.header();
        let mut crc = crc32fast::Hasher::new();
        crc.update(&header);
        crc.update(records);
        let mut file = unfinished_file(directory)?;
        for part in [&header, records, &crc.finalize().to_le_bytes()] {
            file.write_all(part)?;
        }
        publish(file, &self.path, IfExists::Replace)
    }

    /// Reads and checks the file, and returns its records.
    pub(in crate::cli) fn read(&self) -> Result<Vec<u8>, Unreadable> {
        let mut bytes = Vec::new();
        let read = File::open(&self.path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
        read.map_err(|error| Unreadable::new(&self.path, format!("the file cannot be read: {error}")))?;
        let records = self.records_in(&bytes).map_err(|reason| Unreadable::new(&self.path, reason))?;
        Ok(records.to_vec())
    }

    fn records_in<'a>(&self, bytes: &'a [u8]) -> Result<&'a [u8], String> {
        let Some(after_magic) = bytes.strip_prefix(MAGIC) else {
            return Err("the file is damaged, or is not part of an archive: it lacks the signature".to_owned());
        };
        let intact = bytes.split_last_chunk().filter(|(body, crc)| crc32fast::hash(body) == u32::from_le_bytes(**crc));
        let (body, _) = intact.ok_or("the file is damaged or cut off: its checksum is wrong")?;
        let version = after_magic.first_chunk().map_or(0, |version| u32::from_le_bytes(*version));
        if version != VERSION {
            return Err(format!("the file has version {version} of the format: use a newer binary"));
        }
        let records = body.strip_prefix(&self.header()[..]);
        Ok(records.ok_or("the file has other entries than its name says, or those of another cluster")?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_only_if_it_is_intact_and_has_its_own_name() {
        let archive = tempfile::tempdir().unwrap();
        let file = LogFile::new(archive.path(), ClusterId(7), 11, 12);
        file.write(b"records").unwrap();
        fs::write(archive.path().join("log/notes.log"), "").unwrap();
        assert_eq!(LogFile::list(archive.path()).unwrap(), std::slice::from_ref(&file));
        assert_eq!(file.read().unwrap(), b"records");

        let bytes = fs::read(&file.path).unwrap();
        for place in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[place] ^= 1;
            assert!(file.records_in(&damaged).unwrap_err().contains("damaged"), "byte {place}");
            assert!(file.records_in(&bytes[..place]).unwrap_err().contains("damaged"), "cut at {place}");
        }
        for renamed in [LogFile { cluster_id: ClusterId(8), ..file.clone() }, LogFile { last: 13, ..file.clone() }] {
            assert!(renamed.read().unwrap_err().reason.contains("than its name says"));
        }

        let mut newer = bytes[..bytes.len() - 4].to_vec();
        newer[MAGIC.len()] = 2;
        newer.extend(crc32fast::hash(&newer).to_le_bytes());
        assert!(file.records_in(&newer).unwrap_err().contains("version 2"));
    }
}
