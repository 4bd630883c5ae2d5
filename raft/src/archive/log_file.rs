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

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::error::Unreadable;
use super::moment::Revisions;
use super::store::{Store, Unfinished};
use crate::backup::records::read_record;
use crate::publish::IfExists;
use crate::services::raft::{ClusterId, Entry, Index};

const MAGIC: &[u8; 8] = b"TWARCH\r\n";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 44;
const CHECKSUM_BYTES: usize = 4;

/// The subdirectory of an archive.
pub(super) const DIRECTORY: &str = "log";

/// A file is complete once it has this size. The archiver holds it in memory until then.
pub(super) const FULL_BYTES: u64 = 16 << 20;

/// A file is read whole, so that no entry of a damaged one is used.
const FILE_BYTES_MAX: u64 = 128 << 20;

/// A check reads this much of a file at a time.
const WINDOW_BYTES: u64 = 256 << 10;

/// No log comes this far, so sums of such indexes do not overflow.
const INDEX_MAX: Index = 1 << 62;

/// The place of the log files of one cluster. A file is known by its revisions.
#[derive(Clone)]
pub(super) struct Log {
    pub(super) store: Arc<dyn Store>,
    pub(super) directory: PathBuf,
    cluster_id: ClusterId,
}

/// The entries of a file whose checksum is right.
pub(super) struct Records {
    bytes: Vec<u8>,
    offset: usize,
    /// The index of the record at that offset.
    pub(super) next: Index,
}

/// A file that is being written.
pub(super) struct LogWriter {
    file: Box<dyn Unfinished>,
    path: PathBuf,
    crc: crc32fast::Hasher,
}

fn name(cluster_id: ClusterId, Revisions { first, last }: Revisions) -> String {
    format!("{cluster_id}-{first:016}-{last:016}.log")
}

pub(super) fn parse_name(file: &str) -> Option<(ClusterId, Revisions)> {
    let mut parts = file.strip_suffix(".log")?.splitn(3, '-');
    let cluster_id = parts.next()?.parse().ok()?;
    let revisions = Revisions { first: parts.next()?.parse().ok()?, last: parts.next()?.parse().ok()? };
    let is_possible = (1..=revisions.last).contains(&revisions.first) && revisions.last <= INDEX_MAX;
    if is_possible && name(cluster_id, revisions) == file { Some((cluster_id, revisions)) } else { None }
}

/// Passes the log files in a directory to `visit`, in any order. A directory that does not exist has none.
pub(super) fn list(store: &dyn Store, directory: &Path, mut visit: impl FnMut(ClusterId, Revisions)) -> io::Result<()> {
    let listed = store.list(directory, &mut |file| {
        if let Some((cluster_id, revisions)) = parse_name(file) {
            visit(cluster_id, revisions);
        }
    });
    match listed {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(()),
        listed => listed,
    }
}

/// A log file that lies in this directory itself, if one does.
pub(super) fn find_stray(store: &dyn Store, directory: &Path) -> Option<PathBuf> {
    let mut stray = None;
    list(store, directory, |cluster_id, revisions| stray = Some(directory.join(name(cluster_id, revisions)))).ok()?;
    stray
}

impl Log {
    /// `parent` is the directory with the backups.
    pub(super) fn new(store: Arc<dyn Store>, parent: &Path, cluster_id: ClusterId) -> Self {
        Self { store, directory: parent.join(DIRECTORY), cluster_id }
    }

    /// By their first entries.
    pub(super) fn files(&self) -> io::Result<Vec<Revisions>> {
        let mut files = Vec::new();
        list(&*self.store, &self.directory, |cluster_id, revisions| {
            if cluster_id == self.cluster_id {
                files.push(revisions);
            }
        })?;
        files.sort_unstable();
        Ok(files)
    }

    pub(super) fn path(&self, file: Revisions) -> PathBuf {
        self.directory.join(name(self.cluster_id, file))
    }

    fn header(&self, file: Revisions) -> Vec<u8> {
        let mut header = MAGIC.to_vec();
        header.extend(VERSION.to_le_bytes());
        header.extend(self.cluster_id.0.to_le_bytes());
        header.extend(file.first.to_le_bytes());
        header.extend(file.last.to_le_bytes());
        header
    }

    pub(super) fn begin(&self, file: Revisions) -> io::Result<LogWriter> {
        let unfinished = self.store.create(&self.directory)?;
        let mut writer = LogWriter { file: unfinished, path: self.path(file), crc: crc32fast::Hasher::new() };
        writer.add(&self.header(file))?;
        Ok(writer)
    }

    #[cfg(any(test, feature = "bugs"))]
    pub(super) fn write(&self, file: Revisions, records: &[u8]) -> io::Result<()> {
        let mut writer = self.begin(file)?;
        writer.add(records)?;
        writer.finish()
    }

