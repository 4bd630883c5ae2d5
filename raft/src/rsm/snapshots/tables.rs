//! What all tasks of a node know about its tables: their size, and their [dirty rows](super::dirty_rows).

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use traitwire::sync::Mutex;

use super::dirty_rows::{DirtyRows, Resources, Sums};
use super::readability::Readability;
use super::reason::SnapshotReason;
use crate::bugs::bounds::tiny_dirty_bytes;
use crate::rows::meter::Meter;
use crate::rows::{FrozenRows, RowStore, Totals};
use crate::rsm::memory::memory_limit;
use crate::services::raft::Index;
use crate::services::rsm::TableSpace;

/// The tables of a node. A state without tables has this too.
pub(in crate::rsm) struct Tables {
    pub(in crate::rsm) store: Arc<RowStore>,
    /// The size of the plain state, with its idempotency keys, in the last snapshot that was read to its end.
    pub(in crate::rsm) measured_plain_bytes: Arc<AtomicUsize>,
    pub(in crate::rsm) readability: Mutex<Readability>,
    /// As of the last freeze or consistency check. `None` without stored tables.
    totals: Mutex<Option<Totals>>,
    changes: Mutex<Changes>,
    // The next three fields are what `changes` means for each command, which asks without the lock.
    // `Tables::update` keeps them up to date.
    stalls_writes: AtomicBool,
    fills_memory: AtomicBool,
    in_flight_max: AtomicUsize,
    stall_ended: Notify,
}

/// The changed rows, and what bounds them.
struct Changes {
    dirty_rows: DirtyRows,
    resources: Resources,
    /// Whether rows are read in the file of a snapshot, and the disk has room to write them by now.
    can_take_saved_rows: bool,
    /// A tiny bound on the memory of changed rows, which only a test of the simulator sets.
    tiny_dirty_bytes: Option<u64>,
    /// Since when commands have been waiting for changed rows to reach the disk, without any getting there.
    blocked_since: Option<Instant>,
}

/// The changed rows that are in memory, on their way to a base that no checkpoint names.
pub(in crate::rsm) struct Spill {
    tables: Arc<Tables>,
    /// The last entry whose changes it has.
    index: Index,
    rows: FrozenRows,
    sums: Sums,
}

/// The frozen rows of a checkpoint, which move into the base once that is on the disk.
pub(in crate::rsm) struct Flush {
    tables: Arc<Tables>,
    pub(in crate::rsm) rows: FrozenRows,
    /// The counters of dirty rows at the freeze. Later changes count toward the next checkpoint.
    sums: Sums,
}

/// The size of the tables.
impl Tables {
    pub(in crate::rsm) fn new(store: Arc<RowStore>) -> Arc<Self> {
        let changes = Changes {
            dirty_rows: DirtyRows::default(),
            resources: Resources { memory: memory_limit(), ..Resources::default() },
            can_take_saved_rows: false,
            tiny_dirty_bytes: tiny_dirty_bytes(),
            blocked_since: None,
        };
        Arc::new(Self {
            store,
            measured_plain_bytes: Arc::default(),
            readability: Mutex::default(),
            totals: Mutex::default(),
            changes: Mutex::new(changes),
            stalls_writes: AtomicBool::new(false),
            fills_memory: AtomicBool::new(false),
            in_flight_max: AtomicUsize::new(usize::MAX),
            stall_ended: Notify::new(),
        })
    }

    /// Whether the state has stored tables, so that its snapshots are checkpoints.
    pub(in crate::rsm) fn are_stored(&self) -> bool {
        self.totals.lock().is_some()
    }

    /// Takes the totals that a consistency check has summed up. Only a freeze or a restore makes tables stored.
    pub(in crate::rsm) fn update_totals(&self, totals: Totals) {
        if let Some(known) = &mut *self.totals.lock() {
            *known = totals;
        }
    }

    /// The size of the plain state. `None` without stored tables.
    pub(in crate::rsm) fn plain_bytes(&self) -> Option<u64> {
        if !self.are_stored() {
            return None;
        }
        Some(self.measured_plain_bytes.load(Ordering::Relaxed) as u64)
    }

    pub(in crate::rsm) fn row_bytes(&self) -> u64 {
        self.totals.lock().map_or(0, |totals| totals.bytes)
    }

    /// The sizes for the status. `None` without stored tables.
    pub(in crate::rsm) fn space(&self) -> Option<TableSpace> {
        let totals = (*self.totals.lock())?;
        Some(TableSpace::new(totals.rows, totals.bytes, self.store.file_bytes()))
    }
}

