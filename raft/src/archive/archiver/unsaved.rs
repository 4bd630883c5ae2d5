//! The entries that an archiver has received, and when they get their file.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use crate::archive::history::History;
use crate::archive::log_file::{FULL_BYTES, Log};
use crate::archive::moment::Revisions;
use crate::archive::record::HighWater;
use crate::archive::seam::Seam;
use crate::rsm::inspect::facts::{Facts, Kind};
use crate::services::raft::{Entry, Index};

/// How long an entry waits that a restore would miss: a change, or the check that compares it.
const NEEDED_WAIT_MAX: Duration = Duration::from_secs(2);

/// How long other entries wait, so that an idle cluster writes few files.
const IDLE_WAIT_MAX: Duration = Duration::from_secs(10 * 60);

/// Beyond this size, the buffer gets room for a full file at once.
const DOUBLING_BYTES_MAX: usize = 1 << 20;

pub(super) struct UnsavedEntries {
    /// The last entry that has a file, or the one before the stream.
    after: Index,
    last: Index,
    records: Vec<u8>,
    /// The entries up to `after`, with which the file begins.
    seam: Seam,
    /// Those up to `last`, for the file after it.
    next_seam: Seam,
    /// When the file must be written. `None` without entries.
    deadline: Option<Instant>,
    /// The first of them that changes the state.
    first_change: Option<Index>,
    /// The last call, or else the entry before the stream, since an earlier stream may have ended with one.
    last_call: Index,
    /// The last check that has ended.
    checked: Index,
    stream_start: Index,
}

impl UnsavedEntries {
    pub(super) fn new(after: Index, seam: Seam) -> Self {
        Self {
            after,
            last: after,
            records: Vec::new(),
            next_seam: seam.clone(),
            seam,
            deadline: None,
            first_change: None,
            last_call: after,
            checked: 0,
            stream_start: after,
        }
    }

    pub(super) fn last(&self) -> Index {
        self.last
    }

    pub(super) fn last_saved(&self) -> Index {
        self.after
    }

    pub(super) fn high_water(&self) -> HighWater {
        HighWater { revision: self.after, last_nonce: self.seam.nonce(self.after) }
    }

    /// The files have all changes up to here.
    pub(super) fn complete_up_to(&self) -> Index {
        self.first_change.map_or(self.last, |first| first - 1)
    }

    /// The last call of this stream, unless a check has ended that began after it.
    pub(super) fn unchecked_call(&self) -> Option<Index> {
        if self.last_call > self.checked.max(self.stream_start) { Some(self.last_call) } else { None }
    }

    pub(super) fn is_checked(&self, call: Index) -> bool {
        self.checked > call
    }

    /// Notes the next entry. Its record follows with those of its batch.
    pub(super) fn note(&mut self, index: Index, entry: &Entry, facts: &Facts, now: Instant) {
        self.next_seam.push(entry);
        let kind = facts.kind;
        let wait = match kind {
            // A backup is due then, and the files say so.
            _ if kind.changes_release() => Duration::ZERO,
            Kind::Call | Kind::Abort(_) | Kind::Pause | Kind::Attempts => NEEDED_WAIT_MAX,
            Kind::Agreement(_) | Kind::Dispute(_) if !self.is_checked(self.last_call) => NEEDED_WAIT_MAX,
            // The next stream is compared with the last file.
            _ if index == self.stream_start + 1 => NEEDED_WAIT_MAX,
            _ => IDLE_WAIT_MAX,
        };
        if matches!(kind, Kind::Call | Kind::Raise | Kind::Abort(_) | Kind::Pause | Kind::Attempts) {
            self.first_change.get_or_insert(index);
        }
        match kind {
            Kind::Call | Kind::Raise => self.last_call = index,
            Kind::Agreement(check) | Kind::Dispute(check) => self.checked = check,
            _ => {}
        }
        self.deadline = Some(self.deadline.map_or(now + wait, |earlier| earlier.min(now + wait)));
        self.last = index;
    }

    pub(super) fn add_records(&mut self, records: &[u8]) {
        // A buffer that doubles up to a full file would leave four times its size with the allocator.
        if self.records.len() + records.len() > self.records.capacity().max(DOUBLING_BYTES_MAX) {
            self.records.reserve_exact(
                records.len() + (FULL_BYTES as usize + 2 * DOUBLING_BYTES_MAX).saturating_sub(self.records.len()),
            );
        }
        self.records.extend_from_slice(records);
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.records.len() as u64 >= FULL_BYTES || self.deadline.is_some_and(|deadline| now >= deadline)
    }

