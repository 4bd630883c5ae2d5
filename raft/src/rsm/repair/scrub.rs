//! Reads the log and the snapshot of a running node now and then, and replaces damaged files by a new snapshot.
//!
//! That needs a leader: for an entry that begins another segment, and for the check that confirms the state.

use std::io::ErrorKind::NotFound;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::pace::{MEGABYTE_PAUSE, PAUSE_FIRST, next_pause};
use crate::core::{Core, EntrySpan};
use crate::rsm::DynRsm;
use crate::rsm::snapshots::reason::SnapshotReason;
use crate::rules;
use crate::services::raft::Index;
use crate::shared::problems::MachineProblem;
use crate::storage::directory::{SnapshotScan, evict_cold_files};
use crate::storage::disk::IDENTITY_NAME;
use crate::storage::wal::Signals;
use crate::storage::{Disk, IdentityFile, StorageError, snapshot_name};

/// One read of the log returns up to a segment, so it is followed by this many pauses of a megabyte.
const SEGMENT_MEGABYTES: u32 = 8;

/// How often a node checks that its files exist. That is cheap, and a node with open files notices nothing otherwise.
const LIST_INTERVAL: Duration = Duration::from_secs(1);

/// How long a repair waits for an entry or a snapshot before it asks again.
const REPAIR_PAUSE: Duration = Duration::from_secs(1);

pub(in crate::rsm) struct Scrub {
    pub(in crate::rsm) rsm: Arc<DynRsm>,
    pub(in crate::rsm) disk: Arc<dyn Disk>,
    pub(in crate::rsm) identity: Arc<IdentityFile>,
    /// Shared with the writer of the log. It tells which segments (files) of the log a start needs, and takes the order
    /// to stop using the present ones.
    pub(in crate::rsm) signals: Arc<Signals>,
}

/// Finding damage.
impl Scrub {
    /// Never returns.
    pub(in crate::rsm) async fn run(self) {
        tokio::join!(
            self.watch_contents(),
            self.watch_names(),
            super::rows::watch(&self.rsm),
            super::audit::watch(&self.rsm)
        );
    }

    /// Reads all files in rounds. Damage that any task finds interrupts a round, and is repaired first. Never returns.
    async fn watch_contents(&self) {
        let mut pause = PAUSE_FIRST;
        loop {
            let round = async {
                sleep(pause).await;
                self.verify_files(MEGABYTE_PAUSE).await
            };
            tokio::select! {
                biased;
                // `damage` waits until some task has reported damage.
                () = self.rsm.raft.problems().damage() => self.repair().await,
                verified = round => {
                    pause = next_pause(pause);
                    self.report(verified);
                }
            }
        }
    }

    /// Keeps checking that no file is missing, and reports one that is as damage. Never returns.
    async fn watch_names(&self) {
        loop {
            sleep(LIST_INTERVAL).await;
            self.report(self.verify_names().await);
        }
    }

    /// Makes damage a problem of the node, which starts the repair.
    fn report(&self, verified: Result<(), StorageError>) {
        let Some(error) = rules::health::damage_to_repair(verified) else { return };
        let raft = &self.rsm.raft;
        // This ignores other errors, such as a passing failure of I/O, and returns false for them.
        let is_damage = raft.problems().note_damage(raft.id(), &error);
        if !is_damage {
            tracing::debug!(%error, "the files could not be checked");
        }
    }

    /// Checks that the directory has all files that a start needs. A missing identity is written again at once.
    async fn verify_names(&self) -> Result<(), StorageError> {
        let snapshot = self.rsm.raft.newest_snapshot();
        let first_needed_entry = snapshot.as_ref().map_or(0, |meta| meta.last_index) + 1;
        // The file names of the segments with the entries after the snapshot, and that of the snapshot itself.
        let mut needed = self.signals.needed_segments(first_needed_entry).chain(snapshot.as_ref().map(snapshot_name));
        let identity = self.identity.clone();
        let find_missing = move |disk: &dyn Disk| {
            let names = disk.list().map_err(|error| StorageError::Io { path: disk.path(""), error })?;
            if !names.iter().any(|name| name == IDENTITY_NAME) {
                identity.repair()?;
            }
            Ok(needed.find(|name| !names.contains(name)).map(|name| disk.path(&name)))
        };
        let Some(path) = self.on_disk_thread(find_missing).await? else { return Ok(()) };
        // A newer snapshot may have replaced the file meanwhile.
        if self.rsm.raft.newest_snapshot() != snapshot {
            return Ok(());
        }
        Err(missing(path))
    }

    /// Reads the snapshot and the log to verify their checksums, with this pause after each megabyte. Returns the first
    /// damage or other error. A damaged identity file is written again instead.
    async fn verify_files(&self, megabyte_pause: Duration) -> Result<(), StorageError> {
        let identity = self.identity.clone();
        let begin = move |disk: &dyn Disk| {
            identity.repair()?;
            // The system's cache would hide damage on the disk.
            evict_cold_files(disk);
            SnapshotScan::begin(disk)
        };
        // The scan of the snapshot, while a part of it is unread. Each step verifies one piece.
        let mut unfinished = self.on_disk_thread(begin).await?;
        while let Some(scan) = unfinished {
            // The open file would keep the space of a snapshot that was replaced.
            if scan.index() < self.rsm.raft.status().snapshot_index {
                break;
            }
            unfinished = self.on_disk_thread(move |_| scan.step()).await?;
            sleep(megabyte_pause).await;
        }
        self.verify_log(SEGMENT_MEGABYTES * megabyte_pause).await?;
        self.verify_names().await
    }

