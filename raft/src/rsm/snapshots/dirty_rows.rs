//! How far the changed rows are ahead of the base: when a checkpoint is due, when commands must wait for one, and when
//! the rows must leave the memory without one.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::reason::SnapshotReason;
use crate::rsm::memory::flexible_bytes;

/// The usual checkpoint size. A checkpoint is due after this much of changed rows, or of log.
pub(in crate::rsm) const CHECKPOINT_BYTES: usize = 16 << 20;

/// The checkpoint size is at most this part of the flexible memory, so that changed rows take at most an eighth.
const CHECKPOINT_MEMORY_PART: u64 = 32;

/// It is also at most this part of the room on the disk. A checkpoint and its flush each write all stalled changes.
const CHECKPOINT_DISK_PART: u64 = 16;

/// However short the disk is, a checkpoint and the commands in flight each take this much, so that deleting gets on.
const CHECKPOINT_BYTES_MIN: u64 = 1 << 20;

/// With this many checkpoint sizes unflushed, a leader delays commands: one is being flushed, one is due, and the disk
/// has fallen behind by a third.
const STALL_CHECKPOINTS: u64 = 3;

/// With this many in memory, a node spills them before it applies the next entry. It cannot refuse what is committed.
const SPILL_CHECKPOINTS: u64 = 4;

/// The commands in flight are expected to change at most this part of that room.
const IN_FLIGHT_DISK_PART: u64 = 8;

/// Without room, the disk could not take a burst that rewrites every row. So only this many commands are in flight,
/// however small the last ones were.
const IN_FLIGHT_WITHOUT_ROOM_MAX: usize = 4;

/// Each freeze adds a layer that reads must pass, so this many make a checkpoint due.
const FREEZES_MAX: u64 = 8;

/// What the bounds on changed rows follow from. `None` is unknown.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Resources {
    pub(super) memory: Option<u64>,
    /// What is free on the disk beside the space that is kept for compactions and snapshots.
    pub(super) disk_room: Option<u64>,
    /// The size of the plain state, with its idempotency keys.
    pub(super) plain_bytes: u64,
}

impl Resources {
    /// The checkpoint size.
    pub(super) fn checkpoint_bytes(&self) -> u64 {
        let by_disk = self.disk_room.map_or(u64::MAX, |room| room / CHECKPOINT_DISK_PART);
        self.checkpoint_bytes_with_ample_disk().min(by_disk.max(CHECKPOINT_BYTES_MIN))
    }

    /// How much memory changed rows may take. A short disk does not lower this, since a spill needs disk.
    pub(super) fn dirty_bytes_max(&self) -> u64 {
        SPILL_CHECKPOINTS * self.checkpoint_bytes_with_ample_disk()
    }

    /// Each checkpoint writes the plain state again, so a larger one makes them rarer, as far as the memory allows.
    fn checkpoint_bytes_with_ample_disk(&self) -> u64 {
        let by_memory = flexible_bytes(self.memory).map_or(u64::MAX, |memory| memory / CHECKPOINT_MEMORY_PART);
        self.plain_bytes.max(CHECKPOINT_BYTES as u64).min(by_memory.max(CHECKPOINT_BYTES_MIN))
    }

