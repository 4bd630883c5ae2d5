//! Lets a node reach the tables in a state, which it sees only through serde.
//!
//! serde passes no argument of ours to a field. So the node sets a thread-local context around its call of serde, and
//! each table consults that. Without a context, a table is a map.

use std::cell::RefCell;
use std::sync::Arc;

use traitwire::codegen::key_kind;

use super::frozen::FrozenRows;
use super::header::{TableId, TableInfo, TablesHeader};
use super::raw::{HeldTable, RawTable};
use super::row_type::{InspectedType, RowType, RowTypes};
use super::store::RowStore;
use super::totals::Totals;

/// The field by which a digest knows a table.
pub(crate) const PLACEHOLDER_FIELD: &str = "<table>";

/// The other field that a table has in a digest: the sum of the hashes of its keys.
pub(crate) const KEYS_FIELD: &str = "<keys>";

/// A stored table is saved as this text and its id. It is a sentence, because a binary that expects a map there quotes
/// it in its error.
const REFERENCE_PREFIX: &str = "keep this a `Table`: its rows are on disk, as table ";

/// Why the node calls serde, with what the tables need for that, and what they have reported so far.
enum SerdeContext {
    /// The state is saved. Each table freezes its changes, and adds itself to `header` and `types`.
    Freeze { store: Arc<RowStore>, stores_new_tables: bool, header: TablesHeader, types: RowTypes },
    /// A saved state is loaded or checked. Each reference is looked up in `header`, and added to `types`.
    Restore { store: Arc<RowStore>, header: TablesHeader, types: RowTypes },
    /// A savepoint is taken. Each table opens its journal, and is saved as its position in `tables`.
    Savepoint { tables: Vec<HeldTable> },
    /// The state returns to a savepoint. Each position becomes that table again, as it was.
    Undo { tables: Vec<HeldTable> },
    /// The state is hashed. Each table adds its totals.
    Digest { totals: Totals },
    /// An operator looks into the state. Each table leaves itself here, in place of the one before.
    Inspect { last: Option<InspectedTable> },
    /// The value of a row is encoded. It must contain no table, because a freeze would never find that.
    Row,
}

