//! The lowest layer: all rows at one index of the log. `engine` keeps it in a directory, and `memory` in maps.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::damage::FileVerifier;
use super::header::{TableId, TablesHeader};
use super::key_range::{Bytes, Direction, KeyRange};
use super::lookup::Lookup;
use super::merge::Layer;
use super::stream::{TableChange, require};
use crate::services::raft::Index;

/// Changes that are sorted by table and key.
pub(super) type TableChanges<'a> = &'a mut dyn Iterator<Item = io::Result<TableChange>>;

/// Holds the rows of all tables of a node.
pub(super) trait Base: Send + Sync {
    /// The rows as they are now. This never waits for the disk.
    fn view(&self) -> Arc<dyn BaseView>;

    /// Moves the base to the state at `index`, durably and atomically: applies the changes, and drops the tables
    /// that the header lacks.
    fn write(&self, index: Index, header: &TablesHeader, changes: TableChanges<'_>) -> io::Result<()>;

    /// Creates a second base with the same rows, under this name. It shares their files, so it takes next to no disk.
    fn fork(&self, name: &str) -> io::Result<Box<dyn Base>>;

    /// Notes that no other base has its files any more, so that rewriting them frees their space.
    fn note_unshared(&self) {}

    /// Stops the compactions and waits for their end, or lets them go on.
    fn pause_compactions(&self, _is_paused: bool) {}

    /// Starts the work in the background, on a base that was just opened for the checkpoint at `index`.
    fn resume(&self, _index: Index, _header: &TablesHeader) -> io::Result<()> {
        Ok(())
    }

    /// The free disk that the base needs for rows of this total size. By default, that is one more copy of them.
    fn reserved_bytes(&self, row_bytes: u64) -> u64 {
        row_bytes + row_bytes / 4
    }

    /// The last error of the compactions, while they keep failing.
    fn compaction_failure(&self) -> Option<String> {
        None
    }

    /// Checks that no file is missing, and returns a verifier for the content of each.
    fn file_verifiers(&self) -> io::Result<Vec<FileVerifier>> {
        Ok(Vec::new())
    }

    /// Stops all work in the background. Views stay readable.
    fn close(&self) {}
}

/// Reports damage unless a base is at an index in `needed`, the range whose changes a checkpoint holds. An older base
/// lacks changes that the checkpoint lacks too, and a newer one has changes from after it.
pub(super) fn require_index(index: Index, needed: &RangeInclusive<Index>) -> io::Result<()> {
    let message =
        format!("they are those at index {index}, and the snapshot needs {} to {}", needed.start(), needed.end());
    require(needed.contains(&index), &message)
}

/// The base at one moment. Later writes and compactions do not change it.
pub(super) trait BaseView: Send + Sync {
    /// The index of the state whose rows these are, or 0 before the first write.
    fn index(&self) -> Index;

    /// The value of a row. `None` if the row does not exist or was removed.
    fn get(&self, table: TableId, key: &Bytes) -> io::Result<Option<Bytes>>;

    /// Iterates over a key range. It may also yield tombstones, even for keys that no row has ever had.
    fn iter(self: Arc<Self>, table: TableId, range: &KeyRange, direction: Direction) -> Layer;

    /// Iterates forward over a whole table, for a caller that reads all of it.
    fn iter_all(self: Arc<Self>, table: TableId) -> Layer {
        self.iter(table, &KeyRange::all(), Direction::Forward)
    }

    /// Brings what a lookup reads first into the cache, if there is one. Of a large row, that is only its beginning.
    fn warm(&self, _lookup: &Lookup) -> io::Result<()> {
        Ok(())
    }

    /// About how much that brings into the cache, at most.
    fn warmed_bytes(&self, _lookup: &Lookup) -> u64 {
        0
    }

    /// The size of the files, including overwritten and removed rows.
    fn file_bytes(&self) -> u64 {
        0
    }
}