    /// How many commands or timers may be in the log and not applied, if each changes this many bytes of rows.
    ///
    /// Rows that are rewritten fit into the space that is kept for compactions, so this is for small commands that add
    /// many rows. It is only an expectation: a node whose disk cannot take a burst waits until it has more space.
    pub(super) fn in_flight_max(&self, change_bytes: u64) -> usize {
        let Some(room) = self.disk_room else { return usize::MAX };
        let bytes_max = CHECKPOINT_BYTES_MIN.max(room / IN_FLIGHT_DISK_PART);
        let count_max = if room == 0 { IN_FLIGHT_WITHOUT_ROOM_MAX } else { usize::MAX };
        let Some(count) = bytes_max.checked_div(change_bytes) else { return count_max };
        usize::try_from(count).unwrap_or(usize::MAX).clamp(1, count_max)
    }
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

/// Invariant: `checkpointed`, `flushed_dirty` and `spilled_dirty` are earlier values of `sums`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DirtyRows {
    sums: Sums,
    /// The sums at the freeze of the last checkpoint that was begun.
    checkpointed: Sums,
    /// The part of `sums.dirty` that the base of a checkpoint has.
    flushed_dirty: u64,
    /// The part of `sums.dirty` that has been spilled, or has left the memory before that.
    spilled_dirty: u64,
    /// The most that one command has changed lately. It halves with each checkpoint.
    largest_change: u64,
}

impl DirtyRows {
    pub(super) fn note_command(&mut self, dirty_bytes: u64, removed_bytes: u64) {
        self.sums.dirty += dirty_bytes;
        self.sums.changed_rows += dirty_bytes + removed_bytes;
        self.largest_change = self.largest_change.max(dirty_bytes);
    }

    /// How much memory the changed rows took that the last flush lacks, also if they were spilled since.
    pub(super) fn changed_since_flush(&self) -> u64 {
        self.sums.dirty - self.flushed_dirty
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

    /// Notes that a checkpoint with these sums is being saved.
    pub(super) fn note_checkpoint(&mut self, frozen: Sums) {
        self.checkpointed = frozen;
        self.largest_change /= 2;
    }

    /// Notes that the changes up to these sums have been spilled.
    pub(super) fn note_spilled(&mut self, frozen: Sums) {
        self.spilled_dirty = frozen.dirty;
    }

    /// Notes that the changes up to these sums are in the base of a checkpoint.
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
        self.sums.dirty - self.flushed_dirty >= STALL_CHECKPOINTS * checkpoint_bytes
    }

    /// The memory that changed rows take.
    pub(super) fn dirty_bytes(&self) -> u64 {
        self.sums.dirty - self.flushed_dirty.max(self.spilled_dirty)
    }

    pub(super) fn largest_change(&self) -> u64 {
        self.largest_change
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
        for (added, stalls) in [(2 * SIZE - 1, false), (1, true), (SIZE, true)] {
            rows.note_command(added, 0);
            assert_eq!(rows.stalls_writes(SIZE), stalls, "{rows:?}");
        }
        rows.note_flushed(frozen);
        assert_eq!((rows.stalls_writes(SIZE), rows.dirty_bytes()), (true, 3 * SIZE));
        assert_eq!(rows.checkpoint_due(SIZE), Some(ChangedRows));
        rows.note_spilled(rows.sums());
        assert_eq!((rows.stalls_writes(SIZE), rows.dirty_bytes()), (true, 0), "a spill frees only memory");
    }

    #[test]
    fn the_bounds_follow_from_the_plain_state_the_memory_and_the_disk() {
        let mib = |count: u64| count << 20;
        for (plain, memory, room, checkpoint, dirty_max, rows_in_flight) in [
            (0, None, None, 16, 64, usize::MAX),
            (40, Some(4_096), None, 40, 160, usize::MAX),
            (40, Some(1_024), None, 16, 64, usize::MAX),
            (0, Some(320), Some(8_000), 5, 20, 1_000),
            (0, Some(4_096), Some(128), 8, 64, 16),
            (0, Some(4_096), Some(0), 1, 64, 1),
        ] {
            let resources = Resources { memory: memory.map(mib), disk_room: room.map(mib), plain_bytes: mib(plain) };
            let bounds = (resources.checkpoint_bytes(), resources.dirty_bytes_max(), resources.in_flight_max(mib(1)));
            assert_eq!(bounds, (mib(checkpoint), mib(dirty_max), rows_in_flight), "{resources:?}");
            assert_eq!(resources.in_flight_max(0), if room == Some(0) { 4 } else { usize::MAX });
        }
    }
}
