//! Freezes the state of a node at one index, to be read while commands continue.

use std::fmt;
use std::io::Read;

use tokio::time::{Instant, timeout_at};

use crate::core::Core;
use crate::rsm::{DynRsm, not_submitted};
use crate::services::raft::{Index, SnapshotMeta};
use crate::services::rsm::ReplyErr;

/// How often freezing is tried. Each time, a new snapshot may have replaced the entry that the metadata comes from.
const TRIES: usize = 5;

/// The state of a node at one index. Until it is dropped, it retains the old copies of parts that change.
pub struct Frozen {
    /// The index, the term and the membership of the state.
    pub meta: SnapshotMeta,
    /// The state in the format of a snapshot. Reading it takes time, and waits only for the rows of tables.
    pub state: Box<dyn Read + Send>,
    /// The approximate size, if it is known.
    pub bytes_estimate: Option<u64>,
}

impl fmt::Debug for Frozen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Frozen").field("meta", &self.meta).finish_non_exhaustive()
    }
}

impl DynRsm {
    /// Waits until this node has applied the log up to `index`, and freezes its state at that index or a later one. A
    /// leader may hand over first. Fails if that is not done by `until`.
    pub(crate) async fn freeze(&self, index: Index, until: Instant) -> Result<Frozen, ReplyErr> {
        match timeout_at(until, self.freeze_once_applied(index)).await {
            Ok(frozen) => frozen,
            Err(_) => Err(not_submitted(format!("node {} has not caught up to index {index} in time", self.raft.id()))),
        }
    }

    /// Waits without a time limit until this node has applied the log up to `index`, and freezes its state at that
    /// index or a later one. Returns once the node's disk has the log up to the frozen state.
    async fn freeze_once_applied(&self, index: Index) -> Result<Frozen, ReplyErr> {
        let stopping = || not_submitted("the node is stopping");
        if !self.status.applied.reach(index).await {
            return Err(stopping());
        }
        // This does nothing unless this node leads, and a freeze takes so long that the others might elect a new
        // leader.
        self.leader.hand_over_for_freeze().await;
        for _ in 0..TRIES {
            let freeze =
                self.with_state(|state| (state.position.index, state.snapshot(), state.snapshot_bytes_estimate()));
            let (applied, snapshot, bytes_estimate) = freeze.await?;
            // Other nodes may have committed entries that are not on the disk of this one yet.
            let mut status = self.raft.watch();
            if status.wait_for(|status| status.durable_index >= applied).await.is_err() {
                return Err(stopping());
            }
            let meta = self.raft.inspect(move |core| meta_at(core, applied)).await.ok_or_else(stopping)?;
            // Without metadata, a snapshot has replaced the entry meanwhile. The next try freezes a newer state.
            if let Some(meta) = meta {
                return Ok(Frozen { meta, state: Box::new(snapshot), bytes_estimate });
            }
        }
        Err(not_submitted("snapshots come faster than the state can be frozen"))
    }
}

/// The term and the membership at an index. `None` if a snapshot has replaced that entry.
fn meta_at(core: &Core, index: Index) -> Option<SnapshotMeta> {
    if index == 0 {
        // The cluster is new, and has no entry yet.
        return Some(SnapshotMeta { last_index: 0, last_term: 0, membership: core.membership().clone().into() });
    }
    core.snapshot_meta(index).or_else(|| core.applied_meta(index))
}