    /// Reads a file, and verifies its checksum.
    pub(super) fn read(&self, file: Revisions) -> Result<Records, Unreadable> {
        let path = self.path(file);
        let read = || {
            let length = self.store.stamp(&path)?.bytes;
            if length > FILE_BYTES_MAX {
                return Err(io::Error::other(format!("it has more than {FILE_BYTES_MAX} bytes")));
            }
            let mut bytes = Vec::with_capacity(length as usize);
            self.store.open(&path)?.take(length).read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        let mut bytes = read().map_err(|error| Unreadable::from_io(&path, &error))?;
        self.verify(file, &bytes).map_err(|reason| Unreadable::damaged(&path, reason))?;
        bytes.truncate(bytes.len() - CHECKSUM_BYTES);
        Ok(Records { bytes, offset: HEADER_BYTES, next: file.first })
    }

    /// Passes each entry of a file to `visit`. Fails unless it has exactly those of its name, and `visit` may have seen
    /// damaged ones then. An archiver checks every file, so an intact one is never in memory as a whole.
    pub(super) fn check(&self, file: Revisions, visit: impl FnMut(Index, &Entry)) -> Result<(), Unreadable> {
        let path = self.path(file);
        let first_bad = self.store.open(&path).and_then(|bytes| self.first_bad_entry(file, bytes, visit));
        let Some(index) = first_bad.map_err(|error| Unreadable::from_io(&path, &error))? else { return Ok(()) };
        // The header or the checksum says better what is wrong.
        self.read(file)?;
        Err(self.bad_record(file, index))
    }

    /// The index at which a file departs from its name or its checksum, if it does.
    fn first_bad_entry(
        &self,
        file: Revisions,
        bytes: impl Read,
        mut visit: impl FnMut(Index, &Entry),
    ) -> io::Result<Option<Index>> {
        let mut bytes = bytes.take(FILE_BYTES_MAX);
        let mut window = Vec::new();
        (&mut bytes).take(HEADER_BYTES as u64).read_to_end(&mut window)?;
        if window != self.header(file) {
            return Ok(Some(file.first));
        }
        let mut crc = crc32fast::Hasher::new();
        let mut used = window.len();
        let mut index = file.first;
        while index <= file.last {
            let mut unread = &window[used..];
            if let Some(entry) = read_record(&mut unread) {
                visit(index, &entry);
                used = window.len() - unread.len();
                index += 1;
                continue;
            }
            crc.update(&window[..used]);
            window.drain(..std::mem::take(&mut used));
            if (&mut bytes).take(WINDOW_BYTES).read_to_end(&mut window)? == 0 {
                return Ok(Some(index));
            }
        }
        crc.update(&window[..used]);
        // One byte more than the checksum shows whether anything follows it.
        bytes.take(CHECKSUM_BYTES as u64 + 1).read_to_end(&mut window)?;
        Ok(if window[used..] == crc.finalize().to_le_bytes() { None } else { Some(index) })
    }

    pub(super) fn bad_record(&self, file: Revisions, index: Index) -> Unreadable {
        Unreadable::damaged(&self.path(file), format_args!("the file is damaged at entry {index}"))
    }

    fn verify(&self, file: Revisions, bytes: &[u8]) -> Result<(), Defect> {
        let after_magic = bytes.strip_prefix(MAGIC).ok_or(Defect::NoSignature)?;
        let intact = bytes.split_last_chunk().filter(|(body, crc)| crc32fast::hash(body) == u32::from_le_bytes(**crc));
        let (body, _) = intact.ok_or(Defect::WrongChecksum)?;
        let version = after_magic.first_chunk().map_or(0, |version| u32::from_le_bytes(*version));
        if version != VERSION {
            return Err(Defect::Version(version));
        }
        if !body.starts_with(&self.header(file)) {
            return Err(Defect::WrongName);
        }
        Ok(())
    }
}

#[derive(Debug, PartialEq, thiserror::Error)]
enum Defect {
    #[error("the file is damaged, or is not part of an archive: it lacks the signature")]
    NoSignature,
    #[error("the file is damaged or cut off: its checksum is wrong")]
    WrongChecksum,
    #[error("the file has version {0} of the format: use a newer binary")]
    Version(u32),
    #[error("the file has other entries than its name says, or those of another cluster")]
    WrongName,
}

impl Records {
    /// `None` unless a whole record is left.
    pub(super) fn take_entry(&mut self) -> Option<Entry> {
        let mut rest = self.rest();
        let entry = read_record(&mut rest)?;
        self.offset = self.bytes.len() - rest.len();
        self.next += 1;
        Some(entry)
    }

    fn rest(&self) -> &[u8] {
        &self.bytes[self.offset..]
    }
}

impl LogWriter {
    pub(super) fn add(&mut self, records: &[u8]) -> io::Result<()> {
        self.crc.update(records);
        self.file.write_all(records)
    }

    /// Syncs the file and names it. Another archiver may have written it already.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.file.write_all(&self.crc.finalize().to_le_bytes())?;
        self.file.publish(&self.path, IfExists::Replace)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::disk::DiskStore;

    #[test]
    fn a_file_is_read_only_if_it_is_intact_and_has_its_own_name() {
        let archive = tempfile::tempdir().unwrap();
        let log = Log::new(Arc::new(DiskStore), archive.path(), ClusterId(7));
        let file = Revisions { first: 11, last: 12 };
        log.write(file, b"records").unwrap();
        std::fs::write(archive.path().join("log/notes.log"), "").unwrap();
        assert_eq!(log.files().unwrap(), [file]);
        assert_eq!(log.read(file).unwrap().rest(), b"records");
        assert_eq!(log.check(file, |_, _| {}), Err(log.bad_record(file, 11)));

        let bytes = std::fs::read(log.path(file)).unwrap();
        for place in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[place] ^= 1;
            let expected = if place < MAGIC.len() { Err(Defect::NoSignature) } else { Err(Defect::WrongChecksum) };
            assert_eq!(log.verify(file, &damaged), expected, "byte {place}");
            assert_eq!(log.verify(file, &bytes[..place]), expected, "cut at {place}");
        }
        let other_log = Log { cluster_id: ClusterId(8), ..log.clone() };
        for (log, file) in [(&other_log, file), (&log, Revisions { last: 13, ..file })] {
            assert_eq!(log.verify(file, &bytes), Err(Defect::WrongName));
        }

        let mut newer = bytes[..bytes.len() - 4].to_vec();
        newer[MAGIC.len()] = 2;
        newer.extend(crc32fast::hash(&newer).to_le_bytes());
        assert_eq!(log.verify(file, &newer), Err(Defect::Version(2)));
    }
}
