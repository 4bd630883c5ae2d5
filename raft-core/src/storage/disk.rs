//! What a node needs from a disk, and its implementation on the file system.

#[cfg_attr(unix, path = "disk/unix.rs")]
#[cfg_attr(not(unix), path = "disk/unsupported.rs")]
mod os;

use std::any::Any;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use traitwire::directory::sync_directory;
use traitwire::sync::RwLock;

/// One directory without subdirectories.
///
/// These are the guarantees after a crash. An implementation may lose everything else:
/// - The bytes and the length of a file survive once [`DiskFile::sync`] has returned without an error after the write.
///   Of later writes, any subset of sectors may survive.
/// - The names of files survive once [`Disk::sync_names`] has returned after the change. Of later changes, any may
///   survive; each is atomic.
/// - After a failed sync nothing is known about the data that it should have saved. A later sync that succeeds does not
///   change that.
pub trait Disk: Send + Sync {
    /// The names of the files, in any order.
    ///
    /// # Errors
    /// The error of the system, as for all methods here.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Creates an empty file. An existing file is truncated.
    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;

    /// Opens an existing file. The error is [`io::ErrorKind::NotFound`] if there is none.
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;

    /// Renames a file, and replaces the file that has the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file. Open handles can still read it.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes all creations, renames and removals durable.
    fn sync_names(&self) -> io::Result<()>;

    /// Locks the directory for this process until the guard is dropped. The error is [`io::ErrorKind::WouldBlock`] if
    /// it is locked.
    fn lock(&self) -> io::Result<DiskLock>;

    /// The path of a file, for messages.
    fn path(&self, name: &str) -> PathBuf;

    /// How many bytes can still be written. `None` if that is unknown, which is the default.
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// Whether no operation takes time, so that a node needs no threads for this disk. False by default.
    fn is_immediate(&self) -> bool {
        false
    }

    /// The size of the segments that a node's log has on this disk.
    fn segment_bytes(&self) -> u64 {
        SEGMENT_BYTES
    }

    /// Whether [`Disk::path`] leads to a real directory, in which an engine can keep tables.
    #[doc(hidden)]
    fn is_directory(&self) -> bool {
        false
    }
}

/// The default size of a segment of the log.
pub(super) const SEGMENT_BYTES: u64 = 8 << 20;

/// Locks a directory for this process until it is dropped.
pub type DiskLock = Box<dyn Any + Send>;

/// An open file of a [`Disk`].
pub trait DiskFile: Send + Sync {
    /// The length of the file in bytes.
    ///
    /// # Errors
    /// The error of the system, as for all methods here.
    fn bytes(&self) -> io::Result<u64>;

    /// Reads from an offset until the buffer is full or the file ends, and returns the number of bytes.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes all bytes at an offset, and extends the file if necessary. A full disk returns
    /// [`io::ErrorKind::StorageFull`], and only if the file grows.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Makes the written bytes and the length durable.
    fn sync(&self) -> io::Result<()>;

    /// Extends the file to `bytes` with zeros, and reserves the space without writing them. The first sync of each
    /// block then has to write metadata too. Returns false if the disk cannot do this, which is the default.
    fn reserve(&self, bytes: u64) -> io::Result<bool> {
        let _ = bytes;
        Ok(false)
    }

    /// Says that the synced bytes will not be read soon, so that they need not stay in the system's cache.
    fn evict(&self) {}

    /// Whether the name under which the file was opened is gone, or now belongs to another file. False if that is
    /// unknown, which is the default.
    fn is_removed(&self) -> bool {
        false
    }
}

/// The file that a process locks while it uses the directory.
pub(crate) const LOCK_NAME: &str = "lock";

/// The marker of an unfinished restore or recovery. It is created before any other file, and removed last.
pub(super) const MARKER_NAME: &str = "unfinished";
/// The name of that marker before its content is complete.
pub(super) const TEMPORARY_MARKER_NAME: &str = "unfinished.tmp";
/// The file that says which node a directory belongs to.
pub const IDENTITY_NAME: &str = "identity.json";
/// The next version of that file while it is written.
pub(super) const TEMPORARY_IDENTITY_NAME: &str = "identity.tmp";

/// The space that a node keeps for a full disk, and its name until it is allocated.
pub(crate) const RESERVE_NAME: &str = "reserve";
pub(super) const TEMPORARY_RESERVE_NAME: &str = "reserve.tmp";

/// The copy of a removed segment while it is written.
pub(super) const TEMPORARY_SEGMENT_NAME: &str = "segment.tmp";

/// The file with the replies since the last consistency check.
pub const APPLIED_MARKER_NAME: &str = "answers.json";

