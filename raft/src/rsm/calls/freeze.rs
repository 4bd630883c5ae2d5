//! Freezes the state of a node at one index, to be read while commands continue.

use std::fmt;
use std::io::Read;

use tokio::time::{Instant, timeout_at};

use crate::rsm::DynRsm;
use crate::rsm::state::AppliedState;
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
    pub(crate) async fn freeze(&self, index: Index, until: Instant) -> Result<Frozen, ReplyErr> {
        let no_answer = |message: String| ReplyErr::NoAnswer { message, submitted: false, cause: None };
        let late = |_| no_answer(format!("node {} has not caught up to index {index} in time", self.raft.id()));
        let stopping = || no_answer("the node is stopping".into());
        timeout_at(until, async {
            if !self.progress.applied.reach(index).await {
                return Err(stopping());
            }
            self.lead.make_way_for_freeze().await;
            for _ in 0..TRIES {
                let freeze = |it: &AppliedState| (it.applied, it.snapshot(), it.snapshot_bytes_estimate());
                let (applied, state, bytes_estimate) = self.look(freeze).await?;
                // Other nodes may have committed entries that are not on the disk of this one yet.
                let mut status = self.raft.watch();
                if status.wait_for(|status| status.durable_index >= applied).await.is_err() {
                    return Err(stopping());
                }
                let meta = self.raft.inspect(move |core| match applied {
                    // The cluster is new.
                    0 => {
                        Some(SnapshotMeta { last_index: 0, last_term: 0, membership: core.membership().clone().into() })
                    }
                    applied => core.snapshot_meta(applied),
                });
                if let Some(meta) = meta.await.ok_or_else(stopping)? {
                    return Ok(Frozen { meta, state: Box::new(state), bytes_estimate });
                }
            }
            Err(no_answer("snapshots come faster than the state can be frozen".into()))
        })
        .await
        .map_err(late)?
    }
}
