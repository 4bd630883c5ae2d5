//! Reads the files of a running node now and then, and replaces damaged ones.
//!
//! Every repair is a newer snapshot, which replaces all files before it. A running node takes one from its own state.
//! It needs a leader for that: for an entry that begins another segment, and for the verdict on its state. A node that
//! cannot load its state [gets one from the leader](super::rejoin).

use std::io::ErrorKind::NotFound;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::bugs::health::HealthBug;
use crate::core::{Core, EntrySpan};
use crate::rsm::DynRsm;
use crate::services::raft::Index;
use crate::shared::problems::MachineProblem;
use crate::storage::disk::IDENTITY_NAME;
use crate::storage::folder::{SnapshotScan, evict_cold_files};
use crate::storage::wal::Signals;
use crate::storage::{Disk, IdentityFile, StorageError, snapshot_name};

/// The pause before each round doubles from the first to the longest.
const PAUSE_FIRST: Duration = Duration::from_secs(4);
const PAUSE_MAX: Duration = Duration::from_secs(3_600);

/// The pause after each megabyte of a regular round.
const MEGABYTE_PAUSE: Duration = Duration::from_millis(250);
const SEGMENT_MEGABYTES: u32 = 8;

/// How often a node checks that its files exist.
const LIST_INTERVAL: Duration = Duration::from_secs(1);

/// How long a repair waits for an entry or a snapshot before it asks again.
const REPAIR_PAUSE: Duration = Duration::from_secs(1);

pub(in crate::rsm) struct Scrub {
    pub(in crate::rsm) rsm: Arc<DynRsm>,
    pub(in crate::rsm) disk: Arc<dyn Disk>,
    pub(in crate::rsm) identity: Arc<IdentityFile>,
    pub(in crate::rsm) signals: Arc<Signals>,
}

impl Scrub {
    /// Never returns.
    pub(in crate::rsm) async fn run(self) {
        let rows = super::rows::watch(&self.rsm, [PAUSE_FIRST, PAUSE_MAX], MEGABYTE_PAUSE);
        tokio::join!(self.watch_contents(), self.watch_names(), rows);
    }

    async fn watch_contents(&self) {
        let mut pause = PAUSE_FIRST;
        loop {
            tokio::select! {
                biased;
                () = self.rsm.raft.problems().damage() => self.repair().await,
                checked = async { sleep(pause).await; self.check(MEGABYTE_PAUSE).await } => {
                    pause = PAUSE_MAX.min(2 * pause);
                    self.report(checked);
                }
            }
        }
    }

    async fn watch_names(&self) {
        loop {
            sleep(LIST_INTERVAL).await;
            self.report(self.check_names().await);
        }
    }

    fn report(&self, checked: Result<(), StorageError>) {
        // A running node replaces the damaged files that it finds. Its next start would need the others.
        if let Some(error) = checked.err().filter(|_| !HealthBug::DamageStays.is_seeded())
            && !self.rsm.raft.problems().note_damage(self.rsm.raft.id(), &error)
        {
            tracing::debug!(%error, "the files could not be checked");
        }
    }

    /// Checks that the directory has all files that a start needs.
    async fn check_names(&self) -> Result<(), StorageError> {
        let (identity, snapshot) = (self.identity.clone(), self.rsm.raft.newest_snapshot());
        let segments = self.signals.needed_segments(snapshot.as_ref().map_or(0, |meta| meta.last_index) + 1);
        let mut needed = segments.chain(snapshot.as_ref().map(snapshot_name));
        let list = move |disk: &dyn Disk| {
            let names = disk.list().map_err(|error| StorageError::Io { path: disk.path(""), error })?;
            if !names.iter().any(|name| name == IDENTITY_NAME) {
                identity.repair()?;
            }
            Ok(needed.find(|name| !names.contains(name)).map(|name| missing(disk.path(&name))))
        };
        // A newer snapshot may have replaced the file meanwhile.
        self.blocking(list).await?.filter(|_| self.rsm.raft.newest_snapshot() == snapshot).map_or(Ok(()), Err)
    }

