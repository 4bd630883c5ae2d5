//! What the tables of one node share: their frozen layers, and their base.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard};

use traitwire::sync::Mutex;

use super::backend::{Backend, OpenBase};
use super::base::{BaseView, TableChanges};
use super::damage::{FileVerifier, is_damage};
use super::header::{TableId, TablesHeader};
use super::key_range::{Bytes, Direction, KeyRange};
use super::merge::{Change, Changes, LayerIter, iter_layer};
use super::stream::read_rows;
use crate::services::raft::Index;
use crate::storage::StorageError;

/// A full snapshot with fewer bytes of rows is restored to memory, so that a start with it writes nothing.
const LOADED_BYTES_MIN: u64 = 4 << 20;

/// Holds the lower layers of all tables of a node.
pub(crate) struct RowStore {
    backend: Backend,
    /// Reads take this lock, so it is never held during I/O.
    pub(super) lower: Mutex<LowerLayers>,
    /// Held while the base is written or replaced.
    writing: Mutex<()>,
    is_closed: AtomicBool,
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

/// The frozen layers of all tables, by their table and the number of their freeze.
#[derive(Clone, Default)]
pub(super) struct FrozenLayers(BTreeMap<(TableId, u64), Arc<Changes>>);

impl FrozenLayers {
    /// Reads the rows of a snapshot into one layer for each table.
    pub(super) fn read(header: &TablesHeader, stream: &mut dyn Read) -> io::Result<Self> {
        /// The rows of a snapshot are older than any that this node freezes later.
        const BEFORE_ALL_FREEZES: u64 = 0;

        let mut changes_by_table = BTreeMap::<TableId, Vec<Change>>::new();
        for row in read_rows(header, stream) {
            let (table, change) = row?;
            changes_by_table.entry(table).or_default().push(change);
        }
        let mut layers = Self::default();
        for (table, changes) in changes_by_table {
            layers.insert(table, BEFORE_ALL_FREEZES, Arc::new(Changes::from_iter(changes)));
        }
        Ok(layers)
    }

    /// Adds the changes that a freeze has taken from a table.
    pub(super) fn insert(&mut self, table: TableId, freeze: u64, changes: Arc<Changes>) {
        self.0.insert((table, freeze), changes);
    }

    /// Removes the layers of a freeze and of all earlier ones.
    pub(super) fn remove_up_to(&mut self, last_freeze: u64) {
        self.0.retain(|(_, freeze), _| *freeze > last_freeze);
    }

    /// An iterator over a key range for each frozen layer of a table, and then for each run of `base`: newest first.
    pub(super) fn layer_iters(
        &self,
        base: Option<&dyn BaseView>,
        table: TableId,
        range: &KeyRange,
        direction: Direction,
    ) -> Vec<LayerIter> {
        let mut layers = Vec::new();
        for changes in self.newest_first(table) {
            layers.push(iter_layer(changes.clone(), range.clone(), direction));
        }
        if let Some(base) = base {
            layers.extend(base.layer_iters(table, range, direction));
        }
        layers
    }

    fn newest_first(&self, table: TableId) -> impl Iterator<Item = &Arc<Changes>> {
        self.0.range((table, 0)..=(table, u64::MAX)).rev().map(|(_, changes)| changes)
    }
}

impl RowStore {
    /// A store without rows. It touches the backend only when it first opens or creates a base.
    pub(crate) fn new(backend: Backend) -> Arc<Self> {
        Arc::new(Self { backend, lower: Mutex::default(), writing: Mutex::default(), is_closed: false.into() })
    }

    /// The value of a row in the lower layers. `None` if the row does not exist or was removed.
    pub(super) fn get(&self, table: TableId, key: &Bytes) -> io::Result<Option<Bytes>> {
        let lower = self.lower.lock();
        if let Some(value) = lower.frozen.newest_first(table).find_map(|changes| changes.get(key)) {
            return Ok(value.clone());
        }
        let Some(view) = lower.view() else { return Ok(None) };
        // The base may read from the disk, which must not happen under the lock.
        drop(lower);
        view.get(table, key)
    }

    /// An iterator over a key range for each lower layer of a table, newest first.
    pub(super) fn layer_iters(&self, table: TableId, range: &KeyRange, direction: Direction) -> Vec<LayerIter> {
        let lower = self.lower.lock();
        lower.frozen.layer_iters(lower.view().as_deref(), table, range, direction)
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

    /// The first error in reading the base, if there has been one.
    pub(crate) fn damage(&self) -> Option<StorageError> {
        self.base()?.damage.get()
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
    /// Returns `true` if `stream` was not needed, because the base has those rows already or there are no tables.
    /// Returns `false` if it was read, into a new base or into memory.
    pub(crate) fn restore(&self, index: Index, header: &TablesHeader, stream: &mut dyn Read) -> io::Result<bool> {
        let _writing = self.begin_writing()?;
        self.set_frozen(FrozenLayers::default());
        self.lower.lock().last_id = header.last_id;
        if header.is_full() {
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
        if needs_new_base {
            tracing::info!(index, bytes, "loads the rows of a snapshot");
            self.replace_base(index, header, &mut read_rows(header, stream))?;
        } else {
            // This is a small full snapshot, or a checkpoint whose changes did not reach the base. The rows stay in
            // memory until the next flush writes them there.
            self.set_frozen(FrozenLayers::read(header, stream)?);
        }
        Ok(false)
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

    fn set_frozen(&self, layers: FrozenLayers) {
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
        self.close_base();
        let _writing = self.writing.lock();
        // The last writer may have installed a new base meanwhile.
        self.close_base();
    }

    fn close_base(&self) {
        if let Some(opened) = self.base() {
            opened.base.close();
        }
    }
}
