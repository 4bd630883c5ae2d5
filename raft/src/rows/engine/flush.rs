//! Writes the changes of a flush as one sorted run.

use std::io;

use lsm_tree::{AbstractTree, AnyIngestion, AnyTree};

use super::gate::Writer;
use super::view::{INDEX_TABLE, engine_key};
use super::{Contents, EngineInner, chunks};
use crate::rows::base::TableChanges;
use crate::rows::header::{TableId, TablesHeader};
use crate::rows::key_range::Bytes;
use crate::rows::merge::Change;
use crate::services::raft::Index;

impl EngineInner {
    /// The work of a flush, for [`EngineInner::change_files`].
    pub(super) fn add_run(
        &self,
        lsm: &AnyTree,
        index: Index,
        header: &TablesHeader,
        changes: TableChanges<'_>,
    ) -> lsm_tree::Result<()> {
        // The manifest counts the runs of a level in one byte, which only a disk that has had no room for any merge for
        // long can exhaust.
        if lsm.l0_run_count() >= usize::from(u8::MAX) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk has no room to merge the tables").into());
        }
        // The changes are sorted, so they bypass the memtable and go straight into files.
        let files = lsm.ingestion()?;
        let mut run = RunWriter { engine: self, files, may_split: header.splits_values, table: None };
        for change in changes {
            let (table, change) = change?;
            run.write_change(table, change)?;
        }
        run.end_table()?;
        // The index is a row of a reserved table in the same run, so it changes atomically with the other rows.
        run.files.write(engine_key(INDEX_TABLE, &[]), index.to_le_bytes())?;
        self.shared.gate.enter(Writer::Flush)?;
        run.files.finish()?;
        // Compactions drop the rows of the tables that this header lacks. They may do so only now that the base is at
        // `index`.
        *self.shared.contents.lock() = Contents::new(header);
        Ok(())
    }
}

/// Turns changes into the records of a new run.
struct RunWriter<'a> {
    engine: &'a EngineInner,
    files: AnyIngestion<'a>,
    /// Whether large values are stored in [chunks].
    may_split: bool,
    /// The table of the last change.
    table: Option<CurrentTable>,
}

#[derive(Clone, Copy)]
struct CurrentTable {
    id: TableId,
    /// Whether earlier runs may have chunks of it.
    had_chunks: bool,
    /// Whether this run has any.
    has_chunks: bool,
}

impl RunWriter<'_> {
    /// Writes a row or its tombstone, and removes the chunks of its old value that the new one does not replace.
    fn write_change(&mut self, id: TableId, (key, value): Change) -> lsm_tree::Result<()> {
        let table = self.begin_table(id)?;
        let old_count = if table.had_chunks { self.stored_chunk_count(id, &key)? } else { 0 };
        let new_count = match &value {
            Some(value) if self.may_split => chunks::count_for(value.len()),
            Some(_) | None => 0,
        };
        match value {
            Some(value) if new_count > 0 => {
                self.table = Some(CurrentTable { has_chunks: true, ..table });
                for record in chunks::split(&key, &value) {
                    self.write_record(id, record)?;
                }
            }
            value => self.write_record(id, (key.clone(), value))?,
        }
        for record in chunks::tombstones(&key, new_count..old_count) {
            self.write_record(id, record)?;
        }
        Ok(())
    }

    /// Moves on to a table, unless it is the current one.
    fn begin_table(&mut self, id: TableId) -> lsm_tree::Result<CurrentTable> {
        if let Some(table) = self.table
            && table.id == id
        {
            return Ok(table);
        }
        self.end_table()?;
        let had_chunks = self.read_stored(id, &chunks::MARK_KEY)?.is_some();
        Ok(*self.table.insert(CurrentTable { id, had_chunks, has_chunks: false }))
    }

    /// Marks the current table if it has got its first chunks.
    fn end_table(&mut self) -> lsm_tree::Result<()> {
        let Some(table) = self.table.take() else { return Ok(()) };
        if table.has_chunks && !table.had_chunks {
            self.write_record(table.id, chunks::mark())?;
        }
        Ok(())
    }

    fn stored_chunk_count(&self, table: TableId, key: &[u8]) -> io::Result<usize> {
        let stored = self.read_stored(table, key)?;
        let length = stored.and_then(|stored| chunks::length_in_head(&stored));
        Ok(length.map_or(0, chunks::count_for))
    }

    /// Reads a record of the earlier runs. Each read takes the newest view: compactions change no record, and an older
    /// view would keep the files that they replace.
    fn read_stored(&self, table: TableId, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.engine.view().get_record(table, key).inspect_err(|error| self.engine.damage.note(error))
    }

    fn write_record(&mut self, table: TableId, (key, value): Change) -> lsm_tree::Result<()> {
        match value {
            Some(value) => self.files.write(engine_key(table, &key), value),
            None => self.files.write_tombstone(engine_key(table, &key)),
        }
    }
}