/// The dirty rows.
impl Tables {
    /// Runs `change`, which gets the checkpoint size too. Then it publishes what follows for commands.
    fn update<T>(&self, change: impl FnOnce(&mut Changes, u64) -> T) -> T {
        let mut changes = self.changes.lock();
        changes.resources.plain_bytes = self.measured_plain_bytes.load(Ordering::Relaxed) as u64;
        let checkpoint_bytes = changes.resources.checkpoint_bytes();
        let result = change(&mut changes, checkpoint_bytes);

        let Changes { dirty_rows, resources, can_take_saved_rows, tiny_dirty_bytes, blocked_since } = &mut *changes;
        let dirty_bytes_max = tiny_dirty_bytes.unwrap_or(resources.dirty_bytes_max());
        let fills_memory = dirty_rows.dirty_bytes() >= dirty_bytes_max || *can_take_saved_rows;
        self.fills_memory.store(fills_memory, Ordering::Relaxed);
        self.in_flight_max.store(resources.in_flight_max(dirty_rows.largest_change()), Ordering::Relaxed);
        let stalls_writes = dirty_rows.stalls_writes(resources.checkpoint_bytes());
        let was_stalled = self.stalls_writes.swap(stalls_writes, Ordering::Relaxed);
        if was_stalled && !stalls_writes {
            self.stall_ended.notify_waiters();
        }
        if stalls_writes || fills_memory {
            blocked_since.get_or_insert_with(Instant::now);
        } else {
            *blocked_since = None;
        }
        result
    }

    /// Notes that rows have reached the disk. So it does not hang, even if a burst keeps commands waiting.
    fn note_written(&self, note: impl FnOnce(&mut DirtyRows)) {
        self.update(|changes, _| {
            note(&mut changes.dirty_rows);
            changes.can_take_saved_rows = false;
            changes.blocked_since = None;
        });
    }

    /// For how long a write stall or a full memory has been holding up commands, while no spill or flush has ended.
    /// `None` if neither does.
    pub(in crate::rsm) fn blocked_for(&self) -> Option<Duration> {
        self.changes.lock().blocked_since.map(|since| since.elapsed())
    }

    pub(in crate::rsm) fn note_command(&self, meter: &Meter) {
        self.update(|changes, _| changes.dirty_rows.note_command(meter.dirty_bytes, meter.freed_bytes));
    }

    /// Notes how much of the disk is free, and how much of that is room. Returns whether a checkpoint is due with that.
    pub(in crate::rsm) fn note_disk(&self, free_bytes: Option<u64>, room: Option<u64>) -> bool {
        let saved_bytes = self.store.saved_bytes();
        let are_stored = self.are_stored();
        self.update(|changes, _| {
            changes.resources.disk_room = if are_stored { room } else { None };
            let needed_bytes = saved_bytes + changes.dirty_rows.dirty_bytes();
            // The files of the base are a little larger than their rows.
            let fits = free_bytes.is_none_or(|free| free >= needed_bytes + needed_bytes / 8);
            changes.can_take_saved_rows = saved_bytes > 0 && fits;
        });
        self.checkpoint_due().is_some()
    }

    /// Notes a freeze of the state: takes over the totals of its rows, and counts it toward the next checkpoint. If the
    /// freeze is itself for a checkpoint, the caller goes on with the returned flush. Others drop it.
    pub(in crate::rsm) fn note_freeze(self: &Arc<Self>, rows: FrozenRows) -> Flush {
        self.set_totals(rows.totals());
        let sums = self.update(|changes, checkpoint_bytes| {
            // There are no totals without stored tables, and then no checkpoint is needed.
            if rows.totals().is_some() {
                changes.dirty_rows.note_freeze(checkpoint_bytes);
            }
            changes.dirty_rows.sums()
        });
        Flush { tables: self.clone(), rows, sums }
    }

    /// Notes a freeze whose only purpose is to spill the changed rows.
    pub(in crate::rsm) fn note_freeze_for_spill(self: &Arc<Self>, index: Index, mut rows: FrozenRows) -> Spill {
        self.set_totals(rows.totals());
        rows.release_view();
        Spill { tables: self.clone(), index, rows, sums: self.changes.lock().dirty_rows.sums() }
    }

    /// Notes that a snapshot has replaced all rows, so that no earlier change is in memory or needs a checkpoint.
    pub(in crate::rsm) fn note_restored(&self, totals: Option<Totals>) {
        self.set_totals(totals);
        // Everything so far counts as if a checkpoint had saved it and flushed it.
        self.update(|Changes { dirty_rows, .. }, _| {
            dirty_rows.note_checkpoint(dirty_rows.sums());
            dirty_rows.note_flushed(dirty_rows.sums());
        });
    }