/// A table that was found in a state.
pub(crate) struct InspectedTable {
    /// Its rows. They may be read only under the lock of the state.
    pub(crate) rows: RawTable,
    pub(crate) row_type: InspectedType,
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
/// If `stores_new_tables` is false, a table that has never been stored is saved as a map, which the previous
/// release of the service can read.
pub(crate) fn freeze<T>(store: &Arc<RowStore>, stores_new_tables: bool, save: impl FnOnce() -> T) -> (T, FrozenRows) {
    // The tables label their new layers with this number, so that a flush knows which layers it has written.
    store.lower.lock().last_freeze += 1;
    let header = TablesHeader::default();
    let context = SerdeContext::Freeze { store: store.clone(), stores_new_tables, header, types: RowTypes::new() };
    let (saved, context) = with_context(context, save);
    let Some(SerdeContext::Freeze { header, types, .. }) = context else { unreachable!("contexts nest") };
    *store.row_types.lock() = types;
    (saved, FrozenRows::new(store.clone(), header))
}

/// Runs `load`, which deserializes the state. Each reference to a table in `header` becomes a table that reads its rows
/// from `store`, which also gets the types of those tables.
pub(crate) fn restore<T>(store: &Arc<RowStore>, header: &TablesHeader, load: impl FnOnce() -> T) -> T {
    let context = SerdeContext::Restore { store: store.clone(), header: header.clone(), types: RowTypes::new() };
    let (loaded, context) = with_context(context, load);
    let Some(SerdeContext::Restore { types, .. }) = context else { unreachable!("contexts nest") };
    *store.row_types.lock() = types;
    loaded
}

/// Runs `save`, which serializes the state without the rows of its tables. Those note their writes from now on, until
/// the second result is dropped.
pub(crate) fn savepoint<T>(save: impl FnOnce() -> T) -> (T, Vec<HeldTable>) {
    let (saved, context) = with_context(SerdeContext::Savepoint { tables: Vec::new() }, save);
    let Some(SerdeContext::Savepoint { tables }) = context else { unreachable!("contexts nest") };
    (saved, tables)
}

/// Runs `load`, which deserializes what [`savepoint`] has saved. The tables lose their writes since then.
pub(crate) fn undo<T>(tables: Vec<HeldTable>, load: impl FnOnce() -> T) -> T {
    let (loaded, _) = with_context(SerdeContext::Undo { tables }, load);
    loaded
}

/// Returns the sum of the totals of the tables that `hash` serializes. No row is read.
pub(crate) fn digest(hash: impl FnOnce()) -> Totals {
    let ((), context) = with_context(SerdeContext::Digest { totals: Totals::default() }, hash);
    let Some(SerdeContext::Digest { totals }) = context else { unreachable!("contexts nest") };
    totals
}

/// Runs `look`, which reflects on the state. A table shows it only a marker, and [`take_inspected`] then returns that
/// table.
pub(crate) fn inspect(look: impl FnOnce()) {
    with_context(SerdeContext::Inspect { last: None }, look);
}

/// The table whose marker was shown last, within [`inspect`].
pub(crate) fn take_inspected() -> Option<InspectedTable> {
    CONTEXT.with_borrow_mut(|context| match context {
        Some(SerdeContext::Inspect { last }) => last.take(),
        _ => None,
    })
}

/// Runs `encode` for the value of a row. Any table that it serializes fails.
pub(crate) fn in_row<T>(encode: impl FnOnce() -> T) -> T {
    let (encoded, _) = with_context(SerdeContext::Row, encode);
    encoded
}

/// How a table is serialized in the current context.
pub(crate) enum Representation {
    /// As a map or a set, with all its rows.
    Inline,
    /// As this text, which names a stored table.
    Reference(String),
    /// As a struct with the fields [`PLACEHOLDER_FIELD`] and [`KEYS_FIELD`].
    Placeholder,
    /// As the unit struct [`TABLE_MARKER`](crate::reflect::TABLE_MARKER).
    Marker,
    /// Not at all: the table is within a row, which is an error.
    Nested,
}

/// Reports a table to this thread's context, and returns how to serialize it.
///
/// During a freeze, this moves the table's recent changes into the store, and lists the table in the header. During a
/// digest, it adds the table's totals, and during an inspection it hands the table over. While the value of a row is
/// encoded, it returns `Nested`, which fails the encoding: a row must not contain a table. At any other time, the table
/// is serialized as a map (`Inline`).
pub(crate) fn representation(table: &RawTable, row_type: RowType, inspected_type: InspectedType) -> Representation {
    CONTEXT.with_borrow_mut(|context| match context {
        Some(SerdeContext::Freeze { store, stores_new_tables, header, types }) => {
            // A table gets no id if it may not be stored yet, or belongs to another store. It is saved with its rows.
            let Some(id) = table.freeze(store, *stores_new_tables) else { return Representation::Inline };
            let key = (row_type.key_kind)();
            header.tables.insert(id, TableInfo { key, totals: table.totals(), gaps: table.saved_gaps() });
            types.insert(id, row_type);
            Representation::Reference(format!("{REFERENCE_PREFIX}{id}"))
        }
        Some(SerdeContext::Savepoint { tables }) => {
            let position = tables.len();
            tables.push(HeldTable::new(table));
            Representation::Reference(position.to_string())
        }
        Some(SerdeContext::Digest { totals }) => {
            *totals = totals.plus(table.totals());
            Representation::Placeholder
        }
        Some(SerdeContext::Inspect { last }) => {
            *last = Some(InspectedTable { rows: table.share(), row_type: inspected_type });
            Representation::Marker
        }
        Some(SerdeContext::Row) => Representation::Nested,
        Some(SerdeContext::Restore { .. } | SerdeContext::Undo { .. }) | None => Representation::Inline,
    })
}

/// Whether a restore or an undo runs on this thread, so that a table may meet a reference in place of its rows.
pub(crate) fn is_restoring() -> bool {
    CONTEXT.with_borrow(|context| matches!(context, Some(SerdeContext::Restore { .. } | SerdeContext::Undo { .. })))
}

/// The id in a [`Representation::Reference`]. `None` for any other text.
pub(crate) fn referenced_table(text: &str) -> Option<TableId> {
    text.strip_prefix(REFERENCE_PREFIX)?.parse().ok()
}

/// The table that a [`Representation::Reference`] names, or an error if its keys are not of the expected kind.
///
/// The table is recorded as restored, with its types. Returns `None` if no restore runs, or the text is not a reference
/// to a table of its snapshot.
pub(crate) fn resolve(reference: &str, row_type: RowType) -> Option<Result<RawTable, String>> {
    CONTEXT.with_borrow_mut(|context| {
        if let Some(SerdeContext::Undo { tables }) = context {
            let position: usize = reference.parse().ok()?;
            return Some(Ok(tables.get(position)?.undo()));
        }
        let Some(SerdeContext::Restore { store, header, types }) = context else { return None };
        let id = referenced_table(reference)?;
        let info = header.tables.get(&id)?;
        let key_kind = (row_type.key_kind)();
        // `info.key` is the kind of keys with which the table was stored. `Excerpt` makes it fit for a message.
        if !key_kind::fits(&info.key, &key_kind) {
            let stored_kind = traitwire::log::Excerpt(&info.key);
            return Some(Err(format!(
                "the table of `{}` has keys of the kind `{stored_kind}`, and this binary expects `{key_kind}`: keep \
                 its key type, and move the rows to a new table",
                row_type.name
            )));
        }
        types.insert(id, row_type);
        Some(Ok(RawTable::restored(store.clone(), id, info)))
    })
}
