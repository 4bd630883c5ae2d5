//! Tries whether this binary can decode stored rows.

use std::io;
use std::panic::catch_unwind;

use super::header::TableId;
use super::key_range::{Direction, KeyRange};
use super::merge::merge;
use super::row_type::{RowType, RowTypes};
use super::store::RowStore;
use super::totals::Totals;

/// The rows that have failed to decode.
#[derive(Default)]
pub(crate) struct UnreadableRows {
    pub(crate) count: u64,
    /// The table of the first one, and the reason.
    pub(crate) first: Option<(TableId, String)>,
}

impl UnreadableRows {
    /// Decodes a row, and counts it if that fails.
    pub(crate) fn try_row(&mut self, table: TableId, row_type: &RowType, key: &[u8], value: &[u8]) {
        let checked = catch_unwind(|| (row_type.check)(key, value));
        if let Err(reason) = checked.unwrap_or_else(|_| Err("decoding a stored row panics".to_owned())) {
            self.count += 1;
            self.first.get_or_insert((table, reason));
        }
    }

    /// A sentence about these rows, if there are any. `name` names a table.
    pub(crate) fn describe(&self, name: impl FnOnce(TableId) -> String) -> Option<String> {
        let (table, reason) = self.first.as_ref()?;
        Some(format!("this binary cannot decode {} of the rows; in `{}`, {reason}", self.count, name(*table)))
    }
}

/// Decodes the frozen rows of one table, in steps.
pub(crate) struct TableDecoder {
    table: TableId,
    row_type: RowType,
    /// The keys that no step has passed.
    remaining: KeyRange,
}

impl TableDecoder {
    pub(crate) fn new(table: TableId, row_type: RowType) -> Self {
        Self { table, row_type, remaining: KeyRange::all() }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.remaining.is_empty()
    }

    /// Decodes about `bytes_max` of the remaining rows, from one end. No file stays open between two steps.
    pub(crate) fn step(
        &mut self,
        store: &RowStore,
        direction: Direction,
        bytes_max: u64,
        found: &mut UnreadableRows,
    ) -> io::Result<()> {
        if self.is_done() {
            return Ok(());
        }
        let mut read_bytes = 0;
        for change in merge(store.layer_iters(self.table, &self.remaining, direction), direction) {
            let (key, value) = change?;
            self.remaining.advance_past(&key, direction);
            // A tombstone has nothing to decode, but takes time to pass.
            read_bytes += Totals::row_bytes(&key, value.as_ref().map_or(0, |value| value.len()));
            if let Some(value) = value {
                found.try_row(self.table, &self.row_type, &key, &value);
            }
            if read_bytes >= bytes_max {
                return Ok(());
            }
        }
        self.remaining.clear();
        Ok(())
    }
}

/// Decodes the first and the last rows of each table, about `bytes_max` in all. With 2 tables and 4 MiB, that is 1 MiB
/// at each end of each table.
pub(crate) fn decode_ends(store: &RowStore, types: &RowTypes, bytes_max: u64) -> UnreadableRows {
    let bytes_per_end = bytes_max / (2 * types.len().max(1)) as u64;
    let mut found = UnreadableRows::default();
    for (table, row_type) in types {
        let mut decoder = TableDecoder::new(*table, *row_type);
        for direction in [Direction::Forward, Direction::Reverse] {
            // A read error says nothing about this binary. The scrub, which checks the node's files, meets it too.
            let _ = decoder.step(store, direction, bytes_per_end, &mut found);
        }
    }
    found
}
