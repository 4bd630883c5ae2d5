//! The base on disk: one tree of the crate `lsm-tree` for all tables, and the thread that compacts it.
//!
//! Each write is one sorted run, which includes the index. A view holds its files open, so a compaction may drop every
//! old version of a row.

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

use lsm_tree::compaction::Leveled;
use lsm_tree::config::PinningPolicy;
use lsm_tree::{AbstractTree, AnyTree, Cache, Config, SeqNo, SequenceNumberCounter};
use traitwire::sync::{Mutex, RwLock};

use self::directory::{FILES_NAME, check_files, check_manifest};
use self::filter::Wanted;
use self::view::{Files, INDEX_TABLE, full_key, guarded};
use super::base::{Base, Damage, FileVerifier, Rows, SUSPECT_NAME, View, is_damage};
use super::header::TablesHeader;
use super::stream::require;
use crate::services::raft::Index;
use crate::storage::{Disk, RealDisk};

/// The size of the files that a compaction writes.
const FILE_BYTES: u64 = 32 << 20;

/// With this many runs, a write waits for the compaction, for at most this time.
const RUNS_MAX: usize = 48;
const COMPACTION_WAIT_MAX: Duration = Duration::from_secs(30);
const COMPACTION_POLL: Duration = Duration::from_millis(20);

/// All files are rewritten once they take this much more than twice what their rows need.
const GARBAGE_BYTES_MAX: u64 = 8 << 20;

/// The free space that a compaction of some files needs, unless all of them are smaller.
const STEP_BYTES: u64 = 16 * FILE_BYTES;

/// How often a compaction is tried again that has failed, or has found no room.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Engine {
    tree: Arc<Tree>,
    /// It begins with the first write.
    compactor: Mutex<Option<JoinHandle<()>>>,
}

struct Tree {
    lsm: AnyTree,
    folder: PathBuf,
    view: Mutex<Arc<Files>>,
    /// Earlier views that others still read. They are dropped here, since that deletes files. This is locked while the
    /// view is renewed, so that it never goes back.
    retired: Mutex<Vec<Arc<Files>>>,
    /// Shared by all who create files.
    creating: RwLock<()>,
    wanted: Arc<Wanted>,
    damage: Arc<Damage>,
}

/// Checks every byte of a base, and changes nothing.
#[cfg(feature = "cli")]
pub(super) fn check(folder: &Path) -> io::Result<()> {
    let mirror = directory::mirror(folder)?;
    Engine::open(mirror.path(), false, 0, Arc::default())?.check_all()
}

impl Engine {
    pub(super) fn open(folder: &Path, is_new: bool, cache_bytes: u64, damage: Arc<Damage>) -> io::Result<Self> {
        if is_new {
            RealDisk::new(folder)?;
        } else {
            check_manifest(folder)?;
            check_files(folder)?;
        }
        // An earlier process may have left names unsynced too. Opening removes the files of older manifests.
        folder.ancestors().take(2).try_for_each(|folder| RealDisk::view(folder).sync_names())?;
        let (wanted, seqno) = (Arc::new(Wanted::default()), SequenceNumberCounter::default());
        // Indexes and filters are read in small parts through the cache, so that memory does not grow with the rows.
        let config = Config::new(folder, seqno.clone(), SequenceNumberCounter::default())
            .use_cache(Arc::new(Cache::with_capacity_bytes(cache_bytes)))
            .use_descriptor_table(None)
            .index_block_partitioning_policy(PinningPolicy::all(true))
            .filter_block_partitioning_policy(PinningPolicy::all(true))
            .index_block_pinning_policy(PinningPolicy::all(false))
            .filter_block_pinning_policy(PinningPolicy::all(false))
            .with_compaction_filter_factory(Some(wanted.clone()));
        let lsm = guarded(|| config.open())?;
        seqno.set(lsm.get_highest_persisted_seqno().unwrap_or(0) + 1);
        let (view, (retired, creating)) = (Mutex::new(Arc::new(Files::new(&lsm)?)), Default::default());
        let tree = Tree { lsm, folder: folder.to_owned(), view, retired, creating, wanted, damage };
        let engine = Self { tree: Arc::new(tree), compactor: Mutex::default() };
        if folder.join(SUSPECT_NAME).exists() {
            tracing::warn!("checks all of {}, where a read has failed", folder.display());
            engine.check_all()?;
            fs::remove_file(folder.join(SUSPECT_NAME))?;
        }
        Ok(engine)
    }

    fn check_all(&self) -> io::Result<()> {
        for mut file in self.file_verifiers()? {
            while file.read().map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))? {}
        }
        Ok(())
    }

    fn wake_compactor(&self) -> io::Result<()> {
        let (mut compactor, tree) = (self.compactor.lock(), self.tree.clone());
        match &*compactor {
            Some(running) => running.thread().unpark(),
            None => *compactor = Some(thread::Builder::new().name("table-compactor".into()).spawn(move || tree.run())?),
        }
        Ok(())
    }
}

impl Base for Engine {
    fn view(&self) -> Arc<dyn View> {
        self.tree.view()
    }

