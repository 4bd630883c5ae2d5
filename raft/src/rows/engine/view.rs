//! Reads one set of the engine's files.
//!
//! The engine's own reads take a lock that it holds while it syncs its manifest, which would stall the node's thread.
//! They also hide tombstones, which gaps must see. So this module reads the files directly.

mod scan;

use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use lsm_tree::table::filter::standard_bloom::Builder as Bloom;
use lsm_tree::{AbstractTree, AnyTree, InternalValue, SeqNo, Slice, Table as File};

use super::chunks;
use super::policy::FileSizes;
use crate::rows::base::BaseView;
use crate::rows::header::TableId;
use crate::rows::key_range::{Bytes, Direction, KeyRange};
use crate::rows::lookup::{Access, Lookup};
use crate::rows::merge::{Change, Layer, LayerIter, merge};
use crate::services::raft::Index;

/// The table whose only row, with an empty key, is the index of the base. It sorts last, where most changes are.
pub(super) const INDEX_TABLE: TableId = TableId::MAX;

/// Files that are sorted by their keys, and do not overlap.
pub(super) type Run = Arc<[File]>;

/// The files of the tree at one moment. They stay on the disk as long as this exists.
pub(super) struct EngineView {
    index: Index,
    /// The newest first.
    pub(super) runs: Vec<Run>,
    sizes: FileSizes,
}

impl EngineView {
    /// Captures the current files of a tree.
    pub(super) fn new(tree: &AnyTree) -> io::Result<Self> {
        let version = tree.current_version();
        let runs = version.iter_levels().flat_map(|level| level.iter());
        Self::from_runs(runs.map(|run| run.iter().cloned().collect()).collect())
    }

    /// A view of runs, the newest first. It reads from them the log index of the snapshot whose rows they hold.
    pub(super) fn from_runs(runs: Vec<Run>) -> io::Result<Self> {
        let mut sizes = FileSizes::default();
        for file in runs.iter().flat_map(|run| run.iter()) {
            sizes.file_bytes += file_bytes(file);
            sizes.data_bytes += file.metadata.file_size;
            sizes.top_index_bytes += file.pinned_block_index_size() as u64;
            sizes.top_index_keys += file.metadata.index_block_count;
            let block_bytes = file.metadata.file_size / file.metadata.data_block_count.max(1);
            sizes.largest_block_bytes = sizes.largest_block_bytes.max(block_bytes);
        }
        let mut view = Self { index: 0, runs, sizes };
        // A new tree has no index yet.
        if let Some(value) = view.get_record(INDEX_TABLE, &[])?
            && let Ok(bytes) = value[..].try_into()
        {
            view.index = Index::from_le_bytes(bytes);
        }
        Ok(view)
    }

    /// The files of all runs.
    pub(super) fn files(&self) -> impl Iterator<Item = &File> {
        self.runs.iter().flat_map(|run| run.iter())
    }

    pub(super) fn sizes(&self) -> FileSizes {
        self.sizes
    }

    /// What is stored under a key, which for a large row is only its head. `None` if no run has the key, or if the
    /// newest one that does has a tombstone.
    pub(super) fn get_record(&self, table: TableId, key: &[u8]) -> io::Result<Option<Bytes>> {
        Ok(find_record(&self.runs, &engine_key(table, key))?.and_then(into_value))
    }

    /// The value of a row, from what is stored under its key.
    fn whole_value(&self, table: TableId, key: &[u8], stored: Bytes) -> io::Result<Bytes> {
        chunks::join(key, stored, |chunk_key| self.get_record(table, chunk_key))
    }

    /// Merges what `read` finds of a table in each run. The result yields only the head of a large row.
    fn merge_runs(self: Arc<Self>, table: TableId, direction: Direction, read: impl Fn(Run) -> LayerIter) -> Layer {
        let runs = self.runs.iter().map(|run| Layer::whole(read(run.clone()))).collect();
        let heads = merge(runs, direction).filter(|record| !is_chunk(record));
        let complete = move |key: &Bytes, stored| self.whole_value(table, key, stored);
        Layer { changes: Box::new(heads), complete: Some(Box::new(complete)) }
    }
}

/// The size of a file, up to the end of its last section. The engine's own `file_size` omits the indexes and filters.
pub(super) fn file_bytes(file: &File) -> u64 {
    let last_section = file.regions.metadata;
    *last_section.offset() + u64::from(last_section.size())
}

impl BaseView for EngineView {
    fn index(&self) -> Index {
        self.index
    }