    /// Writes the file, if there are entries. After a failure, they count as not received, so that memory stays
    /// bounded.
    pub(super) fn save(&mut self, log: &Log) -> io::Result<()> {
        if self.last == self.after {
            return Ok(());
        }
        let written = self.write(log);
        if written.is_ok() {
            self.after = self.last;
            self.seam = self.next_seam.clone();
        }
        self.drop_entries();
        written
    }

    fn write(&self, log: &Log) -> io::Result<()> {
        let first = self.after + 1 - self.seam.entry_count();
        let mut writer = log.begin(Revisions { first, last: self.last })?;
        writer.add(&self.seam.records())?;
        writer.add(&self.records)?;
        writer.finish()
    }

    /// Drops the entries if the files, as they are now, have others in their place. Returns whether it has.
    pub(super) fn drop_if_contradicted(&mut self, history: &History) -> bool {
        let is_contradicted = !history.admits(Revisions { first: self.after + 1, last: self.last }, &self.records);
        if is_contradicted {
            self.drop_entries();
        }
        is_contradicted
    }

    fn drop_entries(&mut self) {
        // After a full file, more are likely to follow at once, and the allocator keeps each freed buffer for a while.
        let mut records = std::mem::take(&mut self.records);
        if (records.len() as u64) < FULL_BYTES {
            records = Vec::new();
        }
        records.clear();
        *self = Self {
            records,
            last_call: self.last_call,
            checked: self.checked,
            stream_start: self.stream_start,
            ..Self::new(self.after, self.seam.clone())
        };
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;
    use std::time::UNIX_EPOCH;

    use super::*;
    use crate::archive::memory::MemoryStore;
    use crate::rsm::Nonce;
    use crate::services::raft::{ClusterId, Command, Payload};

    fn note(unsaved: &mut UnsavedEntries, index: Index, kind: Kind, now: Instant) {
        let facts = Facts { kind, at_ms: Some(index), wall_ms: None };
        let with_nonce = Command::from_json(format!(r#"{{"id":{index},"action":"timer"}}"#)).unwrap();
        unsaved.note(index, &Entry { term: 1, payload: Payload::Command(with_nonce) }, &facts, now);
    }

    #[test]
    fn calls_and_their_checks_are_saved_soon_and_idle_entries_late() {
        let store = MemoryStore::new(|| UNIX_EPOCH);
        let log = Log::new(Arc::new(store.clone()), Path::new("archive"), ClusterId(1));
        let now = Instant::now();
        let mut unsaved = UnsavedEntries::new(0, Seam::default());
        for (index, kind, is_needed, complete) in [
            (1, Kind::Other, true, 1),
            (2, Kind::BeginCheck, false, 2),
            (3, Kind::Agreement(2), true, 3),
            (4, Kind::BeginCheck, false, 4),
            (5, Kind::Call, true, 4),
            (6, Kind::Agreement(4), true, 6),
            (7, Kind::BeginCheck, false, 7),
            (8, Kind::Dispute(7), true, 8),
            (9, Kind::BeginCheck, false, 9),
            (10, Kind::Agreement(9), false, 10),
            (11, Kind::Pause, true, 10),
        ] {
            assert!(!unsaved.is_due(now + IDLE_WAIT_MAX));
            note(&mut unsaved, index, kind, now);
            assert_eq!(unsaved.is_due(now + NEEDED_WAIT_MAX), is_needed, "entry {index}");
            assert_eq!(unsaved.complete_up_to(), complete, "entry {index}");
            assert!(unsaved.is_due(now + IDLE_WAIT_MAX));
            unsaved.save(&log).unwrap();
        }
        let last_nonce = Some(Nonce { index: 11, value: 11 });
        assert_eq!(unsaved.high_water(), HighWater { revision: 11, last_nonce });
        let with_seams = (1..=11).map(|last| Revisions { first: last.max(2) - 1, last });
        assert_eq!(log.files().unwrap(), Vec::from_iter(with_seams));

        store.leave_free(Some(0));
        note(&mut unsaved, 12, Kind::Call, now);
        assert!(unsaved.save(&log).is_err());
        assert_eq!((unsaved.last(), unsaved.complete_up_to()), (11, 11), "the entry is wanted again");
    }
}
