//! One table, with bytes as its keys and values: its current changes over the lower layers of its node.
//!
//! Until a node stores the table, the current changes are all its rows.

use std::io;
use std::sync::Arc;

use traitwire::sync::Mutex;

use super::gaps::Gaps;
use super::header::TableId;
use super::key_range::{Bytes, Direction, KeyRange};
use super::merge::{Change, Changes, LayerIter, iter_layer, merge};
use super::meter::{self, CHANGE_OVERHEAD_BYTES};
use super::store::RowStore;
use super::totals::Totals;

/// A scan that passes this many consecutive tombstones records a gap.
const GAP_TOMBSTONES_MIN: usize = 4;

/// A sorted map of bytes. If the base cannot be read, its methods unwind; see [`meter`].
///
/// It has a lock because a freeze changes it from within `Serialize::serialize`, which takes `&self`.
#[derive(Default)]
pub(crate) struct RawTable(Mutex<Inner>);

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
}

/// Connects a table with its lower layers.
struct Stored {
    store: Arc<RowStore>,
    id: TableId,
    /// No key in the lower layers is higher than this. It has no bytes if they have no keys, and is `None` until it
    /// has been looked up.
    max_key: Option<Bytes>,
}

impl RawTable {
    /// The table of a restored state, whose rows are all in the lower layers of `store`.
    pub(super) fn restored(store: Arc<RowStore>, id: TableId, totals: Totals) -> Self {
        let stored = Stored { store, id, max_key: None };
        let table = Self(Mutex::new(Inner { stored: Some(stored), totals, ..Inner::default() }));
        // A table that is used as a queue may begin with millions of tombstones. Looking for its first and its last row
        // records them now as gaps, which later scans skip. `meter::run` catches the unwinding of a read error. Its
        // result is not needed, because that error has been recorded as damage.
        let _ = meter::run(meter::Limit::None, || {
            table.scan(KeyRange::all()).next(Direction::Forward);
            table.scan(KeyRange::all()).next(Direction::Reverse);
        });
        table
    }

    pub(crate) fn totals(&self) -> Totals {
        self.0.lock().totals
    }

    /// The value of a row, from the newest layer that has its key. `None` if there is no such row, or if it was
    /// removed. The read counts against the time limit of a query.
    pub(crate) fn get(&self, key: &Bytes) -> Option<Bytes> {
        meter::note_read();
        let mut inner = self.0.lock();
        if let Some(value) = inner.current.get(key) {
            return value.clone();
        }
        inner.stored.as_mut()?.get(key)
    }

    /// Writes a row, or removes it if `new` is `None`. `old` must be its value so far, which the totals need.
    ///
    /// Panics, and changes nothing, if the running command has written too much.
    pub(crate) fn set(&mut self, key: Bytes, old: Option<&[u8]>, new: Option<Bytes>) {
        let key_bytes = key.len();
        let written_bytes = change_bytes(key_bytes, new.as_ref());
        // Both of these steps may unwind, so they come before anything changes.
        meter::note_write(written_bytes);
        let mut inner = self.0.lock();
        // A removal leaves a tombstone only if it may have to hide an older value of the row.
        let needs_tombstone = new.is_none() && inner.lower_layers_may_contain(&key);

        let old_totals = row_totals(&key, old);
        let new_totals = row_totals(&key, new.as_deref());
        inner.totals = inner.totals.minus(old_totals).plus(new_totals);
        // Scans skip the gaps, so a new row must not stay within one.
        if old.is_none() {
            inner.gaps.split_at_row(&key);
        }
        let current = Arc::make_mut(&mut inner.current);
        let replaced = if new.is_some() || needs_tombstone { current.insert(key, new) } else { current.remove(&key) };

        // The node learns by how much the changes in memory have grown, and the rows have shrunk. Both make a
        // checkpoint due.
        let replaced_bytes = replaced.map_or(0, |value| change_bytes(key_bytes, value.as_ref()));
        meter::note_dirty(written_bytes.saturating_sub(replaced_bytes));
        meter::note_freed(old_totals.bytes.saturating_sub(new_totals.bytes));

        // A stored table that has become empty starts over as a new one, and so gives up its id. serde may skip an
        // empty table, which would then never be frozen, so that its tombstones would never reach the base.
        if inner.totals.rows == 0 && inner.stored.is_some() {
            drop(inner);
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
        RawScan { table: self, remaining: range, forward: None, reverse: None }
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
        if let Some((highest_key, _)) = inner.current.last_key_value() {
            stored.raise_max_key(highest_key);
            // The number of the running freeze, by which a flush later knows the layers that it has written.
            let freeze = lower.last_freeze;
            lower.frozen.insert(stored.id, freeze, std::mem::take(&mut inner.current));
        }
        Some(stored.id)
    }
}

/// A command that drops a table frees all its rows.
impl Drop for RawTable {
    fn drop(&mut self) {
        meter::note_freed(self.totals().bytes);
    }
}

/// About what a change takes in memory. Without a value, it is a tombstone.
fn change_bytes(key_bytes: usize, value: Option<&Bytes>) -> u64 {
    let value_bytes = value.map_or(0, |value| value.len());
    key_bytes as u64 + value_bytes as u64 + CHANGE_OVERHEAD_BYTES
}

/// What a row adds to the totals, which is nothing if it does not exist.
fn row_totals(key: &[u8], value: Option<&[u8]>) -> Totals {
    match value {
        Some(value) => Totals::for_row(key, value),
        None => Totals::default(),
    }
}

impl Inner {
    fn lower_layers_may_contain(&mut self, key: &Bytes) -> bool {
        match &mut self.stored {
            Some(stored) => stored.may_contain(key),
            None => false,
        }
    }

