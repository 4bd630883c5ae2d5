//! The backups in a directory. They are named after their times, and ordered by their revisions, since clocks can be
//! wrong.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use crate::backup::{BackupError, Reader};
use crate::rsm::inspect::facts::Dates;
use crate::services::backup::BackupHeader;
use crate::services::raft::{ClusterId, Index};

#[derive(Default)]
pub(in crate::cli) struct Backups {
    /// By their revisions, and equal ones by their names.
    pub(in crate::cli) readable: Vec<BackupFile>,
    /// By their names.
    pub(in crate::cli) unreadable: Vec<Unreadable>,
}

#[derive(Clone)]
pub(in crate::cli) struct BackupFile {
    pub(in crate::cli) path: PathBuf,
    pub(in crate::cli) header: BackupHeader,
    pub(in crate::cli) bytes: u64,
}

/// A file that cannot be used, and why.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::cli) struct Unreadable {
    pub(in crate::cli) path: PathBuf,
    pub(in crate::cli) reason: String,
}

impl Unreadable {
    pub(in crate::cli) fn new(path: &Path, reason: impl fmt::Display) -> Self {
        Self { path: path.to_owned(), reason: reason.to_string() }
    }
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path.display(), self.reason)
    }
}

/// The name of a backup that is taken at this time.
pub(in crate::cli) fn name(time: SystemTime) -> String {
    let time = time::OffsetDateTime::UNIX_EPOCH + time.duration_since(UNIX_EPOCH).unwrap_or_default();
    let (hour, minute, second, milli) = time.to_hms_milli();
    format!("{}T{hour:02}{minute:02}{second:02}.{milli:03}Z.backup", time.date())
}

impl Backups {
    /// Reads the header of each backup. Files with other names are not part of the series.
    pub(in crate::cli) fn list(directory: &Path) -> io::Result<Self> {
        // The names of all backups are equal apart from their digits.
        let shape = |name: &str| name.replace(|character: char| character.is_ascii_digit(), "0");
        let mut backups = Self::default();
        for path in files(directory, |file| shape(file) == shape(&name(UNIX_EPOCH)))? {
            match open(&path) {
                Ok(reader) => {
                    let bytes = path.metadata().map_or(0, |metadata| metadata.len());
                    backups.readable.push(BackupFile { header: reader.header().clone(), path, bytes });
                }
                Err(error) => backups.unreadable.push(Unreadable::new(&path, error)),
            }
        }
        backups.readable.sort_by_key(BackupFile::revision);
        Ok(backups)
    }
}

fn open(path: &Path) -> Result<Reader<BufReader<File>>, BackupError> {
    Reader::open(BufReader::new(File::open(path).map_err(BackupError::Io)?))
}

impl BackupFile {
    pub(in crate::cli) fn revision(&self) -> Index {
        self.header.revision
    }

    /// The first release gave its clusters no id.
    pub(in crate::cli) fn cluster_id(&self) -> Option<ClusterId> {
        self.header.membership.cluster_id
    }

    pub(in crate::cli) fn open(&self) -> Result<Reader<BufReader<File>>, Unreadable> {
        open(&self.path).map_err(|error| Unreadable::new(&self.path, error))
    }

    /// Reads all of it, and verifies its checksums.
    pub(in crate::cli) fn check(&self) -> Result<(), Unreadable> {
        self.open()?.finish().map(drop).map_err(|error| Unreadable::new(&self.path, error))
    }

    /// The date of its last entry, and what gives the following ones theirs. Until a command has set the calendar, the
    /// node's clock stands in.
    pub(in crate::cli) fn dates(&self) -> Result<Dates, Unreadable> {
        let dates = Dates::after_snapshot(self.open()?).map_err(|error| Unreadable::new(&self.path, error))?;
        Ok(Dates { last_ms: dates.last_ms.or(Some(self.header.time_ms)), ..dates })
    }

    /// Whether both the node and the machine that has named the file say that it was taken before this time.
    pub(in crate::cli) fn is_older_than(&self, time: SystemTime) -> bool {
        let time_ms = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let is_named_earlier = self.path.file_name().is_some_and(|own| *own <= *name(time));
        u128::from(self.header.time_ms) <= time_ms && is_named_earlier
    }

    /// Its path, its revision and its cluster.
    pub(in crate::cli) fn describe(&self) -> String {
        let cluster = self.cluster_id().map_or("a cluster without an id".to_owned(), |id| format!("cluster {id}"));
        format!("{} (revision {} of {cluster})", self.path.display(), self.revision())
    }
}

/// The regular files of a directory whose names are wanted, sorted by name.
pub(super) fn files(directory: &Path, is_wanted: impl Fn(&str) -> bool) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_name().to_str().is_some_and(&is_wanted) && path.is_file() {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}
