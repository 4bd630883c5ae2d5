//! The task that writes one snapshot to its file, and then flushes its rows.

use std::fmt::Display;
use std::io::{ErrorKind, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use traitwire::log::{Excerpt, LogThrottle};

use crate::RaftHandle;
use crate::rsm::snapshots::failures::WriteFailures;
use crate::rsm::snapshots::policy::RETRY_PAUSE_FIRST;
use crate::rsm::snapshots::reason::SnapshotReason;
use crate::rsm::snapshots::tables::Flush;
use crate::services::raft::Index;
use crate::shared::problems::MachineProblem;
use crate::storage::{Saving, StorageError};

/// How often a flush is tried before its rows are left to the next checkpoint. That one may be smaller, and a restore
/// must wait until the flush has ended.
const FLUSH_ATTEMPTS: u32 = 2;

/// Small snapshots can come many times a second. One line of each kind is enough in this time.
pub(super) const LOG_INTERVAL: Duration = Duration::from_secs(1);
static TAKEN_LOG: LogThrottle = LogThrottle::new(LOG_INTERVAL);

pub(super) struct SaveJob {
    pub(super) raft: Arc<RaftHandle>,
    pub(super) failures: WriteFailures,
    pub(super) index: Index,
    pub(super) reason: SnapshotReason,
    /// The length of the snapshot, once it is read to its end.
    pub(super) size: Arc<AtomicUsize>,
}

impl SaveJob {
    /// Saves the snapshot and flushes its rows. Returns whether both have succeeded. A failure becomes a problem of the
    /// node, and a success ends that.
    pub(super) async fn run(
        self,
        snapshot: impl Read + Send + 'static,
        saving: Saving,
        obsolete_up_to: Index,
        flush: Option<Flush>,
    ) -> bool {
        let Self { raft, index, reason, .. } = &self;
        let began = Instant::now();
        if let Err(error) = raft.save_as(*index, snapshot, saving, obsolete_up_to).await {
            // A state that cannot be encoded fails on all nodes alike, and another leader would not help.
            if is_of_disk(&error) {
                self.failures.note_failed_snapshot();
            }
            self.report("a snapshot could not be saved, so the log keeps growing", &error);
            return false;
        }
        // Saving also succeeds, without a file, if a newer snapshot has come from the leader or the node has stopped.
        // The base must not get older rows than that one needs.
        if raft.newest_snapshot().is_some_and(|meta| meta.last_index == *index) {
            if let Some(flush) = flush
                && !self.flush_rows(flush).await
            {
                return false;
            }
            raft.metrics().snapshot_taken(reason.name());
        }
        if TAKEN_LOG.permit().is_some() {
            let bytes = self.size.load(Ordering::Relaxed);
            tracing::info!(index, bytes, took = ?began.elapsed(), reason = %reason.name(), "snapshot taken");
        }
        self.failures.note_saved_snapshot();
        raft.problems().set(raft.id(), MachineProblem::Snapshot, None);
        true
    }

    /// Moves the changed rows of the saved checkpoint into the base. Returns whether that has succeeded.
    async fn flush_rows(&self, mut flush: Flush) -> bool {
        let index = self.index;
        for attempt in 1..=FLUSH_ATTEMPTS {
            // Dropping the rows blocks too, so the flush comes back from that thread only if it has failed.
            let work = self.raft.on_blocking_thread(move || flush.run(index).map_err(|error| (error, Box::new(flush))));
            let (error, failed) = match work.await {
                Ok(Ok(())) => return true,
                Ok(Err(failure)) => failure,
                Err(error_of_thread) => {
                    self.report("changed rows could not be written", &error_of_thread);
                    return false;
                }
            };
            self.report("changed rows could not be written, so they wait for the next checkpoint", &error);
            if !failed.can_be_retried() {
                return false;
            }
            self.failures.note_failed_snapshot();
            if attempt < FLUSH_ATTEMPTS {
                sleep(RETRY_PAUSE_FIRST).await;
            }
            flush = *failed;
        }
        false
    }

    fn report(&self, what: &str, error: &dyn Display) {
        let text = format!("{what}: {}", Excerpt(&error.to_string()));
        self.raft.problems().set(self.raft.id(), MachineProblem::Snapshot, Some(text));
    }
}

/// Whether an error in saving comes from this node's disk, and not from the state that was being read.
fn is_of_disk(error: &StorageError) -> bool {
    match error {
        StorageError::Io { error, .. } => error.raw_os_error().is_some() || error.kind() == ErrorKind::StorageFull,
        // The new file could not be read back, or had other bytes than were written.
        StorageError::Damaged { .. } | StorageError::Foreign { .. } => true,
        StorageError::InUse { .. } | StorageError::Panicked | StorageError::Poisoned { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn only_errors_of_the_disk_are_a_reason_to_hand_over() {
        let of_io = |error| StorageError::Io { path: "snapshot".into(), error };
        let unreadable = StorageError::Damaged { path: "snapshot".into(), offset: 0, what: String::new(), advice: "" };
        for (error, expected) in [
            (of_io(io::Error::from_raw_os_error(crate::storage::EIO)), true),
            (of_io(ErrorKind::StorageFull.into()), true),
            (unreadable, true),
            (of_io(io::Error::other("the state cannot be read back")), false),
            (StorageError::Panicked, false),
        ] {
            assert_eq!(is_of_disk(&error), expected, "{error}");
        }
    }
}
