//! A disk in memory with the faults of a real one: lost and torn writes, flipped bits, failed syncs and lack of space.
//!
//! A power loss keeps any subset of the sectors and names that were not synced. The simulator injects these faults at
//! random moments, and its recorded seeds depend on the order in which the disk draws its random numbers. Tests of the
//! storage make a certain operation fail instead ([`Plan`]).
//!
//! This file has the controls that a test uses. `operations.rs` has the side that a node sees.

mod file;
mod operations;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use self::file::File;

/// A disk of one node. Clones are the same disk.
#[derive(Clone, Debug)]
pub struct FaultyDisk(Arc<Mutex<Inner>>);

/// Which syncs a disk reports as done without doing them.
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
    /// All operations but the lock of the directory.
    pub operations: u64,
    /// The bytes that were written.
    pub written_bytes: u64,
    /// The syncs of files.
    pub syncs: u64,
}

/// Identifies a file whatever its name is, like the number of an inode.
type FileId = u64;

#[derive(Debug)]
struct Inner {
    /// A file without a name stays here until the power fails, since it may be open, or get its name back.
    files: BTreeMap<FileId, File>,
    /// The names that readers see.
    names: BTreeMap<String, FileId>,
    /// The names as of their last sync.
    durable_names: BTreeMap<String, FileId>,
    /// How the names have changed since their last sync.
    pending_names: Vec<NameChange>,
    last_file_id: FileId,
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
    /// Becomes `changes_left` when the next snapshot file is created.
    changes_in_snapshot: Option<u32>,
}

/// A change of the names: a file is created, removed, or renamed. A power loss keeps all of it or nothing.
#[derive(Debug)]
enum NameChange {
    Create { name: String, id: FileId },
    Remove { name: String },
    Rename { from: String, to: String, id: FileId },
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
            last_file_id: 0,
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

    /// Leaves this many bytes free, as if other applications had taken the rest. `None` removes the limit.
    pub fn leave_free(&self, bytes: Option<u64>) {
        let mut inner = self.inner();
        inner.capacity = bytes.map(|bytes| inner.used_bytes() + bytes);
    }

    /// Flips a bit of a file, also for readers that have it open.
    ///
    /// # Panics
    /// If there is no such file, or it is shorter.
    pub fn flip(&self, name: &str, offset: usize, bit: u8) {
        let mut inner = self.inner();
        let file = inner.find(name).and_then(|id| inner.file(id)).expect("the file is there");
        file.flip(offset, bit);
    }

    /// Whether there is a file of this name in which a bit has flipped.
    #[must_use]
    pub fn is_flipped(&self, name: &str) -> bool {
        let inner = self.inner();
        inner.find(name).is_ok_and(|id| inner.files[&id].has_flipped())
    }

    /// Whether a byte belongs to one of the last two writes to a file. Writes of zeros do not count.
    #[must_use]
    pub fn is_recent(&self, name: &str, offset: usize) -> bool {
        let inner = self.inner();
        inner.find(name).is_ok_and(|id| inner.files[&id].is_recent(offset))
    }

    /// Makes the next sync of a file fail.
    pub fn fail_next_sync(&self) {
        self.inner().fail_sync = true;
    }

    /// Undoes [`FaultyDisk::fail_next_sync`].
    pub fn cancel_sync_failure(&self) {
        self.inner().fail_sync = false;
    }

    /// Cuts the power after this number of changes: all later operations that change something fail.
    pub fn cut_power_after(&self, changes: u32) {
        self.inner().changes_left = Some(changes);
    }

    /// Simulates a crash of the process. What it has written stays, synced or not.
    pub fn kill(&self) {
        let mut inner = self.inner();
        inner.fail_sync = false;
        inner.changes_left = None;
        inner.changes_in_snapshot = None;
        inner.locked = false;
    }

    /// The power fails and comes back. What was not synced survives in parts.
    pub fn lose_power(&self, random: &mut fastrand::Rng) {
        self.inner().lose_power(random);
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
        inner.names.iter().map(|(name, id)| (name.clone(), inner.files[id].bytes().to_vec())).collect()
    }

    /// Adds or replaces a file, durably.
    pub fn put(&self, name: &str, bytes: Vec<u8>) {
        let mut inner = self.inner();
        let id = inner.add_file(File::synced(bytes));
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
        inner.files[&id].bytes().to_vec()
    }
}

impl Inner {
    /// Counts an operation, which may be the one that the plan makes fail.
    fn count_operation(&mut self) -> io::Result<()> {
        self.counts.operations += 1;
        if self.plan.fails_at == Some(self.counts.operations) {
            return Err(io::Error::other("the disk is broken"));
        }
        Ok(())
    }

    /// Counts an operation that changes something.
    fn count_change(&mut self) -> io::Result<()> {
        self.count_operation()?;
        self.use_power()
    }

