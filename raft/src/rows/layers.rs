//! The changes between the current ones and the base: frozen layers in memory, and the rows of a snapshot in its file.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::base::TableChanges;
use super::changes::Changes;
use super::header::TableId;
use super::key_range::{Bytes, Direction, KeyRange};
use super::merge::{Change, Layer, change_bytes};
use super::meter::CHANGE_OVERHEAD_BYTES;
use super::saved::SavedRows;
use super::stream::TableChange;

/// The frozen layers of all tables. A clone shares the rows.
#[derive(Clone, Default)]
pub(super) struct FrozenLayers {
    /// By their table and the number of their freeze.
    in_memory: BTreeMap<(TableId, u64), Arc<Changes>>,
    /// The rows of the restored snapshot, if they are read in its file. They are older than all layers in memory.
    pub(super) saved: Option<Arc<SavedRows>>,
}

impl FrozenLayers {
    /// Makes one layer for each table from the rows of a snapshot.
    pub(super) fn from_snapshot(rows: Vec<TableChange>) -> Self {
        /// The rows of a snapshot are older than any that this node freezes later.
        const BEFORE_ALL_FREEZES: u64 = 0;

        let mut changes_by_table = BTreeMap::<TableId, Vec<Change>>::new();
        for (table, change) in rows {
            changes_by_table.entry(table).or_default().push(change);
        }
        let mut layers = Self::default();
        for (table, changes) in changes_by_table {
            layers.insert(table, BEFORE_ALL_FREEZES, Arc::new(Changes::from_iter(changes)));
        }
        layers
    }

    /// One layer with the rows of a snapshot, which stay in its file.
    pub(super) fn in_place(rows: Arc<SavedRows>) -> Self {
        Self { saved: Some(rows), ..Self::default() }
    }

    /// Adds the changes that a freeze has taken from a table.
    pub(super) fn insert(&mut self, table: TableId, freeze: u64, changes: Arc<Changes>) {
        self.in_memory.insert((table, freeze), changes);
    }

    /// Removes the layers that hold nothing after a freeze, because the base has those changes.
    pub(super) fn remove_up_to(&mut self, last_freeze: u64) {
        self.in_memory.retain(|(_, freeze), _| *freeze > last_freeze);
        self.saved = None;
    }

    /// The newest change of a row in memory. The inner `None` is a tombstone.
    pub(super) fn get_in_memory(&self, table: TableId, key: &Bytes) -> Option<&Option<Bytes>> {
        self.newest_first(table).find_map(|changes| changes.get(key))
    }

    /// An iterator over a key range for each frozen layer of a table, newest first.
    pub(super) fn layer_iters(&self, table: TableId, range: &KeyRange, direction: Direction) -> Vec<Layer> {
        let mut layers = Vec::new();
        for changes in self.newest_first(table) {
            layers.push(changes.clone().layer(range.clone(), direction));
        }
        if let Some(saved) = &self.saved {
            layers.push(saved.iter(table, range, direction));
        }
        layers
    }

    fn newest_first(&self, table: TableId) -> impl Iterator<Item = &Arc<Changes>> {
        self.in_memory.range((table, 0)..=(table, u64::MAX)).rev().map(|(_, changes)| changes)
    }
}

/// The rows of a snapshot that were read into memory.
pub(super) enum Loaded {
    All(Vec<TableChange>),
    /// They have reached the bound, and the others are unread.
    First(Vec<TableChange>),
}

/// Reads rows until they take more than `bytes_max` of memory.
pub(super) fn load_rows(rows: TableChanges<'_>, bytes_max: u64) -> io::Result<Loaded> {
    let mut loaded = Vec::new();
    let mut bytes = 0;
    for row in rows {
        let (table, change) = row?;
        bytes += change_bytes(&change) + CHANGE_OVERHEAD_BYTES;
        loaded.push((table, change));
        if bytes > bytes_max {
            return Ok(Loaded::First(loaded));
        }
    }
    Ok(Loaded::All(loaded))
}
