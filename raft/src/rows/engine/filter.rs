//! The filter through which a compaction passes each row. It drops the rows of tables that are gone, and interrupts the
//! compaction when the node stops, the disk fills, or the base is about to be forked.
//!
//! It also opens the gate for flushes while the compaction merges, because the engine calls nothing else of ours then.

use std::io;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use lsm_tree::compaction::filter::{CompactionFilter, Context, Factory, ItemAccessor, Verdict};

use super::Shared;
use super::gate::{Writer, interrupted};
use super::policy::margin_bytes;
use super::view::table_of;
use crate::rows::header::TablesHeader;

/// A compaction looks at the free space each time that it has kept this many more bytes.
const CHECK_INTERVAL_BYTES: u64 = 256 << 10;

/// Makes the filter for each compaction.
pub(super) struct FilterFactory(pub(super) Arc<Shared>);

impl Factory for FilterFactory {
    fn name(&self) -> &'static str {
        "dropped tables"
    }

    /// The engine has chosen its files, and begins to merge them.
    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        let shared = self.0.clone();
        let header = shared.contents.lock().header.clone();
        shared.gate.leave(Writer::Compaction);
        Box::new(Filter { header, shared, kept_bytes: 0, checked_bytes: 0 })
    }
}

struct Filter {
    /// The header of the last flush before this compaction.
    header: Arc<TablesHeader>,
    shared: Arc<Shared>,
    kept_bytes: u64,
    /// What `kept_bytes` was at the last check.
    checked_bytes: u64,
}

impl Filter {
    /// Fails if the compaction could not commit, is paused, or would take the last free bytes from the log.
    fn check_progress(&self) -> io::Result<()> {
        self.shared.gate.check()?;
        if self.shared.is_paused.load(Ordering::Relaxed) {
            return Err(interrupted("the base is being forked"));
        }
        if (self.shared.free_bytes)() < margin_bytes(self.kept_bytes) {
            return Err(interrupted("the disk has no more room for the compaction"));
        }
        Ok(())
    }
}

impl CompactionFilter for Filter {
    /// Drops a row if its table no longer exists, and keeps it otherwise. An error ends the compaction.
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        self.shared.check_open()?;
        if self.header.has_dropped(table_of(item.key())) {
            return Ok(Verdict::Destroy);
        }
        self.kept_bytes += (item.key().len() + item.value()?.len()) as u64;
        if self.kept_bytes - self.checked_bytes >= CHECK_INTERVAL_BYTES {
            self.checked_bytes = self.kept_bytes;
            self.check_progress()?;
        }
        Ok(Verdict::Keep)
    }

    /// The engine is about to commit, and holds none of its locks. Only unwinding can stop it here, which `call_engine`
    /// turns back into the error.
    fn finish(self: Box<Self>) {
        if let Err(error) = self.shared.gate.enter(Writer::Compaction) {
            resume_unwind(Box::new(error));
        }
    }
}
