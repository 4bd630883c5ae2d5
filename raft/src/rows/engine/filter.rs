//! The filter through which a compaction passes each row. It drops the rows of tables that are gone, and interrupts the
//! compaction when the node stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use lsm_tree::compaction::filter::{CompactionFilter, Context, Factory, ItemAccessor, Verdict};
use traitwire::sync::Mutex;

use crate::rows::header::{TableId, TablesHeader};

/// Knows which tables still exist, and makes the filter for each compaction.
#[derive(Default)]
pub(super) struct LiveTables {
    /// The header of the last flush. Before the first, its `last_id` is 0, so no table counts as dropped.
    pub(super) header: Mutex<Arc<TablesHeader>>,
    /// Whether the engine is closed.
    pub(super) is_closed: Arc<AtomicBool>,
}

impl Factory for LiveTables {
    fn name(&self) -> &'static str {
        "dropped tables"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(DroppedTablesFilter { header: self.header.lock().clone(), is_closed: self.is_closed.clone() })
    }
}

struct DroppedTablesFilter {
    /// The header of the last flush before this compaction.
    header: Arc<TablesHeader>,
    is_closed: Arc<AtomicBool>,
}

impl CompactionFilter for DroppedTablesFilter {
    /// Drops a row if its table no longer exists, and keeps it otherwise. Once the engine is closed, this fails, which
    /// ends the compaction.
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(std::io::Error::other("the node is stopping").into());
        }
        // Each key in the tree begins with the id of its table.
        let table = item.key().first_chunk().map_or(TableId::MAX, |id| TableId::from_be_bytes(*id));
        // An id above `last_id` is not in the header, but must stay. It belongs to a new table that a flush is just
        // writing, or to the reserved table that holds the index of the base.
        let is_dropped = table <= self.header.last_id && !self.header.tables.contains_key(&table);
        Ok(if is_dropped { Verdict::Destroy } else { Verdict::Keep })
    }
}
