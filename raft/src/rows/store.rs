//! What the tables of one node share: their frozen layers, and their base.

use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};

use traitwire::sync::Mutex;

use super::backend::{Backend, OpenBase};
use super::base::{BaseView, TableChanges};
use super::damage::{FileVerifier, is_damage};
use super::header::{TableId, TablesHeader};
use super::key_range::{Bytes, Direction, KeyRange};
use super::layers::{FrozenLayers, Loaded, load_rows};
use super::merge::Layer;
use super::row_type::RowTypes;
use super::spill::{Scratch, SpilledLayer, remove_scratch_trees};
use super::stream::read_rows;
use crate::bugs::bounds::BoundBug;
use crate::services::raft::Index;
use crate::storage::StorageError;

/// A full snapshot with fewer bytes of rows is restored to memory, so that a start with it writes nothing.
const LOADED_BYTES_MIN: u64 = 4 << 20;

/// A checkpoint whose flush did not finish is restored to memory up to this size, for the same reason. A larger one is
/// flushed at once.
const UNFLUSHED_BYTES_MAX: u64 = 64 << 20;

/// Holds the lower layers of all tables of a node.
pub(crate) struct RowStore {
    backend: Backend,
    /// Reads take this lock, so it is never held during I/O.
    pub(super) lower: Mutex<LowerLayers>,
    /// Held while the base is written or replaced.
    writing: Mutex<()>,
    is_closed: AtomicBool,
    /// The types of the tables that the last freeze or restore has found.
    pub(crate) row_types: Mutex<RowTypes>,
    replacement_count: AtomicU64,
}

/// All that is below the current changes. A clone shares the rows.
#[derive(Clone, Default)]
pub(super) struct LowerLayers {
    pub(super) frozen: FrozenLayers,
    /// `None` until rows are first written to a base.
    pub(super) base: Option<Arc<OpenBase>>,
    /// The highest id that a table has been given.
    pub(super) last_id: TableId,
    /// The number of the last freeze. Freezes count from 1.
    pub(super) last_freeze: u64,
}

impl LowerLayers {
    /// The base as it is now, if there is one.
    pub(super) fn view(&self) -> Option<Arc<dyn BaseView>> {
        self.base.as_ref().map(|opened| opened.base.view())
    }
}

impl RowStore {
    /// A store without rows. It touches the backend only when it first opens or creates a base.
    pub(crate) fn new(backend: Backend) -> Arc<Self> {
        Arc::new(Self {
            backend,
            lower: Mutex::default(),
            writing: Mutex::default(),
            is_closed: false.into(),
            row_types: Mutex::default(),
            replacement_count: AtomicU64::new(0),
        })
    }

    /// How many full snapshots have replaced all rows. After each, an id may stand for another table.
    pub(crate) fn replacement_count(&self) -> u64 {
        self.replacement_count.load(Ordering::Relaxed)
    }

    /// The value of a row in the lower layers. `None` if the row does not exist or was removed.
    pub(super) fn get(&self, table: TableId, key: &Bytes) -> io::Result<Option<Bytes>> {
        let lower = self.lower.lock();
        if let Some(value) = lower.frozen.get_in_memory(table, key) {
            return Ok(value.clone());
        }
        let spilled = lower.frozen.spilled.clone();
        let view = lower.view();
        // Both may read from the disk, which must not happen under the lock.
        drop(lower);
        for layer in spilled.iter().rev() {
            if let Some(value) = layer.get(table, key)? {
                return Ok(value);
            }
        }
        let Some(view) = view else { return Ok(None) };
        view.get(table, key)
    }

    /// An iterator over a key range for each lower layer of a table, newest first.
    pub(super) fn layer_iters(&self, table: TableId, range: &KeyRange, direction: Direction) -> Vec<Layer> {
        let lower = self.lower.lock();
        let mut layers = lower.frozen.layer_iters(table, range, direction);
        if let Some(view) = lower.view() {
            layers.push(view.iter(table, range, direction));
        }
        layers
    }

    pub(super) fn base(&self) -> Option<Arc<OpenBase>> {
        self.lower.lock().base.clone()
    }

    /// Whether there is a base that outlasts the process. Only then may snapshots of this node hold just changes.
    pub(crate) fn has_files(&self) -> bool {
        self.base().is_some_and(|opened| opened.number.is_some())
    }

