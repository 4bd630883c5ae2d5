//! The base on disk: one tree of the crate `lsm-tree` for all tables.
//!
//! Each write adds one sorted run, which includes the index of its snapshot, so rows and index change atomically. The
//! tree has checksums and no journal, which the Raft log would duplicate.

mod chunks;
mod compactor;
mod directory;
mod filter;
mod flush;
mod fork;
mod gate;
mod manifest;
mod policy;
mod purge;
mod recovery;
#[cfg(test)]
mod tests;
mod tree;
mod view;

use std::ops::RangeInclusive;
use std::panic::RefUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fs, io};

use lsm_tree::{AbstractTree, AnyTree, Cache};
use traitwire::HeldDescriptors;
use traitwire::sync::{Mutex, RwLock};

use self::compactor::Activity;
use self::gate::{CommitGate, Writer};
use self::manifest::Manifest;
pub(super) use self::policy::reserved_bytes;
use self::purge::Pass;
use self::tree::Tree;
use self::view::{EngineView, call_engine};
use super::base::{Base, BaseView, TableChanges};
use super::damage::{Damage, FileVerifier, SUSPECT_NAME, is_damage, write_error};
use super::header::TablesHeader;
use super::merge::change_bytes;
use super::stream::require;
use crate::services::raft::Index;
use crate::storage::{Disk, RealDisk};

/// How often a flush that waits for compactions looks whether it may begin.
const COMPACTION_POLL: Duration = Duration::from_millis(10);

/// Measures the free space on the disk of a base.
type FreeBytes = Box<dyn Fn() -> u64 + Send + Sync + RefUnwindSafe>;

/// A base in a directory.
pub(super) struct Engine {
    inner: Arc<EngineInner>,
    /// The thread that compacts. [`Base::resume`] or the first write starts it.
    compactor: Mutex<Option<JoinHandle<()>>>,
}

/// What the engine shares with its compactor.
struct EngineInner {
    /// Flushes and compactions share this lock, and reopening the tree takes it exclusively.
    tree: RwLock<Tree>,
    /// Set after a purge or a failed change. The tree is reopened before the next change begins.
    needs_reopening: AtomicBool,
    directory: PathBuf,
    cache_bytes: u64,
    /// The files with lower ids are also those of the base that this one was forked from. It is 0 once that is gone.
    first_own_id: AtomicU64,
    pass: Mutex<Pass>,
    /// The newest view. This lock is held only to clone or replace the pointer, so reads never wait for I/O.
    view: Mutex<Arc<EngineView>>,
    /// Earlier views, which others may still read. Dropping a view deletes files and may block, so readers leave that
    /// to the compactor. This lock is also held while a new view is made, so that an older view never replaces a newer
    /// one.
    retired_views: Mutex<Vec<Arc<EngineView>>>,
    activity: Mutex<Activity>,
    descriptors: HeldDescriptors,
    shared: Arc<Shared>,
    damage: Arc<Damage>,
}

/// What the engine also shares with the filter of a running compaction.
struct Shared {
    contents: Mutex<Contents>,
    gate: CommitGate,
    free_bytes: FreeBytes,
    /// Whether compactions must end, and none may begin.
    is_paused: AtomicBool,
    is_closed: AtomicBool,
}

/// What is known of the rows in the base. Each flush replaces it.
#[derive(Clone, Default)]
struct Contents {
    /// The header of the snapshot that the base is at. If that is unknown, `last_id` is 0, so no table counts as
    /// dropped.
    header: Arc<TablesHeader>,
    /// The bytes of all rows, if they are known.
    row_bytes: Option<u64>,
    /// What a major compaction of these rows has written, even if it did not finish. It corrects an estimate that was
    /// too low, so the same compaction is not tried again and again.
    measured_bytes: u64,
}

impl Contents {
    fn new(header: &TablesHeader) -> Self {
        // A header that has never had a table says nothing about the rows.
        let row_bytes = if header.last_id > 0 { Some(header.totals().bytes) } else { None };
        Self { header: Arc::new(header.clone()), row_bytes, measured_bytes: 0 }
    }
}

/// Checks every byte of the base that a start would open, and changes nothing.
#[cfg(feature = "cli")]
pub(super) fn check(directory: &Path, needed: &RangeInclusive<Index>) -> io::Result<()> {
    recovery::find_base(directory, needed)?.verify()
}

impl Engine {
    /// Creates an empty base in a new directory.
    pub(super) fn create(directory: &Path, cache_bytes: u64, damage: Arc<Damage>) -> io::Result<Self> {
        // This creates the directory.
        RealDisk::new(directory).map_err(write_error)?;
        directory::sync_names(directory)?;
        Self::new(directory, cache_bytes, damage, free_bytes_of(directory)).map_err(write_error)
    }