    /// Uses up one of the changes that are left before a power cut, and fails if there is none.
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
        self.names.values().map(|id| self.files[id].bytes().len() as u64).sum()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.capacity.map(|capacity| capacity.saturating_sub(self.used_bytes()))
    }

    fn find(&self, name: &str) -> io::Result<FileId> {
        self.names.get(name).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Adds a file that has no name yet.
    fn add_file(&mut self, file: File) -> FileId {
        self.last_file_id += 1;
        self.files.insert(self.last_file_id, file);
        self.last_file_id
    }

    fn change_names(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.pending_names.push(change);
    }

    fn file(&mut self, id: FileId) -> io::Result<&mut File> {
        self.files.get_mut(&id).ok_or_else(|| io::Error::other("the file was lost in a crash"))
    }

    fn write(&mut self, id: FileId, bytes: &[u8], offset: usize) -> io::Result<()> {
        self.counts.written_bytes += bytes.len() as u64;
        self.file(id)?.write(bytes, offset);
        Ok(())
    }

    fn lose_power(&mut self, random: &mut fastrand::Rng) {
        for change in std::mem::take(&mut self.pending_names) {
            let survives = random.bool();
            if survives {
                change.apply(&mut self.durable_names);
            }
        }
        self.names = self.durable_names.clone();
        let named: BTreeSet<FileId> = self.names.values().copied().collect();
        self.files.retain(|id, _| named.contains(id));
        for file in self.files.values_mut() {
            file.lose_power(random);
        }
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, FileId>) {
        match self {
            Self::Create { name, id } => {
                names.insert(name.clone(), *id);
            }
            Self::Remove { name } => {
                names.remove(name);
            }
            Self::Rename { from, to, id } => {
                names.remove(from);
                names.insert(to.clone(), *id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use traitwire_raft_core::storage::Disk;

    use super::operations::usize_of;
    use super::*;

    fn contents(disk: &FaultyDisk, name: &str) -> io::Result<Vec<u8>> {
        let file = disk.open(name)?;
        let mut buffer = vec![0; usize_of(file.bytes()?)];
        file.read_at(&mut buffer, 0)?;
        Ok(buffer)
    }

    #[test]
    fn what_is_synced_survives_and_the_rest_by_sectors() {
        let mut outcomes = BTreeSet::new();
        for seed in 0..200 {
            let disk = FaultyDisk::new(Lies::default(), 1);
            let file = disk.create("a").unwrap();
            disk.sync_names().unwrap();
            file.write_at(&[1; 1_024], 0).unwrap();
            file.sync().unwrap();
            // This covers the second half of one sector and the first half of the next.
            file.write_at(&[2; 512], 256).unwrap();
            disk.lose_power(&mut fastrand::Rng::with_seed(seed));
            let bytes = contents(&disk, "a").unwrap();
            assert_eq!(bytes.len(), 1_024, "the synced length must survive");
            assert_eq!(bytes[0], 1, "the synced bytes before the write must survive");
            assert_eq!(bytes[1_023], 1, "the synced bytes after the write must survive");
            assert!(bytes[256..512].iter().all(|byte| *byte == bytes[256]), "a sector was torn");
            outcomes.insert((bytes[256], bytes[512]));
        }
        assert_eq!(outcomes.len(), 4, "of two sectors, both, either or none must survive");
    }

    #[test]
    fn names_are_durable_only_when_they_are_synced() {
        let mut renames_kept = 0;
        let mut renames_lost = 0;
        for seed in 0..50 {
            let disk = FaultyDisk::new(Lies::default(), 1);
            disk.create("old").unwrap();
            disk.sync_names().unwrap();
            disk.rename("old", "new").unwrap();
            disk.lose_power(&mut fastrand::Rng::with_seed(seed));
            let names = disk.list().unwrap();
            assert_eq!(names.len(), 1, "a rename must be atomic");
            if names[0] == "new" {
                renames_kept += 1;
            } else {
                renames_lost += 1;
            }
        }
        assert!(renames_kept > 0, "some renames must survive without a sync");
        assert!(renames_lost > 0, "some renames must be lost without a sync");
    }

    #[test]
    fn a_disk_can_be_full_fail_and_lose_power() {
        let disk = FaultyDisk::new(Lies::default(), 1);
        let file = disk.create("a").unwrap();
        file.write_at(&[1; 8], 0).unwrap();
        disk.set_full(true);
        assert_eq!(file.write_at(&[1; 8], 1).unwrap_err().kind(), io::ErrorKind::StorageFull);
        file.write_at(&[2; 8], 0).expect("a full disk can overwrite");
        disk.fail_next_sync();
        assert!(file.sync().is_err(), "the next sync must fail");
        file.sync().expect("only one sync fails");
        disk.cut_power_after(1);
        file.write_at(&[3; 8], 0).unwrap();
        assert!(file.sync().is_err(), "a file must not be synced without power");
        assert!(disk.sync_names().is_err(), "the names must not be synced without power");
        let guard = disk.lock().unwrap();
        assert!(disk.lock().is_err(), "the lock must be exclusive");
        drop(guard);
        assert!(disk.lock().is_ok(), "dropping the guard must release the lock");
    }

    #[test]
    fn a_plan_makes_one_operation_fail_after_a_part_of_it() {
        let disk = FaultyDisk::default();
        let file = disk.create("a").unwrap();
        disk.plan(Plan { fails_at: Some(disk.counts().operations + 1), ..Plan::default() });
        assert!(file.write_at(&[1; 8], 0).is_err(), "the planned operation must fail");
        assert_eq!(disk.files()["a"], [1; 4], "half of a failed write must be written");
        file.write_at(&[2; 6], 0).unwrap();
        disk.plan(Plan { full_at: Some(0), ..Plan::default() });
        assert_eq!(file.write_at(&[3; 8], 4).unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(disk.files()["a"], [2, 2, 2, 2, 3, 3], "the part that fits must be written");
        assert!(disk.create("b").is_err(), "a full disk must not create files");
    }
}
