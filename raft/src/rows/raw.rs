//! One table, with bytes as its keys and values: its current changes over the lower layers of its node.
//!
//! Until a node stores the table, the current changes are all its rows.

mod journal;
mod probes;
mod scan;

use std::io;
use std::sync::Arc;

use traitwire::sync::Mutex;

pub(crate) use self::journal::HeldTable;
use self::journal::{Journal, JournalEntry};
use self::probes::Probes;
pub(crate) use self::scan::RawScan;
use super::changes::Changes;
use super::gaps::Gaps;
use super::header::{SavedGap, TableId, TableInfo};
use super::key_range::{Bytes, Direction, KeyRange};
use super::lookup::Lookup;
use super::merge::{Change, Layer, LayerIter, merge};
use super::meter::{self, CHANGE_OVERHEAD_BYTES};
use super::store::RowStore;
use super::totals::{RowHashes, Totals};

/// A sorted map of bytes. If the base cannot be read, its methods unwind; see [`meter`].
///
/// It has a lock because a freeze changes it from within `Serialize::serialize`, which takes `&self`. Only a
/// [`HeldTable`] and an inspection share that with it.
#[derive(Default)]
pub(crate) struct RawTable(Arc<Locked>);

#[derive(Default)]
struct Locked(Mutex<Inner>);

impl std::ops::Deref for Locked {
    type Target = Mutex<Inner>;

    fn deref(&self) -> &Mutex<Inner> {
        &self.0
    }
}

#[derive(Default)]
struct Inner {
    /// The changes since the last freeze. Scans share them.
    current: Arc<Changes>,
    /// `None` while all rows are in `current`.
    stored: Option<Stored>,
    /// Whether the table was stored before it was cleared. The next freeze stores it again, even during an upgrade.
    was_stored: bool,
    /// The totals of the rows in all layers.
    totals: Totals,
    gaps: Gaps,
    probes: Probes,
    journal: Journal,
}

/// Connects a table with its lower layers.
#[derive(Clone)]
struct Stored {
    store: Arc<RowStore>,
    id: TableId,
    /// No key in the lower layers is higher than this. It has no bytes if they have no keys, and is `None` until it
    /// has been looked up.
    max_key: Option<Bytes>,
}

impl RawTable {
    fn new(inner: Inner) -> Self {
        Self(Arc::new(Locked(Mutex::new(inner))))
    }

    /// The table of a restored state, whose rows are all in the lower layers of `store`.
    pub(super) fn restored(store: Arc<RowStore>, id: TableId, info: &TableInfo) -> Self {
        let stored = Some(Stored { store, id, max_key: None });
        let gaps = Gaps::restore(&info.gaps);
        let table = Self::new(Inner { stored, totals: info.totals, gaps, ..Inner::default() });
        // A checkpoint of format 4 has no gaps, and a table that is used as a queue may begin with millions of
        // tombstones. Looking for its first and its last row passes them now, so that no command has to. With saved
        // gaps, it jumps over them. `meter::run` catches the unwinding of a read error. Its result is not needed,
        // because that error has been recorded as damage.
        let _ = meter::run(meter::Limit::None, || {
            table.scan(KeyRange::all()).next_key(Direction::Forward);
            table.scan(KeyRange::all()).next_key(Direction::Reverse);
        });
        table
    }

    pub(crate) fn totals(&self) -> Totals {
        self.0.lock().totals
    }

    /// The same table, for reading. It keeps the gaps that the reader finds.
    pub(super) fn share(&self) -> Self {
        Self(self.0.clone())
    }

    /// Its id in the row store. `None` while all its rows are in memory.
    #[cfg(feature = "cli")]
    pub(crate) fn stored_id(&self) -> Option<TableId> {
        self.0.lock().stored.as_ref().map(|stored| stored.id)
    }

    /// The gaps that are worth saving in a checkpoint.
    pub(super) fn saved_gaps(&self) -> Vec<SavedGap> {
        self.0.lock().gaps.save()
    }

    /// The value of a row, from the newest layer that has its key. `None` if there is no such row, or if it was
    /// removed. The read counts against the time limit of a query.
    pub(crate) fn get(&self, key: &Bytes) -> Option<Bytes> {
        let value = self.0.lock().get(key);
        meter::note_read(value.as_ref().map_or(0, |value| value.len()));
        value
    }

