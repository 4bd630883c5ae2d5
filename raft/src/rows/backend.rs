//! Where a node keeps its base.
//!
//! Each new base gets a random number, which is in its name and in its checkpoints. So a checkpoint never opens the
//! base of another history.

use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::base::{Base, require_index};
use super::damage::{Damage, damaged, is_damage};
#[cfg(feature = "tables")]
use super::engine::Engine;
use super::header::{NeededBase, TablesHeader};
use super::memory::MemoryBase;
use crate::services::raft::Index;
use crate::storage::{Disk, RealDisk, StorageError};

const NAME_PREFIX: &str = "tables-";

/// Releases up to 0.1.4 spill rows to directories with such names, and leave them behind if they are killed.
const SCRATCH_PREFIX: &str = "scratch-";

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
    /// Whether a checkpoint names it, or is about to. Otherwise no start can use it.
    is_named: AtomicBool,
    /// `None` if it has no directory.
    directory: Option<PathBuf>,
}

impl OpenBase {
    pub(super) fn is_named(&self) -> bool {
        self.is_named.load(Ordering::Relaxed)
    }

    pub(super) fn note_named(&self) {
        self.is_named.store(true, Ordering::Relaxed);
    }
}

impl Drop for OpenBase {
    fn drop(&mut self) {
        self.base.close();
        if let Some(directory) = &self.directory
            && !self.is_named()
        {
            // If this fails, the next start removes it.
            let _ = std::fs::remove_dir_all(directory);
        }
    }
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

    /// The disk with the snapshots that belong to the base, if there is one.
    pub(super) fn disk(&self) -> Option<Arc<dyn Disk>> {
        match self {
            Self::Directory { path, .. } => Some(Arc::new(RealDisk::view(path))),
            Self::Simulated(disk) => Some(disk.clone()),
            Self::Memory => None,
        }
    }

    /// Creates an empty base with a new number.
    pub(super) fn create(&self) -> io::Result<OpenBase> {
        let number = fastrand::u32(..);
        let damage = Arc::<Damage>::default();
        let created: io::Result<Box<dyn Base>> = match self {
            #[cfg(feature = "tables")]
            Self::Directory { cache_bytes, .. } => {
                Engine::create(&self.path(number), *cache_bytes, damage.clone()).map(|engine| Box::new(engine) as _)
            }
            #[cfg(not(feature = "tables"))]
            Self::Directory { .. } => Err(no_engine()),
            Self::Simulated(disk) => Ok(Box::new(MemoryBase::default().with_file(disk.clone(), base_name(number)))),
            Self::Memory => Ok(Box::new(MemoryBase::default())),
        };
        self.keep_new(number, created, damage)
    }

    /// Creates a base with a new number and the rows of another, whose files it shares.
    pub(super) fn fork(&self, original: &OpenBase) -> io::Result<OpenBase> {
        let number = fastrand::u32(..);
        self.keep_new(number, original.base.fork(&base_name(number)), original.damage.clone())
    }

    /// Takes a base that was just created, or removes what a failure has left of it.
    fn keep_new(&self, number: u32, created: io::Result<Box<dyn Base>>, damage: Arc<Damage>) -> io::Result<OpenBase> {
        if created.is_err()
            && let Some(directory) = self.directory(number)
        {
            // The directory may not exist.
            let _ = std::fs::remove_dir_all(directory);
        }
        Ok(self.opened(number, created?, damage))
    }

    fn opened(&self, number: u32, base: Box<dyn Base>, damage: Arc<Damage>) -> OpenBase {
        let directory = self.directory(number);
        if let Some(directory) = &directory {
            damage.extend_to(directory.clone());
        }
        let number = if matches!(self, Self::Memory) { None } else { Some(number) };
        OpenBase { number, base, damage, is_named: false.into(), directory }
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
        let damage = Arc::<Damage>::default();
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
        let opened = self.opened(number, base, damage);
        opened.note_named();
        Ok(opened)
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

    /// Removes all bases but those with the numbers `kept`. No other may be open for writing.
    pub(crate) fn remove_bases(&self, kept: &[u32]) -> io::Result<()> {
        let is_unwanted = |name: &str| is_base_name(name) && !kept.iter().any(|number| name == base_name(*number));
        match self {
            Self::Directory { path, .. } => {
                for entry in std::fs::read_dir(path)? {
                    let entry = entry?;
                    if entry.file_name().to_str().is_some_and(is_unwanted) {
                        std::fs::remove_dir_all(entry.path())?;
                    }
                }
            }
            Self::Simulated(disk) => {
                for name in disk.list()? {
                    if is_unwanted(&name) {
                        disk.remove(&name)?;
                    }
                }
            }
            Self::Memory => {}
        }
        Ok(())
    }

    /// The directory of a base, if it has one.
    fn directory(&self, number: u32) -> Option<PathBuf> {
        match self {
            Self::Directory { path, .. } => Some(path.join(base_name(number))),
            Self::Simulated(_) | Self::Memory => None,
        }
    }

    /// The directory of a base. Other backends have only its name, for messages.
    fn path(&self, number: u32) -> PathBuf {
        self.directory(number).unwrap_or_else(|| base_name(number).into())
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

/// Whether a name is that of a base, of the temporary file of a simulated one, or of an earlier release's spills.
fn is_base_name(name: &str) -> bool {
    let name = name.trim_end_matches(".tmp");
    let Some(number) = name.strip_prefix(NAME_PREFIX).or(name.strip_prefix(SCRATCH_PREFIX)) else { return false };
    number.len() == 8 && number.bytes().all(|digit| digit.is_ascii_hexdigit())
}

#[cfg(not(feature = "tables"))]
fn no_engine() -> io::Error {
    io::Error::other("the data has tables, and this binary has none: use one that is built with the feature `tables`")
}
