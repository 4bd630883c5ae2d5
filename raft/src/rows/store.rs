//! What the tables of one node share: their frozen changes, and their base.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard};

use traitwire::sync::Mutex;

use super::backend::{Backend, OpenBase};
use super::base::{FileVerifier, Rows, View, is_damage};
use super::header::{TableId, TablesHeader};
use super::merge::{Bytes, Changes, Direction, Source, Span, source};
use super::stream::read_rows;
use crate::services::raft::Index;
use crate::storage::StorageError;

/// Fewer rows are restored to memory, so that a start with them writes nothing.
const LOADED_BYTES_MIN: u64 = 4 << 20;

pub(crate) struct RowStore {
    place: Backend,
    pub(super) below: Mutex<Below>,
    /// Held while the base is written or replaced.
    writing: Mutex<()>,
    is_closed: AtomicBool,
}

/// All that is below the current changes.
#[derive(Clone, Default)]
pub(super) struct Below {
    pub(super) frozen: Layers,
    pub(super) base: Option<Arc<OpenBase>>,
    pub(super) last_id: TableId,
    /// The number of the last freeze.
    pub(super) freeze: u64,
}

/// Changes by their table and the number of their freeze.
#[derive(Clone, Default)]
pub(super) struct Layers(pub(super) BTreeMap<(TableId, u64), Arc<Changes>>);

impl Layers {
    pub(super) fn read(outline: &TablesHeader, stream: &mut dyn Read) -> io::Result<Self> {
        let mut tables = BTreeMap::<_, Vec<_>>::new();
        read_rows(outline, stream).try_for_each(|row| row.map(|(id, row)| tables.entry(id).or_default().push(row)))?;
        Ok(Self(tables.into_iter().map(|(id, rows)| ((id, 0), Arc::new(Changes::from_iter(rows)))).collect()))
    }

    fn newest_first(&self, table: TableId) -> impl Iterator<Item = &Arc<Changes>> {
        self.0.range((table, 0)..=(table, u64::MAX)).rev().map(|(_, changes)| changes)
    }

    pub(super) fn sources(&self, base: Option<&dyn View>, table: TableId, span: &Span, way: Direction) -> Vec<Source> {
        let frozen = self.newest_first(table).map(|changes| source(changes.clone(), span.clone(), way));
        frozen.chain(base.into_iter().flat_map(|base| base.sources(table, span, way))).collect()
    }
}

impl Below {
    pub(super) fn view(&self) -> Option<Arc<dyn View>> {
        self.base.as_ref().map(|opened| opened.base.view())
    }
}

impl RowStore {
    pub(crate) fn new(place: Backend) -> Arc<Self> {
        Arc::new(Self { place, below: Mutex::default(), writing: Mutex::default(), is_closed: false.into() })
    }

    pub(super) fn get(&self, table: TableId, key: &Bytes) -> io::Result<Option<Bytes>> {
        let below = self.below.lock();
        if let Some(change) = below.frozen.newest_first(table).find_map(|changes| changes.get(key)) {
            return Ok(change.clone());
        }
        let view = below.view();
        drop(below);
        view.map_or(Ok(None), |view| view.get(table, key))
    }

    pub(super) fn sources(&self, table: TableId, span: &Span, direction: Direction) -> Vec<Source> {
        let below = self.below.lock();
        below.frozen.sources(below.view().as_deref(), table, span, direction)
    }

    pub(super) fn base(&self) -> Option<Arc<OpenBase>> {
        self.below.lock().base.clone()
    }

    /// Whether snapshots of this node may hold only changes.
    pub(crate) fn has_files(&self) -> bool {
        self.base().is_some_and(|base| base.number.is_some())
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        self.base().map_or(0, |opened| opened.base.view().file_bytes())
    }

    pub(crate) fn damage(&self) -> Option<StorageError> {
        self.base()?.damage.get()
    }

    /// The files of the base. Notes damage if some are missing.
    pub(crate) fn file_verifiers(&self) -> Vec<FileVerifier> {
        let Some(opened) = self.base() else { return Vec::new() };
        let files = opened.base.file_verifiers();
        files.as_ref().err().into_iter().filter(|error| is_damage(error)).for_each(|error| opened.damage.note(error));
        files.unwrap_or_default()
    }

    /// Opens the base that the snapshot at an index needs, unless it is open.
    pub(crate) fn open(&self, index: Index, outline: &TablesHeader) -> Result<(), StorageError> {
        let is_open = |number| self.base().is_some_and(|base| base.number == Some(number));
        if let Some(needed) = outline.base.filter(|needed| !is_open(needed.number)) {
            self.set_base(Some(self.place.open(needed, index)?));
        }
        Ok(())
    }

    /// Replaces all rows by those of the snapshot at an index. Returns whether the base had them already.
    pub(crate) fn restore(&self, index: Index, outline: &TablesHeader, stream: &mut dyn Read) -> io::Result<bool> {
        let _writing = self.begin_writing()?;
        self.set_frozen(Layers::default());
        self.below.lock().last_id = outline.last_id;
        self.open(index, outline).map_err(io::Error::other)?;
        if outline.is_full() {
            self.set_base(None);
        }
        let is_folder = matches!(self.place, Backend::Directory { .. });
        if outline.tables.is_empty() && index > 0 && is_folder {
            let _only_takes_space = self.place.remove_bases();
        }
        if outline.tables.is_empty() || self.base().is_some_and(|opened| opened.base.view().index() == index) {
            return Ok(true);
        }
        let bytes = outline.totals().bytes;
        if outline.is_full() && (bytes >= LOADED_BYTES_MIN || !is_folder) {
            tracing::info!(index, bytes, "loads the rows of a snapshot");
            self.load(index, outline, &mut read_rows(outline, stream))?;
        } else {
            self.set_frozen(Layers::read(outline, stream)?);
        }
        Ok(false)
    }

    /// Replaces the base. The newest snapshot must be whole, because the old base goes first.
    pub(super) fn load(&self, index: Index, outline: &TablesHeader, rows: Rows<'_>) -> io::Result<()> {
        self.set_base(None);
        self.place.remove_bases()?;
        if !outline.tables.is_empty() {
            let opened = self.place.create()?;
            opened.base.write(index, outline, &mut rows.map(|row| self.check_open().and(row)))?;
            self.set_base(Some(opened));
        }
        Ok(())
    }

    fn set_frozen(&self, layers: Layers) {
        let _dropped_without_the_lock = std::mem::replace(&mut self.below.lock().frozen, layers);
    }

    fn set_base(&self, base: Option<OpenBase>) {
        let old = std::mem::replace(&mut self.below.lock().base, base.map(Arc::new));
        old.iter().for_each(|old| old.base.close());
    }

    pub(super) fn begin_writing(&self) -> io::Result<MutexGuard<'_, ()>> {
        let writing = self.writing.lock();
        self.check_open().map(|()| writing)
    }

    fn check_open(&self) -> io::Result<()> {
        if self.is_closed() { Err(io::Error::other("the node is stopping")) } else { Ok(()) }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Waits until nothing writes to the directory, so that another node can open it.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        let close = || self.base().iter().for_each(|opened| opened.base.close());
        // A write may wait for the base, and another one may be about to replace it.
        close();
        let _writing = self.writing.lock();
        close();
    }
}