    fn write(&self, index: Index, outline: &TablesHeader, changes: Rows<'_>) -> io::Result<()> {
        let (tree, began) = (&self.tree, Instant::now());
        while tree.view().runs.len() >= RUNS_MAX {
            self.wake_compactor()?;
            if began.elapsed() >= COMPACTION_WAIT_MAX || tree.is_closed() {
                return Err(io::Error::other("the tables wait for their compaction, which needs time or free space"));
            }
            thread::sleep(COMPACTION_POLL);
        }
        tree.change(|| {
            let mut run = tree.lsm.ingestion()?;
            for change in changes {
                match change? {
                    (table, (key, Some(value))) => run.write(full_key(table, &key), value)?,
                    (table, (key, None)) => run.write_tombstone(full_key(table, &key))?,
                }
            }
            run.write(full_key(INDEX_TABLE, &[]), index.to_le_bytes())?;
            run.finish()
        })?;
        *tree.wanted.outline.lock() = Arc::new(outline.clone());
        self.wake_compactor()
    }

    fn file_verifiers(&self) -> io::Result<Vec<FileVerifier>> {
        let tree = &self.tree;
        let versions = guarded(|| Ok(tree.lsm.get_version_history_lock()))?;
        check_manifest(&tree.folder)?;
        drop(versions);
        // No file of the newest view is removed while this runs.
        let (_unchanged, view) = (tree.retired.lock(), tree.view());
        let scan = |file: &lsm_tree::Table| {
            require(file.path.try_exists()?, &format!("file {} is gone", file.id()))?;
            Ok(FileVerifier::new(&file.path, file.checksum().into_u128(), tree.damage.clone()))
        };
        view.all().map(scan).collect()
    }

    fn close(&self) {
        self.tree.wanted.is_closed.store(true, Ordering::Relaxed);
        // The lock is held meanwhile, so that a second caller waits too.
        if let Some(compactor) = self.compactor.lock().take() {
            compactor.thread().unpark();
            let _has_reported_its_panic = compactor.join();
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.close();
    }
}

impl Tree {
    fn view(&self) -> Arc<Files> {
        self.view.lock().clone()
    }

    fn is_closed(&self) -> bool {
        self.wanted.is_closed.load(Ordering::Relaxed)
    }

    /// Changes the files, and renews the view.
    fn change(&self, work: impl FnOnce() -> lsm_tree::Result<()>) -> io::Result<()> {
        let creating = self.creating.read();
        let changed = guarded(work);
        let mut retired = self.retired.lock();
        let view = guarded(|| Ok(Files::new(&self.lsm)?)).inspect_err(|error| self.damage.note(error))?;
        retired.push(std::mem::replace(&mut *self.view.lock(), Arc::new(view)));
        drop((retired, creating));
        if changed.is_err() && !self.is_closed() {
            let _left_to_the_next_start = self.remove_unfinished();
        }
        changed
    }

    /// The engine leaves the files of failed work, which may be what fills the disk.
    fn remove_unfinished(&self) -> io::Result<()> {
        let (_alone, version) = (self.creating.write(), self.lsm.current_version());
        require(check_manifest(&self.folder)? == version.id(), "the manifest on disk may need them")?;
        let needed: BTreeSet<_> = version.iter_tables().map(|file| file.id().to_string()).collect();
        let files = RealDisk::view(&self.folder.join(FILES_NAME));
        files.list()?.iter().filter(|name| !needed.contains(*name)).try_for_each(|name| files.remove(name))
    }

    /// The thread.
    fn run(&self) {
        // What a byte of rows takes in files without garbage. Long keys take more, because indexes repeat them.
        let mut ratio = 1.0;
        while !self.is_closed() {
            self.retired.lock().retain(|view| Arc::strong_count(view) > 1);
            match self.compact(&mut ratio) {
                Ok(true) => continue,
                Err(error) if is_damage(&error) => return self.damage.note(&error),
                Err(error) if !self.is_closed() => tracing::warn!(%error, "the tables could not be compacted"),
                Ok(false) | Err(_) => {}
            }
            thread::park_timeout(RETRY_INTERVAL);
        }
    }

    /// Does one compaction, if one is due and has room. Returns whether the files have changed.
    fn compact(&self, ratio: &mut f64) -> io::Result<bool> {
        let (file_bytes, version) = (self.view().file_bytes(), self.lsm.current_version().id());
        let outline = self.wanted.outline.lock().clone();
        let row_bytes = outline.totals().bytes;
        let needed = (row_bytes.max(1) as f64 * *ratio) as u64;
        let free = RealDisk::view(&self.folder).free_bytes().unwrap_or(u64::MAX);
        if outline.last_id > 0
            && file_bytes.saturating_sub(GARBAGE_BYTES_MAX) / 2 > needed
            && free > needed + needed / 8
        {
            self.change(|| self.lsm.major_compact(FILE_BYTES, SeqNo::MAX))?;
            let oldest: u64 = self.view().runs.last().map_or(0, |run| run.iter().map(|it| it.metadata.file_size).sum());
            *ratio = if oldest > GARBAGE_BYTES_MAX { (oldest as f64 / row_bytes.max(1) as f64).max(1.0) } else { 1.0 };
        } else if free > file_bytes.min(STEP_BYTES) {
            let strategy = Arc::new(Leveled::default().with_table_target_size(FILE_BYTES));
            self.change(|| self.lsm.compact(strategy, SeqNo::MAX))?;
        }
        Ok(self.lsm.current_version().id() != version)
    }
}
