//! Drops the rows of tables that are gone while the engine compacts, and interrupts it when the node stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use lsm_tree::compaction::filter::{CompactionFilter, Context, Factory, ItemAccessor, Verdict};
use traitwire::sync::Mutex;

use crate::rows::header::{TableId, TablesHeader};

#[derive(Default)]
pub(super) struct Wanted {
    /// That of the last write. A table with a later id is being written.
    pub(super) outline: Mutex<Arc<TablesHeader>>,
    pub(super) is_closed: Arc<AtomicBool>,
}

struct Filter {
    outline: Arc<TablesHeader>,
    is_closed: Arc<AtomicBool>,
}

impl Factory for Wanted {
    fn name(&self) -> &'static str {
        "dropped tables"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(Filter { outline: self.outline.lock().clone(), is_closed: self.is_closed.clone() })
    }
}

impl CompactionFilter for Filter {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(std::io::Error::other("the node is stopping").into());
        }
        let table = item.key().first_chunk().map_or(TableId::MAX, |id| TableId::from_be_bytes(*id));
        let is_gone = table <= self.outline.last_id && !self.outline.tables.contains_key(&table);
        Ok(if is_gone { Verdict::Destroy } else { Verdict::Keep })
    }
}
