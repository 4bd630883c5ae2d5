//! The rows of all tables at one index, for a checkpoint, a backup or another node.

use std::io::{self, Read};
use std::sync::Arc;

use super::base::BaseView;
use super::header::{NeededBase, TablesHeader};
use super::key_range::{Direction, KeyRange};
use super::layers::{FrozenLayers, Loaded, load_rows};
use super::merge::merge;
use super::store::{LowerLayers, RowStore};
use super::stream::{TableChange, read_rows, write_rows};
use super::totals::Totals;
use crate::rules;
use crate::services::raft::Index;

/// A transfer holds the changes of a checkpoint in memory until its end. More than this are read in their file.
const TRANSFERRED_CHANGE_BYTES_MAX: u64 = 16 << 20;

/// The rows of all tables at one freeze. It keeps its frozen layers in memory, and its files on the disk, until it is
/// dropped.
pub(crate) struct FrozenRows {
    store: Arc<RowStore>,
    /// The header of a full snapshot of these rows, so it names no base.
    header: TablesHeader,
    /// The lower layers as they were at the freeze.
    lower: LowerLayers,
    /// The base as it was at the freeze, if there was one.
    view: Option<Arc<dyn BaseView>>,
}

impl FrozenRows {
    /// Captures the rows in the store. The tables of the header must just have been frozen, so that they have no
    /// current changes.
    pub(super) fn new(store: Arc<RowStore>, mut header: TablesHeader) -> Self {
        let lower = store.lower.lock().clone();
        let view = lower.view();
        header.last_id = lower.last_id;
        header.splits_values = true;
        Self { store, header, lower, view }
    }

    /// All rows at `index`, put together from the base and from this node's checkpoint at that index. A checkpoint
    /// holds only the changes that the base lacks. They are read from `stream`, unless the base has them by now.
    ///
    /// `None` if those rows are not available: the base is gone, or has the changes of a later checkpoint.
    pub(crate) fn from_checkpoint(
        store: &Arc<RowStore>,
        (index, header): (Index, &TablesHeader),
        stream: &mut dyn Read,
    ) -> io::Result<Option<Self>> {
        // Each base has a random number, by which a checkpoint names it.
        let Some(opened) = store.base_with(header.base.map(|needed| needed.number)) else { return Ok(None) };
        let view = opened.base.view();
        if view.index() > index {
            return Ok(None);
        }
        let is_flushed = view.index() == index;
        let mut frozen = FrozenLayers::default();
        if !is_flushed {
            let mut stream = stream.take(u64::MAX);
            let loaded = load_rows(&mut read_rows(header, &mut stream), TRANSFERRED_CHANGE_BYTES_MAX)?;
            frozen = match loaded {
                Loaded::All(changes) => FrozenLayers::from_snapshot(changes),
                Loaded::First(_) => store.layers_in_place(index, header, stream)?,
            };
        }
        Ok(Some(Self {
            store: store.clone(),
            // These are all rows, so their header names no base.
            header: TablesHeader { base: None, ..header.clone() },
            lower: LowerLayers { frozen, base: Some(opened), ..LowerLayers::default() },
            view: Some(view),
        }))
    }

    /// The totals of all stored tables. `None` if the state has none.
    pub(crate) fn totals(&self) -> Option<Totals> {
        if self.has_tables() { Some(self.header.totals()) } else { None }
    }

    /// Whether a table has ever been stored. Otherwise [`FrozenRows::flush`] has nothing to write or remove.
    pub(crate) fn needs_flush(&self) -> bool {
        self.header.last_id > 0
    }

    /// The tables header and the rows for a full snapshot. The rows are merged while the stream is read.
    pub(crate) fn full_snapshot(&self) -> (TablesHeader, Box<dyn Read + Send>) {
        (self.header.clone(), Box::new(write_rows(self.all_rows())))
    }

    /// The tables header and the stream for a checkpoint: a snapshot with only the changes that the base lacks. Without
    /// a base that outlasts the process, this returns a full snapshot instead.
    pub(crate) fn checkpoint(&self) -> (TablesHeader, Box<dyn Read + Send>) {
        let Some(needed) = self.name_base() else { return self.full_snapshot() };
        let header = TablesHeader { base: Some(needed), ..self.header.clone() };
        (header, Box::new(write_rows(rules::snapshots::changes_in_checkpoint(self.changes()))))
    }

