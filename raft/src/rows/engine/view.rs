//! Reads one set of the engine's files.
//!
//! The engine's own reads take a lock that it holds while it syncs its manifest, and they hide tombstones. So this
//! reads the files directly. A key there is the id of its table (8 bytes, big-endian) and the key of its row.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use lsm_tree::table::filter::standard_bloom::Builder as Bloom;
use lsm_tree::{AbstractTree, AnyTree, InternalValue, SeqNo, Slice, Table as File};

use crate::rows::base::View;
use crate::rows::header::TableId;
use crate::rows::merge::{Bytes, Direction, Source, Span};
use crate::services::raft::Index;

/// The table whose only row, with an empty key, is the index. It is last, where most changes are.
pub(super) const INDEX_TABLE: TableId = TableId::MAX;

pub(super) struct Files {
    index: Index,
    /// The newest first. The files of one run are sorted, and do not overlap.
    pub(super) runs: Vec<Arc<[File]>>,
}

pub(super) fn full_key(table: TableId, key: &[u8]) -> Slice {
    Bytes::fused(&table.to_be_bytes(), key).into()
}

/// Calls the engine. What it does not understand in its files is damage, and so is a panic.
pub(super) fn guarded<T>(call: impl FnOnce() -> lsm_tree::Result<T>) -> io::Result<T> {
    let invalid = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what);
    catch_unwind(AssertUnwindSafe(call)).map_err(|_| invalid("the engine has panicked"))?.map_err(|error| match error {
        lsm_tree::Error::Io(error) => error,
        lsm_tree::Error::ChecksumMismatch { .. } => invalid("the checksum of a block does not match"),
        lsm_tree::Error::Unrecoverable => invalid("a file is missing or malformed"),
        other => invalid(&format!("a file is malformed ({other:?})")),
    })
}

fn value(found: InternalValue) -> Option<Bytes> {
    (!found.is_tombstone()).then(|| found.value.into())
}

impl Files {
    pub(super) fn new(tree: &AnyTree) -> io::Result<Self> {
        let version = tree.current_version();
        let runs = version.iter_levels().flat_map(|level| level.iter()).map(|run| run.iter().cloned().collect());
        let files = Self { index: 0, runs: runs.collect() };
        let index = files.get(INDEX_TABLE, &Bytes::default())?.and_then(|index| index[..].try_into().ok());
        Ok(Self { index: index.map_or(0, Index::from_le_bytes), ..files })
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &File> {
        self.runs.iter().flat_map(|run| run.iter())
    }
}

impl View for Files {
    fn index(&self) -> Index {
        self.index
    }

    fn get(&self, table: TableId, key: &Bytes) -> io::Result<Option<Bytes>> {
        let key = full_key(table, key);
        let hash = Bloom::get_hash(&key);
        for run in &self.runs {
            let file = run.get(run.partition_point(|file| *file.metadata.key_range.max() < key));
            if let Some(file) = file.filter(|file| *file.metadata.key_range.min() <= key)
                && let Some(found) = guarded(|| file.get(&key, SeqNo::MAX, hash))?
            {
                return Ok(value(found));
            }
        }
        Ok(None)
    }

    fn sources(&self, table: TableId, span: &Span, direction: Direction) -> Vec<Source> {
        let keys = full_key(table, &span.start)..full_key(table, &span.end);
        let read = |run: &Arc<[File]>| -> Source {
            let first = run.partition_point(|file| *file.metadata.key_range.max() < keys.start);
            let end = run.partition_point(|file| *file.metadata.key_range.min() < keys.end);
            let (run, keys) = (run.clone(), keys.clone());
            let mut rows = direction.apply((first..end).flat_map(move |at| run[at].range(keys.clone())));
            let change = |row: InternalValue| (row.key.user_key[size_of::<TableId>()..].into(), value(row));
            Box::new(std::iter::from_fn(move || {
                guarded(|| rows.next().map(|row| row.map(change)).transpose()).transpose()
            }))
        };
        self.runs.iter().map(read).collect()
    }

    fn file_bytes(&self) -> u64 {
        self.all().map(|file| file.metadata.file_size).sum()
    }
}
