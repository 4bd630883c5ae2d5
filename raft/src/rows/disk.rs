//! What the base needs from its disk, and whether that disk fails.

use super::store::RowStore;

impl RowStore {
    /// The free disk that the base needs to compact rows of this total size. This does no I/O.
    pub(crate) fn reserved_bytes(&self, row_bytes: u64) -> u64 {
        match self.base() {
            Some(opened) => opened.base.reserved_bytes(row_bytes),
            #[cfg(feature = "tables")]
            None => super::engine::reserved_bytes(row_bytes),
            // A binary without the engine has no rows.
            #[cfg(not(feature = "tables"))]
            None => 0,
        }
    }

    /// The last error of the compactor, while it has failed at least twice in a row. It tries again every second.
    pub(crate) fn compaction_failure(&self) -> Option<String> {
        self.base()?.base.compaction_failure()
    }
}
