//! Where a node keeps its base. Each new base gets a random number, so no snapshot is taken for that of another.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::base::{Base, Damage, damaged, is_damage};
use super::header::NeededBase;
use super::memory::MemoryBase;
use super::stream::require;
use crate::services::raft::Index;
use crate::storage::{Disk, StorageError};

const PREFIX: &str = "tables-";

#[derive(Clone)]
pub(crate) enum Backend {
    /// A subdirectory of this data directory.
    Directory {
        path: PathBuf,
        cache_bytes: u64,
    },
    Simulated(Arc<dyn Disk>),
    /// Nowhere but in memory. Each snapshot then holds all rows.
    Memory,
}

pub(super) struct OpenBase {
    /// `None` if it ends with the process.
    pub(super) number: Option<u32>,
    pub(super) base: Box<dyn Base>,
    pub(super) damage: Arc<Damage>,
}

fn name(number: u32) -> String {
    format!("{PREFIX}{number:08x}")
}

fn is_base(name: &str) -> bool {
    let number = name.trim_end_matches(".tmp").strip_prefix(PREFIX);
    number.is_some_and(|number| number.len() == 8 && number.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

impl Backend {
    pub(crate) fn new(disk: Option<Arc<dyn Disk>>, cache_bytes: u64) -> Self {
        match disk {
            Some(disk) if disk.is_directory() => Self::Directory { path: disk.path(""), cache_bytes },
            Some(disk) if disk.is_immediate() => Self::Simulated(disk),
            _ => Self::Memory,
        }
    }

    /// Makes an empty base.
    pub(super) fn create(&self) -> io::Result<OpenBase> {
        self.open_or_create(fastrand::u32(..), true)
    }

    /// Opens the base of the snapshot at an index.
    pub(super) fn open(&self, needed: NeededBase, index: Index) -> Result<OpenBase, StorageError> {
        let open = || {
            let opened = self.open_or_create(needed.number, false)?;
            let has = opened.base.view().index();
            let wrong = format!("they are those at index {has}, and the snapshot needs {} to {index}", needed.after);
            require((needed.after..=index).contains(&has), &wrong).map(|()| opened)
        };
        open().map_err(|error| self.failure(needed.number, error))
    }

    /// Checks every byte of the base that a snapshot needs, and changes nothing.
    #[cfg(feature = "cli")]
    pub(crate) fn check(&self, outline: &super::TablesHeader) -> Result<(), StorageError> {
        let Some(NeededBase { number, .. }) = outline.base else { return Ok(()) };
        #[cfg(feature = "tables")]
        let checked = super::engine::check(&self.path(number));
        #[cfg(not(feature = "tables"))]
        let checked = Err(no_engine());
        checked.map_err(|error| self.failure(number, error))
    }

    fn path(&self, number: u32) -> PathBuf {
        if let Self::Directory { path, .. } = self { path.join(name(number)) } else { name(number).into() }
    }

    fn failure(&self, number: u32, error: io::Error) -> StorageError {
        let path = self.path(number);
        if is_damage(&error) { damaged(path, &error) } else { StorageError::Io { path, error } }
    }

    fn open_or_create(&self, number: u32, is_new: bool) -> io::Result<OpenBase> {
        let damage = Damage::new(matches!(self, Self::Directory { .. }).then(|| self.path(number)));
        let base: Box<dyn Base> = match self {
            #[cfg(feature = "tables")]
            Self::Directory { cache_bytes, .. } => {
                Box::new(super::engine::Engine::open(&self.path(number), is_new, *cache_bytes, damage.clone())?)
            }
            #[cfg(not(feature = "tables"))]
            Self::Directory { .. } => return Err(no_engine()),
            Self::Simulated(disk) => {
                let base = if is_new { MemoryBase::default() } else { MemoryBase::read(&**disk, &name(number))? };
                Box::new(base.with_file(disk.clone(), name(number)))
            }
            Self::Memory if is_new => {
                return Ok(OpenBase { number: None, base: Box::new(MemoryBase::default()), damage });
            }
            Self::Memory => return Err(io::Error::other("the snapshot lacks the rows of its tables: use a backup")),
        };
        Ok(OpenBase { number: Some(number), base, damage })
    }

    /// Removes all bases. None may be open for writing.
    pub(crate) fn remove_bases(&self) -> io::Result<()> {
        match self {
            Self::Directory { path, .. } => std::fs::read_dir(path)?.try_for_each(|entry| match entry? {
                entry if entry.file_name().to_str().is_some_and(is_base) => std::fs::remove_dir_all(entry.path()),
                _ => Ok(()),
            }),
            Self::Simulated(disk) => disk.list()?.iter().filter(|it| is_base(it)).try_for_each(|it| disk.remove(it)),
            Self::Memory => Ok(()),
        }
    }
}

#[cfg(not(feature = "tables"))]
fn no_engine() -> io::Error {
    io::Error::other("the data has tables, and this binary has none: use one that is built with the feature `tables`")
}
