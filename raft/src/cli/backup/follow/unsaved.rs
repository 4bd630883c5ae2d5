//! The entries that an archiver has received, and when they get their file.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::cli::archive::log_file::LogFile;
use crate::rsm::inspect::facts::Kind;
use crate::services::raft::{ClusterId, Index};

/// How long an entry waits that a restore would miss: a call, or what settles one.
const NEEDED_WAIT_MAX: Duration = Duration::from_secs(2);

/// How long other entries wait, so that an idle cluster writes few files.
const IDLE_WAIT_MAX: Duration = Duration::from_secs(10 * 60);

/// A file is written as soon as it has this size.
const FILE_BYTES: usize = 16 << 20;

pub(super) struct UnsavedEntries {
    /// The last entry that has a file.
    after: Index,
    last: Index,
    records: Vec<u8>,
    /// When the file must be written. `None` without entries.
    deadline: Option<Instant>,
    calls: Calls,
    /// No call up to here waits for a check.
    settled: Index,
    /// What that was before the first unsaved entry that a restore would miss. `None` without such an entry.
    settled_in_files: Option<Index>,
}

/// Whether a check has settled the calls so far.
#[derive(Clone, Copy, PartialEq)]
enum Calls {
    /// Those that an earlier process has saved may still wait for one.
    Unknown,
    Unsettled {
        last: Index,
    },
    Settled,
}

impl UnsavedEntries {
    pub(super) fn new(after: Index) -> Self {
        Self {
            after,
            last: after,
            records: Vec::new(),
            deadline: None,
            calls: Calls::Unknown,
            settled: after,
            settled_in_files: None,
        }
    }

    pub(super) fn last(&self) -> Index {
        self.last
    }

    pub(super) fn last_saved(&self) -> Index {
        self.after
    }

    /// The files can restore all calls up to here.
    pub(super) fn restorable_up_to(&self) -> Index {
        self.settled_in_files.unwrap_or(self.settled)
    }

    /// Notes the next entry. Its record follows with those of its batch.
    pub(super) fn note(&mut self, index: Index, kind: Kind, now: Instant) {
        let before = self.calls;
        self.calls = match (kind, before) {
            (Kind::Call | Kind::Raise, _) => Calls::Unsettled { last: index },
            (Kind::Agreement(check), Calls::Unsettled { last }) if last < check => Calls::Settled,
            (Kind::BeginCheck, Calls::Unknown) => Calls::Unsettled { last: index - 1 },
            _ => before,
        };
        let is_unsettled = matches!(self.calls, Calls::Unsettled { .. });
        let is_needed = is_unsettled || (before != Calls::Settled && kind != Kind::Other);
        if is_needed {
            self.settled_in_files.get_or_insert(self.settled);
        }
        if !is_unsettled {
            self.settled = index;
        } else if let Kind::Agreement(check) = kind {
            self.settled = self.settled.max(check);
        }
        let deadline = now + if is_needed { NEEDED_WAIT_MAX } else { IDLE_WAIT_MAX };
        self.deadline = Some(self.deadline.map_or(deadline, |earlier| earlier.min(deadline)));
        self.last = index;
    }

    pub(super) fn add_records(&mut self, records: &[u8]) {
        self.records.extend_from_slice(records);
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.records.len() >= FILE_BYTES || self.deadline.is_some_and(|deadline| now >= deadline)
    }

    /// Writes the file, if there are entries. After a failure, they count as not received.
    pub(super) fn save(&mut self, archive: &Path, cluster_id: ClusterId) -> io::Result<Option<LogFile>> {
        if self.last == self.after {
            return Ok(None);
        }
        let received = std::mem::replace(self, Self::new(self.after));
        let file = LogFile::new(archive, cluster_id, received.after + 1, received.last);
        file.write(&received.records)?;
        *self = Self { calls: received.calls, settled: received.settled, ..Self::new(received.last) };
        Ok(Some(file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_and_what_settles_them_are_saved_soon_and_idle_entries_late() {
        let archive = tempfile::tempdir().unwrap();
        let now = Instant::now();
        let mut unsaved = UnsavedEntries::new(0);
        for (index, kind, is_needed, restorable) in [
            (1, Kind::Other, false, 1),
            (2, Kind::BeginCheck, true, 1),
            (3, Kind::Agreement(2), true, 3),
            (4, Kind::BeginCheck, false, 4),
            (5, Kind::Call, true, 4),
            (6, Kind::Agreement(4), true, 4),
            (7, Kind::BeginCheck, true, 4),
            (8, Kind::Call, true, 4),
            (9, Kind::Agreement(7), true, 7),
        ] {
            let restorable_before = unsaved.restorable_up_to();
            assert!(!unsaved.is_due(now + IDLE_WAIT_MAX));
            unsaved.note(index, kind, now);
            assert_eq!(unsaved.is_due(now + NEEDED_WAIT_MAX), is_needed, "entry {index}");
            assert_eq!(unsaved.restorable_up_to() == restorable_before, is_needed, "entry {index}");
            assert!(unsaved.is_due(now + IDLE_WAIT_MAX));
            unsaved.save(archive.path(), ClusterId(1)).unwrap();
            assert_eq!(unsaved.restorable_up_to(), restorable, "entry {index}");
        }
        assert_eq!(LogFile::list(archive.path()).unwrap().len(), 9);
    }

    #[test]
    fn entries_that_cannot_be_written_are_wanted_again() {
        let not_a_directory = tempfile::NamedTempFile::new().unwrap();
        let mut unsaved = UnsavedEntries::new(7);
        unsaved.note(8, Kind::Call, Instant::now());
        assert!(unsaved.save(not_a_directory.path(), ClusterId(1)).is_err());
        assert_eq!(unsaved.last(), 7);
    }
}