/// A directory of the file system. Its files are regular files: a symbolic link, a pipe, a device or a directory with
/// the name of one of them is an error, and is neither followed nor replaced.
#[derive(Debug)]
pub struct RealDisk {
    directory: PathBuf,
    writable: bool,
    /// See [`RealDisk::fenced`].
    fence: Option<Fence>,
}

/// True once the lock of the directory has been released. From then on the disk only reads.
type Fence = Arc<RwLock<bool>>;

impl RealDisk {
    /// Opens a directory for a node, and creates it if it does not exist. Only the owner gets access to the directory
    /// and its files; others lose theirs.
    ///
    /// # Errors
    /// If the directory cannot be created or read. On a system other than Unix, the error is always
    /// [`io::ErrorKind::Unsupported`], and nothing is created.
    pub fn new(directory: &Path) -> io::Result<Self> {
        os::create_directory(directory)?;
        Ok(Self { directory: directory.to_owned(), writable: true, fence: None })
    }

    /// Makes the disk read-only from the moment that its lock is released. A thread may outlive its node, for example
    /// while it saves a large snapshot, and the directory may belong to the next node by then.
    #[doc(hidden)]
    pub fn fenced(self) -> Self {
        Self { fence: Some(Fence::default()), ..self }
    }

    /// Runs `change`, which creates, renames or removes a file. A disk with a fence refuses once its lock is released,
    /// because the directory may belong to another node by then. The fence's read guard delays that release until the
    /// change is done.
    fn change<T>(&self, change: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let is_released = self.fence.as_ref().map(|fence| fence.read());
        if is_released.as_deref() == Some(&true) {
            return Err(io::Error::other("the node has stopped"));
        }
        change()
    }

    /// Whether the disk is fenced, and its lock has been released.
    fn is_released(&self) -> bool {
        self.fence.as_ref().is_some_and(|fence| *fence.read())
    }

    /// The path of a file, which need not exist. Fails if something other than a regular file has that name.
    fn regular_path(&self, name: &str) -> io::Result<PathBuf> {
        let path = self.directory.join(name);
        match fs::symlink_metadata(&path) {
            Ok(metadata) => require_regular(name, metadata.file_type())?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        Ok(path)
    }

    /// Opens a directory only for reading: nothing is created or changed.
    pub fn view(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), writable: false, fence: None }
    }
}