    /// Reads the entries that are committed and on the disk now, to verify their checksums. It skips those that a
    /// snapshot replaces meanwhile, which in a busy log may be most of them.
    async fn verify_log(&self, segment_pause: Duration) -> Result<(), StorageError> {
        let status = self.rsm.raft.status();
        let last = status.commit_index.min(status.durable_index);
        let mut next = 0;
        while let Some(span) = self.span_in_log(next, last).await {
            match self.rsm.raft.entries.read(span).await {
                // A read ends with its segment, so it may return only the first entries of the span.
                Ok(entries) => next = span.first + entries.len() as u64,
                // A snapshot has replaced these entries during the read.
                Err(_) if self.span_in_log(span.first, last).await != Some(span) => {}
                Err(StorageError::Io { path, error }) if error.kind() == NotFound => return Err(missing(path)),
                Err(error) => return Err(error),
            }
            sleep(segment_pause).await;
        }
        Ok(())
    }

    /// Those of the entries from `first` to `last` that the log still has. `None` if there are none.
    async fn span_in_log(&self, first: Index, last: Index) -> Option<EntrySpan> {
        let find = move |core: &Core| {
            // The entries up to the base index have left the log for a snapshot.
            let first = first.max(core.base_index() + 1);
            if first > last {
                return None;
            }
            Some(EntrySpan { first, last, term: core.term_at(first)? })
        };
        self.rsm.raft.inspect(find).await?
    }

    /// Runs work that blocks on another thread. Returns `Ok(None)` if it does not finish, as while the runtime shuts
    /// down.
    async fn on_disk_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Disk) -> Result<Option<T>, StorageError> + Send + 'static,
    ) -> Result<Option<T>, StorageError> {
        let disk = self.disk.clone();
        self.rsm.raft.on_blocking_thread(move || work(&*disk)).await.unwrap_or(Ok(None))
    }
}

/// Repairing it.
impl Scrub {
    /// Replaces the snapshot and the log until they pass a check, and then clears the node's problem. Does not return
    /// before that.
    async fn repair(&self) {
        let raft = &self.rsm.raft;
        // The only voter stops accepting writes with the next measurement.
        self.rsm.budget.request_measurement();
        let mut pause = REPAIR_PAUSE;
        loop {
            self.replace_files().await;
            let Err(error) = self.verify_files(Duration::ZERO).await else { break };
            tracing::warn!(id = raft.id(), "the files are still damaged, and are replaced again in {pause:?}: {error}");
            sleep(pause).await;
            pause = next_pause(pause);
        }
        raft.problems().set(raft.id(), MachineProblem::Damage, None);
        tracing::info!(id = raft.id(), "the damage is repaired: a new snapshot has replaced the old one and the log");
    }

    /// Makes all present files of the log and the snapshot unnecessary, since any of them may be damaged. It moves the
    /// log to a new segment (file), and waits for a snapshot that contains an entry of that segment, and so all entries
    /// of the old ones. There is no time limit: it keeps requesting that snapshot.
    async fn replace_files(&self) {
        let rsm = &self.rsm;
        let requests = &rsm.handles.snapshot_requests;
        let mut status = rsm.raft.watch();
        // Marks all present segments as old: the log writes its next entry to a new one, and never reuses them.
        self.signals.distrust_segments();
        loop {
            // The highest index for which a snapshot was requested to repair files or to make room, here in an earlier
            // round or by another task. Such a request holds even if snapshots are turned off.
            let requested_index = requests.lock().highest_request_about_files();
            // `are_replaced_by(index)` says whether a node could start from a snapshot at that index without any of the
            // old segments. If so, the request is late enough, and needs repeating only if saving has failed.
            let is_request_enough = self.signals.are_replaced_by(requested_index);
            let has_snapshot_failed = rsm.raft.problems().has(MachineProblem::Snapshot);
            if !is_request_enough || has_snapshot_failed {
                // The snapshot must contain an entry of the new segment. A follower gets one within ten seconds, when
                // its leader begins a check. A leader writes one, and asks again later if it cannot commit that now.
                if rsm.raft.is_leader() {
                    let _ = timeout(REPAIR_PAUSE, rsm.append_time_entry()).await;
                }
                // This index may still be in an old segment. The next round notices that, and requests a later one.
                requests.request(SnapshotReason::Repair, rsm.applied_index());
            }
            // Done once the newest saved snapshot makes the old segments unnecessary.
            let replaced = status.wait_for(|status| self.signals.are_replaced_by(status.snapshot_index));
            if timeout(REPAIR_PAUSE, replaced).await.is_ok() {
                return;
            }
        }
    }
}

fn missing(path: PathBuf) -> StorageError {
    StorageError::Damaged { path, offset: 0, what: "the file is gone".to_owned(), advice: "Remove no file of a node" }
}
