//! Where a node keeps its base.
//!
//! Each new base gets a random number, which is in its name and in its checkpoints. So a checkpoint never opens the
//! base of another history.

use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;

use super::base::{Base, require_index};
use super::damage::{Damage, damaged, is_damage};
#[cfg(feature = "tables")]
use super::engine::Engine;
use super::header::{NeededBase, TablesHeader};
use super::memory::MemoryBase;
use crate::services::raft::Index;
use crate::storage::{Disk, StorageError};

const NAME_PREFIX: &str = "tables-";

#[derive(Clone)]
pub(crate) enum Backend {
    /// The base is a subdirectory of the data directory at `path`.
    Directory { path: PathBuf, cache_bytes: u64 },
    /// The base is in memory, with a copy in one file of a simulated disk.
    Simulated(Arc<dyn Disk>),
    /// The base is only in memory. Each snapshot is then a full one.
    Memory,
}

/// A base with its number, and with the record of its damage.
pub(super) struct OpenBase {
    /// `None` if the base is only in memory, so that no checkpoint can refer to it.
    pub(super) number: Option<u32>,
    pub(super) base: Box<dyn Base>,
    pub(super) damage: Arc<Damage>,
}

impl Backend {
    /// The backend for a node that keeps its log on `disk`.
    pub(crate) fn new(disk: Option<Arc<dyn Disk>>, cache_bytes: u64) -> Self {
        match disk {
            Some(disk) if disk.is_directory() => Self::Directory { path: disk.path(""), cache_bytes },
            // A disk whose operations take no time is a simulated one.
            Some(disk) if disk.is_immediate() => Self::Simulated(disk),
            _ => Self::Memory,
        }
    }

    /// Creates an empty base with a new number.
    pub(super) fn create(&self) -> io::Result<OpenBase> {
        let number = fastrand::u32(..);
        let damage = self.new_damage(number);
        let base: Box<dyn Base> = match self {
            #[cfg(feature = "tables")]
            Self::Directory { cache_bytes, .. } => {
                Box::new(Engine::create(&self.path(number), *cache_bytes, damage.clone())?)
            }
            #[cfg(not(feature = "tables"))]
            Self::Directory { .. } => return Err(no_engine()),
            Self::Simulated(disk) => Box::new(MemoryBase::default().with_file(disk.clone(), base_name(number))),
            Self::Memory => return Ok(OpenBase { number: None, base: Box::new(MemoryBase::default()), damage }),
        };
        Ok(OpenBase { number: Some(number), base, damage })
    }

    /// Opens the base that the checkpoint at `index` needs. The checkpoint holds the changes from `needed.after` to
    /// `index`, so this fails unless the base is at an index in that range.
    pub(super) fn open(
        &self,
        needed: NeededBase,
        index: Index,
        header: &TablesHeader,
    ) -> Result<OpenBase, StorageError> {
        let to_storage_error = |error| self.storage_error(needed.number, error);
        let opened = self.open_by_number(needed.number, &(needed.after..=index)).map_err(to_storage_error)?;
        opened.base.resume(index, header).map_err(to_storage_error)?;
        Ok(opened)
    }

    /// Opens the existing base with this number in its name, whose index must be in `needed`. A base that was only in
    /// memory cannot be opened.
    fn open_by_number(&self, number: u32, needed: &RangeInclusive<Index>) -> io::Result<OpenBase> {
        let damage = self.new_damage(number);
        let base: Box<dyn Base> = match self {
            #[cfg(feature = "tables")]
            Self::Directory { cache_bytes, .. } => {
                Box::new(Engine::open(&self.path(number), *cache_bytes, damage.clone(), needed)?)
            }
            #[cfg(not(feature = "tables"))]
            Self::Directory { .. } => return Err(no_engine()),
            Self::Simulated(disk) => {
                let name = base_name(number);
                let base = MemoryBase::read(&**disk, &name)?;
                require_index(base.view().index(), needed)?;
                Box::new(base.with_file(disk.clone(), name))
            }
            Self::Memory => return Err(io::Error::other("the snapshot lacks the rows of its tables: use a backup")),
        };
        Ok(OpenBase { number: Some(number), base, damage })
    }

    /// Checks every byte of the base that a start with the snapshot at `index` would open, and changes nothing. A full
    /// snapshot needs none, and passes.
    #[cfg(feature = "cli")]
    #[cfg_attr(not(feature = "tables"), expect(unused_variables, reason = "only the engine has an index to check"))]
    pub(crate) fn check(&self, index: Index, header: &TablesHeader) -> Result<(), StorageError> {
        let Some(needed) = header.base else { return Ok(()) };
        #[cfg(feature = "tables")]
        let checked = super::engine::check(&self.path(needed.number), &(needed.after..=index));
        #[cfg(not(feature = "tables"))]
        let checked = Err(no_engine());
        checked.map_err(|error| self.storage_error(needed.number, error))
    }

    /// Removes all bases. None may be open for writing.
    pub(crate) fn remove_bases(&self) -> io::Result<()> {
        match self {
            Self::Directory { path, .. } => {
                for entry in std::fs::read_dir(path)? {
                    let entry = entry?;
                    if entry.file_name().to_str().is_some_and(is_base_name) {
                        std::fs::remove_dir_all(entry.path())?;
                    }
                }
            }
            Self::Simulated(disk) => {
                for name in disk.list()? {
                    if is_base_name(&name) {
                        disk.remove(&name)?;
                    }
                }
            }
            Self::Memory => {}
        }
        Ok(())
    }

    /// The directory of a base. Other backends have only its name, for messages.
    fn path(&self, number: u32) -> PathBuf {
        match self {
            Self::Directory { path, .. } => path.join(base_name(number)),
            Self::Simulated(_) | Self::Memory => base_name(number).into(),
        }
    }

    /// An empty record of damage for a base.
    fn new_damage(&self, number: u32) -> Arc<Damage> {
        match self {
            Self::Directory { .. } => Damage::new(Some(self.path(number))),
            Self::Simulated(_) | Self::Memory => Damage::new(None),
        }
    }

    /// Classifies an error in opening or checking a base as damage, or as another failure of I/O.
    fn storage_error(&self, number: u32, error: io::Error) -> StorageError {
        let path = self.path(number);
        if is_damage(&error) { damaged(path, &error) } else { StorageError::Io { path, error } }
    }
}

/// The name of a base, such as `tables-5f3a09c1`.
fn base_name(number: u32) -> String {
    format!("{NAME_PREFIX}{number:08x}")
}

/// Whether a name is that of a base, or of the temporary file of a simulated one.
fn is_base_name(name: &str) -> bool {
    let Some(number) = name.trim_end_matches(".tmp").strip_prefix(NAME_PREFIX) else { return false };
    number.len() == 8 && number.bytes().all(|digit| digit.is_ascii_hexdigit())
}

#[cfg(not(feature = "tables"))]
fn no_engine() -> io::Error {
    io::Error::other("the data has tables, and this binary has none: use one that is built with the feature `tables`")
}
