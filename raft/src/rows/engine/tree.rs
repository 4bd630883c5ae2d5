//! Opens the tree, changes its files, and reopens it after a purge or a failed change.
//!
//! The tree in memory advances only after a commit is durable, so it is always a state that the disk has had. After a
//! failure, the disk is put back to that state.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, RwLockReadGuard};

use lsm_tree::config::{BlockSizePolicy, PinningPolicy};
use lsm_tree::{AbstractTree, AnyTree, Cache, Config, SequenceNumberCounter};
use traitwire::sync::Mutex;

use super::directory::{check_files, remove_leftovers};
use super::filter::FilterFactory;
use super::gate::Writer;
use super::manifest::{ListedFile, Manifest};
use super::view::call_engine;
use super::{EngineInner, Shared};
use crate::rows::damage::is_damage;

/// The open tree, with the settings that it needs to be reopened.
pub(super) struct Tree {
    pub(super) lsm: AnyTree,
    pub(super) cache: Arc<Cache>,
    /// The size of the blocks in new files.
    pub(super) block_bytes: u32,
    /// The files that a purge has copied, by their ids, each with its durable copy. Reopening replaces them.
    pub(super) purged: Mutex<BTreeMap<u64, Option<ListedFile>>>,
    /// Whether our own write of the manifest has failed. It may then read well without being durable.
    has_unsynced_manifest: bool,
}

impl Tree {
    /// Opens the tree with our settings, or creates one if the directory has no `current`.
    pub(super) fn open(directory: &Path, cache: Arc<Cache>, shared: Arc<Shared>, block_bytes: u32) -> io::Result<Self> {
        let next_seqno = SequenceNumberCounter::default();
        // Only the engine's own reads go by this counter. Ours read the files directly, so it need not be restored.
        let visible_seqno = SequenceNumberCounter::default();
        // The indexes and Bloom filters of the files are split into small parts (partitioning), which are read through
        // the cache. Only the list of those parts, the top index, stays in memory (pinning).
        let config = Config::new(directory, next_seqno.clone(), visible_seqno)
            .use_cache(cache.clone())
            // Each file stays open for as long as a view has it, so no read can fail for lack of a descriptor.
            .use_descriptor_table(None)
            .data_block_size_policy(BlockSizePolicy::all(block_bytes))
            .index_block_partitioning_policy(PinningPolicy::all(true))
            .filter_block_partitioning_policy(PinningPolicy::all(true))
            .index_block_pinning_policy(PinningPolicy::all(false))
            .filter_block_pinning_policy(PinningPolicy::all(false))
            .with_compaction_filter_factory(Some(Arc::new(FilterFactory(shared))));
        let lsm = call_engine(|| config.open())?;
        // A compaction keeps the version of a row with the highest sequence number, so new runs must continue the
        // count.
        next_seqno.set(lsm.get_highest_persisted_seqno().unwrap_or(0) + 1);
        Ok(Self { lsm, cache, block_bytes, purged: Mutex::default(), has_unsynced_manifest: false })
    }

    pub(super) fn has_purged_files(&self) -> bool {
        !self.purged.lock().is_empty()
    }

    /// Makes the directory durably hold the files of this tree, or their copies, and no others. Returns its manifest.
    fn restore_directory(&mut self, directory: &Path) -> io::Result<Manifest> {
        let mut manifest = call_engine(|| Ok(Manifest::of(&self.lsm)))?;
        if self.has_purged_files() {
            manifest.replace_files(&self.purged.lock());
        }
        let is_current = match Manifest::read_current(directory) {
            Ok(current) => current.number == manifest.number,
            Err(error) if is_damage(&error) => false,
            Err(error) => return Err(error),
        };
        // Nothing is written without need, because the leftovers may have filled the disk.
        if !is_current || self.has_unsynced_manifest {
            self.has_unsynced_manifest = true;
            manifest.make_current(directory)?;
            self.has_unsynced_manifest = false;
        }
        remove_leftovers(directory, &manifest)?;
        Ok(manifest)
    }
}

impl EngineInner {
    /// Runs `work`, a flush or a compaction, and then lets readers see the resulting files. The work must enter the
    /// gate before it commits. If it fails, the tree is reopened before the next change.
    pub(super) fn change_files<T>(
        &self,
        writer: Writer,
        work: impl FnOnce(&Tree) -> lsm_tree::Result<T>,
    ) -> io::Result<T> {
        let tree = self.tree_for_change()?;
        let version_before = call_engine(|| Ok(tree.lsm.current_version().id()))?;
        let result = call_engine(|| work(&tree));
        if result.is_err() {
            self.needs_reopening.store(true, Ordering::Relaxed);
            self.shared.gate.note_failure(writer);
        }
        // The engine gives each set of files a new version. Even failed work may have committed one.
        let renewed = match call_engine(|| Ok(tree.lsm.current_version().id())) {
            Ok(version) if version == version_before => Ok(()),
            _ => self.renew_view(&tree.lsm),
        };
        self.shared.gate.leave(writer);
        renewed.and(result)
    }

    /// The tree, once its files are those that it lists.
    fn tree_for_change(&self) -> io::Result<RwLockReadGuard<'_, Tree>> {
        loop {
            self.reopen_if_needed()?;
            let tree = self.tree.read();
            // A purge may have ended meanwhile, and another thread may have failed halfway through its replacements.
            if !tree.has_purged_files() {
                return Ok(tree);
            }
        }
    }

    /// Reopens the tree after a purge or a failed change, or if its keys need larger blocks. This waits for any running
    /// change.
    pub(super) fn reopen_if_needed(&self) -> io::Result<()> {
        let block_bytes = self.view().sizes().block_bytes();
        let is_needed = |tree: &Tree| self.needs_reopening.load(Ordering::Relaxed) || block_bytes > tree.block_bytes;
        if !is_needed(&self.tree.read()) {
            return Ok(());
        }
        let mut tree = self.tree.write();
        if !is_needed(&tree) {
            return Ok(());
        }
        // Once the engine is closed, the directory may belong to another node.
        self.shared.check_open()?;
        let manifest = tree.restore_directory(&self.directory)?;
        check_files(&self.directory)?;
        let block_bytes = block_bytes.max(tree.block_bytes);
        let reopened = Tree::open(&self.directory, tree.cache.clone(), self.shared.clone(), block_bytes)?;
        // The engine creates an empty tree if `current` has just been removed.
        if reopened.lsm.current_version().id() != manifest.number {
            return Err(io::Error::other("the manifest of the tables has changed while they were opened"));
        }
        // Old views delete replaced files by their number, so no new file may get one of those numbers.
        while reopened.lsm.next_table_id() < tree.lsm.next_table_id() {
            reopened.lsm.get_next_table_id();
        }
        self.renew_view(&reopened.lsm)?;
        *tree = reopened;
        // This closes the descriptors of the old tree.
        self.drop_unused_views();
        self.shared.gate.unbar();
        self.needs_reopening.store(false, Ordering::Relaxed);
        Ok(())
    }
}
