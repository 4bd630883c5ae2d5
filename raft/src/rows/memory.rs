//! A base in memory, for nodes without a directory. On a simulated disk, each write also replaces one file.
//!
//! That file is a CRC-32 of the rest, a line of JSON with the index and the tables header, and the rows.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Read};
use std::sync::Arc;

use traitwire::sync::Mutex;

use super::base::{Base, BaseView, TableChanges};
use super::changes::Changes;
use super::header::{TableId, TablesHeader};
use super::key_range::{Bytes, Direction, KeyRange};
use super::merge::Layer;
use super::stream::{read_rows, require, write_rows};
use crate::services::raft::Index;
use crate::storage::Disk;

#[derive(Default)]
pub(super) struct MemoryBase {
    view: Mutex<Arc<MemoryView>>,
    /// The simulated disk, and the name of the file there.
    file: Option<(Arc<dyn Disk>, String)>,
}

#[derive(Clone, Default)]
struct MemoryView {
    index: Index,
    /// The rows of each table, without tombstones.
    tables: BTreeMap<TableId, Arc<Changes>>,
}

impl MemoryBase {
    /// Makes each later write save the base as a file.
    pub(super) fn with_file(self, disk: Arc<dyn Disk>, name: String) -> Self {
        Self { file: Some((disk, name)), ..self }
    }

    /// Loads a base from the file that [`MemoryBase::save`] has written.
    pub(super) fn read(disk: &dyn Disk, name: &str) -> io::Result<Self> {
        let file = disk.open(name)?;
        let mut bytes = vec![0; usize::try_from(file.bytes()?).map_err(io::Error::other)?];
        file.read_at(&mut bytes, 0)?;
        // An earlier process may have renamed the file without syncing its name.
        disk.sync_names()?;

        let (checksum, mut content) = bytes.split_first_chunk().ok_or(io::ErrorKind::UnexpectedEof)?;
        require(*checksum == crc32fast::hash(content).to_le_bytes(), "its checksum does not match")?;
        let mut line = String::new();
        content.read_line(&mut line)?;
        let (index, header) = serde_json::from_str(&line)?;

        // This base has no file yet, so `write` only fills its maps.
        let base = Self::default();
        base.write(index, &header, &mut read_rows(&header, &mut content))?;
        Ok(base)
    }

    /// Atomically replaces the file, if the base has one, by one with all rows of a view.
    fn save(&self, view: &MemoryView, header: &TablesHeader) -> io::Result<()> {
        let Some((disk, name)) = &self.file else { return Ok(()) };
        let line = serde_json::to_string(&(view.index, header))? + "\n";
        let mut content = line.into_bytes();
        let rows = view.tables.iter().flat_map(|(id, rows)| {
            let all = rows.clone().layer(KeyRange::all(), Direction::Forward);
            all.changes.map(|row| Ok((*id, row?)))
        });
        // `write_rows` returns a reader of the encoded rows, which are appended to the line.
        write_rows(rows).read_to_end(&mut content)?;
        let checksum = crc32fast::hash(&content).to_le_bytes();

        let temporary = format!("{name}.tmp");
        let file = disk.create(&temporary)?;
        file.write_at(&[&checksum[..], &content].concat(), 0)?;
        file.sync()?;
        disk.rename(&temporary, name)?;
        disk.sync_names()
    }
}

impl Base for MemoryBase {
    fn view(&self) -> Arc<dyn BaseView> {
        self.view.lock().clone()
    }

    /// Builds a new view from the old one and the changes. Readers get it only after it is saved, so a failure leaves
    /// them the old rows.
    fn write(&self, index: Index, header: &TablesHeader, changes: TableChanges<'_>) -> io::Result<()> {
        let mut view = MemoryView { index, tables: self.view.lock().tables.clone() };
        // A table that the header lacks has been dropped.
        view.tables.retain(|id, _| header.tables.contains_key(id));
        for change in changes {
            let (id, (key, value)) = change?;
            // The first change of a table copies its rows, so earlier views stay as they are.
            let rows = Arc::make_mut(view.tables.entry(id).or_default());
            if value.is_some() {
                rows.insert(key, value);
            } else {
                rows.remove(key);
            }
        }
        self.save(&view, header)?;
        let old_view = std::mem::replace(&mut *self.view.lock(), Arc::new(view));
        // Freeing many rows takes time, so it happens without the lock.
        drop(old_view);
        Ok(())
    }

    /// The fork gets its file with its first write.
    fn fork(&self, name: &str) -> io::Result<Box<dyn Base>> {
        let file = self.file.as_ref().map(|(disk, _)| (disk.clone(), name.to_owned()));
        Ok(Box::new(Self { view: Mutex::new(self.view.lock().clone()), file }))
    }
}

impl BaseView for MemoryView {
    fn index(&self) -> Index {
        self.index
    }

    fn get(&self, table: TableId, key: &Bytes) -> io::Result<Option<Bytes>> {
        let Some(rows) = self.tables.get(&table) else { return Ok(None) };
        Ok(rows.get(key).cloned().flatten())
    }

    fn iter(self: Arc<Self>, table: TableId, range: &KeyRange, direction: Direction) -> Layer {
        match self.tables.get(&table) {
            Some(rows) => rows.clone().layer(range.clone(), direction),
            None => Layer::whole(Box::new(std::iter::empty())),
        }
    }
}
