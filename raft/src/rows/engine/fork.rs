//! Makes a second tree with the rows of the first. Files never change, so hard links can share them.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::{fs, io};

use lsm_tree::AbstractTree;

use super::directory::{FILES_NAME, sync_names};
use super::manifest::Manifest;
use super::view::call_engine;
use super::{Engine, free_bytes_of};
use crate::storage::{Disk, RealDisk, is_disk_full};

impl Engine {
    /// Creates the fork in a new directory. No flush may run meanwhile, and compactions must be paused.
    pub(super) fn fork_to(&self, directory: &Path) -> io::Result<Self> {
        let inner = &self.inner;
        // This also removes what an interrupted compaction has written.
        inner.reopen_if_needed()?;
        let tree = inner.tree.read();
        let manifest = call_engine(|| Ok(Manifest::of(&tree.lsm)))?;

        let originals = inner.directory.join(FILES_NAME);
        // This creates the directories.
        let links = RealDisk::new(&directory.join(FILES_NAME))?;
        for file in manifest.runs().flatten() {
            let name = file.id.to_string();
            link_or_copy(&originals.join(&name), &links.path(&name))?;
        }
        links.sync_names()?;
        manifest.make_current(directory)?;
        sync_names(directory)?;

        let fork = Self::with_cache(directory, tree.cache.clone(), inner.damage.clone(), free_bytes_of(directory))?;
        fork.inner.shared.contents.lock().clone_from(&inner.shared.contents.lock());
        let first_own_id = fork.inner.tree.read().lsm.next_table_id();
        fork.inner.first_own_id.store(first_own_id, Ordering::Relaxed);
        Ok(fork)
    }
}

/// Some network file systems have no hard links, and refuse them with various errors.
fn link_or_copy(original: &Path, link: &Path) -> io::Result<()> {
    match fs::hard_link(original, link) {
        Err(error) if !is_disk_full(&error) => {
            fs::copy(original, link)?;
            fs::File::open(link)?.sync_all()
        }
        linked => linked,
    }
}
