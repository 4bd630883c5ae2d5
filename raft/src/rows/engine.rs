//! The base on disk: one tree of the crate `lsm-tree` for all tables.
//!
//! Each write adds one sorted run, which includes the index of its snapshot, so rows and index change atomically. The
//! tree has checksums and no journal, which the Raft log would duplicate.

mod compactor;
mod directory;
mod filter;
mod view;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use std::{fs, io};

use lsm_tree::config::PinningPolicy;
use lsm_tree::{AbstractTree, AnyTree, Cache, Config, SequenceNumberCounter};
use traitwire::sync::{Mutex, RwLock};

use self::directory::{FILES_NAME, check_files, check_manifest};
use self::filter::LiveTables;
use self::view::{EngineView, INDEX_TABLE, call_engine, engine_key};
use super::base::{Base, BaseView, TableChanges};
use super::damage::{Damage, FileVerifier, SUSPECT_NAME};
use super::header::TablesHeader;
use super::stream::require;
use crate::services::raft::Index;
use crate::storage::{Disk, RealDisk};

/// Each run slows reads. With this many, a write waits for compactions.
const RUNS_MAX: usize = 48;

/// How long a write waits for compactions before it fails, and how often it counts the runs meanwhile.
const COMPACTION_WAIT_MAX: Duration = Duration::from_secs(30);
const COMPACTION_POLL: Duration = Duration::from_millis(20);

/// A base in a directory.
pub(super) struct Engine {
    inner: Arc<EngineInner>,
    /// The thread that compacts. The first write starts it.
    compactor: Mutex<Option<JoinHandle<()>>>,
}

/// What the engine shares with its compactor.
struct EngineInner {
    lsm: AnyTree,
    directory: PathBuf,
    /// The newest view. This lock is held only to clone or replace the pointer, so reads never wait for I/O.
    view: Mutex<Arc<EngineView>>,
    /// Earlier views, which others may still read. Dropping a view deletes files and may block, so the compactor does
    /// that. This lock is also held while a new view is made, so that an older view never replaces a newer one.
    retired_views: Mutex<Vec<Arc<EngineView>>>,
    /// Flushes and compactions share this lock. The removal of unfinished files takes it exclusively, so that it does
    /// not remove a file that is being written.
    file_creation: RwLock<()>,
    live_tables: Arc<LiveTables>,
    damage: Arc<Damage>,
}

/// Checks every byte of a base, and changes nothing.
#[cfg(feature = "cli")]
pub(super) fn check(directory: &Path) -> io::Result<()> {
    // Opening a tree removes the files that it does not need. So this opens a temporary directory with links to the
    // files, and without a cache.
    let mirror = directory::mirror(directory)?;
    let engine = Engine::open(mirror.path(), 0, Arc::default())?;
    engine.verify_all_files()
}

impl Engine {
    /// Creates an empty base in a new directory.
    pub(super) fn create(directory: &Path, cache_bytes: u64, damage: Arc<Damage>) -> io::Result<Self> {
        // This creates the directory.
        RealDisk::new(directory)?;
        Self::open_unchecked(directory, cache_bytes, damage)
    }

    /// Opens an existing base. Fails if its manifest (the engine's list of its files) is damaged, or if it has a file
    /// that is foreign or would crash the engine. The content of the files is verified only after an earlier read
    /// error.
    pub(super) fn open(directory: &Path, cache_bytes: u64, damage: Arc<Damage>) -> io::Result<Self> {
        check_manifest(directory)?;
        check_files(directory)?;
        Self::open_unchecked(directory, cache_bytes, damage)
    }

