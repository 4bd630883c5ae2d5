//! A disk in memory that loses, tears and breaks what a real one may.
//!
//! Without a synced file or name, a loss of power keeps any part of what was written, by sectors. The simulator gives a
//! disk these faults at random moments, and its recorded seeds rest on the order in which the disk draws its random
//! numbers. Tests of the storage make a certain operation fail instead ([`Plan`]).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use traitwire_raft::storage::{Disk, DiskFile, DiskLock};

/// The unit in which written data survives a loss of power.
const SECTOR_BYTES: usize = 512;

/// A disk of one node. Clones are the same disk.
#[derive(Clone, Debug)]
pub struct FaultyDisk(Arc<Mutex<Inner>>);

/// What makes a disk worse than it must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lies {
    /// A sync of a file does nothing.
    pub files: bool,
    /// A sync of the names does nothing.
    pub names: bool,
}

/// Which operations fail, by their numbers in [`Counts::operations`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Plan {
    /// This operation fails. A write that fails has written a part.
    pub fails_at: Option<u64>,
    /// From this operation on, no file can be created or grow. A write that does not fit has written a part.
    pub full_at: Option<u64>,
}

/// What was asked of a disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// All operations but the lock of the folder.
    pub operations: u64,
    /// The bytes that were written.
    pub written_bytes: u64,
    /// The syncs of files.
    pub syncs: u64,
}

#[derive(Debug)]
struct Inner {
    files: BTreeMap<u64, File>,
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    pending_names: Vec<Rename>,
    files_made: u64,
    locked: bool,
    lies: Lies,
    plan: Plan,
    counts: Counts,
    /// Whether no file may grow. A write that does not fit writes nothing.
    full: bool,
    /// How many bytes all files may have together.
    capacity: Option<u64>,
    /// Whether the next sync of a file fails.
    fail_sync: bool,
    /// Decides what a failed sync has saved.
    random: fastrand::Rng,
    /// How many changes still happen before the power is gone.
    changes_left: Option<u32>,
    /// The same from the next snapshot on.
    changes_in_snapshot: Option<u32>,
}

/// A change of the names that is not durable.
#[derive(Debug)]
struct Rename {
    removed: Option<String>,
    made: Option<(String, u64)>,
}

#[derive(Debug, Default)]
struct File {
    bytes: Vec<u8>,
    durable: Vec<u8>,
    /// What was written since the last sync.
    pending: Vec<(usize, Vec<u8>)>,
    has_flipped: bool,
    /// Where the last two writes of anything but zeros were.
    last_writes: [Range<usize>; 2],
}

impl Default for FaultyDisk {
    /// An honest disk.
    fn default() -> Self {
        Self::new(Lies::default(), 0)
    }
}