    /// Writes a row, or removes it if `new` is `None`. `old` must be its value so far, which the totals need.
    ///
    /// Panics, and changes nothing, if the running command has written too much.
    pub(crate) fn set(&mut self, key: Bytes, old: Option<&[u8]>, new: Option<Bytes>, hashes: RowHashes) {
        let key_bytes = key.len();
        let written_bytes = change_bytes(key_bytes, new.as_ref());
        // These three steps may unwind, so they come before any row changes.
        meter::note_write(written_bytes);
        if new.is_none() {
            self.run_due_probes();
        }
        let mut guard = self.0.lock();
        let inner = &mut *guard;
        // A removal leaves a tombstone only if it may have to hide an older value of the row.
        let needs_tombstone = new.is_none() && inner.lower_layers_may_contain(&key);

        let old_totals = row_totals(&key, old, hashes);
        let new_totals = row_totals(&key, new.as_deref(), hashes);
        inner.totals = inner.totals.minus(old_totals).plus(new_totals);
        // Scans skip the gaps, so a new row must not stay within one.
        if old.is_none() {
            inner.gaps.split_at_row(&key);
        }
        // Only a stored table has tombstones.
        if new.is_none() && inner.stored.is_some() {
            let hidden_bytes = needs_tombstone.then_some(old_totals.bytes);
            inner.probes.note_removal(&key, hidden_bytes, &inner.gaps);
        }
        let journal_key = inner.journal.is_open().then(|| key.clone());
        let current = Arc::make_mut(&mut inner.current);
        let replaced = if new.is_some() || needs_tombstone { current.insert(key, new) } else { current.remove(key) };

        // The node learns by how much the changes in memory have grown, and the rows have shrunk. Both make a
        // checkpoint due.
        let replaced_bytes = replaced.as_ref().map_or(0, |value| change_bytes(key_bytes, value.as_ref()));
        meter::note_change(old_totals.bytes, new_totals.bytes, written_bytes.saturating_sub(replaced_bytes));
        if let Some(key) = journal_key {
            inner.journal.push(JournalEntry { key, replaced, had_row: old.is_some() });
        }

        // A stored table that has become empty starts over as a new one, and so gives up its id. serde may skip an
        // empty table, which would then never be frozen, so that its tombstones would never reach the base.
        if inner.totals.rows == 0 && inner.stored.is_some() {
            drop(guard);
            self.clear();
        }
    }

    /// Removes all rows without writing tombstones. The table gives up its id, so compactions drop its rows after the
    /// next flush.
    pub(crate) fn clear(&mut self) {
        // Dropping the old table tells the meter that its rows are freed.
        let old_table = std::mem::take(self);
        let old = old_table.0.lock();
        self.0.lock().was_stored = old.was_stored || old.stored.is_some();
    }

    /// Begins a scan. It reads nothing until it is asked for a row.
    pub(crate) fn scan(&self, range: KeyRange) -> RawScan<'_> {
        RawScan::new(self, range)
    }

    /// Moves the current changes into `store` as an immutable layer, and returns the table's id there. A table that is
    /// stored for the first time gets the next free id.
    ///
    /// Returns `None`, and moves nothing, if the table must be saved as a map: it has never been stored and
    /// `stores_new_tables` is false, or its lower layers are in another store.
    pub(super) fn freeze(&self, store: &Arc<RowStore>, stores_new_tables: bool) -> Option<TableId> {
        let mut guard = self.0.lock();
        let inner = &mut *guard;
        let mut lower = store.lower.lock();
        // A stored table loses its id when it is cleared. `was_stored` remembers that it had one, so it is not new.
        if inner.stored.is_none() && (stores_new_tables || inner.was_stored) {
            lower.last_id += 1;
            // The lower layers have no keys of this table yet, which an empty `max_key` says.
            inner.stored = Some(Stored { store: store.clone(), id: lower.last_id, max_key: Some(Bytes::default()) });
        }
        let stored = inner.stored.as_mut()?;
        if !Arc::ptr_eq(&stored.store, store) {
            return None;
        }
        // A table without current changes needs no layer.
        if let Some(highest_key) = inner.current.last_key() {
            stored.raise_max_key(highest_key);
            // The number of the running freeze, by which a flush later knows the layers that it has written.
            let freeze = lower.last_freeze;
            lower.frozen.insert(stored.id, freeze, std::mem::take(&mut inner.current));
        }
        Some(stored.id)
    }
}

/// A command that drops a table frees all its rows.
impl Drop for Locked {
    fn drop(&mut self) {
        meter::note_freed(self.lock().totals.bytes);
    }
}

