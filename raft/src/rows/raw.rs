//! One table: its current changes over those of its node. Until a node stores it, they are all its rows.

use std::io;
use std::sync::Arc;

use traitwire::sync::Mutex;

use super::gaps::Gaps;
use super::header::{TableId, Totals};
use super::merge::{Bytes, Changes, Direction, Source, Span, merge, source};
use super::meter::{self, CHANGE_OVERHEAD_BYTES};
use super::store::RowStore;

/// A scan that steps over this many tombstones in a row notes a gap.
const GAP_ROWS_MIN: usize = 4;

/// It is locked because serializing it, which takes `&self`, freezes it.
#[derive(Default)]
pub(crate) struct RawTable(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    current: Arc<Changes>,
    stored: Option<Stored>,
    /// Whether it was stored before it became empty.
    was_stored: bool,
    totals: Totals,
    gaps: Gaps,
}

struct Stored {
    store: Arc<RowStore>,
    id: TableId,
    /// The last key below the current changes, once it is known. Rows that are appended need no lookup there.
    last: Option<Bytes>,
}

impl Stored {
    fn checked<T>(&self, read: io::Result<T>) -> T {
        read.unwrap_or_else(|error| {
            self.store.base().iter().for_each(|base| base.damage.note(&error));
            meter::fail(&error)
        })
    }

    fn may_have(&mut self, key: &Bytes) -> bool {
        if self.last.is_none() {
            let last = merge(self.store.sources(self.id, &Span::all(), Direction::Down), Direction::Down).next();
            self.last = Some(self.checked(last.transpose()).unwrap_or_default().0);
        }
        Some(key) <= self.last.as_ref()
    }
}

impl RawTable {
    pub(super) fn stored(store: Arc<RowStore>, id: TableId, totals: Totals) -> Self {
        let stored = Some(Stored { store, id, last: None });
        let table = Self(Mutex::new(Inner { stored, totals, ..Inner::default() }));
        // A queue may begin with millions of tombstones. Finding its ends now spares the node's thread that.
        let find_ends = || [Direction::Up, Direction::Down].map(|direction| table.scan(Span::all()).next(direction));
        let _has_noted_any_damage = meter::run(meter::Limit::None, find_ends);
        table
    }

    pub(crate) fn totals(&self) -> Totals {
        self.0.lock().totals
    }

    pub(crate) fn get(&self, key: &Bytes) -> Option<Bytes> {
        meter::note_read();
        let Inner { current, stored, .. } = &mut *self.0.lock();
        if let Some(change) = current.get(key) {
            return change.clone();
        }
        let stored = stored.as_mut()?;
        stored.may_have(key).then(|| stored.checked(stored.store.get(stored.id, key)))?
    }

    /// Writes or removes a row. `old` must be its value so far.
    pub(crate) fn set(&mut self, key: Bytes, old: Option<&[u8]>, new: Option<Bytes>) {
        let key_bytes = key.len() as u64 + CHANGE_OVERHEAD_BYTES;
        let size = |value: &Option<Bytes>| key_bytes + value.as_ref().map_or(0, |value| value.len() as u64);
        let bytes = size(&new);
        meter::note_write(bytes);
        let mut inner = self.0.lock();
        let Inner { current, stored, totals, gaps, .. } = &mut *inner;
        let is_kept = new.is_some() || stored.as_mut().is_some_and(|stored| stored.may_have(&key));
        let [before, after] =
            [old, new.as_deref()].map(|it| it.map(|it| Totals::for_row(&key, it)).unwrap_or_default());
        *totals = totals.minus(before).plus(after);
        if old.is_none() {
            gaps.fill(&key);
        }
        let current = Arc::make_mut(current);
        let replaced = if is_kept { current.insert(key, new) } else { current.remove(&key) };
        meter::note_sizes(
            bytes.saturating_sub(replaced.as_ref().map_or(0, size)),
            before.bytes.saturating_sub(after.bytes),
        );
        // serde may skip an empty table, and the base then drops it without its tombstones.
        if totals.rows == 0 && stored.is_some() {
            drop(inner);
            self.clear();
        }
    }

    pub(crate) fn clear(&mut self) {
        let old = std::mem::take(self);
        let old = old.0.lock();
        self.0.lock().was_stored = old.was_stored || old.stored.is_some();
    }

    pub(crate) fn scan(&self, span: Span) -> RawScan<'_> {
        RawScan { table: self, span, ends: [None, None] }
    }

    /// Hands the current changes to a store, and returns the id there. `None` if the table stays in memory.
    pub(super) fn freeze(&self, store: &Arc<RowStore>, stores_new: bool) -> Option<TableId> {
        let (Inner { current, stored, was_stored, .. }, mut below) = (&mut *self.0.lock(), store.below.lock());
        if stored.is_none() && (stores_new || *was_stored) {
            below.last_id += 1;
            *stored = Some(Stored { store: store.clone(), id: below.last_id, last: Some(Bytes::default()) });
        }
        let Stored { id, last, .. } = stored.as_mut().filter(|stored| Arc::ptr_eq(&stored.store, store))?;
        if let Some((newest, _)) = current.last_key_value() {
            *last = last.take().map(|last| last.max(newest.clone()));
            let freeze = below.freeze;
            below.frozen.0.insert((*id, freeze), std::mem::take(current));
        }
        Some(*id)
    }
}

impl Drop for RawTable {
    fn drop(&mut self) {
        meter::note_sizes(0, self.totals().bytes);
    }
}

/// Reads the rows of a span from both ends.
pub(crate) struct RawScan<'a> {
    table: &'a RawTable,
    /// What neither end has passed.
    span: Span,
    ends: [Option<Source>; 2],
}

impl RawScan<'_> {
    pub(crate) fn next(&mut self, direction: Direction) -> Option<(Bytes, Bytes)> {
        meter::note_read();
        let Inner { current, stored, gaps, .. } = &mut *self.table.0.lock();
        let (span, changes) = (&mut self.span, &mut self.ends[direction as usize]);
        let (mut gap, mut skipped) = (span.clone(), 0);
        let row = loop {
            if (changes.is_none() || skipped > 0) && gaps.skip(span, direction) {
                (*changes, skipped) = (None, GAP_ROWS_MIN);
            }
            if span.is_empty() {
                break None;
            }
            let changes = changes.get_or_insert_with(|| {
                let below = stored.iter().flat_map(|it| it.store.sources(it.id, span, direction));
                merge([source(current.clone(), span.clone(), direction)].into_iter().chain(below).collect(), direction)
            });
            let change = changes.next().transpose();
            let change = if let Some(stored) = stored { stored.checked(change) } else { change.ok().flatten() };
            let Some((key, value)) = change.filter(|(key, _)| span.contains(key)) else { break None };
            span.pass(&key, direction);
            match value {
                Some(value) => break Some((key, value)),
                None => skipped += 1,
            }
        };
        match (&row, direction) {
            (None, _) => span.end = Bytes::default(),
            (Some(_), _) if skipped < GAP_ROWS_MIN => {}
            (Some((key, _)), Direction::Up) => gap.pass(key, Direction::Down),
            (Some((key, _)), Direction::Down) => gap.pass(key, Direction::Up),
        }
        if skipped >= GAP_ROWS_MIN && !gap.is_empty() {
            gaps.add(gap);
        }
        row
    }
}
