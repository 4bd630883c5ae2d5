//! Applies what the node had applied in its last run, while no leader says how much of the log is committed.
//!
//! That needs a quorum with room for an entry. Without one, stale queries and backups would get only the snapshot.

use std::time::Duration;

use tokio::time::Instant;

use super::Applier;
use crate::FatalError;
use crate::rsm::log::decision::Decision;
use crate::services::raft::Index;

/// How long after its start a node waits for a leader, who usually delivers those entries sooner.
const LEADER_WAIT: Duration = Duration::from_secs(2);

/// The entries that the last run has applied, and this one has not.
#[derive(Clone, Copy)]
pub(super) struct OwnLog {
    last: Index,
    pub(super) due_at: Instant,
}

impl OwnLog {
    /// `None` if the state has all of them.
    pub(super) fn new(applied: Index, applied_before: Index) -> Option<Self> {
        (applied < applied_before).then(|| Self { last: applied_before, due_at: Instant::now() + LEADER_WAIT })
    }
}

impl Applier {
    /// Applies those entries, unless Raft is about to deliver them. It does so only once.
    pub(super) async fn apply_own_log(&mut self) -> Result<(), FatalError> {
        let Some(OwnLog { last, .. }) = self.own_log.take() else { return Ok(()) };
        if self.raft.status().commit_index >= last {
            return Ok(());
        }
        let applied = self.state.lock().position.index;

        // A command is aborted by a later entry, so a first pass finds those.
        let mut next = applied + 1;
        while next <= last {
            // Without them, a snapshot has replaced the entries, or the node has stopped.
            let Some(entries) = self.raft.read_entries(next, last).await? else { return Ok(()) };
            for decision in entries.iter().filter_map(Decision::peek) {
                if let Decision::Abort { index, .. } = decision
                    && index > applied
                {
                    self.state.lock().lookahead.aborted.insert(index);
                }
            }
            next += entries.len() as u64;
        }
        self.reapply(applied, last).await?;
        Ok(())
    }
}