    fn get(&self, table: TableId, key: &Bytes) -> io::Result<Option<Bytes>> {
        let Some(stored) = self.get_record(table, key)? else { return Ok(None) };
        self.whole_value(table, key, stored).map(Some)
    }

    fn iter(self: Arc<Self>, table: TableId, range: &KeyRange, direction: Direction) -> Layer {
        let keys = engine_keys(table, range);
        self.merge_runs(table, direction, |run| scan::read_range(run, keys.clone(), direction))
    }

    fn iter_all(self: Arc<Self>, table: TableId) -> Layer {
        let keys = engine_keys(table, &KeyRange::all());
        self.merge_runs(table, Direction::Forward, |run| scan::read_in_bulk(run, keys.clone()))
    }

    fn warm(&self, lookup: &Lookup) -> io::Result<()> {
        let Some((range, direction)) = lookup.as_scan() else {
            return self.get_record(lookup.table, &lookup.key).map(drop);
        };
        let keys = engine_keys(lookup.table, &range);
        // A merge would hold a block of every run at once.
        for run in &self.runs {
            scan::read_range(run.clone(), keys.clone(), direction).next().transpose()?;
        }
        Ok(())
    }

    fn warmed_bytes(&self, lookup: &Lookup) -> u64 {
        // Filters spare the read of one row the runs that lack it.
        let blocks = if lookup.access == Access::Row { 1 } else { self.runs.len() as u64 };
        blocks * self.sizes.largest_block_bytes
    }

    fn file_bytes(&self) -> u64 {
        self.sizes.file_bytes
    }
}

fn is_chunk(record: &io::Result<Change>) -> bool {
    matches!(record, Ok((_key, Some(stored))) if chunks::is_chunk(stored))
}

/// The record or tombstone with a key of the tree, from the first of these runs that has one.
pub(super) fn find_record(runs: &[Run], key: &[u8]) -> io::Result<Option<InternalValue>> {
    let bloom_hash = Bloom::get_hash(key);
    for run in runs {
        let Some(file) = find_file(run, key) else { continue };
        // `SeqNo::MAX` asks for the newest version in the file, and the hash lets its Bloom filter rule the key out.
        if let Some(item) = call_engine(|| file.get(key, SeqNo::MAX, bloom_hash))? {
            return Ok(Some(item));
        }
    }
    Ok(None)
}

/// The only file of a run that may have a key. `None` if the key is outside the range of each.
fn find_file<'a>(run: &'a [File], key: &[u8]) -> Option<&'a File> {
    // Slices are compared, because `Slice` itself compares a prefix first, which keys of one table share.
    let files_below = run.partition_point(|file| &file.metadata.key_range.max()[..] < key);
    run.get(files_below).filter(|file| &file.metadata.key_range.min()[..] <= key)
}

/// The key of a row in the tree: the id of its table, and its own key. The id is big-endian, so tables sort by it.
pub(super) fn engine_key(table: TableId, key: &[u8]) -> Slice {
    Bytes::fused(&table.to_be_bytes(), key).into()
}

/// The table that a key of the tree belongs to.
pub(super) fn table_of(engine_key: &[u8]) -> TableId {
    engine_key.first_chunk().map_or(INDEX_TABLE, |id| TableId::from_be_bytes(*id))
}

fn engine_keys(table: TableId, range: &KeyRange) -> Range<Slice> {
    engine_key(table, &range.start)..engine_key(table, &range.end)
}

/// The value of an item of the tree. `None` for a tombstone.
fn into_value(item: InternalValue) -> Option<Bytes> {
    if item.is_tombstone() { None } else { Some(item.value.into()) }
}

/// Calls the engine. A file that it does not understand, or a panic, becomes `InvalidData`, which counts as damage.
pub(super) fn call_engine<T>(call: impl FnOnce() -> lsm_tree::Result<T>) -> io::Result<T> {
    let invalid = |message: &str| io::Error::new(io::ErrorKind::InvalidData, message);
    let result = catch_unwind(AssertUnwindSafe(call)).map_err(|payload| match payload.downcast::<io::Error>() {
        // Our filter unwinds with an error where it cannot return one.
        Ok(error) => *error,
        Err(_) => invalid("the engine has panicked"),
    })?;
    result.map_err(|error| match error {
        lsm_tree::Error::Io(error) => error,
        lsm_tree::Error::ChecksumMismatch { .. } => invalid("the checksum of a block does not match"),
        lsm_tree::Error::Unrecoverable => invalid("a file is missing or malformed"),
        other => invalid(&format!("a file is malformed ({other:?})")),
    })
}