    /// The size of the files of the base.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.base().map_or(0, |opened| opened.base.view().file_bytes())
    }

    /// The first error in reading the base or a scratch tree, if there has been one.
    pub(crate) fn damage(&self) -> Option<StorageError> {
        let of_scratch = self.lower.lock().frozen.spilled.iter().find_map(SpilledLayer::damage);
        of_scratch.or_else(|| self.base()?.damage.get())
    }

    pub(super) fn create_scratch(&self) -> io::Result<Arc<Scratch>> {
        Scratch::create(&self.backend)
    }

    /// Removes the changes that an earlier process has spilled. The caller must hold the lock of the data directory.
    pub(crate) fn discard_spilled(&self) {
        if let Backend::Directory { path, .. } = &self.backend {
            remove_scratch_trees(path);
        }
    }

    /// A verifier for each file of the base. If the manifest is damaged or a file is missing, this records the damage
    /// and returns none. After another error, such as a lack of file descriptors, it only returns none.
    pub(crate) fn file_verifiers(&self) -> Vec<FileVerifier> {
        let Some(opened) = self.base() else { return Vec::new() };
        match opened.base.file_verifiers() {
            Ok(verifiers) => verifiers,
            Err(error) => {
                if is_damage(&error) {
                    opened.damage.note(&error);
                }
                Vec::new()
            }
        }
    }

    /// Opens the base that the snapshot at `index` needs, and closes any other. Does nothing if that base is open, or
    /// if the snapshot is a full one, which needs none.
    pub(crate) fn open(&self, index: Index, header: &TablesHeader) -> Result<(), StorageError> {
        let Some(needed) = header.base else { return Ok(()) };
        let is_open = self.base().is_some_and(|opened| opened.number == Some(needed.number));
        if !is_open {
            self.set_base(Some(self.backend.open(needed, index, header)?));
        }
        Ok(())
    }

    /// Replaces all rows by those of the snapshot at `index`, whose rows or changes are in `stream`. A full snapshot
    /// replaces the base, and may delete its files. A checkpoint holds only changes, and opens the base that it names.
    ///
    /// Returns `true` if the snapshot needs no successor to free memory or disk: it is a checkpoint whose rows the base
    /// has by now, or there are no tables.
    pub(crate) fn restore(&self, index: Index, header: &TablesHeader, stream: &mut dyn Read) -> io::Result<bool> {
        let _writing = self.begin_writing()?;
        self.set_frozen(FrozenLayers::default());
        self.lower.lock().last_id = header.last_id;
        if header.is_full() {
            self.replacement_count.fetch_add(1, Ordering::Relaxed);
            // This closes the old base, and leaves its files.
            self.set_base(None);
        } else {
            self.open(index, header).map_err(io::Error::other)?;
        }

        let is_directory = matches!(self.backend, Backend::Directory { .. });
        if header.tables.is_empty() {
            // Index 0 is the initial state. Only a real snapshot shows that no base is needed any more.
            if index > 0 && is_directory {
                // If this fails, the old base only takes space.
                let _ = self.backend.remove_bases();
            }
            return Ok(true);
        }
        let is_flushed = self.base().is_some_and(|opened| opened.base.view().index() == index);
        if is_flushed {
            return Ok(true);
        }

        // A full snapshot becomes a base at once, unless it is small and the base would be a directory: a start with
        // such a snapshot writes nothing.
        let bytes = header.totals().bytes;
        let needs_new_base = header.is_full() && (bytes >= LOADED_BYTES_MIN || !is_directory);
        let mut rows = read_rows(header, stream);
        if needs_new_base {
            tracing::info!(index, bytes, "loads the rows of a snapshot");
            self.replace_base(index, header, &mut rows)?;
            return Ok(false);
        }

        // This is a small full snapshot, which has no base to take it, or a checkpoint whose flush did not finish.
        let bytes_max = if header.is_full() { u64::MAX } else { UNFLUSHED_BYTES_MAX };
        match load_rows(&mut rows, bytes_max)? {
            Loaded::All(all) => {
                // The rows stay in memory until the next flush.
                self.set_frozen(FrozenLayers::from_snapshot(all));
                Ok(false)
            }
            Loaded::First(first) => {
                let opened = self.base().expect("a checkpoint has opened its base");
                opened.base.write(index, header, &mut first.into_iter().map(Ok).chain(rows))?;
                Ok(true)
            }
        }
    }

    /// Deletes the base, and writes all rows at `index` to a new one, unless there are no tables.
    ///
    /// The caller must hold the guard of [`RowStore::begin_writing`]. The newest snapshot must be a full one or have no
    /// tables, because a crash in between leaves no base.
    pub(super) fn replace_base(&self, index: Index, header: &TablesHeader, rows: TableChanges<'_>) -> io::Result<()> {
        self.set_base(None);
        self.backend.remove_bases()?;
        if header.tables.is_empty() {
            return Ok(());
        }
        let opened = self.backend.create()?;
        // Writing all rows may take long, and `close` waits for it. So each row checks whether the node stops.
        let mut rows_until_closed = rows.map(|row| {
            self.check_open()?;
            row
        });
        opened.base.write(index, header, &mut rows_until_closed)?;
        self.set_base(Some(opened));
        Ok(())
    }

    fn set_frozen(&self, mut layers: FrozenLayers) {
        // Spilled changes come after the snapshot that is restored. Only a test of the simulator switches on this bug.
        if BoundBug::SpillOutlivesRestore.is_seeded() {
            layers.spilled.clone_from(&self.lower.lock().frozen.spilled);
        }
        let old_layers = std::mem::replace(&mut self.lower.lock().frozen, layers);
        // Freeing many rows takes time, so it happens without the lock.
        drop(old_layers);
    }

    /// Switches to another base, and closes the old one. Its files stay.
    fn set_base(&self, base: Option<OpenBase>) {
        let old_base = std::mem::replace(&mut self.lower.lock().base, base.map(Arc::new));
        if let Some(opened) = old_base {
            opened.base.close();
        }
    }

    /// Waits for the exclusive right to write or replace the base. Fails once the store is closed.
    pub(super) fn begin_writing(&self) -> io::Result<MutexGuard<'_, ()>> {
        let writing = self.writing.lock();
        self.check_open()?;
        Ok(writing)
    }

    fn check_open(&self) -> io::Result<()> {
        if self.is_closed() { Err(io::Error::other("the node is stopping")) } else { Ok(()) }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Refuses further writes, and waits until nothing writes to the directory, so that another node can open it.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        // A flush may hold `writing` while it waits for compactions. Closing the base ends that wait.
        self.close_trees();
        let _writing = self.writing.lock();
        // The last writer may have installed a new tree meanwhile.
        self.close_trees();
    }

    /// Closes the base and the scratch trees.
    fn close_trees(&self) {
        let spilled = self.lower.lock().frozen.spilled.clone();
        for layer in spilled {
            layer.close();
        }
        if let Some(opened) = self.base() {
            opened.base.close();
        }
    }
}