impl FaultyDisk {
    /// An empty disk. The seed decides what a failed sync has saved.
    #[must_use]
    pub fn new(lies: Lies, seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            files: BTreeMap::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            pending_names: Vec::new(),
            files_made: 0,
            locked: false,
            lies,
            plan: Plan::default(),
            counts: Counts::default(),
            full: false,
            capacity: None,
            fail_sync: false,
            random: fastrand::Rng::with_seed(seed),
            changes_left: None,
            changes_in_snapshot: None,
        })))
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("nothing panics under this lock")
    }

    /// Decides which operations fail from now on.
    pub fn plan(&self, plan: Plan) {
        self.inner().plan = plan;
    }

    /// What was asked of this disk so far.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.inner().counts
    }

    /// Cuts the power this many changes after the next snapshot has begun, whether it is saved or received.
    pub fn cut_power_in_snapshot(&self, changes: u32) {
        self.inner().changes_in_snapshot = Some(changes);
    }

    /// Decides whether files may grow from now on.
    pub fn set_full(&self, full: bool) {
        self.inner().full = full;
    }

    /// Whether files may not grow.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.inner().full
    }

    /// Leaves this many bytes free, as if other programs had taken the rest. `None` removes the limit.
    pub fn leave_free(&self, bytes: Option<u64>) {
        let mut inner = self.inner();
        inner.capacity = bytes.map(|bytes| inner.used_bytes() + bytes);
    }

    /// Flips a bit of a file, also for those who have it open.
    ///
    /// # Panics
    /// If there is no such file, or it is shorter.
    pub fn flip(&self, name: &str, offset: usize, bit: u8) {
        let mut inner = self.inner();
        let file = inner.find(name).and_then(|id| inner.file(id)).expect("the file is there");
        file.has_flipped = true;
        file.bytes[offset] ^= 1 << bit;
        file.durable.get_mut(offset).into_iter().for_each(|byte| *byte ^= 1 << bit);
    }

    /// Whether there is a file of this name in which a bit has flipped.
    #[must_use]
    pub fn is_flipped(&self, name: &str) -> bool {
        let inner = self.inner();
        inner.find(name).is_ok_and(|id| inner.files[&id].has_flipped)
    }

    /// Whether a byte belongs to one of the last two writes to a file. Writes of zeros do not count.
    #[must_use]
    pub fn is_recent(&self, name: &str, offset: usize) -> bool {
        let inner = self.inner();
        inner.find(name).is_ok_and(|id| inner.files[&id].last_writes.iter().any(|place| place.contains(&offset)))
    }

    /// Makes the next sync of a file fail.
    pub fn fail_next_sync(&self) {
        self.inner().fail_sync = true;
    }

    /// Undoes [`FaultyDisk::fail_next_sync`].
    pub fn mend(&self) {
        self.inner().fail_sync = false;
    }

    /// Cuts the power after this number of changes: all later operations that change something fail.
    pub fn cut_power_after(&self, changes: u32) {
        self.inner().changes_left = Some(changes);
    }

    /// The process ends. What it wrote is there, synced or not.
    pub fn kill(&self) {
        let mut inner = self.inner();
        inner.fail_sync = false;
        (inner.changes_left, inner.changes_in_snapshot) = (None, None);
        inner.locked = false;
    }

    /// The power fails and comes back. What was not synced survives in parts.
    pub fn lose_power(&self, random: &mut fastrand::Rng) {
        let mut guard = self.inner();
        let inner = &mut *guard;
        for change in std::mem::take(&mut inner.pending_names) {
            if random.bool() {
                change.apply(&mut inner.durable_names);
            }
        }
        inner.names = inner.durable_names.clone();
        let named: BTreeSet<u64> = inner.names.values().copied().collect();
        inner.files.retain(|id, _| named.contains(id));
        for file in inner.files.values_mut() {
            file.lose_power(random);
        }
        drop(guard);
        self.kill();
    }

    /// Another disk with the same files, all of them durable.
    #[must_use]
    pub fn copy(&self) -> Self {
        let disk = Self::default();
        for (name, bytes) in self.files() {
            disk.put(&name, bytes);
        }
        disk
    }

    /// All files, as a reader sees them.
    #[must_use]
    pub fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let inner = self.inner();
        inner.names.iter().map(|(name, id)| (name.clone(), inner.files[id].bytes.clone())).collect()
    }

    /// Adds or replaces a file, durably.
    pub fn put(&self, name: &str, bytes: Vec<u8>) {
        let mut inner = self.inner();
        inner.files_made += 1;
        let id = inner.files_made;
        inner.files.insert(id, File { durable: bytes.clone(), bytes, ..File::default() });
        inner.names.insert(name.to_owned(), id);
        inner.durable_names.insert(name.to_owned(), id);
    }

    /// Removes a file, durably, and returns its bytes.
    ///
    /// # Panics
    /// If there is no such file.
    pub fn take(&self, name: &str) -> Vec<u8> {
        let mut inner = self.inner();
        inner.durable_names.remove(name);
        let id = inner.names.remove(name).expect("the file is there");
        inner.files[&id].bytes.clone()
    }
}

impl Inner {
    /// Counts an operation, which may be the one that the plan makes fail.
    fn operation(&mut self) -> io::Result<()> {
        self.counts.operations += 1;
        if self.plan.fails_at == Some(self.counts.operations) {
            return Err(io::Error::other("the disk is broken"));
        }
        Ok(())
    }

    /// Counts an operation that changes something.
    fn change(&mut self) -> io::Result<()> {
        self.operation()?;
        self.use_power()
    }

