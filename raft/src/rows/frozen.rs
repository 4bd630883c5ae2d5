//! The rows of all tables at one index, for a checkpoint, a backup or another node.

use std::io::{self, Read};
use std::sync::Arc;

use super::base::View;
use super::header::{NeededBase, TablesHeader, Totals};
use super::merge::{Direction, Span, merge};
use super::store::{Below, Layers, RowStore};
use super::stream::{Row, write_rows};
use crate::bugs::tables::TableBug;
use crate::services::raft::Index;

/// Keeps its changes in memory, and its files on the disk, until it is dropped.
pub(crate) struct FrozenRows {
    store: Arc<RowStore>,
    /// That of a whole snapshot.
    outline: TablesHeader,
    below: Below,
    view: Option<Arc<dyn View>>,
}

impl FrozenRows {
    /// The tables of the outline must have no current changes.
    pub(super) fn new(store: Arc<RowStore>, outline: TablesHeader) -> Self {
        let below = store.below.lock().clone();
        Self { view: below.view(), outline: TablesHeader { last_id: below.last_id, ..outline }, store, below }
    }

    /// The rows of this node's checkpoint at an index. `None` if the base has moved on.
    pub(crate) fn from_checkpoint(
        store: &Arc<RowStore>,
        (index, outline): (Index, &TablesHeader),
        stream: &mut dyn Read,
    ) -> io::Result<Option<Self>> {
        let base = store.base().filter(|base| base.number == outline.base.map(|needed| needed.number));
        let mut below = Below { base, ..Below::default() };
        let Some(view) = below.view().filter(|view| view.index() <= index) else { return Ok(None) };
        if view.index() < index {
            below.frozen = Layers::read(outline, stream)?;
        }
        Ok(Some(Self {
            store: store.clone(),
            outline: TablesHeader { base: None, ..outline.clone() },
            below,
            view: Some(view),
        }))
    }

    /// `None` if the state has no stored tables.
    pub(crate) fn totals(&self) -> Option<Totals> {
        (!self.outline.tables.is_empty()).then(|| self.outline.totals())
    }

    /// Whether [`FrozenRows::flush`] has anything to write or remove.
    pub(crate) fn needs_flush(&self) -> bool {
        self.outline.last_id > 0
    }

    /// All rows, with their outline.
    pub(crate) fn full_snapshot(&self) -> (TablesHeader, Box<dyn Read + Send>) {
        (self.outline.clone(), Box::new(write_rows(self.rows(true))))
    }

    /// The same for this node's own disk: only what the base lacks.
    pub(crate) fn checkpoint(&self) -> (TablesHeader, Box<dyn Read + Send>) {
        let number = self.below.base.as_ref().and_then(|base| base.number);
        let Some((number, view)) = number.zip(self.view.as_ref()) else { return self.full_snapshot() };
        let outline = TablesHeader { base: Some(NeededBase { number, after: view.index() }), ..self.outline.clone() };
        // A checkpoint holds the changed rows. A crash may come before the base has them.
        let has_changes = !TableBug::LogCutBeforeCheckpoint.is_seeded();
        (outline, Box::new(write_rows(self.rows(false).filter(move |_| has_changes))))
    }

    /// Moves the changes into the base. Their checkpoint, at this index, must be on the disk.
    pub(crate) fn flush(&self, index: Index) -> io::Result<()> {
        let _writing = self.store.begin_writing()?;
        match self.below.base.as_ref().filter(|_| !self.outline.tables.is_empty()) {
            Some(opened) => {
                // Removals reach the base. The changes that hide its rows are dropped then.
                let mut changes =
                    self.rows(false).filter(|row| !TableBug::RemovedRowReturns.is_seeded() || !is_removal(row));
                opened.base.write(index, &self.outline, &mut changes)?;
            }
            None => self.store.load(index, &self.outline, &mut self.rows(true))?,
        }
        // This value still holds them, so they are freed without the lock.
        self.store.below.lock().frozen.0.retain(|(_, freeze), _| *freeze > self.below.freeze);
        Ok(())
    }

    fn rows(&self, is_whole: bool) -> impl Iterator<Item = io::Result<Row>> + Send + use<> {
        let (frozen, view) = (self.below.frozen.clone(), self.view.clone().filter(|_| is_whole));
        let damage = self.below.base.as_ref().map(|base| base.damage.clone()).unwrap_or_default();
        let rows = self.outline.tables.clone().into_keys().flat_map(move |table| {
            let sources = frozen.sources(view.as_deref(), table, &Span::all(), Direction::Up);
            merge(sources, Direction::Up).map(move |change| Ok((table, change?)))
        });
        rows.filter(move |row| !is_whole || !is_removal(row)).map(move |row| row.inspect_err(|it| damage.note(it)))
    }
}

fn is_removal(row: &io::Result<Row>) -> bool {
    matches!(row, Ok((_, (_, None))))
}