    /// Reads all files, with a pause after each megabyte.
    async fn check(&self, pause: Duration) -> Result<(), StorageError> {
        let identity = self.identity.clone();
        let begin = move |disk: &dyn Disk| {
            identity.repair()?;
            evict_cold_files(disk);
            SnapshotScan::begin(disk)
        };
        let mut scan = self.blocking(begin).await?;
        // The open file would keep the space of a snapshot that was replaced.
        while let Some(rest) = scan.filter(|scan| scan.index() >= self.rsm.raft.status().snapshot_index) {
            scan = self.blocking(move |_| rest.step()).await?;
            sleep(pause).await;
        }
        self.check_log(SEGMENT_MEGABYTES * pause).await?;
        self.check_names().await
    }

    async fn blocking<T: Default + Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Disk) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let disk = self.disk.clone();
        self.rsm.raft.with_disk(move || work(&*disk)).await.unwrap_or_else(|_shutting_down| Ok(T::default()))
    }

    /// Reads the committed entries. A busy log is compacted faster than that, and what is left of it is new.
    async fn check_log(&self, segment_pause: Duration) -> Result<(), StorageError> {
        let raft = &self.rsm.raft;
        let status = raft.status();
        let (mut first, last) = (0, status.commit_index.min(status.durable_index));
        let from = |first: Index| {
            raft.inspect(move |core: &Core| {
                let first = first.max(core.base_index() + 1);
                core.term_at(first).filter(|_| first <= last).map(|term| EntrySpan { first, last, term })
            })
        };
        while let Some(span) = from(first).await.flatten() {
            match raft.entries.read(span).await {
                Ok(entries) => first = span.first + entries.len() as u64,
                Err(_compacted) if from(span.first).await.flatten() != Some(span) => {}
                Err(StorageError::Io { path, error }) if error.kind() == NotFound => return Err(missing(path)),
                Err(error) => return Err(error),
            }
            sleep(segment_pause).await;
        }
        Ok(())
    }

    /// Replaces the files until they pass a check.
    async fn repair(&self) {
        let (raft, mut pause) = (&self.rsm.raft, REPAIR_PAUSE);
        // The only voter stops accepting writes with the next measurement.
        self.rsm.progress.budget.request.notify_one();
        loop {
            self.replace_files().await;
            let Err(error) = self.check(Duration::ZERO).await else { break };
            tracing::warn!(id = raft.id(), "the files are still damaged, and are replaced again in {pause:?}: {error}");
            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
        raft.problems().set(raft.id(), MachineProblem::Damage, None);
        tracing::info!(id = raft.id(), "the damage is repaired: a new snapshot has replaced the old one and the log");
    }

    /// Moves the log to another segment, and takes a snapshot that contains all entries of the earlier ones.
    async fn replace_files(&self) {
        let (rsm, mut status) = (&self.rsm, self.rsm.raft.watch());
        self.signals.distrust_segments();
        loop {
            let is_coming = self.signals.are_replaced_by(rsm.progress.snapshot_wanted());
            if !is_coming || rsm.raft.problems().has(MachineProblem::Snapshot) {
                // A follower gets an entry within ten seconds, when its leader notes the time. A leader may commit none
                // until another node has got a whole snapshot.
                if rsm.raft.is_leader() {
                    let _asked_again = timeout(REPAIR_PAUSE, rsm.note_time()).await;
                }
                rsm.progress.want_snapshot(rsm.applied_index());
            }
            let replaced = status.wait_for(|it| self.signals.are_replaced_by(it.snapshot_index));
            if timeout(REPAIR_PAUSE, replaced).await.is_ok() {
                return;
            }
        }
    }
}

fn missing(path: PathBuf) -> StorageError {
    StorageError::Damaged { path, offset: 0, what: "the file is gone".to_owned(), advice: "Remove no file of a node" }
}
