//! What all tasks of a node know about its tables: their size, and their [dirty rows](super::dirty_rows).

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;
use traitwire::sync::Mutex;

use super::dirty_rows::{DirtyRows, Sums, checkpoint_bytes};
use super::reason::SnapshotReason;
use crate::rows::meter::Meter;
use crate::rows::{FrozenRows, RowStore, Totals};
use crate::services::raft::Index;
use crate::services::rsm::TableSpace;

/// The tables of a node. A state without tables has this too.
pub(in crate::rsm) struct Tables {
    pub(in crate::rsm) store: Arc<RowStore>,
    /// The size of the plain state, with its idempotency keys, in the last snapshot that was read to its end.
    pub(in crate::rsm) measured_plain_bytes: Arc<AtomicUsize>,
    /// As of the last freeze or consistency check. `None` without stored tables.
    totals: Mutex<Option<Totals>>,
    dirty_rows: Mutex<DirtyRows>,
    flushed: Notify,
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
        Arc::new(Self {
            store,
            measured_plain_bytes: Arc::default(),
            totals: Mutex::default(),
            dirty_rows: Mutex::default(),
            flushed: Notify::new(),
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
        Some(TableSpace { rows: totals.rows, row_bytes: totals.bytes, file_bytes: self.store.file_bytes() })
    }
}

/// The dirty rows.
impl Tables {
    pub(in crate::rsm) fn note_command(&self, meter: &Meter) {
        self.dirty_rows.lock().note_command(meter.dirty_bytes, meter.freed_bytes);
    }

    /// Notes a freeze of the state: takes over the totals of its rows, and counts it toward the next checkpoint. If the
    /// freeze is itself for a checkpoint, the caller goes on with the returned flush. Others drop it.
    pub(in crate::rsm) fn note_freeze(self: &Arc<Self>, rows: FrozenRows) -> Flush {
        *self.totals.lock() = rows.totals();
        let mut dirty_rows = self.dirty_rows.lock();
        // There are no totals without stored tables, and then no checkpoint is needed.
        if rows.totals().is_some() {
            dirty_rows.note_freeze(self.checkpoint_bytes());
        }
        Flush { tables: self.clone(), rows, sums: dirty_rows.sums() }
    }

    /// Notes that a snapshot has replaced all rows, so that no earlier change is in memory or needs a checkpoint.
    pub(in crate::rsm) fn note_restored(&self, totals: Option<Totals>) {
        *self.totals.lock() = totals;
        // Everything so far counts as if a checkpoint had saved it and flushed it.
        let sums = self.dirty_rows.lock().sums();
        self.dirty_rows.lock().note_checkpoint(sums);
        self.note_flushed(sums);
    }

    pub(in crate::rsm) fn note_rows_not_in_base(&self) {
        self.dirty_rows.lock().note_rows_not_in_base(self.checkpoint_bytes());
    }

    pub(in crate::rsm) fn checkpoint_due(&self) -> Option<SnapshotReason> {
        self.dirty_rows.lock().checkpoint_due(self.checkpoint_bytes())
    }

    pub(in crate::rsm) fn stalls_writes(&self) -> bool {
        self.dirty_rows.lock().stalls_writes(self.checkpoint_bytes())
    }

    pub(in crate::rsm) fn stops_applying(&self) -> bool {
        self.dirty_rows.lock().stops_applying(self.checkpoint_bytes())
    }

    /// Waits until writes are not stalled.
    pub(in crate::rsm) async fn wait_out_stall(&self) {
        loop {
            // This comes before the check, or a flush between the two would wake nobody.
            let flushed = self.flushed.notified();
            if !self.stalls_writes() {
                return;
            }
            flushed.await;
        }
    }

    fn note_flushed(&self, sums: Sums) {
        self.dirty_rows.lock().note_flushed(sums);
        self.flushed.notify_waiters();
    }

    fn checkpoint_bytes(&self) -> u64 {
        checkpoint_bytes(self.measured_plain_bytes.load(Ordering::Relaxed))
    }
}

impl Flush {
    /// Notes that its checkpoint is being saved. Returns `None` if there is nothing to write to the base.
    pub(in crate::rsm) fn begin(self) -> Option<Self> {
        self.tables.dirty_rows.lock().note_checkpoint(self.sums);
        if self.rows.needs_flush() {
            return Some(self);
        }
        self.tables.note_flushed(self.sums);
        None
    }

    /// Whether to try again after a failure, instead of leaving the rows to the next checkpoint. A node that has
    /// stopped applying entries waits for this flush, which bounds its memory. A damaged or closed base will never take
    /// them.
    pub(in crate::rsm) fn must_be_retried(&self) -> bool {
        let store = &self.tables.store;
        self.tables.stops_applying() && store.damage().is_none() && !store.is_closed()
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
            tables.dirty_rows.lock().note_rows_stored_twice(row_bytes);
        }
        tables.note_flushed(self.sums);
        Ok(())
    }
}
