//! Lets a node reach the tables in a state, which it sees only through serde.
//!
//! The node says what it wants for the time of one call on one thread. Outside of that, a table is a map.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::frozen::FrozenRows;
use super::header::{Listed, TableId, TablesHeader, Totals};
use super::merge::{Direction, Span, merge};
use super::raw::RawTable;
use super::store::RowStore;

/// The only field that a table has in a digest.
pub(crate) const PLACEHOLDER_FIELD: &str = "<table>";

/// A stored table is saved as this text and its id. A program that expects a map there quotes it.
const REFERENCE: &str = "keep this a `Table`: its rows are on disk, as table ";

/// Checks that a key and a value can be decoded.
pub(crate) type CheckRow = fn(&[u8], &[u8]) -> Result<(), String>;

enum Scope {
    Freeze { store: Arc<RowStore>, stores_new: bool, outline: TablesHeader },
    Restore { store: Arc<RowStore>, outline: TablesHeader, found: RestoredTables },
    Sum { tables: u64, totals: Totals },
    Row,
}

thread_local! {
    static SCOPE: RefCell<Option<Scope>> = const { RefCell::new(None) };
}

/// The scope of a call that goes on in another thread.
pub(crate) struct DetachedContext(Option<Scope>);

impl DetachedContext {
    pub(crate) fn detach() -> Self {
        Self(SCOPE.take())
    }

    pub(crate) fn attach(self) {
        SCOPE.set(self.0);
    }
}

fn within<T>(scope: Scope, work: impl FnOnce() -> T) -> (T, Option<Scope>) {
    struct Outer(Option<Scope>);
    impl Drop for Outer {
        fn drop(&mut self) {
            SCOPE.set(self.0.take());
        }
    }
    let _outer = Outer(SCOPE.replace(Some(scope)));
    (work(), SCOPE.take())
}

/// Freezes the tables that `save` serializes. Without `stores_new`, those that are still in memory stay maps.
pub(crate) fn freeze<T>(store: &Arc<RowStore>, stores_new: bool, save: impl FnOnce() -> T) -> (T, FrozenRows) {
    store.below.lock().freeze += 1;
    let scope = Scope::Freeze { store: store.clone(), stores_new, outline: TablesHeader::default() };
    let (saved, Some(Scope::Freeze { outline, .. })) = within(scope, save) else { unreachable!("scopes nest") };
    (saved, FrozenRows::new(store.clone(), outline))
}

/// Whether the freeze that runs has stored a table.
pub(crate) fn has_frozen_tables() -> bool {
    SCOPE.with_borrow(|scope| matches!(scope, Some(Scope::Freeze { outline, .. }) if !outline.tables.is_empty()))
}

/// Connects the tables that `load` deserializes with a store.
pub(crate) fn restore<T>(
    store: &Arc<RowStore>,
    outline: &TablesHeader,
    load: impl FnOnce() -> T,
) -> (T, RestoredTables) {
    let scope = Scope::Restore { store: store.clone(), outline: outline.clone(), found: RestoredTables::default() };
    let (loaded, Some(Scope::Restore { found, .. })) = within(scope, load) else { unreachable!("scopes nest") };
    (loaded, found)
}

/// Counts and sums the tables that `walk` serializes, without reading a row.
pub(crate) fn digest(walk: impl FnOnce()) -> (u64, Totals) {
    let scope = Scope::Sum { tables: 0, totals: Totals::default() };
    let ((), Some(Scope::Sum { tables, totals })) = within(scope, walk) else { unreachable!("scopes nest") };
    (tables, totals)
}

/// Refuses the tables that `encode` serializes.
pub(crate) fn in_row<T>(encode: impl FnOnce() -> T) -> T {
    within(Scope::Row, encode).0
}

/// The stored tables that a program has found in a snapshot.
#[derive(Default)]
pub(crate) struct RestoredTables(BTreeMap<TableId, CheckRow>);

impl RestoredTables {
    pub(crate) fn check_row(&self, table: TableId, key: &[u8], value: &[u8]) -> Result<(), String> {
        self.0.get(&table).map_or(Ok(()), |check| check(key, value))
    }

    /// Checks about this many bytes of rows, at both ends of the tables. Read errors are left to the scrub.
    pub(crate) fn check_ends(&self, store: &RowStore, bytes_max: u64) -> Result<(), String> {
        let bytes_max = bytes_max / (2 * self.0.len().max(1)) as u64;
        for (table, direction) in self.0.keys().flat_map(|table| [(*table, Direction::Up), (*table, Direction::Down)]) {
            let (mut changes, mut bytes) = (merge(store.sources(table, &Span::all(), direction), direction), 0);
            while let Some(Ok((key, value))) = changes.next().filter(|_| bytes < bytes_max) {
                let Some(value) = value else { continue };
                bytes += Totals::row_bytes(&key, &value);
                self.check_row(table, &key, &value)?;
            }
        }
        Ok(())
    }
}

/// How a table is serialized now.
pub(crate) enum Form {
    Rows,
    Reference(String),
    /// A struct with [`PLACEHOLDER_FIELD`].
    Marker,
    Nested,
}

pub(crate) fn form(table: &RawTable, key: fn() -> String) -> Form {
    SCOPE.with_borrow_mut(|scope| match scope {
        Some(Scope::Freeze { store, stores_new, outline }) => {
            table.freeze(store, *stores_new).map_or(Form::Rows, |id| {
                outline.tables.insert(id, Listed { key: key(), totals: table.totals() });
                Form::Reference(format!("{REFERENCE}{id}"))
            })
        }
        Some(Scope::Sum { tables, totals }) => {
            (*tables, *totals) = (*tables + 1, totals.plus(table.totals()));
            Form::Marker
        }
        Some(Scope::Row) => Form::Nested,
        Some(Scope::Restore { .. }) | None => Form::Rows,
    })
}

pub(crate) fn is_restoring() -> bool {
    SCOPE.with_borrow(|scope| matches!(scope, Some(Scope::Restore { .. })))
}

/// The table that a [`Form::Reference`] names. `None` if the text is something else.
pub(crate) fn resolve(reference: &str, key: &str, check: CheckRow) -> Option<Result<RawTable, String>> {
    SCOPE.with_borrow_mut(|scope| {
        let Some(Scope::Restore { store, outline, found }) = scope else { return None };
        let id = reference.strip_prefix(REFERENCE)?.parse().ok()?;
        let listed = outline.tables.get(&id)?;
        if listed.key != key {
            let stored = traitwire::log::Excerpt(&listed.key);
            return Some(Err(format!(
                "a table has keys of the kind `{stored}`, and this binary expects `{key}`: keep its key type, and \
                 move the rows to a new table"
            )));
        }
        found.0.insert(id, check);
        Some(Ok(RawTable::stored(store.clone(), id, listed.totals)))
    })
}
