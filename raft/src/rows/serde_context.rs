//! Lets a node reach the tables in a state, which it sees only through serde.
//!
//! serde passes no argument of ours to a field. So the node sets a thread-local context around its call of serde, and
//! each table consults that. Without a context, a table is a map.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::frozen::FrozenRows;
use super::header::{TableId, TableInfo, TablesHeader};
use super::key_range::{Direction, KeyRange};
use super::merge::{LayerIter, merge};
use super::raw::RawTable;
use super::store::RowStore;
use super::totals::Totals;

/// The only field that a table has in a digest.
pub(crate) const PLACEHOLDER_FIELD: &str = "<table>";

/// A stored table is saved as this text and its id. It is a sentence, because a binary that expects a map there quotes
/// it in its error.
const REFERENCE_PREFIX: &str = "keep this a `Table`: its rows are on disk, as table ";

/// Checks that a key and a value can be decoded with the types of their table.
pub(crate) type CheckRow = fn(&[u8], &[u8]) -> Result<(), String>;

/// Why the node calls serde, with what the tables need for that, and what they have reported so far.
enum SerdeContext {
    /// The state is saved. Each table freezes its changes, and adds itself to `header`.
    Freeze { store: Arc<RowStore>, stores_new_tables: bool, header: TablesHeader },
    /// A saved state is loaded or checked. Each reference is looked up in `header`, and added to `restored`.
    Restore { store: Arc<RowStore>, header: TablesHeader, restored: RestoredTables },
    /// The state is hashed. Each table counts itself, and adds its totals.
    Digest { table_count: u64, totals: Totals },
    /// The value of a row is encoded. It must contain no table, because a freeze would never find that.
    Row,
}

thread_local! {
    static CONTEXT: RefCell<Option<SerdeContext>> = const { RefCell::new(None) };
}

/// The context of a call, on its way to another thread that continues the call.
pub(crate) struct DetachedContext(Option<SerdeContext>);

impl DetachedContext {
    /// Takes the context away from this thread.
    pub(crate) fn detach() -> Self {
        Self(CONTEXT.take())
    }

    /// Makes it the context of this thread.
    pub(crate) fn attach(self) {
        CONTEXT.set(self.0);
    }
}

/// Runs `work` in a context. Returns its result, and the context as the tables have left it.
fn with_context<T>(context: SerdeContext, work: impl FnOnce() -> T) -> (T, Option<SerdeContext>) {
    /// Puts the outer context back when it is dropped, so also after a panic.
    struct OuterContext(Option<SerdeContext>);

    impl Drop for OuterContext {
        fn drop(&mut self) {
            CONTEXT.set(self.0.take());
        }
    }

    let _outer = OuterContext(CONTEXT.replace(Some(context)));
    let result = work();
    (result, CONTEXT.take())
}

/// Runs `save`, which serializes the state, and freezes each table that it reaches: the table's recent changes become
/// an immutable layer in `store`, and the saved state gets only a reference to it. Returns the result of `save`, and
/// the rows of those tables as they are now.
///
/// If `stores_new_tables` is false, a table that has never been stored is saved as a map, which older releases can
/// read.
pub(crate) fn freeze<T>(store: &Arc<RowStore>, stores_new_tables: bool, save: impl FnOnce() -> T) -> (T, FrozenRows) {
    // The tables label their new layers with this number, so that a flush knows which layers it has written.
    store.lower.lock().last_freeze += 1;
    let context = SerdeContext::Freeze { store: store.clone(), stores_new_tables, header: TablesHeader::default() };
    let (saved, context) = with_context(context, save);
    let Some(SerdeContext::Freeze { header, .. }) = context else { unreachable!("contexts nest") };
    (saved, FrozenRows::new(store.clone(), header))
}

/// Whether a freeze runs on this thread, and has written a reference to a table.
pub(crate) fn has_frozen_tables() -> bool {
    CONTEXT.with_borrow(|context| match context {
        Some(SerdeContext::Freeze { header, .. }) => !header.tables.is_empty(),
        _ => false,
    })
}

/// Runs `load`, which deserializes the state. Each reference to a table in `header` becomes a table that reads its rows
/// from `store`. Returns the result of `load`, and the tables that it has found.
pub(crate) fn restore<T>(
    store: &Arc<RowStore>,
    header: &TablesHeader,
    load: impl FnOnce() -> T,
) -> (T, RestoredTables) {
    let restored = RestoredTables::default();
    let context = SerdeContext::Restore { store: store.clone(), header: header.clone(), restored };
    let (loaded, context) = with_context(context, load);
    let Some(SerdeContext::Restore { restored, .. }) = context else { unreachable!("contexts nest") };
    (loaded, restored)
}

/// Returns the number of tables that `hash` serializes, and the sum of their totals. No row is read.
pub(crate) fn digest(hash: impl FnOnce()) -> (u64, Totals) {
    let context = SerdeContext::Digest { table_count: 0, totals: Totals::default() };
    let ((), context) = with_context(context, hash);
    let Some(SerdeContext::Digest { table_count, totals }) = context else { unreachable!("contexts nest") };
    (table_count, totals)
}