    /// Opens an existing base, whose index must be in `needed`. If that fails for damage, nothing was changed.
    ///
    /// A read error in an earlier process leaves a marker file, `suspect`. If that exists, this verifies every byte of
    /// the base, and removes the marker if all is intact.
    pub(super) fn open(
        directory: &Path,
        cache_bytes: u64,
        damage: Arc<Damage>,
        needed: &RangeInclusive<Index>,
    ) -> io::Result<Self> {
        let mut found = recovery::find_base(directory, needed)?;
        let suspect = directory.join(SUSPECT_NAME);
        if suspect.exists() {
            tracing::warn!("checks all of {}, where a read has failed", directory.display());
            found.verify()?;
            fs::remove_file(suspect).map_err(write_error)?;
        }
        found.make_current(directory)?;
        Self::new(directory, cache_bytes, damage, free_bytes_of(directory))
    }

    /// Opens the tree without any check, or creates one if the directory is empty.
    fn new(directory: &Path, cache_bytes: u64, damage: Arc<Damage>, free_bytes: FreeBytes) -> io::Result<Self> {
        Self::with_cache(directory, Arc::new(Cache::with_capacity_bytes(cache_bytes)), damage, free_bytes)
    }

    fn with_cache(directory: &Path, cache: Arc<Cache>, damage: Arc<Damage>, free_bytes: FreeBytes) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            contents: Mutex::default(),
            gate: CommitGate::default(),
            free_bytes,
            is_paused: false.into(),
            is_closed: false.into(),
        });
        let cache_bytes = cache.capacity();
        let tree = Tree::open(directory, cache, shared.clone(), policy::BLOCK_BYTES_MIN)?;
        let view = EngineView::new(&tree.lsm)?;
        let inner = EngineInner {
            tree: RwLock::new(tree),
            needs_reopening: false.into(),
            directory: directory.to_owned(),
            cache_bytes,
            first_own_id: AtomicU64::new(0),
            pass: Mutex::default(),
            view: Mutex::new(Arc::new(view)),
            retired_views: Mutex::default(),
            activity: Mutex::default(),
            descriptors: HeldDescriptors::default(),
            shared,
            damage,
        };
        inner.hold_descriptors();
        Ok(Self { inner: Arc::new(inner), compactor: Mutex::default() })
    }

    /// Blocks while a compaction needs the time or the space more than a flush does, and then notes that one has begun.
    /// Fails only if the engine is closed.
    ///
    /// A time limit would gain nothing, because the rows must reach the base in any case. Callers do not wait with it:
    /// they have their deadlines, and a leader hands over once a `WriteStall` shows.
    fn begin_flush(&self) -> io::Result<()> {
        let inner = &self.inner;
        if !inner.try_begin_flush() {
            self.wake_compactor()?;
            while !inner.is_closed() && !inner.try_begin_flush() {
                thread::sleep(COMPACTION_POLL);
            }
        }
        inner.shared.check_open()
    }

    /// Makes the compactor look for work, and starts its thread if there is none.
    fn wake_compactor(&self) -> io::Result<()> {
        let mut compactor = self.compactor.lock();
        if self.inner.is_closed() {
            return Ok(());
        }
        if let Some(running) = &*compactor {
            running.thread().unpark();
        } else {
            let inner = self.inner.clone();
            let builder = thread::Builder::new().name("table-compactor".into());
            *compactor = Some(builder.spawn(move || inner.run_compactor())?);
        }
        Ok(())
    }

    /// Has the compactor write `current` and the manifest again if either is lost or damaged. The tree in memory knows
    /// all that they hold.
    fn check_manifest(&self) -> io::Result<()> {
        let inner = &self.inner;
        let tree = inner.tree.read();
        // The engine holds this lock while it replaces the manifest.
        let manifest_lock = call_engine(|| Ok(tree.lsm.get_version_history_lock()))?;
        let read = Manifest::read_current(&inner.directory);
        drop(manifest_lock);
        drop(tree);
        match read {
            Ok(_) => Ok(()),
            Err(error) if is_damage(&error) => {
                if !inner.needs_reopening.swap(true, Ordering::Relaxed) {
                    tracing::warn!(%error, "writes the manifest of {} again", inner.directory.display());
                }
                self.wake_compactor()
            }
            Err(error) => Err(error),
        }
    }
}

fn free_bytes_of(directory: &Path) -> FreeBytes {
    let directory = directory.to_owned();
    Box::new(move || RealDisk::view(&directory).free_bytes().unwrap_or(u64::MAX))
}

impl Base for Engine {
    fn view(&self) -> Arc<dyn BaseView> {
        self.inner.view()
    }