impl Disk for RealDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            // Names that are not UTF-8, directories and links do not belong to the node.
            let Ok(name) = entry.file_name().into_string() else { continue };
            let kind = entry.file_type()?;
            // A name that the node uses is an exception: skipping it would make the node's file look absent.
            if is_data(&name) {
                require_regular(&name, kind)?;
            }
            if kind.is_file() {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let path = self.regular_path(name)?;
        let file = self.change(|| os::open_or_create()?.truncate(true).open(&path))?;
        Ok(Box::new(RealFile { file, name: os::Name::new(path) }))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let path = self.regular_path(name)?;
        let may_write = self.writable && !self.is_released();
        let file = File::options().read(true).write(may_write).open(&path)?;
        Ok(Box::new(RealFile { file, name: os::Name::new(path) }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.change(|| fs::rename(self.regular_path(from)?, self.regular_path(to)?))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.change(|| fs::remove_file(self.directory.join(name)))
    }

    fn sync_names(&self) -> io::Result<()> {
        sync_directory(&self.directory)
    }

    fn lock(&self) -> io::Result<DiskLock> {
        let file = os::open_or_create()?.truncate(false).open(self.regular_path(LOCK_NAME)?)?;
        file.try_lock()?;
        // The directory is locked too, because someone may remove the lock file. Some network file systems cannot lock
        // a directory, so only a lock held by another process is an error.
        let mut locked = Locked { files: vec![file], fence: None };
        locked.files.push(File::open(&self.directory)?);
        if let Err(taken @ fs::TryLockError::WouldBlock) = locked.files[1].try_lock() {
            return Err(taken.into());
        }
        if let Some(fence) = &self.fence {
            // The fence is true once a lock was released, and then forbids changes to the directory. This new lock
            // allows them again, until `locked` is dropped.
            *fence.write() = false;
            locked.fence = Some(fence.clone());
        }
        Ok(Box::new(locked))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    fn is_directory(&self) -> bool {
        true
    }

    #[cfg(target_os = "linux")]
    fn free_bytes(&self) -> Option<u64> {
        // Some file systems report no blocks at all.
        let blocks = rustix::fs::statvfs(&self.directory).ok().filter(|blocks| blocks.f_blocks > 0)?;
        Some(blocks.f_bavail.saturating_mul(blocks.f_frsize))
    }
}

/// Locked files. A process that is just being started by this one holds copies of their descriptors for a moment, and a
/// copy would keep the lock. So the files are explicitly unlocked, not just closed.
struct Locked {
    files: Vec<File>,
    fence: Option<Fence>,
}

impl Drop for Locked {
    fn drop(&mut self) {
        if let Some(fence) = &self.fence {
            // Make the disk read-only before another node can lock it. This waits for changes that are under way.
            *fence.write() = true;
        }
        for file in &self.files {
            // If this fails, the lock ends with the last copy of the descriptor.
            let _ = file.unlock();
        }
    }
}

/// Whether a file with this name belongs to a node.
fn is_data(name: &str) -> bool {
    const FIXED_NAMES: [&str; 10] = [
        LOCK_NAME,
        "state.json",
        IDENTITY_NAME,
        APPLIED_MARKER_NAME,
        RESERVE_NAME,
        TEMPORARY_RESERVE_NAME,
        TEMPORARY_SEGMENT_NAME,
        MARKER_NAME,
        TEMPORARY_MARKER_NAME,
        TEMPORARY_IDENTITY_NAME,
    ];
    let is_segment = name.starts_with("wal-") && name.ends_with(".log");
    let is_snapshot = name.starts_with("snapshot-") && (name.ends_with(".snap") || name.ends_with(".tmp"));
    let is_being_saved = name.starts_with(".saving-");
    FIXED_NAMES.contains(&name) || is_segment || is_snapshot || is_being_saved
}

/// Fails unless `kind` is that of a regular file.
fn require_regular(name: &str, kind: fs::FileType) -> io::Result<()> {
    if kind.is_file() {
        return Ok(());
    }
    let what = if kind.is_symlink() {
        "a symbolic link"
    } else if kind.is_dir() {
        "a directory"
    } else {
        "a pipe, a socket or a device"
    };
    let message = format!("`{name}` is {what} and not a regular file: put the file itself there, or remove it");
    Err(io::Error::new(io::ErrorKind::InvalidInput, message))
}

struct RealFile {
    file: File,
    name: os::Name,
}

impl DiskFile for RealFile {
    fn bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut read = 0;
        while read < buffer.len() {
            match os::read_at(&self.file, &mut buffer[read..], offset + read as u64) {
                Ok(0) => break,
                Ok(bytes) => read += bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(read)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        os::write_all_at(&self.file, bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn is_removed(&self) -> bool {
        self.name.is_gone(&self.file)
    }

    #[cfg(target_os = "linux")]
    fn reserve(&self, bytes: u64) -> io::Result<bool> {
        use rustix::io::{Errno, retry_on_intr};
        match retry_on_intr(|| rustix::fs::fallocate(&self.file, rustix::fs::FallocateFlags::empty(), 0, bytes)) {
            Ok(()) => Ok(true),
            // File systems and sandboxes refuse the call in several ways.
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::PERM) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    #[cfg(target_os = "linux")]
    fn evict(&self) {
        // This is only advice.
        let _ = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// A process that is being started has copies of all descriptors for a moment.
    #[test]
    fn a_folder_is_free_although_a_copy_of_its_descriptor_is_open() {
        let folder = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(folder.path()).unwrap();
        let lock = disk.lock().unwrap();
        let files = &lock.downcast_ref::<Locked>().unwrap().files;
        let copy: Vec<_> = files.iter().map(|file| file.try_clone().unwrap()).collect();
        assert!(disk.lock().is_err(), "it is in use");
        drop(lock);
        assert!(disk.lock().is_ok());
        drop(copy);
    }

    #[test]
    fn a_file_notices_that_its_name_is_gone_or_belongs_to_another() {
        let folder = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(folder.path()).unwrap();
        let file = disk.create("log").unwrap();
        assert!(!file.is_removed());
        disk.rename("log", "other").unwrap();
        assert!(file.is_removed());
        assert!(!disk.create("log").unwrap().is_removed());
        assert!(file.is_removed());
    }

    #[test]
    fn a_node_changes_nothing_after_it_has_released_its_folder() {
        let folder = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(folder.path()).unwrap().fenced();
        let lock = disk.lock().unwrap();
        assert!(disk.lock().is_err(), "a refused lock releases nothing");
        disk.create("old").unwrap().write_at(b"x", 0).unwrap();
        drop(lock);
        assert!(disk.create("old").is_err() && disk.rename("old", "new").is_err() && disk.remove("old").is_err());
        let file = disk.open("old").unwrap();
        assert!(file.write_at(b"yy", 0).is_err());
        assert_eq!(file.bytes().unwrap(), 1);
        let _lock = disk.lock().unwrap();
        disk.rename("old", "new").unwrap();
    }
}
