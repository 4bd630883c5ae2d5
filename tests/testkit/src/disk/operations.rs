//! The side of a [`FaultyDisk`] that a node sees: the traits of the storage, and where each fault strikes.

use std::io;
use std::path::PathBuf;

use traitwire_raft_core::storage::{Disk, DiskFile, DiskLock};

use super::file::File;
use super::{FaultyDisk, FileId, NameChange};

impl Disk for FaultyDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut inner = self.inner();
        inner.count_operation()?;
        Ok(inner.names.keys().cloned().collect())
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut inner = self.inner();
        inner.count_change()?;
        if inner.is_planned_full() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if name.starts_with("snapshot-")
            && let Some(changes) = inner.changes_in_snapshot.take()
        {
            inner.changes_left = Some(changes);
        }
        let id = inner.add_file(File::default());
        inner.change_names(NameChange::Create { name: name.to_owned(), id });
        Ok(Box::new(FaultyFile { disk: self.clone(), id }))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut inner = self.inner();
        inner.count_operation()?;
        let id = inner.find(name)?;
        Ok(Box::new(FaultyFile { disk: self.clone(), id }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut inner = self.inner();
        inner.count_change()?;
        let id = inner.find(from)?;
        inner.change_names(NameChange::Rename { from: from.to_owned(), to: to.to_owned(), id });
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut inner = self.inner();
        inner.count_change()?;
        inner.find(name)?;
        inner.change_names(NameChange::Remove { name: name.to_owned() });
        Ok(())
    }

    fn sync_names(&self) -> io::Result<()> {
        let mut inner = self.inner();
        inner.count_change()?;
        if !inner.lies.names {
            inner.pending_names.clear();
            inner.durable_names = inner.names.clone();
        }
        Ok(())
    }

    fn lock(&self) -> io::Result<DiskLock> {
        let mut inner = self.inner();
        if inner.locked {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        inner.locked = true;
        Ok(Box::new(LockGuard(self.clone())))
    }

    fn path(&self, name: &str) -> PathBuf {
        PathBuf::from("disk").join(name)
    }

    fn free_bytes(&self) -> Option<u64> {
        self.inner().free_bytes()
    }
}

/// Holds the lock of the directory.
struct LockGuard(FaultyDisk);

impl Drop for LockGuard {
    fn drop(&mut self) {
        self.0.inner().locked = false;
    }
}

struct FaultyFile {
    disk: FaultyDisk,
    id: FileId,
}

impl DiskFile for FaultyFile {
    fn bytes(&self) -> io::Result<u64> {
        let mut inner = self.disk.inner();
        inner.count_operation()?;
        Ok(inner.file(self.id)?.bytes().len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut inner = self.disk.inner();
        inner.count_operation()?;
        let bytes = inner.file(self.id)?.bytes();
        let begin = usize_of(offset).min(bytes.len());
        let count = buffer.len().min(bytes.len() - begin);
        buffer[..count].copy_from_slice(&bytes[begin..begin + count]);
        Ok(count)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut inner = self.disk.inner();
        let offset = usize_of(offset);
        inner.use_power()?;
        if let Err(error) = inner.count_operation() {
            // A real write can fail midway, and the storage must cope with the part that it leaves.
            inner.write(self.id, &bytes[..bytes.len() / 2], offset)?;
            return Err(error);
        }
        let length = inner.file(self.id)?.bytes().len();
        let end = offset + bytes.len();
        // Overwriting needs no space, so only a write that makes the file grow can find the disk full.
        if end > length {
            let growth = (end - length) as u64;
            if inner.full || inner.free_bytes().is_some_and(|free| growth > free) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            if inner.is_planned_full() {
                let fitting_bytes = length.saturating_sub(offset);
                if fitting_bytes > 0 {
                    inner.write(self.id, &bytes[..fitting_bytes], offset)?;
                }
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        inner.write(self.id, bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        let mut inner = self.disk.inner();
        inner.counts.syncs += 1;
        inner.use_power()?;
        let fails_by_plan = inner.count_operation().is_err();
        let fails_on_request = std::mem::take(&mut inner.fail_sync);
        if fails_by_plan || fails_on_request {
            let mut random = inner.random.fork();
            inner.file(self.id)?.fail_sync(&mut random);
            return Err(io::Error::other("the sync failed"));
        }
        if !inner.lies.files {
            inner.file(self.id)?.sync();
        }
        Ok(())
    }

    /// Fails and is lost like a write of zeros, but does not count as written.
    fn reserve(&self, bytes: u64) -> io::Result<bool> {
        let length = self.bytes()?;
        let written_before = self.disk.counts().written_bytes;
        let zeros = vec![0; usize_of(bytes.saturating_sub(length))];
        let reserved = self.write_at(&zeros, length);
        self.disk.inner().counts.written_bytes = written_before;
        reserved.map(|()| true)
    }
}

pub(super) fn usize_of(bytes: u64) -> usize {
    usize::try_from(bytes).expect("simulated files are small")
}