/// Runs `encode` for the value of a row. Any table that it serializes fails.
pub(crate) fn in_row<T>(encode: impl FnOnce() -> T) -> T {
    let (encoded, _) = with_context(SerdeContext::Row, encode);
    encoded
}

/// The stored tables that this binary has found in a snapshot, each with the check for its types.
#[derive(Default)]
pub(crate) struct RestoredTables(BTreeMap<TableId, CheckRow>);

impl RestoredTables {
    /// Checks that this binary can decode a row. Any row of a table that its state lacks passes: nothing will read it.
    pub(crate) fn check_row(&self, table: TableId, key: &[u8], value: &[u8]) -> Result<(), String> {
        match self.0.get(&table) {
            Some(check) => check(key, value),
            None => Ok(()),
        }
    }

    /// Checks that this binary can decode a sample of the rows: the first and the last ones of each table, about
    /// `bytes_max` in all. With 2 tables and 4 MiB, that is 1 MiB at each end of each table.
    pub(crate) fn check_ends(&self, store: &RowStore, bytes_max: u64) -> Result<(), String> {
        let end_count = 2 * self.0.len().max(1);
        let bytes_per_end = bytes_max / end_count as u64;
        for &table in self.0.keys() {
            for direction in [Direction::Forward, Direction::Reverse] {
                let changes = merge(store.layer_iters(table, &KeyRange::all(), direction), direction);
                self.check_first_rows(table, changes, bytes_per_end)?;
            }
        }
        Ok(())
    }

    /// Checks that this binary can decode the rows among `changes`, until they add up to `bytes_max`. Tombstones are
    /// skipped.
    fn check_first_rows(&self, table: TableId, changes: LayerIter, bytes_max: u64) -> Result<(), String> {
        let mut checked_bytes = 0;
        for change in changes {
            // A read error says nothing about this binary. It is left to the scrub, the task that checks the node's
            // files in the background.
            let Ok((key, value)) = change else { break };
            if checked_bytes >= bytes_max {
                break;
            }
            if let Some(value) = value {
                checked_bytes += Totals::row_bytes(&key, value.len());
                self.check_row(table, &key, &value)?;
            }
        }
        Ok(())
    }
}

/// How a table is serialized in the current context.
pub(crate) enum Representation {
    /// As a map or a set, with all its rows.
    Inline,
    /// As this text, which names a stored table.
    Reference(String),
    /// As a struct whose only field is [`PLACEHOLDER_FIELD`].
    Placeholder,
    /// Not at all: the table is within a row, which is an error.
    Nested,
}

/// Reports a table to this thread's context, and returns how to serialize it. `key_kind` names the encoding of its
/// keys, such as `(text, integer)`.
///
/// During a freeze, this moves the table's recent changes into the store, and lists the table in the header. During a
/// digest, it adds the table's totals. While the value of a row is encoded, it returns `Nested`, which fails the
/// encoding: a row must not contain a table. At any other time, the table is serialized as a map (`Inline`).
pub(crate) fn representation(table: &RawTable, key_kind: fn() -> String) -> Representation {
    CONTEXT.with_borrow_mut(|context| match context {
        Some(SerdeContext::Freeze { store, stores_new_tables, header }) => {
            // A table gets no id if it may not be stored yet, or belongs to another store. It is saved with its rows.
            let Some(id) = table.freeze(store, *stores_new_tables) else { return Representation::Inline };
            header.tables.insert(id, TableInfo { key: key_kind(), totals: table.totals(), gaps: table.saved_gaps() });
            Representation::Reference(format!("{REFERENCE_PREFIX}{id}"))
        }
        Some(SerdeContext::Digest { table_count, totals }) => {
            *table_count += 1;
            *totals = totals.plus(table.totals());
            Representation::Placeholder
        }
        Some(SerdeContext::Row) => Representation::Nested,
        Some(SerdeContext::Restore { .. }) | None => Representation::Inline,
    })
}

/// Whether a restore runs on this thread, so that a table may meet a reference in place of its rows.
pub(crate) fn is_restoring() -> bool {
    CONTEXT.with_borrow(|context| matches!(context, Some(SerdeContext::Restore { .. })))
}

/// The table that a [`Representation::Reference`] names, or an error if its keys are not of the expected kind.
///
/// The table is recorded as restored, with `check` for its rows. Returns `None` if no restore runs, or the text is not
/// a reference to a table of its snapshot.
pub(crate) fn resolve(reference: &str, key_kind: &str, check: CheckRow) -> Option<Result<RawTable, String>> {
    CONTEXT.with_borrow_mut(|context| {
        let Some(SerdeContext::Restore { store, header, restored }) = context else { return None };
        let id = reference.strip_prefix(REFERENCE_PREFIX)?.parse().ok()?;
        let info = header.tables.get(&id)?;
        // `info.key` is the kind of keys with which the table was stored. `Excerpt` makes it fit for a message.
        if info.key != key_kind {
            let stored_kind = traitwire::log::Excerpt(&info.key);
            return Some(Err(format!(
                "a table has keys of the kind `{stored_kind}`, and this binary expects `{key_kind}`: keep its key \
                 type, and move the rows to a new table"
            )));
        }
        restored.0.insert(id, check);
        Some(Ok(RawTable::restored(store.clone(), id, info)))
    })
}
