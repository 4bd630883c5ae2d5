//! What the loops of an archiver share. No borrow lasts across an `await`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;

use super::followed::Followed;
use super::nodes::{Connector, Nodes};
use super::trouble::{Lack, Trouble};
use crate::archive::coverage::Inventory;
use crate::archive::error::ArchiveError;
use crate::archive::history::Archive;
use crate::archive::moment::HistoryId;
use crate::archive::overlaps::Agreements;
use crate::archive::record::{DEFAULT_KEEP, HighWater, Keep};
use crate::archive::store::unblocked;

pub struct Settings {
    pub archive: Archive,
    /// By default, what the archive has recorded, or else a week.
    pub keep: Option<Keep>,
    /// What the nodes call the archive.
    pub name: String,
}

pub(super) struct Archiver<'a> {
    pub(super) archive: Archive,
    /// `None` if only a record that cannot be read would say. Nothing is pruned then.
    pub(super) keep: Option<Keep>,
    pub(super) name: String,
    pub(super) nodes: Nodes<'a>,
    /// `None` until a node has sent its log.
    pub(super) followed: RefCell<Option<Followed>>,
    /// The history that this archiver, or the one before, has followed last.
    pub(super) last_history: Cell<Option<HistoryId>>,
    /// How far it has written each history. The record and the next stream need that even if the file is gone.
    written: RefCell<BTreeMap<HistoryId, HighWater>>,
    pub(super) inventory: Arc<Inventory>,
    pub(super) agreements: Arc<Agreements>,
    /// Held while stock is taken, so that no file is read twice at once.
    pub(super) stocktaking: Mutex<()>,
    pub(super) last_gap: Cell<Option<Instant>>,
    pub(super) last_fork: Cell<Option<Instant>>,
    /// What `last_fork` was in the last report that a node has received.
    pub(super) reported_fork: Cell<Option<Instant>>,
    /// Why the log or a backup cannot be saved, until that has worked again.
    pub(super) log_problem: RefCell<Option<String>>,
    pub(super) backup_problem: RefCell<Option<String>>,
    pub(super) backup_may_be_due: Notify,
    pub(super) tidy_now: Notify,
}

impl<'a> Archiver<'a> {
    pub(super) fn new(Settings { archive, keep, name }: Settings, connector: &'a dyn Connector) -> Self {
        let record = archive.record();
        let keep = match &record {
            Ok(Some(record)) if keep.is_some_and(|keep| keep != record.keep) => {
                tracing::warn!("the archive has kept {}, and now keeps {}", record.keep, keep.unwrap_or(record.keep));
                keep
            }
            Ok(record) => Some(keep.or(record.as_ref().map(|record| record.keep)).unwrap_or(DEFAULT_KEEP)),
            Err(unreadable) if keep.is_none() => {
                tracing::error!("{unreadable}. Nothing is pruned until the archiver is told what to keep");
                None
            }
            Err(_) => keep,
        };
        let followed = record.ok().flatten().and_then(|record| record.followed);
        Self {
            archive,
            keep,
            name,
            nodes: Nodes::new(connector),
            followed: RefCell::new(None),
            last_history: Cell::new(followed.map(|followed| followed.history)),
            written: RefCell::default(),
            inventory: Arc::default(),
            agreements: Arc::default(),
            stocktaking: Mutex::new(()),
            last_gap: Cell::new(None),
            last_fork: Cell::new(None),
            reported_fork: Cell::new(None),
            log_problem: RefCell::new(None),
            backup_problem: RefCell::new(None),
            backup_may_be_due: Notify::new(),
            tidy_now: Notify::new(),
        }
    }

    /// `None` until a node has sent its log.
    pub(super) fn with_followed<T>(&self, change: impl FnOnce(&mut Followed) -> T) -> Option<T> {
        self.followed.borrow_mut().as_mut().map(change)
    }

    /// Set if two copies of the followed cluster answer, or two clusters. No history has the calls of both.
    pub(super) fn rivalry(&self) -> Option<Lack> {
        let cluster_id = self.with_followed(|followed| followed.cluster_id)?;
        let sources = self.nodes.sources.borrow();
        if sources.is_split(cluster_id, Instant::now()) {
            Some(Lack::TwoCopies)
        } else if sources.has_rival(cluster_id, Instant::now()) {
            Some(Lack::TwoClusters)
        } else {
            None
        }
    }

    /// Writes the entries that have no file yet. If that fails, the stream no longer fits them, and must be opened
    /// again.
    pub(super) fn save_entries(&self) -> Result<(), Trouble> {
        self.drop_contradicted_entries()?;
        let save = |followed: &mut Followed| {
            let before = followed.unsaved.last_saved();
            followed.save_entries()?;
            if followed.unsaved.last_saved() > before {
                self.note_written(followed.run.history, followed.unsaved.high_water());
            }
            Ok(())
        };
        let saved = self.with_followed(save).unwrap_or(Ok(()));
        if saved.as_ref().is_err_and(ArchiveError::is_disk_full) {
            self.tidy_now.notify_one();
        }
        Ok(saved?)
    }

    pub(super) fn note_written(&self, history: HistoryId, high_water: HighWater) {
        let last = self.last_written(history).max(high_water);
        self.written.borrow_mut().insert(history, last);
    }

    /// At revision 0 if this archiver has written nothing there.
    pub(super) fn last_written(&self, history: HistoryId) -> HighWater {
        self.written.borrow().get(&history).copied().unwrap_or_default()
    }

    /// The cluster may have gone back since the entries came, and somebody else may have saved its new ones.
    fn drop_contradicted_entries(&self) -> Result<(), Trouble> {
        let mut followed = self.followed.borrow_mut();
        let has_entries = |followed: &&mut Followed| followed.unsaved.last() > followed.unsaved.last_saved();
        let Some(Followed { run, unsaved, .. }) = followed.as_mut().filter(has_entries) else { return Ok(()) };
        // The write that follows reports a directory that cannot be used.
        let Ok(history) = self.archive.history(run.history) else { return Ok(()) };
        if !unsaved.drop_if_contradicted(&history) {
            return Ok(());
        }
        self.last_fork.set(Some(Instant::now()));
        Err(Trouble::Contradicted(unsaved.last_saved()))
    }

    /// Runs work on the files while the other loops go on.
    pub(super) async fn with_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Archive) -> Result<T, ArchiveError> + Send + 'static,
    ) -> Result<T, ArchiveError> {
        let archive = self.archive.clone();
        let done = unblocked(&*self.archive.store, move || work(&archive)).await;
        done.map_err(ArchiveError::reading(&self.archive.root))?
    }
}