    /// Opens the tree, or creates one if the directory is empty. Unlike `open`, it does not check the directory first.
    ///
    /// A read error in an earlier process leaves a marker file, `suspect`. If that exists, this verifies every byte of
    /// the base, and removes the marker if all is intact.
    fn open_unchecked(directory: &Path, cache_bytes: u64, damage: Arc<Damage>) -> io::Result<Self> {
        // An earlier process may have created or renamed files without syncing the directory. That must be durable
        // first, because opening the tree removes the files of older manifests (the engine's lists of its files).
        // `RealDisk::view` opens a directory without creating it, and `sync_names` syncs that directory.
        RealDisk::view(directory).sync_names()?;
        if let Some(parent) = directory.parent() {
            RealDisk::view(parent).sync_names()?;
        }
        let live_tables = Arc::new(LiveTables::default());
        let lsm = open_tree(directory, cache_bytes, live_tables.clone())?;
        let view = EngineView::new(&lsm)?;
        let inner = EngineInner {
            lsm,
            directory: directory.to_owned(),
            view: Mutex::new(Arc::new(view)),
            retired_views: Mutex::default(),
            file_creation: RwLock::default(),
            live_tables,
            damage,
        };
        let engine = Self { inner: Arc::new(inner), compactor: Mutex::default() };

        let suspect = directory.join(SUSPECT_NAME);
        if suspect.exists() {
            tracing::warn!("checks all of {}, where a read has failed", directory.display());
            engine.verify_all_files()?;
            fs::remove_file(suspect)?;
        }
        Ok(engine)
    }

    /// Compares each file with its checksum. An error in reading one becomes `InvalidData`, which counts as damage.
    fn verify_all_files(&self) -> io::Result<()> {
        for mut verifier in self.file_verifiers()? {
            let mut has_more = true;
            while has_more {
                has_more =
                    verifier.verify_piece().map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            }
        }
        Ok(())
    }

    /// Blocks until compactions have merged the base into fewer than [`RUNS_MAX`] sorted runs. Fails if that takes too
    /// long, or if the engine is closed meanwhile.
    fn wait_for_compactions(&self) -> io::Result<()> {
        let began = Instant::now();
        while self.inner.view().runs.len() >= RUNS_MAX {
            self.wake_compactor()?;
            if began.elapsed() >= COMPACTION_WAIT_MAX || self.inner.is_closed() {
                return Err(io::Error::other("the tables wait for their compaction, which needs time or free space"));
            }
            thread::sleep(COMPACTION_POLL);
        }
        Ok(())
    }

    /// Makes the compactor look for work, and starts its thread if there is none.
    fn wake_compactor(&self) -> io::Result<()> {
        let mut compactor = self.compactor.lock();
        if let Some(running) = &*compactor {
            running.thread().unpark();
        } else {
            let inner = self.inner.clone();
            let builder = thread::Builder::new().name("table-compactor".into());
            *compactor = Some(builder.spawn(move || inner.run_compactor())?);
        }
        Ok(())
    }
}

/// Opens or creates the tree with our settings. Its compactions ask `live_tables` which tables still exist, and drop
/// the rows of all others.
fn open_tree(directory: &Path, cache_bytes: u64, live_tables: Arc<LiveTables>) -> io::Result<AnyTree> {
    let next_seqno = SequenceNumberCounter::default();
    // Only the engine's own reads go by this counter. Ours read the files directly, so it need not be restored.
    let visible_seqno = SequenceNumberCounter::default();
    // The indexes and Bloom filters of the files are split into small parts (partitioning), and none is kept in memory
    // outside the cache (pinning). So memory does not grow with the rows.
    let config = Config::new(directory, next_seqno.clone(), visible_seqno)
        .use_cache(Arc::new(Cache::with_capacity_bytes(cache_bytes)))
        // Without a cache of descriptors, each file stays open for as long as a view has it.
        .use_descriptor_table(None)
        .index_block_partitioning_policy(PinningPolicy::all(true))
        .filter_block_partitioning_policy(PinningPolicy::all(true))
        .index_block_pinning_policy(PinningPolicy::all(false))
        .filter_block_pinning_policy(PinningPolicy::all(false))
        .with_compaction_filter_factory(Some(live_tables));
    let lsm = call_engine(|| config.open())?;
    // A compaction keeps the version of a row with the highest sequence number, so new runs must continue the count.
    next_seqno.set(lsm.get_highest_persisted_seqno().unwrap_or(0) + 1);
    Ok(lsm)
}

impl Base for Engine {
    fn view(&self) -> Arc<dyn BaseView> {
        self.inner.view()
    }