    /// Lets go of the base's files, after which only a flush or a spill may follow. Either may wait for a
    /// compaction to make room, and a view would keep the files that this replaces.
    pub(crate) fn release_view(&mut self) {
        self.view = None;
    }

    /// Writes the frozen changes into the base, and then removes their layers from the store. Their checkpoint, at
    /// `index`, must be durable. This blocks while it writes, and fails once the store is closed.
    pub(crate) fn flush(&self, index: Index) -> io::Result<()> {
        let _writing = self.store.begin_writing()?;
        self.store.note_saved(self.lower.base.as_ref().and_then(|opened| opened.number));
        // A spill since the freeze has taken these changes along.
        if self.store.lower.lock().written_freeze >= self.lower.last_freeze {
            return Ok(());
        }
        if let Some(opened) = &self.lower.base
            && self.has_tables()
        {
            let mut changes = self.changes().filter(|change| rules::snapshots::is_flushed(is_tombstone(change)));
            opened.base.write(index, &self.header, &mut changes)?;
        } else {
            // This creates the first base, or deletes the base after the last table is gone.
            self.store.replace_base(index, &self.header, &mut self.all_rows())?;
        }
        self.note_written();
        Ok(())
    }

    /// Moves the frozen changes, those of the state at `index`, out of memory without a checkpoint. No flush may run
    /// between the freeze and this. It blocks while it writes, and fails once the store is closed.
    pub(crate) fn spill(&self, index: Index) -> io::Result<()> {
        let _writing = self.store.begin_writing()?;
        if let Some(opened) = &self.lower.base {
            let mut changes = self.changes().filter(|change| rules::snapshots::is_spilled(is_tombstone(change)));
            self.store.write_ahead(opened, (index, &self.header), &mut changes)?;
        } else {
            self.store.replace_base(index, &self.header, &mut self.all_rows())?;
        }
        self.note_written();
        Ok(())
    }

    /// Removes the frozen layers from the store, whose base has them now.
    fn note_written(&self) {
        let mut lower = self.store.lower.lock();
        lower.written_freeze = self.lower.last_freeze;
        // `self` still holds these layers, so their rows are not freed under the lock.
        lower.frozen.remove_up_to(self.lower.last_freeze);
    }

    fn has_tables(&self) -> bool {
        !self.header.tables.is_empty()
    }

    /// Names the base for a checkpoint. `None` if there is none, or if it is only in memory.
    fn name_base(&self) -> Option<NeededBase> {
        let opened = self.lower.base.as_ref()?;
        let number = opened.number?;
        let after = self.view.as_ref()?.index();
        opened.note_named();
        Some(NeededBase { number, after })
    }

    /// All rows, without tombstones.
    fn all_rows(&self) -> impl Iterator<Item = io::Result<TableChange>> + Send + use<> {
        self.merge_layers(self.lower.frozen.clone(), self.view.clone()).filter(|change| !is_tombstone(change))
    }

    /// The changes that the base lacks, with tombstones.
    fn changes(&self) -> impl Iterator<Item = io::Result<TableChange>> + Send + use<> {
        self.merge_layers(self.lower.frozen.clone(), None)
    }

    /// The newest change of each key, sorted by table and key, with tombstones. They come from `frozen`, and
    /// from `base` below them if it is given. A read error is passed on, and recorded as damage to the base.
    fn merge_layers(
        &self,
        frozen: FrozenLayers,
        base: Option<Arc<dyn BaseView>>,
    ) -> impl Iterator<Item = io::Result<TableChange>> + Send + use<> {
        let damage = self.lower.base.as_ref().map(|opened| opened.damage.clone()).unwrap_or_default();
        let changes = self.header.tables.clone().into_keys().flat_map(move |table| {
            let mut layers = frozen.layer_iters(table, &KeyRange::all(), Direction::Forward);
            if let Some(base) = &base {
                layers.push(base.clone().iter_all(table));
            }
            merge(layers, Direction::Forward).map(move |change| Ok((table, change?)))
        });
        changes.inspect(move |change| {
            if let Err(error) = change {
                damage.note(error);
            }
        })
    }
}

fn is_tombstone(change: &io::Result<TableChange>) -> bool {
    matches!(change, Ok((_table, (_key, None))))
}