    /// Nothing changes without power.
    fn use_power(&mut self) -> io::Result<()> {
        match &mut self.changes_left {
            Some(0) => Err(io::Error::other("the power is gone")),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Whether the plan says that no file may grow.
    fn is_planned_full(&self) -> bool {
        self.plan.full_at.is_some_and(|full_at| self.counts.operations >= full_at)
    }

    fn used_bytes(&self) -> u64 {
        self.names.values().map(|id| self.files[id].bytes.len() as u64).sum()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.capacity.map(|capacity| capacity.saturating_sub(self.used_bytes()))
    }

    fn find(&self, name: &str) -> io::Result<u64> {
        self.names.get(name).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn rename(&mut self, change: Rename) {
        change.apply(&mut self.names);
        self.pending_names.push(change);
    }

    fn file(&mut self, id: u64) -> io::Result<&mut File> {
        self.files.get_mut(&id).ok_or_else(|| io::Error::other("the file was lost in a crash"))
    }

    fn write(&mut self, id: u64, bytes: &[u8], offset: usize) -> io::Result<()> {
        self.counts.written_bytes += bytes.len() as u64;
        self.file(id)?.write(bytes, offset);
        Ok(())
    }
}

impl Rename {
    fn apply(&self, names: &mut BTreeMap<String, u64>) {
        if let Some(name) = &self.removed {
            names.remove(name);
        }
        if let Some((name, id)) = &self.made {
            names.insert(name.clone(), *id);
        }
    }
}

impl File {
    fn write(&mut self, bytes: &[u8], offset: usize) {
        write_into(&mut self.bytes, bytes, offset);
        self.pending.push((offset, bytes.to_vec()));
        let place = offset..offset + bytes.len();
        if place != self.last_writes[1] && bytes.iter().any(|byte| *byte != 0) {
            self.last_writes = [self.last_writes[1].clone(), place];
        }
    }

    fn sync(&mut self) {
        for (offset, bytes) in self.pending.drain(..) {
            write_into(&mut self.durable, &bytes, offset);
        }
    }

    fn lose_power(&mut self, random: &mut fastrand::Rng) {
        self.fail_sync(random);
        self.bytes.clone_from(&self.durable);
    }

    /// Each sector that was written since the last sync is durable or will never be. Readers see it all the same.
    fn fail_sync(&mut self, random: &mut fastrand::Rng) {
        // Independent sectors alone would seldom survive all together, or not at all.
        let chance = *random.choice([0, 1, 2, 3, 4].iter()).expect("there are some");
        for (offset, bytes) in std::mem::take(&mut self.pending) {
            let mut done = 0;
            while done < bytes.len() {
                let sector_end = (offset + done) / SECTOR_BYTES * SECTOR_BYTES + SECTOR_BYTES;
                let end = (sector_end - offset).min(bytes.len());
                if random.u8(0..4) < chance {
                    write_into(&mut self.durable, &bytes[done..end], offset + done);
                }
                done = end;
            }
        }
    }
}

fn write_into(file: &mut Vec<u8>, bytes: &[u8], offset: usize) {
    let end = offset + bytes.len();
    if file.len() < end {
        file.resize(end, 0);
    }
    file[offset..end].copy_from_slice(bytes);
}

impl Disk for FaultyDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut inner = self.inner();
        inner.operation()?;
        Ok(inner.names.keys().cloned().collect())
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut inner = self.inner();
        inner.change()?;
        if inner.is_planned_full() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        inner.changes_left =
            inner.changes_in_snapshot.take_if(|_| name.starts_with("snapshot-")).or(inner.changes_left);
        inner.files_made += 1;
        let id = inner.files_made;
        inner.files.insert(id, File::default());
        inner.rename(Rename { removed: None, made: Some((name.to_owned(), id)) });
        Ok(Box::new(FaultyFile { disk: self.clone(), id }))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut inner = self.inner();
        inner.operation()?;
        let id = inner.find(name)?;
        Ok(Box::new(FaultyFile { disk: self.clone(), id }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut inner = self.inner();
        inner.change()?;
        let id = inner.find(from)?;
        inner.rename(Rename { removed: Some(from.to_owned()), made: Some((to.to_owned(), id)) });
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut inner = self.inner();
        inner.change()?;
        inner.find(name)?;
        inner.rename(Rename { removed: Some(name.to_owned()), made: None });
        Ok(())
    }

    fn sync_names(&self) -> io::Result<()> {
        let mut inner = self.inner();
        inner.change()?;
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
        Ok(Box::new(Guard(self.clone())))
    }

    fn path(&self, name: &str) -> PathBuf {
        PathBuf::from("disk").join(name)
    }

    fn free_bytes(&self) -> Option<u64> {
        self.inner().free_bytes()
    }
}

/// Holds the lock of the folder.
struct Guard(FaultyDisk);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.inner().locked = false;
    }
}

struct FaultyFile {
    disk: FaultyDisk,
    id: u64,
}

impl DiskFile for FaultyFile {
    fn bytes(&self) -> io::Result<u64> {
        let mut inner = self.disk.inner();
        inner.operation()?;
        Ok(inner.file(self.id)?.bytes.len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut inner = self.disk.inner();
        inner.operation()?;
        let bytes = &inner.file(self.id)?.bytes;
        let begin = usize_of(offset).min(bytes.len());
        let count = buffer.len().min(bytes.len() - begin);
        buffer[..count].copy_from_slice(&bytes[begin..begin + count]);
        Ok(count)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut inner = self.disk.inner();
        let offset = usize_of(offset);
        inner.use_power()?;
        if let Err(error) = inner.operation() {
            inner.write(self.id, &bytes[..bytes.len() / 2], offset)?;
            return Err(error);
        }
        let length = inner.file(self.id)?.bytes.len();
        let grows = offset + bytes.len() > length;
        if grows && (inner.full || inner.free_bytes().is_some_and(|free| (offset + bytes.len() - length) as u64 > free))
        {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if grows && inner.is_planned_full() {
            let fits = length.saturating_sub(offset);
            if fits > 0 {
                inner.write(self.id, &bytes[..fits], offset)?;
            }
            return Err(io::ErrorKind::StorageFull.into());
        }
        inner.write(self.id, bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        let mut inner = self.disk.inner();
        inner.counts.syncs += 1;
        inner.use_power()?;
        let is_broken = inner.operation().is_err();
        if std::mem::take(&mut inner.fail_sync) || is_broken {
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
        let (length, written_bytes) = (self.bytes()?, self.disk.counts().written_bytes);
        let reserved = self.write_at(&vec![0; usize_of(bytes.saturating_sub(length))], length);
        self.disk.inner().counts.written_bytes = written_bytes;
        reserved.map(|()| true)
    }
}

fn usize_of(bytes: u64) -> usize {
    usize::try_from(bytes).expect("simulated files are small")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(disk: &FaultyDisk, name: &str) -> io::Result<Vec<u8>> {
        let file = disk.open(name)?;
        let mut buffer = vec![0; usize_of(file.bytes()?)];
        file.read_at(&mut buffer, 0)?;
        Ok(buffer)
    }

    #[test]
    fn what_is_synced_survives_and_the_rest_by_sectors() {
        let mut outcomes = std::collections::BTreeSet::new();
        for seed in 0..200 {
            let disk = FaultyDisk::new(Lies::default(), 1);
            let file = disk.create("a").unwrap();
            disk.sync_names().unwrap();
            file.write_at(&[1; 1_024], 0).unwrap();
            file.sync().unwrap();
            file.write_at(&[2; 512], 256).unwrap();
            disk.lose_power(&mut fastrand::Rng::with_seed(seed));
            let bytes = contents(&disk, "a").unwrap();
            assert_eq!((bytes[0], bytes[1_023], bytes.len()), (1, 1, 1_024));
            assert!(bytes[256..512].iter().all(|byte| *byte == bytes[256]), "a sector was torn");
            outcomes.insert((bytes[256], bytes[512]));
        }
        assert_eq!(outcomes.len(), 4, "both, either and none of two sectors");
    }

    #[test]
    fn names_are_durable_only_when_they_are_synced() {
        let mut found = [0; 2];
        for seed in 0..50 {
            let disk = FaultyDisk::new(Lies::default(), 1);
            disk.create("old").unwrap();
            disk.sync_names().unwrap();
            disk.rename("old", "new").unwrap();
            disk.lose_power(&mut fastrand::Rng::with_seed(seed));
            let names = disk.list().unwrap();
            assert_eq!(names.len(), 1);
            found[usize::from(names[0] == "new")] += 1;
        }
        assert!(found[0] > 0 && found[1] > 0);
    }

    #[test]
    fn a_disk_can_be_full_fail_and_lose_power() {
        let disk = FaultyDisk::new(Lies::default(), 1);
        let file = disk.create("a").unwrap();
        file.write_at(&[1; 8], 0).unwrap();
        disk.set_full(true);
        assert_eq!(file.write_at(&[1; 8], 1).unwrap_err().kind(), io::ErrorKind::StorageFull);
        file.write_at(&[2; 8], 0).unwrap();
        disk.fail_next_sync();
        assert!(file.sync().is_err());
        file.sync().unwrap();
        disk.cut_power_after(1);
        file.write_at(&[3; 8], 0).unwrap();
        assert!(file.sync().is_err() && disk.sync_names().is_err());
        let guard = disk.lock().unwrap();
        assert!(disk.lock().is_err());
        drop(guard);
        assert!(disk.lock().is_ok());
    }

    #[test]
    fn a_plan_makes_one_operation_fail_after_a_part_of_it() {
        let disk = FaultyDisk::default();
        let file = disk.create("a").unwrap();
        disk.plan(Plan { fails_at: Some(disk.counts().operations + 1), ..Plan::default() });
        assert!(file.write_at(&[1; 8], 0).is_err());
        assert_eq!(disk.files()["a"], [1; 4]);
        file.write_at(&[2; 6], 0).unwrap();
        disk.plan(Plan { full_at: Some(0), ..Plan::default() });
        assert_eq!(file.write_at(&[3; 8], 4).unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(disk.files()["a"], [2, 2, 2, 2, 3, 3]);
        assert!(disk.create("b").is_err());
    }
}
