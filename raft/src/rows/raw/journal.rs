//! Takes back the writes of a command that has failed.
//!
//! The journal notes what each write has replaced among the current changes. The lower layers do not change during a
//! command, so an undo reads no disk, cannot fail, and holds no row that was not in memory already.

use std::sync::Arc;

use super::RawTable;
use crate::rows::key_range::Bytes;
use crate::rows::totals::Totals;

/// A table keeps room for this many entries between commands, so that the usual command allocates none.
const KEPT_ENTRIES_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Journal {
    /// The totals at the savepoint. `None` while there is none, and nothing is noted.
    totals: Option<Totals>,
    entries: Vec<JournalEntry>,
}

/// One write.
pub(super) struct JournalEntry {
    pub(super) key: Bytes,
    /// The change that the current ones had for the key. The inner `None` is a tombstone.
    pub(super) replaced: Option<Option<Bytes>>,
    /// Whether any layer had the row.
    pub(super) had_row: bool,
}

impl Journal {
    pub(super) fn is_open(&self) -> bool {
        self.totals.is_some()
    }

    pub(super) fn push(&mut self, entry: JournalEntry) {
        self.entries.push(entry);
    }
}

/// A table as it was at a savepoint. It stays here even if the command clears, replaces or drops it.
pub(crate) struct HeldTable(RawTable);

impl HeldTable {
    /// Opens the journal of a table, until the result is dropped.
    pub(in crate::rows) fn new(table: &RawTable) -> Self {
        let mut inner = table.0.lock();
        inner.journal.totals = Some(inner.totals);
        Self(RawTable(table.0.clone()))
    }

    /// Takes back all writes since the savepoint, and returns the table.
    pub(in crate::rows) fn undo(&self) -> RawTable {
        let mut guard = self.0.0.lock();
        let inner = &mut *guard;
        while let Some(JournalEntry { key, replaced, had_row }) = inner.journal.entries.pop() {
            // A scan may have recorded a gap where the row was missing.
            if had_row {
                inner.gaps.split_at_row(&key);
            }
            let current = Arc::make_mut(&mut inner.current);
            match replaced {
                Some(change) => current.insert(key, change),
                None => current.remove(key),
            };
        }
        inner.totals = inner.journal.totals.unwrap_or(inner.totals);
        RawTable(self.0.0.clone())
    }
}

impl Drop for HeldTable {
    fn drop(&mut self) {
        let journal = &mut self.0.0.lock().journal;
        journal.totals = None;
        journal.entries.clear();
        journal.entries.shrink_to(KEPT_ENTRIES_MAX);
    }
}
