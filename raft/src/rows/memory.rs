//! A base in memory, for nodes without a directory. On a simulated disk, each write also replaces one file.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::Arc;

use traitwire::sync::Mutex;

use super::base::{Base, Rows, View};
use super::header::{TableId, TablesHeader};
use super::merge::{Bytes, Changes, Direction, Source, Span, source};
use super::stream::{read_rows, require, write_rows};
use crate::services::raft::Index;
use crate::storage::Disk;

#[derive(Default)]
pub(super) struct MemoryBase {
    view: Mutex<Arc<Maps>>,
    /// The file is a CRC-32, a line of JSON with the index and the outline, and the rows.
    file: Option<(Arc<dyn Disk>, String)>,
}

#[derive(Clone, Default)]
struct Maps {
    index: Index,
    tables: BTreeMap<TableId, Arc<Changes>>,
}

impl MemoryBase {
    pub(super) fn with_file(self, disk: Arc<dyn Disk>, name: String) -> Self {
        Self { file: Some((disk, name)), ..self }
    }

    pub(super) fn read(disk: &dyn Disk, name: &str) -> io::Result<Self> {
        let file = disk.open(name)?;
        let mut bytes = vec![0; usize::try_from(file.bytes()?).map_err(io::Error::other)?];
        file.read_at(&mut bytes, 0)?;
        // An earlier process may have renamed the file without syncing its name.
        disk.sync_names()?;
        let (checksum, mut rest) = bytes.split_first_chunk().ok_or(io::ErrorKind::UnexpectedEof)?;
        require(*checksum == crc32fast::hash(rest).to_le_bytes(), "its checksum does not match")?;
        let (base, mut line) = (Self::default(), String::new());
        io::BufRead::read_line(&mut rest, &mut line)?;
        let (index, outline) = serde_json::from_str(&line)?;
        base.write(index, &outline, &mut read_rows(&outline, &mut rest))?;
        Ok(base)
    }

    fn save(&self, maps: &Maps, outline: &TablesHeader) -> io::Result<()> {
        let Some((disk, name)) = &self.file else { return Ok(()) };
        let mut bytes = (serde_json::to_string(&(maps.index, outline))? + "\n").into_bytes();
        let rows = maps.tables.iter().flat_map(|(id, rows)| Changes::clone(rows).into_iter().map(|row| Ok((*id, row))));
        write_rows(rows).read_to_end(&mut bytes)?;
        let temporary = format!("{name}.tmp");
        let file = disk.create(&temporary)?;
        file.write_at(&[&crc32fast::hash(&bytes).to_le_bytes()[..], &bytes].concat(), 0)?;
        file.sync()?;
        disk.rename(&temporary, name)?;
        disk.sync_names()
    }
}

impl Base for MemoryBase {
    fn view(&self) -> Arc<dyn View> {
        self.view.lock().clone()
    }

    fn write(&self, index: Index, outline: &TablesHeader, changes: Rows<'_>) -> io::Result<()> {
        let mut maps = Maps { index, tables: self.view.lock().tables.clone() };
        maps.tables.retain(|id, _| outline.tables.contains_key(id));
        for change in changes {
            let (id, (key, value)) = change?;
            let rows = Arc::make_mut(maps.tables.entry(id).or_default());
            let _old = if value.is_some() { rows.insert(key, value) } else { rows.remove(&key) };
        }
        self.save(&maps, outline)?;
        let _dropped_without_the_lock = std::mem::replace(&mut *self.view.lock(), Arc::new(maps));
        Ok(())
    }
}

impl View for Maps {
    fn index(&self) -> Index {
        self.index
    }

    fn get(&self, table: TableId, key: &Bytes) -> io::Result<Option<Bytes>> {
        Ok(self.tables.get(&table).and_then(|rows| rows.get(key)?.clone()))
    }

    fn sources(&self, table: TableId, span: &Span, direction: Direction) -> Vec<Source> {
        self.tables.get(&table).map(|rows| source(rows.clone(), span.clone(), direction)).into_iter().collect()
    }
}
