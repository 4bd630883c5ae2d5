//! The backups in a directory. They are named after their times, and ordered by their revisions, since clocks can be
//! wrong.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use super::error::{Flaw, Unreadable};
use super::moment::{Moment, SKEW_MS_MAX, date_ms};
use super::progress::{Counted, Progress, Unwatched};
use super::store::Store;
use crate::backup::Reader;
use crate::rsm::inspect::date;
use crate::rsm::inspect::facts::{Dates, SavedClocks};
use crate::services::backup::BackupHeader;
use crate::services::raft::{ClusterId, Index};

#[derive(Default)]
pub(super) struct Backups {
    /// By their revisions, and equal ones by their names.
    pub(super) readable: Vec<BackupFile>,
    /// Those whose headers cannot be read, so that their cluster is unknown. By their names.
    pub(super) unreadable: Vec<Unreadable>,
    /// The files that may be backups, and do not have the names of a series.
    pub(super) renamed: Vec<PathBuf>,
}

#[derive(Clone)]
pub(crate) struct BackupFile {
    store: Arc<dyn Store>,
    pub(crate) path: PathBuf,
    pub(crate) header: BackupHeader,
    pub(crate) bytes: u64,
}

/// The name of a backup that is taken at this time.
pub(crate) fn name(time: SystemTime) -> String {
    name_at(date_ms(time))
}

pub(crate) fn name_at(date_ms: u64) -> String {
    let date = date(date_ms).unwrap_or_else(|| "9999-12-31T23:59:59.999Z".to_owned());
    format!("{}.backup", date.replace(':', ""))
}

/// The names of all backups are equal apart from their digits.
pub(super) fn is_name(file: &str) -> bool {
    let shape = |name: &str| name.replace(|character: char| character.is_ascii_digit(), "0");
    file.ends_with(".backup") && shape(file) == shape(&name_at(0))
}

impl Backups {
    /// Reads the header of each backup. Files with other names are not part of the series.
    pub(super) fn list(store: &Arc<dyn Store>, directory: &Path) -> io::Result<Self> {
        let mut backups = Self::default();
        let mut paths = Vec::new();
        store.list(directory, &mut |file| {
            if is_name(file) {
                paths.push(directory.join(file));
            } else if !file.starts_with('.') && !file.ends_with(".log") {
                backups.renamed.push(directory.join(file));
            }
        })?;
        paths.sort();
        backups.renamed.sort();
        for path in paths {
            match open(&**store, &path) {
                Ok(reader) => {
                    let bytes = store.stamp(&path).map_or(0, |stamp| stamp.bytes);
                    let header = reader.header().clone();
                    backups.readable.push(BackupFile { store: store.clone(), header, path, bytes });
                }
                Err(Unreadable { flaw: Flaw::Gone, .. }) => {}
                Err(unreadable) => backups.unreadable.push(unreadable),
            }
        }
        backups.readable.sort_by_key(BackupFile::revision);
        Ok(backups)
    }
}

pub(super) fn open(store: &dyn Store, path: &Path) -> Result<Reader<Box<dyn Read + Send>>, Unreadable> {
    let file = store.open(path).map_err(|error| Unreadable::from_io(path, &error))?;
    Reader::open(file).map_err(|error| Unreadable::damaged(path, error))
}

pub(super) fn clocks(store: &dyn Store, path: &Path) -> Result<SavedClocks, Unreadable> {
    SavedClocks::read(open(store, path)?).map_err(|error| Unreadable::damaged(path, error))
}

impl BackupFile {
    pub(crate) fn revision(&self) -> Index {
        self.header.revision
    }

    pub(super) fn cluster_id(&self) -> Option<ClusterId> {
        self.header.membership.cluster_id
    }

    pub(super) fn open(&self) -> Result<Reader<Box<dyn Read + Send>>, Unreadable> {
        open(&*self.store, &self.path)
    }

    /// Reads all of it, and verifies its checksums.
    pub(super) fn check(&self, progress: &dyn Progress) -> Result<(), Unreadable> {
        let file = self.store.open(&self.path).map_err(|error| Unreadable::from_io(&self.path, &error))?;
        let checked = Reader::open(Counted(file, progress)).and_then(Reader::finish);
        checked.map(drop).map_err(|error| Unreadable::damaged(&self.path, error))
    }

    pub(super) fn clocks(&self) -> Result<SavedClocks, Unreadable> {
        clocks(&*self.store, &self.path)
    }

    /// The date of its last entry, and what gives the following ones theirs. The node's clock stands in until a command
    /// has set the calendar, and if the state cannot be read.
    pub(super) fn dates(&self) -> Dates {
        let dates = self.clocks().map(SavedClocks::dates).unwrap_or_default();
        Dates { last_ms: dates.last_ms.or(Some(self.header.time_ms)), ..dates }
    }

    /// Fails if damage hides its clocks. [`Self::dates`] would then give all later entries the date of the backup.
    pub(super) fn check_clocks(&self) -> Result<(), Unreadable> {
        if self.clocks().is_ok() { Ok(()) } else { self.check(&Unwatched) }
    }

    pub(crate) fn moment(&self) -> Moment {
        Moment { revision: self.revision(), date_ms: self.dates().last_ms }
    }

    /// Whether both the node and the machine that has named the file say that it was taken after another one.
    pub(super) fn is_clearly_later_than(&self, other: &Self) -> bool {
        let is_named_later = self.path.file_name() > other.path.file_name();
        self.header.time_ms > other.header.time_ms.saturating_add(SKEW_MS_MAX) && is_named_later
    }

    /// Whether both the node and the machine that has named the file say that it was taken by this date.
    pub(super) fn is_older_than(&self, date_ms: u64) -> bool {
        let is_named_earlier = self.path.file_name().is_some_and(|own| *own <= *name_at(date_ms));
        self.header.time_ms <= date_ms && is_named_earlier
    }
}