    /// The newest change of each key in a range, from all layers.
    fn merge_layers(&self, range: &KeyRange, direction: Direction) -> LayerIter {
        let mut layers = match &self.stored {
            Some(stored) => stored.store.layer_iters(stored.id, range, direction),
            None => Vec::new(),
        };
        // A merge takes its layers newest first, and the current changes are the newest.
        layers.insert(0, iter_layer(self.current.clone(), range.clone(), direction));
        merge(layers, direction)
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
        key <= max_key
    }

    /// The highest key in the lower layers, including tombstones, or no bytes if they have none.
    fn read_max_key(&self) -> Bytes {
        let layers = self.store.layer_iters(self.id, &KeyRange::all(), Direction::Reverse);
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

/// Reads the rows of a key range from both ends.
pub(crate) struct RawScan<'a> {
    table: &'a RawTable,
    /// The keys that neither end has passed. The ends share this range, so they never cross.
    remaining: KeyRange,
    /// Each end has its own merge of the layers, which it begins when it needs a change.
    forward: Option<LayerIter>,
    reverse: Option<LayerIter>,
}

/// The result of one search for the next row.
struct Search {
    /// The key and the value, or `None` if the range has no more rows.
    row: Option<(Bytes, Bytes)>,
    /// Whether the keys that the search has passed are worth recording as a gap.
    has_passed_gap: bool,
}

impl RawScan<'_> {
    /// The key and the value of the next row at one end. After the first `None`, both ends return `None`.
    ///
    /// If it passes many tombstones, it records their keys in the table as a gap: a range without rows, which later
    /// scans skip.
    pub(crate) fn next(&mut self, direction: Direction) -> Option<(Bytes, Bytes)> {
        // This unwinds if the call is a query whose time is up.
        meter::note_read();
        let mut inner = self.table.0.lock();
        let mut searched = self.remaining.clone();
        let Search { row, has_passed_gap } = self.search(&inner, direction);
        if row.is_none() {
            self.remaining.clear();
        }
        if has_passed_gap {
            // The gap reaches from where the search began up to the row, so `searched` loses the row and all beyond it.
            // Without a row, the gap is the whole range.
            if let Some((key, _)) = &row {
                searched.advance_past(key, direction.opposite());
            }
            if !searched.is_empty() {
                inner.gaps.add(searched);
            }
        }
        row
    }

    /// Finds the next row at one end, and shrinks `remaining` past it. On the way, it steps over tombstones, and jumps
    /// over gaps, the ranges that are known to have no rows.
    fn search(&mut self, inner: &Inner, direction: Direction) -> Search {
        let merged = match direction {
            Direction::Forward => &mut self.forward,
            Direction::Reverse => &mut self.reverse,
        };
        let mut tombstones = 0;
        let mut has_jumped = false;
        let row = loop {
            // Gaps are looked up only at the start and after a tombstone, so a scan over plain rows pays nothing.
            let may_be_in_gap = merged.is_none() || tombstones > 0;
            // If `remaining` begins within a gap, `skip` advances it past that gap and returns true.
            if may_be_in_gap && inner.gaps.skip(&mut self.remaining, direction) {
                // A merge cannot seek, so a new one begins behind the gap.
                *merged = None;
                has_jumped = true;
            }
            if self.remaining.is_empty() {
                break None;
            }
            let changes = merged.get_or_insert_with(|| inner.merge_layers(&self.remaining, direction));
            let Some((key, value)) = inner.next_change(changes) else { break None };
            // The other end may have passed this key since the merge began.
            if !self.remaining.contains(&key) {
                break None;
            }
            self.remaining.advance_past(&key, direction);
            match value {
                Some(value) => break Some((key, value)),
                None => tombstones += 1,
            }
        };
        // After a jump, the known gap grows by any tombstones next to it, however few.
        Search { row, has_passed_gap: has_jumped || tombstones >= GAP_TOMBSTONES_MIN }
    }
}
