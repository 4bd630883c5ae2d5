//! Takes changed rows out of memory before a checkpoint may have them.
//!
//! The base of a checkpoint holds only what a quorum has confirmed, and the check that confirms a burst of commands
//! comes after all of them in the log. So their changes go to a *fork*: a second base that shares the files of the
//! first. Tables read the fork from then on, and the next checkpoint names it. So no row is copied again.
//!
//! Invariant: a base that a checkpoint names takes no write but the flush of such a checkpoint. It stays on the disk
//! until a later snapshot is durable.

use std::io;
use std::sync::Arc;

use super::backend::OpenBase;
use super::base::TableChanges;
use super::header::TablesHeader;
use super::store::RowStore;
use crate::rules;
use crate::services::raft::Index;
use crate::storage::directory::may_have_several_snapshots;

/// All of this needs the guard of [`RowStore::begin_writing`].
impl RowStore {
    /// Writes changes that no checkpoint has to the base, or to a fork of it if a checkpoint names that.
    pub(super) fn write_ahead(
        &self,
        current: &Arc<OpenBase>,
        (index, header): (Index, &TablesHeader),
        changes: TableChanges<'_>,
    ) -> io::Result<()> {
        if rules::snapshots::may_spill_into_base(current.is_named()) {
            return current.base.write(index, header, changes);
        }
        self.remove_unused_bases();
        // A compaction would take the room of the changes, and free nothing while the fork has the old files.
        current.base.pause_compactions(true);
        let forked = self.backend.fork(current).and_then(|fork| {
            fork.base.write(index, header, changes)?;
            Ok(fork)
        });
        let fork = forked.inspect_err(|_| current.base.pause_compactions(false))?;
        self.former.lock().bases.push(current.clone());
        self.set_base(Some(fork));
        Ok(())
    }

    /// Notes that the newest snapshot is durable, and names the base with this number. Removes the other former ones.
    pub(super) fn note_saved(&self, number: Option<u32>) {
        let mut former = self.former.lock();
        former.saved = number;
        // A backup that reads another one has its files open, and needs no names.
        let obsolete: Vec<_> = former.bases.extract_if(.., |opened| opened.number != number).collect();
        drop(former);
        // Dropping a base may block.
        drop(obsolete);
        self.remove_unused_bases();
    }

    /// Closes the former bases, and leaves their files.
    pub(super) fn forget_former_bases(&self) {
        let former = std::mem::take(&mut *self.former.lock());
        drop(former);
    }

    /// Removes each base that neither the tables need, nor the newest snapshot, nor one that is under way.
    fn remove_unused_bases(&self) {
        // A snapshot whose saving has failed at the very end may be the one that the next start finds.
        if self.backend.disk().is_some_and(|disk| may_have_several_snapshots(&*disk)) {
            return;
        }
        let mut former = self.former.lock();
        let saved = former.saved;
        let is_unused = |opened: &mut Arc<OpenBase>| opened.number != saved && Arc::strong_count(opened) == 1;
        let unused: Vec<_> = former.bases.extract_if(.., is_unused).collect();
        let is_shared = !former.bases.is_empty();
        let mut kept: Vec<u32> = former.bases.iter().filter_map(|opened| opened.number).collect();
        drop(former);
        drop(unused);

        let current = self.base();
        kept.extend(current.as_ref().and_then(|opened| opened.number));
        // A base that stays only takes space, and goes with the next checkpoint.
        let _ = self.backend.remove_bases(&kept);
        if let Some(opened) = current
            && !is_shared
        {
            opened.base.note_unshared();
        }
    }
}

impl RowStore {
    /// The base with this number, whether or not the tables still read it.
    pub(super) fn base_with(&self, number: Option<u32>) -> Option<Arc<OpenBase>> {
        // A base joins the former ones before it is replaced, so this order misses none.
        let current = self.base().filter(|opened| opened.number == number);
        current.or_else(|| self.former.lock().bases.iter().find(|opened| opened.number == number).cloned())
    }
}
