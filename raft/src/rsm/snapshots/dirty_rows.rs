//! How far the rows in memory are ahead of the disk: when a checkpoint is due, and when writes must wait for one.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::reason::SnapshotReason;

/// The least checkpoint size. A checkpoint is due after this much of changed rows, or of log.
pub(in crate::rsm) const CHECKPOINT_BYTES_MIN: usize = 16 << 20;

/// With this many checkpoint sizes in memory, a leader delays commands: one is being flushed, one is due, and the disk
/// has fallen behind by a third.
const STALL_CHECKPOINTS: u64 = 3;

/// With this many, any node stops applying entries while a flush runs. A follower cannot refuse what is committed.
const STOP_CHECKPOINTS: u64 = 4;

/// Each freeze adds a layer that reads must pass, so this many make a checkpoint due.
const FREEZES_MAX: u64 = 8;

/// The checkpoint size for a plain state of this size. Each checkpoint writes the plain state again, so a larger one
/// makes them rarer.
pub(super) fn checkpoint_bytes(plain_bytes: usize) -> u64 {
    CHECKPOINT_BYTES_MIN.max(plain_bytes) as u64
}

/// Sums since the node started, which only grow. A checkpoint remembers their values at its freeze, so that whatever
/// happens while it is saved counts toward the next one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sums {
    /// The memory that changed rows have taken.
    dirty: u64,
    /// The four causes of a checkpoint, each in bytes. Removed rows count as changed, since a flush frees their disk.
    changed_rows: u64,
    freezes: u64,
    rows_not_in_base: u64,
    rows_stored_twice: u64,
}

/// Invariant: `checkpointed` and `flushed_dirty` are earlier values of `sums`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DirtyRows {
    sums: Sums,
    /// The sums at the freeze of the last checkpoint that was begun.
    checkpointed: Sums,
    /// The part of `sums.dirty` that has left the memory.
    flushed_dirty: u64,
}

impl DirtyRows {
    pub(super) fn note_command(&mut self, dirty_bytes: u64, removed_bytes: u64) {
        self.sums.dirty += dirty_bytes;
        self.sums.changed_rows += dirty_bytes + removed_bytes;
    }

    pub(super) fn note_freeze(&mut self, checkpoint_bytes: u64) {
        self.sums.freezes += checkpoint_bytes / FREEZES_MAX;
    }

    /// Makes a checkpoint due at once.
    pub(super) fn note_rows_not_in_base(&mut self, checkpoint_bytes: u64) {
        self.sums.rows_not_in_base += checkpoint_bytes;
    }

    pub(super) fn note_rows_stored_twice(&mut self, row_bytes: u64) {
        self.sums.rows_stored_twice += row_bytes;
    }

    pub(super) fn sums(&self) -> Sums {
        self.sums
    }

    /// Notes that a checkpoint with these sums is being saved. If it fails, only a write stall or new changes bring
    /// another.
    pub(super) fn note_checkpoint(&mut self, frozen: Sums) {
        self.checkpointed = frozen;
    }

    /// Notes that the changes up to these sums have left the memory.
    pub(super) fn note_flushed(&mut self, frozen: Sums) {
        self.flushed_dirty = self.flushed_dirty.max(frozen.dirty);
    }

    /// Why a checkpoint is due, or `None` if none is. Each of four causes counts in bytes since the last checkpoint; a
    /// freeze, for example, as a fixed part of `checkpoint_bytes`. Once they reach `checkpoint_bytes` together, the
    /// largest is the reason.
    pub(super) fn checkpoint_due(&self, checkpoint_bytes: u64) -> Option<SnapshotReason> {
        let Self { sums, checkpointed, .. } = self;
        let causes = [
            (SnapshotReason::ChangedRows, sums.changed_rows - checkpointed.changed_rows),
            (SnapshotReason::Freezes, sums.freezes - checkpointed.freezes),
            (SnapshotReason::RowsNotInBase, sums.rows_not_in_base - checkpointed.rows_not_in_base),
            (SnapshotReason::RowsStoredTwice, sums.rows_stored_twice - checkpointed.rows_stored_twice),
        ];
        let total: u64 = causes.iter().map(|(_, bytes)| bytes).sum();
        if total < checkpoint_bytes {
            return None;
        }
        causes.into_iter().max_by_key(|(_, bytes)| *bytes).map(|(reason, _)| reason)
    }

    pub(super) fn stalls_writes(&self, checkpoint_bytes: u64) -> bool {
        self.dirty_bytes() >= STALL_CHECKPOINTS * checkpoint_bytes
    }

    pub(super) fn stops_applying(&self, checkpoint_bytes: u64) -> bool {
        self.dirty_bytes() >= STOP_CHECKPOINTS * checkpoint_bytes
    }

    fn dirty_bytes(&self) -> u64 {
        self.sums.dirty - self.flushed_dirty
    }
}

#[cfg(test)]
mod tests {
    use super::SnapshotReason::*;
    use super::*;

    const SIZE: u64 = 800;

    #[test]
    fn the_causes_of_a_checkpoint_add_up_and_the_largest_is_named() {
        for (dirty, removed, freezes, stored_twice, is_in_base, expected) in [
            (799, 0, 0, 0, true, None),
            (800, 0, 0, 0, true, Some(ChangedRows)),
            (100, 700, 0, 0, true, Some(ChangedRows)),
            (0, 0, 7, 0, true, None),
            (0, 0, 8, 0, true, Some(Freezes)),
            (700, 0, 1, 0, true, Some(ChangedRows)),
            (0, 0, 0, 0, false, Some(RowsNotInBase)),
            (0, 0, 0, 799, true, None),
            (100, 0, 0, 700, true, Some(RowsStoredTwice)),
        ] {
            let mut rows = DirtyRows::default();
            rows.note_command(dirty, removed);
            (0..freezes).for_each(|_| rows.note_freeze(SIZE));
            rows.note_rows_stored_twice(stored_twice);
            if !is_in_base {
                rows.note_rows_not_in_base(SIZE);
            }
            assert_eq!(rows.checkpoint_due(SIZE), expected, "{rows:?}");
            rows.note_checkpoint(rows.sums());
            assert_eq!(rows.checkpoint_due(SIZE), None, "{rows:?}");
        }
    }

    #[test]
    fn writes_stall_until_the_flush_and_later_changes_stay_counted() {
        let mut rows = DirtyRows::default();
        rows.note_command(SIZE, 0);
        let frozen = rows.sums();
        rows.note_checkpoint(frozen);
        for (added, stalls, stops) in [(2 * SIZE - 1, false, false), (1, true, false), (SIZE, true, true)] {
            rows.note_command(added, 0);
            assert_eq!((rows.stalls_writes(SIZE), rows.stops_applying(SIZE)), (stalls, stops), "{rows:?}");
        }
        rows.note_flushed(frozen);
        assert_eq!((rows.stalls_writes(SIZE), rows.stops_applying(SIZE)), (true, false));
        assert_eq!(rows.checkpoint_due(SIZE), Some(ChangedRows));
    }

    #[test]
    fn a_large_plain_state_makes_checkpoints_rarer() {
        assert_eq!([0, 16 << 20, 40 << 20].map(checkpoint_bytes), [16 << 20, 16 << 20, 40 << 20]);
    }
}
