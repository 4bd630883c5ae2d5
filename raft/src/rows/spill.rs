//! Moves changed rows out of memory before a checkpoint may take them.
//!
//! The base holds only what a quorum has confirmed, and the check that confirms a burst of commands comes after all of
//! them in the log. So their changes go to a *scratch tree* meanwhile: a temporary base, which no snapshot names and
//! which a start discards.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use super::backend::Backend;
use super::base::{Base, BaseView, TableChanges};
use super::damage::Damage;
use super::header::{TableId, TablesHeader};
use super::key_range::{Bytes, Direction, KeyRange};
use super::memory::MemoryBase;
use super::merge::{Complete, Layer};
use crate::bugs::bounds::BoundBug;
use crate::storage::StorageError;

const NAME_PREFIX: &str = "scratch-";

/// The cache of a scratch tree is this part of that of the base. Its rows are mostly read once, by a checkpoint.
#[cfg(feature = "tables")]
const CACHE_PART: u64 = 8;

/// A temporary base. It stores a tombstone as an empty value, which no row has, so that its compactions keep that.
pub(super) struct Scratch {
    base: Box<dyn Base>,
    damage: Arc<Damage>,
    /// Fields are dropped in this order, so the directory goes once the engine has stopped writing to it.
    _directory: Option<TemporaryDirectory>,
}

/// Removes a directory when it is dropped.
struct TemporaryDirectory(PathBuf);

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        // If this fails, the next start removes it.
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl Scratch {
    /// Creates an empty scratch tree beside the base.
    pub(super) fn create(backend: &Backend) -> io::Result<Arc<Self>> {
        let scratch = match backend {
            #[cfg(feature = "tables")]
            Backend::Directory { path, cache_bytes } => {
                let directory = TemporaryDirectory(path.join(format!("{NAME_PREFIX}{:08x}", fastrand::u32(..))));
                let damage = Damage::new(Some(directory.0.clone()));
                let engine = super::engine::Engine::create(&directory.0, cache_bytes / CACHE_PART, damage.clone())?;
                Self { base: Box::new(engine), damage, _directory: Some(directory) }
            }
            _ => Self { base: Box::new(MemoryBase::default()), damage: Arc::default(), _directory: None },
        };
        Ok(Arc::new(scratch))
    }

    /// Adds the changes of the freezes up to `last_freeze`, and returns all that this tree then holds.
    pub(super) fn write(
        self: Arc<Self>,
        last_freeze: u64,
        header: &TablesHeader,
        changes: TableChanges<'_>,
    ) -> io::Result<SpilledLayer> {
        let mut rows = changes.map(|change| {
            let (table, (key, value)) = change?;
            // A tombstone must go on hiding its row in the base. Only a test of the simulator switches on this bug.
            if BoundBug::SpillLosesTombstones.is_seeded() {
                return Ok((table, (key, value)));
            }
            Ok((table, (key, Some(value.unwrap_or_default()))))
        });
        // No other release ever opens this tree.
        let header = TablesHeader { splits_values: true, ..header.clone() };
        self.base.write(last_freeze, &header, &mut rows)?;
        Ok(SpilledLayer { view: self.base.view(), last_freeze, scratch: self })
    }
}

/// The changes in a scratch tree at one moment. Clones share them, and the tree is removed with the last one.
#[derive(Clone)]
pub(super) struct SpilledLayer {
    view: Arc<dyn BaseView>,
    /// The last freeze whose changes it holds.
    pub(super) last_freeze: u64,
    pub(super) scratch: Arc<Scratch>,
}

impl SpilledLayer {
    /// The change of a row, if this layer has one. The inner `None` is a tombstone.
    pub(super) fn get(&self, table: TableId, key: &Bytes) -> io::Result<Option<Option<Bytes>>> {
        let stored = self.view.get(table, key).inspect_err(|error| self.scratch.damage.note(error))?;
        Ok(stored.map(unless_tombstone))
    }

    /// Iterates over the changes in a key range.
    pub(super) fn iter(&self, table: TableId, range: &KeyRange, direction: Direction) -> Layer {
        let records = self.view.clone().iter(table, range, direction);
        // This also keeps the tree on the disk for as long as the iterator lives.
        let scratch = self.scratch.clone();
        let changes = records.changes.filter_map(move |record| match record {
            Ok((key, Some(stored))) => Some(Ok((key, unless_tombstone(stored)))),
            // A tombstone of the tree itself is that of a chunk, and no change of a row.
            Ok((_, None)) => None,
            Err(error) => {
                scratch.damage.note(&error);
                Some(Err(error))
            }
        });
        let damage = self.scratch.damage.clone();
        let complete = records.complete.map(|complete| -> Complete {
            Box::new(move |key, stored| complete(key, stored).inspect_err(|error| damage.note(error)))
        });
        Layer { changes: Box::new(changes), complete }
    }

    /// The first error in reading the tree, if there has been one.
    pub(super) fn damage(&self) -> Option<StorageError> {
        self.scratch.damage.get()
    }

    /// Stops all work in the background. The layer stays readable.
    pub(super) fn close(&self) {
        self.scratch.base.close();
    }
}

fn unless_tombstone(stored: Bytes) -> Option<Bytes> {
    if stored.is_empty() { None } else { Some(stored) }
}

/// Removes the scratch trees that an earlier process has left in a data directory. One that stays only takes space.
pub(super) fn remove_scratch_trees(data: &Path) {
    let Ok(entries) = fs::read_dir(data) else { return };
    for entry in entries.flatten() {
        if entry.file_name().to_str().is_some_and(is_scratch_name) {
            drop(TemporaryDirectory(entry.path()));
        }
    }
}

fn is_scratch_name(name: &str) -> bool {
    let Some(number) = name.strip_prefix(NAME_PREFIX) else { return false };
    number.len() == 8 && number.bytes().all(|digit| digit.is_ascii_hexdigit())
}
