//! What the tables of one node share: their frozen layers, and their base.

use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};

use traitwire::sync::Mutex;

use super::backend::{Backend, OpenBase};
use super::base::{BaseView, TableChanges};
use super::header::{TableId, TablesHeader};
use super::key_range::{Bytes, Direction, KeyRange};
use super::layers::{FrozenLayers, Loaded, load_rows};
use super::merge::Layer;
use super::read_ahead::{Basis, Call, Plan, ReadAhead};
use super::row_type::RowTypes;
use super::saved::SavedRows;
use super::stream::read_rows;
use crate::services::raft::Index;
use crate::storage::{SavedState, StorageError, is_disk_full};

/// A full snapshot with fewer bytes of rows is restored to memory, so that a start with it writes nothing.
const LOADED_BYTES_MIN: u64 = 4 << 20;

/// A checkpoint whose flush did not finish is restored to memory up to this size, for the same reason. A larger one is
/// flushed at once, if the disk has room.
const UNFLUSHED_BYTES_MAX: u64 = 64 << 20;

/// Holds the lower layers of all tables of a node.
pub(crate) struct RowStore {
    pub(super) backend: Backend,
    /// Reads take this lock, so it is never held during I/O.
    pub(super) lower: Mutex<LowerLayers>,
    pub(super) former: Mutex<FormerBases>,
    /// Held while the base is written or replaced.
    writing: Mutex<()>,
    is_closed: AtomicBool,
    /// The types of the tables that the last freeze or restore has found.
    pub(crate) row_types: Mutex<RowTypes>,
    replacement_count: AtomicU64,
    pub(crate) read_ahead: ReadAhead,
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
    /// The last freeze whose changes the base has.
    pub(super) written_freeze: u64,
}

impl LowerLayers {
    /// The base as it is now, if there is one.
    pub(super) fn view(&self) -> Option<Arc<dyn BaseView>> {
        self.base.as_ref().map(|opened| opened.base.view())
    }
}

/// The bases that tables no longer read.
#[derive(Default)]
pub(super) struct FormerBases {
    /// The number of the base that the newest snapshot names. That one may also still be read.
    pub(super) saved: Option<u32>,
    /// They stay open, because a follower may need the rows of a checkpoint.
    pub(super) bases: Vec<Arc<OpenBase>>,
}

impl RowStore {
    /// A store without rows. It touches the backend only when it first opens or creates a base.
    pub(crate) fn new(backend: Backend) -> Arc<Self> {
        Arc::new(Self {
            read_ahead: ReadAhead::new(&backend),
            backend,
            lower: Mutex::default(),
            former: Mutex::default(),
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
        let saved = lower.frozen.saved.clone();
        let view = lower.view();
        // Both may read from the disk, which must not happen under the lock.
        drop(lower);
        if let Some(saved) = saved
            && let Some(value) = saved.get(table, key)?
        {
            return Ok(value);
        }
        let Some(view) = view else { return Ok(None) };
        self.read_ahead.time_read(|| view.get(table, key))
    }

    /// Predicts which rows of the base the next calls will read. `None` stands for a call that cannot be predicted.
    pub(crate) fn plan_reads<'a>(&self, calls: impl Iterator<Item = Option<Call<'a>>>) -> Plan {
        self.read_ahead.plan(self.base().as_deref(), calls)
    }

    /// Whether a plan with this basis would still be made the same way.
    pub(crate) fn is_current(&self, basis: Basis) -> bool {
        basis == self.read_ahead.basis(self.base().as_deref())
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
        self.forget_former_bases();
        if header.is_full() {
            self.replacement_count.fetch_add(1, Ordering::Relaxed);
            self.set_base(None);
        } else {
            self.open(index, header).map_err(io::Error::other)?;
        }
        // Index 0 is the initial state. Only a real snapshot shows which bases are not needed any more.
        if index > 0 {
            self.note_saved(header.base.map(|needed| needed.number));
        }
        let is_flushed = self.base().is_some_and(|opened| opened.base.view().index() == index);
        if header.tables.is_empty() || is_flushed {
            return Ok(true);
        }

        // This counts what is read, since the rows end the snapshot.
        let mut stream = stream.take(u64::MAX);
        match self.take_rows(index, header, &mut stream) {
            Err(error) if is_disk_full(&error) => {
                tracing::warn!(index, "reads the rows of a snapshot in its file, because the disk is full");
                self.set_frozen(self.layers_in_place(index, header, stream)?);
                Ok(false)
            }
            taken => taken,
        }
    }

    /// Brings the rows of a snapshot into memory or into the base. The result is that of [`RowStore::restore`].
    fn take_rows(&self, index: Index, header: &TablesHeader, stream: &mut dyn Read) -> io::Result<bool> {
        // A full snapshot becomes a base at once, unless it is small and the base would be a directory: a start with
        // such a snapshot writes nothing.
        let is_directory = matches!(self.backend, Backend::Directory { .. });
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

    /// A layer that reads the rows of the newest snapshot in its file. `stream` has those rows, and has counted down
    /// from `u64::MAX` what was read of them.
    pub(super) fn layers_in_place(
        &self,
        index: Index,
        header: &TablesHeader,
        mut stream: io::Take<impl Read>,
    ) -> io::Result<FrozenLayers> {
        io::copy(&mut stream, &mut io::sink())?;
        let disk = self.backend.disk().ok_or(io::ErrorKind::NotFound)?;
        let file = SavedState::open(&*disk, index)?;
        Ok(FrozenLayers::in_place(SavedRows::open(file, header, u64::MAX - stream.limit())?))
    }

    /// Deletes the base, and writes all rows at `index` to a new one, unless there are no tables.
    ///
    /// The caller must hold the guard of [`RowStore::begin_writing`]. The newest snapshot must be a full one or have no
    /// tables, because a crash in between leaves no base.
    pub(super) fn replace_base(&self, index: Index, header: &TablesHeader, rows: TableChanges<'_>) -> io::Result<()> {
        self.set_base(None);
        self.forget_former_bases();
        self.backend.remove_bases(&[])?;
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

    /// Switches to another base, and closes the old one. Its files stay if a checkpoint names it.
    pub(super) fn set_base(&self, base: Option<OpenBase>) {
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
        self.read_ahead.close();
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