/// About what a change takes in memory. Without a value, it is a tombstone.
fn change_bytes(key_bytes: usize, value: Option<&Bytes>) -> u64 {
    let value_bytes = value.map_or(0, |value| value.len());
    key_bytes as u64 + value_bytes as u64 + CHANGE_OVERHEAD_BYTES
}

/// What a row adds to the totals, which is nothing if it does not exist.
fn row_totals(key: &[u8], value: Option<&[u8]>, hashes: RowHashes) -> Totals {
    match value {
        Some(value) => Totals::for_row(key, value, hashes),
        None => Totals::default(),
    }
}

impl Inner {
    fn get(&mut self, key: &Bytes) -> Option<Bytes> {
        if let Some(stored) = &self.stored {
            stored.store.read_ahead.note_lookup(|| Lookup::row(stored.id, key));
        }
        if let Some(value) = self.current.get(key) {
            return value.clone();
        }
        self.stored.as_mut()?.get(key)
    }

    fn lower_layers_may_contain(&mut self, key: &Bytes) -> bool {
        match &mut self.stored {
            Some(stored) => stored.may_contain(key),
            None => false,
        }
    }

    /// The newest change of each key in a range, from all layers. Without `needs_values`, the values are arbitrary.
    fn merge_layers(&self, range: &KeyRange, direction: Direction, needs_values: bool) -> LayerIter {
        let mut layers = match &self.stored {
            Some(stored) => stored.store.layer_iters(stored.id, range, direction),
            None => Vec::new(),
        };
        if !needs_values {
            layers = layers.into_iter().map(Layer::for_keys).collect();
        }
        // A merge takes its layers newest first, and the current changes are the newest.
        layers.insert(0, self.current.clone().layer(range.clone(), direction));
        merge(layers, direction)
    }

    /// The first change of a new merge over a range. That step is the one that seeks in the files.
    fn first_change(&self, merged: &mut LayerIter, range: &KeyRange, direction: Direction) -> Option<Change> {
        let Some(stored) = &self.stored else { return self.next_change(merged) };
        let read_ahead = &stored.store.read_ahead;
        read_ahead.note_lookup(|| Lookup::scan(stored.id, range, direction));
        read_ahead.time_read(|| self.next_change(merged))
    }

    /// The next change of a merge of this table's layers. Unwinds if the base cannot be read.
    fn next_change(&self, merged: &mut LayerIter) -> Option<Change> {
        let change = merged.next()?;
        match &self.stored {
            Some(stored) => Some(stored.or_unwind(change)),
            // All rows are in memory, where no read fails.
            None => change.ok(),
        }
    }
}

impl Stored {
    /// The value of a row in the lower layers.
    fn get(&mut self, key: &Bytes) -> Option<Bytes> {
        if !self.may_contain(key) {
            return None;
        }
        self.or_unwind(self.store.get(self.id, key))
    }

    /// Whether the lower layers may have a key. They cannot if it is above their highest, so appending a row needs no
    /// lookup there.
    fn may_contain(&mut self, key: &Bytes) -> bool {
        let max_key = match &self.max_key {
            Some(max_key) => max_key,
            None => self.max_key.insert(self.read_max_key()),
        };
        // As slices, because `Bytes` itself compares a prefix first, which ascending keys share.
        key[..] <= max_key[..]
    }

    /// The highest key in the lower layers, or no bytes if they have none. A tombstone counts too, so this reads only
    /// one change of each layer, however many rows were removed.
    fn read_max_key(&self) -> Bytes {
        let layers = self.store.layer_iters(self.id, &KeyRange::all(), Direction::Reverse);
        let layers = layers.into_iter().map(Layer::for_keys).collect();
        let Some(last_change) = merge(layers, Direction::Reverse).next() else { return Bytes::default() };
        let (key, _) = self.or_unwind(last_change);
        key
    }

    /// Notes that a key enters the lower layers. If their highest key is still unknown, its lookup will see this one.
    fn raise_max_key(&mut self, key: &Bytes) {
        if let Some(max_key) = &mut self.max_key
            && *key > *max_key
        {
            max_key.clone_from(key);
        }
    }

    /// Unwraps the result of a read. An error is recorded as damage, and ends the call.
    fn or_unwind<T>(&self, read: io::Result<T>) -> T {
        match read {
            Ok(value) => value,
            Err(error) => {
                if let Some(opened) = self.store.base() {
                    opened.damage.note(&error);
                }
                meter::unwind_with_read_error(&error)
            }
        }
    }
}
