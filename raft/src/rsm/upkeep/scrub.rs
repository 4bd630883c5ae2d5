//! Reads the files of a running node now and then, and replaces damaged ones.
//!
//! The node has its whole state in memory. So it needs no data of others: a new snapshot replaces the old one and all
//! of the log. It does need a leader, for an entry that begins another segment and for the verdict on its state.

use std::io::ErrorKind::NotFound;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::core::{Core, EntrySpan};
use crate::rsm::DynRsm;
use crate::rules;
use crate::services::raft::Index;
use crate::shared::problems::Trouble;
use crate::storage::folder::{SnapshotScan, evict_cold_files};
use crate::storage::wal::Signals;
use crate::storage::{Disk, IdentityFile, StorageError};

/// The pause before each round doubles from the first to the longest.
const PAUSE_FIRST: Duration = Duration::from_secs(4);
const PAUSE_MAX: Duration = Duration::from_secs(3_600);

/// The pauses after a megabyte of a snapshot and after a segment of the log: a round reads about 4 MB a second.
const PIECE_PAUSE: Duration = Duration::from_millis(250);
const SEGMENT_PAUSE: Duration = Duration::from_secs(2);

/// How often a repair looks at its progress.
const REPAIR_PAUSE: Duration = Duration::from_millis(200);

pub(in crate::rsm) struct Scrub {
    pub(in crate::rsm) rsm: Arc<DynRsm>,
    pub(in crate::rsm) disk: Arc<dyn Disk>,
    pub(in crate::rsm) identity: Arc<IdentityFile>,
    pub(in crate::rsm) signals: Arc<Signals>,
}

impl Scrub {
    /// Never returns.
    pub(in crate::rsm) async fn run(self) {
        let problems = self.rsm.raft.problems();
        let mut pause = PAUSE_FIRST;
        loop {
            tokio::select! {
                biased;
                () = problems.damage() => self.repair().await,
                checked = async { sleep(pause).await; self.check().await } => {
                    pause = PAUSE_MAX.min(2 * pause);
                    if let Some(error) = checked.err().filter(|_| rules::repairs_damage())
                        && !problems.note_damage(self.rsm.raft.id(), &error)
                    {
                        tracing::debug!(%error, "the files could not be checked");
                    }
                }
            }
        }
    }

    async fn check(&self) -> Result<(), StorageError> {
        let (disk, identity) = (self.disk.clone(), self.identity.clone());
        let has_snapshot = self.rsm.raft.newest_snapshot().is_some();
        let mut scan = self
            .blocking(move || {
                identity.repair()?;
                evict_cold_files(&*disk);
                match SnapshotScan::begin(&*disk)? {
                    None if has_snapshot => Err(missing(disk.path("snapshot-*.snap"))),
                    scan => Ok(scan),
                }
            })
            .await?;
        // The open file would keep the space of a snapshot that was replaced.
        while let Some(rest) = scan.filter(|scan| scan.index() >= self.rsm.raft.status().snapshot_index) {
            scan = self.blocking(move || rest.step()).await?;
            sleep(PIECE_PAUSE).await;
        }
        self.check_log().await
    }

    async fn blocking<T: Default + Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        self.rsm.raft.with_disk(work).await.unwrap_or_else(|_shutting_down| Ok(T::default()))
    }

    /// Reads the committed entries. A busy log is compacted faster than that, and what is left of it is new.
    async fn check_log(&self) -> Result<(), StorageError> {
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
            sleep(SEGMENT_PAUSE).await;
        }
        Ok(())
    }

    /// Moves the log to another segment, and takes a snapshot that contains all entries of the earlier ones.
    async fn repair(&self) {
        let (rsm, raft) = (&self.rsm, &self.rsm.raft);
        // The next entry may depend on a node that needs a whole snapshot first.
        rsm.progress.want_snapshot(rsm.applied_index());
        self.signals.ends_segment.store(true, Ordering::Release);
        while self.signals.ends_segment.load(Ordering::Acquire) {
            self.ask_for_an_entry().await;
        }
        let status = raft.status();
        let (index, mut snapshots) = (status.last_index.max(status.snapshot_index + 1), raft.watch());
        // The log is kept for a node that is receiving an older snapshot, so its beginning may go later.
        while timeout(REPAIR_PAUSE, snapshots.wait_for(|it| it.snapshot_index >= index)).await.is_err() {
            if rsm.applied_index() < index {
                self.ask_for_an_entry().await;
            } else {
                rsm.progress.want_snapshot(rsm.applied_index());
                sleep(5 * REPAIR_PAUSE).await;
            }
        }
        raft.problems().set(raft.id(), Trouble::Damage, None);
        tracing::info!(id = raft.id(), "the damage is repaired: a new snapshot has replaced the old one and the log");
    }

    /// A follower gets one within ten seconds, when its leader notes the time.
    async fn ask_for_an_entry(&self) {
        if self.rsm.raft.get_state().1 {
            let _no_longer_the_leader = self.rsm.note_time().await;
        }
        sleep(REPAIR_PAUSE).await;
    }
}

fn missing(path: PathBuf) -> StorageError {
    StorageError::Damaged { path, offset: 0, what: "the file is gone".to_owned(), advice: "Remove no file of a node" }
}