    fn set_totals(&self, totals: Option<Totals>) {
        *self.totals.lock() = totals;
    }

    pub(in crate::rsm) fn note_rows_not_in_base(&self) {
        // The checkpoint size may grow before the checkpoint begins, and this must still reach it.
        self.update(|changes, _| changes.dirty_rows.note_rows_not_in_base(changes.resources.dirty_bytes_max()));
    }

    pub(in crate::rsm) fn checkpoint_due(&self) -> Option<SnapshotReason> {
        self.update(|changes, checkpoint_bytes| changes.dirty_rows.checkpoint_due(checkpoint_bytes))
    }

    /// About the size of the changed rows that no checkpoint has, in memory or spilled.
    pub(in crate::rsm) fn unflushed_bytes(&self) -> u64 {
        self.changes.lock().dirty_rows.changed_since_flush()
    }

    /// About the size of the rows that have yet to be written: those in memory, and in the file of a snapshot.
    pub(in crate::rsm) fn unwritten_bytes(&self) -> u64 {
        let in_memory = self.changes.lock().dirty_rows.dirty_bytes();
        in_memory + self.store.saved_bytes()
    }

    /// Whether a leader must delay commands, because the base is too far behind.
    pub(in crate::rsm) fn stalls_writes(&self) -> bool {
        self.stalls_writes.load(Ordering::Relaxed)
    }

    /// Whether the changed rows must be spilled before the next entry is applied.
    pub(in crate::rsm) fn fills_memory(&self) -> bool {
        self.fills_memory.load(Ordering::Relaxed)
    }

    /// How many commands a leader may have in flight, so that its disk can take their changes.
    pub(in crate::rsm) fn in_flight_max(&self) -> usize {
        self.in_flight_max.load(Ordering::Relaxed)
    }

    /// Waits until writes are not stalled.
    pub(in crate::rsm) async fn wait_out_stall(&self) {
        loop {
            // This comes before the check, or a flush between the two would wake nobody.
            let ended = self.stall_ended.notified();
            if !self.stalls_writes() {
                return;
            }
            ended.await;
        }
    }
}

impl Spill {
    /// Writes the rows. This blocks, and so does dropping it afterwards.
    pub(in crate::rsm) fn run(&self) -> io::Result<()> {
        self.rows.spill(self.index)?;
        self.tables.note_written(|dirty_rows| dirty_rows.note_spilled(self.sums));
        Ok(())
    }
}

impl Flush {
    /// Notes that its checkpoint is being saved. Returns `None` if there is nothing to write to the base.
    pub(in crate::rsm) fn begin(mut self) -> Option<Self> {
        self.rows.release_view();
        self.tables.update(|changes, _| changes.dirty_rows.note_checkpoint(self.sums));
        if self.rows.needs_flush() {
            return Some(self);
        }
        self.tables.update(|changes, _| changes.dirty_rows.note_flushed(self.sums));
        None
    }

    /// Whether another attempt could succeed. A damaged or closed base will never take the rows.
    pub(in crate::rsm) fn can_be_retried(&self) -> bool {
        let store = &self.tables.store;
        store.damage().is_none() && !store.is_closed()
    }

    /// Writes the rows of the checkpoint at this index to the base. This blocks, and so does dropping it afterwards.
    pub(in crate::rsm) fn run(&self, index: Index) -> io::Result<()> {
        let tables = &self.tables;
        let had_base = tables.store.has_files();
        self.rows.flush(index)?;
        if !had_base && tables.store.has_files() {
            // A checkpoint without a base holds all rows, and now the base has them too. They count toward the next
            // checkpoint, which leaves them out and so frees that disk.
            let row_bytes = tables.row_bytes();
            tables.update(|changes, _| changes.dirty_rows.note_rows_stored_twice(row_bytes));
        }
        tables.note_written(|dirty_rows| dirty_rows.note_flushed(self.sums));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::Backend;

    #[tokio::test(start_paused = true)]
    async fn a_stall_is_timed_from_the_last_write_that_has_ended() {
        let tables = Tables::new(RowStore::new(Backend::Memory));
        tables.update(|changes, _| changes.dirty_rows.note_command(1 << 30, 0));
        tokio::time::advance(Duration::from_secs(4)).await;
        assert_eq!(tables.blocked_for(), Some(Duration::from_secs(4)));
        tables.note_written(|rows| rows.note_spilled(rows.sums()));
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!(tables.blocked_for(), Some(Duration::from_secs(3)));
        tables.note_written(|rows| rows.note_flushed(rows.sums()));
        assert_eq!(tables.blocked_for(), None);
    }
}