    /// Adds the changes and `index` to the tree as one sorted run. It may first wait for compactions.
    fn write(&self, index: Index, header: &TablesHeader, changes: TableChanges<'_>) -> io::Result<()> {
        self.begin_flush()?;
        let inner = &self.inner;
        let mut flushed_bytes = 0;
        let mut changes = changes.inspect(|change| {
            if let Ok((_, change)) = change {
                flushed_bytes += change_bytes(change);
            }
        });
        let written = inner.change_files(Writer::Flush, |tree| inner.add_run(&tree.lsm, index, header, &mut changes));
        inner.activity.lock().end_flush(flushed_bytes);
        // After a failure, the compactor removes the unfinished files.
        let woken = self.wake_compactor();
        written.map_err(write_error).and(woken)
    }

    fn fork(&self, name: &str) -> io::Result<Box<dyn Base>> {
        let fork = self.fork_to(&self.inner.directory.with_file_name(name)).map_err(write_error)?;
        Ok(Box::new(fork))
    }

    fn note_unshared(&self) {
        if self.inner.first_own_id.swap(0, Ordering::Relaxed) > 0 {
            // The next flush wakes it too.
            let _ = self.wake_compactor();
        }
    }

    fn pause_compactions(&self, is_paused: bool) {
        self.inner.shared.is_paused.store(is_paused, Ordering::Relaxed);
        if !is_paused {
            // The next flush wakes it too.
            let _ = self.wake_compactor();
        }
        while is_paused && self.inner.activity.lock().is_compacting() {
            thread::sleep(COMPACTION_POLL);
        }
    }

    fn resume(&self, index: Index, header: &TablesHeader) -> io::Result<()> {
        let mut contents = Contents::new(header);
        // A base that is behind keeps its tables until the flush. The size of the rows is still the best estimate.
        if self.inner.view().index() != index {
            contents.header = Arc::default();
        }
        *self.inner.shared.contents.lock() = contents;
        self.wake_compactor()
    }

    fn reserved_bytes(&self, row_bytes: u64) -> u64 {
        reserved_bytes(self.inner.view().sizes().expected_bytes(row_bytes))
    }

    fn compaction_failure(&self) -> Option<String> {
        self.inner.activity.lock().lasting_failure()
    }

    /// Checks that each file exists, and repairs the manifest (the engine's list of its files). Returns a verifier for
    /// the content of each file.
    fn file_verifiers(&self) -> io::Result<Vec<FileVerifier>> {
        let inner = &self.inner;
        // A purge removes files before the view is renewed, but not while this lock is held.
        let tree = inner.tree.read();
        if tree.has_purged_files() {
            return Ok(Vec::new());
        }
        // While this lock is held, the view stays the newest one, so none of its files is removed.
        let retired_views = inner.retired_views.lock();
        let mut verifiers = Vec::new();
        for file in inner.view().files() {
            require(file.path.try_exists()?, &format!("file {} is gone", file.id()))?;
            verifiers.push(FileVerifier::new(&file.path, file.checksum().into_u128(), inner.damage.clone()));
        }
        drop(retired_views);
        drop(tree);
        self.check_manifest()?;
        Ok(verifiers)
    }

    /// Interrupts any compaction, and blocks until the compactor's thread has ended.
    fn close(&self) {
        self.inner.shared.is_closed.store(true, Ordering::Relaxed);
        // The lock is held until the thread has ended, so that a second caller waits too.
        let mut compactor = self.compactor.lock();
        if let Some(running) = compactor.take() {
            running.thread().unpark();
            // If the thread has panicked, it has reported that itself.
            let _ = running.join();
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.close();
    }
}

impl EngineInner {
    fn view(&self) -> Arc<EngineView> {
        self.view.lock().clone()
    }

    fn is_closed(&self) -> bool {
        self.shared.is_closed.load(Ordering::Relaxed)
    }

    /// Replaces the view that readers get by one of the tree's current files. The old view is left for the compactor to
    /// drop. A failure is recorded as damage.
    fn renew_view(&self, lsm: &AnyTree) -> io::Result<()> {
        let mut retired_views = self.retired_views.lock();
        let view = call_engine(|| Ok(EngineView::new(lsm)?)).inspect_err(|error| self.damage.note(error))?;
        let old_view = std::mem::replace(&mut *self.view.lock(), Arc::new(view));
        retired_views.push(old_view);
        self.hold_descriptors();
        Ok(())
    }

    /// Drops the old views that nobody else holds, which deletes the files that compactions have replaced. Returns
    /// whether any are left.
    fn drop_unused_views(&self) -> bool {
        let mut retired_views = self.retired_views.lock();
        retired_views.retain(|view| Arc::strong_count(view) > 1);
        !retired_views.is_empty()
    }

    /// Keeps connections from taking the descriptors of the files. Each file is open, and a major compaction or
    /// reopening the tree opens as many again. A bulk read opens one more of each run.
    fn hold_descriptors(&self) {
        let view = self.view();
        self.descriptors.set(2 * view.files().count() + view.runs.len());
    }
}

impl Shared {
    fn check_open(&self) -> io::Result<()> {
        if self.is_closed.load(Ordering::Relaxed) { Err(gate::interrupted("the node is stopping")) } else { Ok(()) }
    }
}