    /// Adds the changes and `index` to the tree as one sorted run. If there are too many runs, it first blocks until
    /// compactions have merged some.
    fn write(&self, index: Index, header: &TablesHeader, changes: TableChanges<'_>) -> io::Result<()> {
        self.wait_for_compactions()?;
        self.inner.change_files(|| {
            // The changes are sorted, so they bypass the memtable and go straight into files.
            let mut run = self.inner.lsm.ingestion()?;
            for change in changes {
                let (table, (key, value)) = change?;
                match value {
                    Some(value) => run.write(engine_key(table, &key), value)?,
                    None => run.write_tombstone(engine_key(table, &key))?,
                }
            }
            // The index is a row of a reserved table in the same run, so it changes atomically with the other rows.
            run.write(engine_key(INDEX_TABLE, &[]), index.to_le_bytes())?;
            run.finish()
        })?;
        // Compactions drop the rows of the tables that this header lacks. They may do so only now that the base is at
        // `index`.
        *self.inner.live_tables.header.lock() = Arc::new(header.clone());
        self.wake_compactor()
    }

    /// Checks the manifest (the engine's list of its files) and that each file exists. Returns a verifier for the
    /// content of each.
    fn file_verifiers(&self) -> io::Result<Vec<FileVerifier>> {
        let inner = &self.inner;
        // The engine holds this lock while it replaces the manifest.
        let manifest_lock = call_engine(|| Ok(inner.lsm.get_version_history_lock()))?;
        check_manifest(&inner.directory)?;
        drop(manifest_lock);

        // While this lock is held, the view stays the newest one, so none of its files is removed.
        let _retired_views = inner.retired_views.lock();
        let view = inner.view();
        let mut verifiers = Vec::new();
        for file in view.files() {
            require(file.path.try_exists()?, &format!("file {} is gone", file.id()))?;
            verifiers.push(FileVerifier::new(&file.path, file.checksum().into_u128(), inner.damage.clone()));
        }
        Ok(verifiers)
    }

    /// Interrupts any compaction, and blocks until the compactor's thread has ended.
    fn close(&self) {
        self.inner.live_tables.is_closed.store(true, Ordering::Relaxed);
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
        self.live_tables.is_closed.load(Ordering::Relaxed)
    }

    /// Runs `work`, a flush or a compaction, and then lets readers see the resulting files. If the work fails, this
    /// removes the files that it has left unfinished, and returns its error.
    fn change_files(&self, work: impl FnOnce() -> lsm_tree::Result<()>) -> io::Result<()> {
        let file_creation = self.file_creation.read();
        // `call_engine` turns the engine's errors and panics into I/O errors.
        let result = call_engine(work);
        self.renew_view()?;
        // The removal below takes this lock exclusively.
        drop(file_creation);
        if result.is_err() && !self.is_closed() {
            // If this fails too, the next start removes the files.
            let _ = self.remove_unfinished_files();
        }
        result
    }

    /// Replaces the view that readers get by one of the tree's current files. The old view is left for the compactor to
    /// drop. A failure is recorded as damage.
    fn renew_view(&self) -> io::Result<()> {
        let mut retired_views = self.retired_views.lock();
        let view = call_engine(|| Ok(EngineView::new(&self.lsm)?)).inspect_err(|error| self.damage.note(error))?;
        let old_view = std::mem::replace(&mut *self.view.lock(), Arc::new(view));
        retired_views.push(old_view);
        Ok(())
    }

    /// Removes the files that the manifest (the engine's list of its files) lacks. The engine leaves those of failed
    /// work behind, and they may be what fills the disk. Waits for any running flush or compaction first.
    fn remove_unfinished_files(&self) -> io::Result<()> {
        let _no_file_creation = self.file_creation.write();
        // A version is the manifest as the engine has it in memory. The engine calls its files tables.
        let version = self.lsm.current_version();
        // The work may have failed after its manifest reached the disk, which then has another number than this
        // version. The next start would need its files, so nothing is removed.
        // `check_manifest` returns the number on the disk.
        require(check_manifest(&self.directory)? == version.id(), "the manifest on disk may need them")?;
        let listed: BTreeSet<String> = version.iter_tables().map(|file| file.id().to_string()).collect();
        let files = RealDisk::view(&self.directory.join(FILES_NAME));
        for name in files.list()? {
            if !listed.contains(&name) {
                files.remove(&name)?;
            }
        }
        Ok(())
    }
}
