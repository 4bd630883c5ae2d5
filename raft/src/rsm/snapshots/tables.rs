//! How large the tables are, and how far their changes are ahead of the disk.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use tokio::sync::Notify;
use traitwire::sync::Mutex;

use crate::rows::meter::Meter;
use crate::rows::{FrozenRows, RowStore, Totals};
use crate::services::raft::Index;
use crate::services::rsm::TableSpace;

/// A checkpoint is due after this much of changes or of log, unless the rest of the state is larger.
pub(in crate::rsm) const CHECKPOINT_BYTES: usize = 16 << 20;

/// With this many times those changes in memory, a leader delays commands, and any node stops applying them.
const DELAYED_FROM: u64 = 3;
const STOPPED_FROM: u64 = 4;

/// Each freeze adds a layer to read through, so this many make a checkpoint due.
const FREEZES_MAX: u64 = 8;

pub(in crate::rsm) struct Tables {
    pub(in crate::rsm) store: Arc<RowStore>,
    /// The size of the state without rows, in its last snapshot.
    pub(in crate::rsm) rest_bytes: Arc<AtomicUsize>,
    /// Whether the node should end, to replace its damaged base at the next start.
    pub(in crate::rsm) gives_up: AtomicBool,
    /// As of the last freeze or comparison. `None` without stored tables.
    totals: Mutex<Option<Totals>>,
    /// The memory that all changes so far have taken, and the part of it that is free again.
    changed: AtomicU64,
    flushed: AtomicU64,
    /// The sum of all reasons for a checkpoint so far, and the part of it before the last one.
    urge: AtomicU64,
    met: AtomicU64,
    has_flushed: Notify,
}

/// What is left to do once a checkpoint is on the disk.
pub(in crate::rsm) struct Flush {
    tables: Arc<Tables>,
    pub(in crate::rsm) rows: FrozenRows,
    changed: u64,
    urge: u64,
}

impl Tables {
    pub(in crate::rsm) fn new(store: Arc<RowStore>) -> Arc<Self> {
        let (rest_bytes, gives_up, totals, changed, flushed, urge, met, has_flushed) = Default::default();
        Arc::new(Self { store, rest_bytes, gives_up, totals, changed, flushed, urge, met, has_flushed })
    }

    pub(in crate::rsm) fn totals(&self) -> Option<Totals> {
        *self.totals.lock()
    }

    pub(in crate::rsm) fn update_totals(&self, totals: Totals) {
        self.totals.lock().iter_mut().for_each(|known| *known = totals);
    }

    /// The size of the rest of the state, if that has stored tables.
    pub(in crate::rsm) fn rest_bytes(&self) -> Option<u64> {
        self.totals().map(|_| self.rest_bytes.load(Relaxed) as u64)
    }

    pub(in crate::rsm) fn row_bytes(&self) -> u64 {
        self.totals().map_or(0, |totals| totals.bytes)
    }

    pub(in crate::rsm) fn space(&self) -> Option<TableSpace> {
        self.totals().map(|it| TableSpace { rows: it.rows, row_bytes: it.bytes, file_bytes: self.store.file_bytes() })
    }

    pub(in crate::rsm) fn note_changes(&self, meter: &Meter) {
        self.changed.fetch_add(meter.dirty_bytes, Relaxed);
        self.urge.fetch_add(meter.dirty_bytes + meter.freed_bytes, Relaxed);
    }

    pub(in crate::rsm) fn note_frozen(self: &Arc<Self>, rows: FrozenRows) -> Flush {
        *self.totals.lock() = rows.totals();
        self.urge.fetch_add(rows.totals().map_or(0, |_| self.due_bytes() / FREEZES_MAX), Relaxed);
        Flush { tables: self.clone(), rows, changed: self.changed.load(Relaxed), urge: self.urge.load(Relaxed) }
    }

    pub(in crate::rsm) fn note_restored(&self, totals: Option<Totals>, needs_checkpoint: bool) {
        *self.totals.lock() = totals;
        self.note_flushed(self.changed.load(Relaxed));
        self.met.store(self.urge.load(Relaxed), Relaxed);
        if needs_checkpoint {
            self.want_checkpoint();
        }
    }

    pub(in crate::rsm) fn want_checkpoint(&self) {
        self.urge.fetch_add(self.due_bytes(), Relaxed);
    }

    fn note_flushed(&self, changed: u64) {
        self.flushed.fetch_max(changed, Relaxed);
        self.has_flushed.notify_waiters();
    }

    fn due_bytes(&self) -> u64 {
        CHECKPOINT_BYTES.max(self.rest_bytes.load(Relaxed)) as u64
    }

    pub(in crate::rsm) fn needs_checkpoint(&self) -> bool {
        self.urge.load(Relaxed).saturating_sub(self.met.load(Relaxed)) >= self.due_bytes()
    }

    fn exceeds(&self, times: u64) -> bool {
        self.changed.load(Relaxed).saturating_sub(self.flushed.load(Relaxed)) >= times * self.due_bytes()
    }

    pub(in crate::rsm) fn delays_commands(&self) -> bool {
        self.exceeds(DELAYED_FROM)
    }

    pub(in crate::rsm) fn stops_applying(&self) -> bool {
        self.exceeds(STOPPED_FROM)
    }

    /// Waits until commands need not be delayed.
    pub(in crate::rsm) async fn room(&self) {
        while let (flushed, true) = (self.has_flushed.notified(), self.delays_commands()) {
            flushed.await;
        }
    }
}

impl Flush {
    /// Notes that its checkpoint is being saved. Returns it unless it has nothing to do.
    pub(in crate::rsm) fn begin(self) -> Option<Self> {
        self.tables.met.fetch_max(self.urge, Relaxed);
        if !self.rows.needs_flush() {
            self.tables.note_flushed(self.changed);
        }
        self.rows.needs_flush().then_some(self)
    }

    /// Whether to insist after a failure. The node applies nothing meanwhile, which bounds its memory.
    pub(in crate::rsm) fn is_needed(&self) -> bool {
        self.tables.stops_applying() && self.tables.store.damage().is_none() && !self.tables.store.is_closed()
    }

    /// This blocks, and so does dropping it afterwards.
    pub(in crate::rsm) fn run(&self, index: Index) -> io::Result<()> {
        let Self { tables, rows, changed, .. } = self;
        let had_files = tables.store.has_files();
        rows.flush(index)?;
        if !had_files && tables.store.has_files() {
            // The first checkpoint holds all rows, and the next one frees that space.
            tables.urge.fetch_add(tables.row_bytes(), Relaxed);
        }
        tables.note_flushed(*changed);
        Ok(())
    }
}
