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
    has_needed_entry: bool,
    calls: Calls,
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
        Self { after, last: after, records: Vec::new(), deadline: None, has_needed_entry: false, calls: Calls::Unknown }
    }

    pub(super) fn has_unsettled_call(&self) -> bool {
        matches!(self.calls, Calls::Unsettled { .. })
    }

    pub(super) fn last(&self) -> Index {
        self.last
    }

    /// Up to here, a restore would miss no entry.
    pub(super) fn safe_up_to(&self) -> Index {
        if self.has_needed_entry { self.after } else { self.last }
    }

    /// Notes the next entry. Its record follows with those of its batch.
    pub(super) fn note(&mut self, index: Index, kind: Kind, now: Instant) {
        let before = self.calls;
        self.calls = match (kind, before) {
            (Kind::Call | Kind::Raise, _) => Calls::Unsettled { last: index },
            (Kind::Agreement(check), Calls::Unsettled { last }) if last < check => Calls::Settled,
            // An earlier check may have begun before calls that this process has not seen.
            (Kind::BeginCheck, Calls::Unknown) => Calls::Unsettled { last: index - 1 },
            _ => before,
        };
        let is_needed = before != Calls::Settled || self.calls != Calls::Settled;
        let deadline = now + if is_needed { NEEDED_WAIT_MAX } else { IDLE_WAIT_MAX };
        self.deadline = Some(self.deadline.map_or(deadline, |earlier| earlier.min(deadline)));
        self.has_needed_entry |= is_needed;
        self.last = index;
    }

    pub(super) fn add_records(&mut self, records: &[u8]) {
        self.records.extend_from_slice(records);
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.records.len() >= FILE_BYTES || self.deadline.is_some_and(|deadline| now >= deadline)
    }

    /// Writes the file, and returns the size of its records. After a failure, the entries count as not received.
    pub(super) fn save(&mut self, archive: &Path, cluster_id: ClusterId) -> io::Result<u64> {
        if self.last == self.after {
            return Ok(0);
        }
        let received = std::mem::replace(self, Self::new(self.after));
        LogFile::new(archive, cluster_id, received.after + 1, received.last).write(&received.records)?;
        *self = Self { calls: received.calls, ..Self::new(received.last) };
        Ok(received.records.len() as u64)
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
        for (index, kind, is_needed) in [
            (1, Kind::BeginCheck, true),
            (2, Kind::Agreement(1), true),
            (3, Kind::BeginCheck, false),
            (4, Kind::Call, true),
            (5, Kind::Agreement(3), true),
            (6, Kind::BeginCheck, true),
            (7, Kind::Agreement(6), true),
            (8, Kind::Other, false),
        ] {
            assert!(!unsaved.is_due(now + IDLE_WAIT_MAX));
            unsaved.note(index, kind, now);
            assert_eq!(unsaved.is_due(now + NEEDED_WAIT_MAX), is_needed, "entry {index}");
            assert_eq!(unsaved.safe_up_to() < index, is_needed, "entry {index}");
            assert!(unsaved.is_due(now + IDLE_WAIT_MAX));
            unsaved.save(archive.path(), ClusterId(1)).unwrap();
        }
        assert_eq!(LogFile::list(archive.path()).unwrap().len(), 8);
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
