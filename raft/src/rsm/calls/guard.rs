//! What the guard of rollouts means for a node's readiness, its backups and its stop.

use std::time::Duration;

use tokio::time::timeout;
use traitwire::{Code, RpcError, RpcResult};

use crate::rsm::DynRsm;
use crate::rsm::guard::release::Release;
use crate::rsm::guard::standing::{Readiness, Standing};
use crate::services::raft::Index;
use crate::services::rsm::{Agreement, BinaryStatus, StateCheck};

/// How long a stop waits for a check. The leader hears of the wish within a second, and a supervisor that kills after
/// ten seconds must leave time for the last snapshot.
const STOP_CHECK_WAIT: Duration = Duration::from_secs(3);

/// How long a backup waits for a check, which may itself wait for a node in force. With the time to catch up, this
/// stays below the timeout of `backup.begin`.
const BACKUP_CHECK_WAIT: Duration = Duration::from_secs(4);

impl DynRsm {
    pub(crate) fn readiness(&self) -> Readiness {
        self.status.summary().readiness()
    }

    /// This node's binary beside those in force.
    pub(crate) fn binary_status(&self) -> BinaryStatus {
        let checks = self.status.summary().checks.clone();
        let in_force = match &checks.release {
            Release::Named(binaries) => binaries.iter().copied().collect(),
            Release::Unnamed => Vec::new(),
        };
        BinaryStatus::new(self.status.binary, &in_force, checks.standing.reported())
    }

    /// Lets a check cover what this node has answered, if it is the last one in force. Call this once it has handed
    /// over. After it has gone, the nodes on trial decide alone.
    pub(crate) async fn cover_last_replies(&self) {
        let applied = self.applied_index();
        let checks = self.status.summary().checks.clone();
        if checks.is_on_trial || checks.compared_index >= applied || !self.leader.is_last_in_force().await {
            return;
        }
        if !self.await_comparison(applied, STOP_CHECK_WAIT).await {
            tracing::warn!("stops as the last node in force, although no check has compared its last replies");
        }
    }

    /// Fails if this node is outvoted, and so must not give a backup.
    pub(crate) fn refuse_if_outvoted(&self) -> RpcResult<()> {
        if !self.status.summary().checks.standing.is_outvoted() {
            return Ok(());
        }
        let message = format!(
            "the state of node {} differs from the right one: back up another node, or ask for a stale backup",
            self.raft.id()
        );
        Err(RpcError::new(Code::FailedPrecondition, message).not_executed())
    }

    /// Fails unless the state that this node had at `index` is fit for a backup. If other nodes may yet outvote it,
    /// this waits for a check.
    pub(crate) async fn vouch_for(&self, index: Index) -> RpcResult<()> {
        let needs_check = self.lacks_comparison(index) || self.may_have_other_log(index);
        let is_compared = !needs_check || self.await_comparison(index, BACKUP_CHECK_WAIT).await;
        self.refuse_if_outvoted()?;
        if is_compared {
            return Ok(());
        }
        let message = format!(
            "node {} is on trial or has just started, and no check has compared its state in time: back up another \
             node, or ask for a stale backup",
            self.raft.id()
        );
        Err(RpcError::unavailable(message).not_executed())
    }

    /// What a backup at `index` says about its state. That concerns this node alone: one that has won a dispute has the
    /// right state, and one on trial may not, until a check has compared it.
    pub(crate) fn check_of_backup(&self, index: Index) -> Option<StateCheck> {
        let checks = self.status.summary().checks.clone();
        let agreement = match checks.standing {
            Standing::Outvoted(_) => Agreement::Differs,
            Standing::Disputed(_) => Agreement::Disputed,
            Standing::Unchecked | Standing::Agrees if self.lacks_comparison(index) => {
                return Some(StateCheck { index, agreement: Agreement::Disputed });
            }
            Standing::Unchecked | Standing::Agrees => Agreement::Agreed,
        };
        checks.last_result.map(|last| StateCheck { agreement, ..last })
    }

    /// Whether the nodes in force may yet outvote the state at `index`.
    fn lacks_comparison(&self, index: Index) -> bool {
        let is_compared = self.status.summary().checks.compared_index >= index;
        self.status.release().ranks_above(self.status.binary) && !is_compared
    }

    /// Whether this is a follower that no check has compared since its start. It may have entries that a quorum has
    /// lost by going back to earlier disks, and Raft sees no conflict while the terms are equal.
    fn may_have_other_log(&self, index: Index) -> bool {
        let checks = self.status.summary().checks.clone();
        let is_unchecked = checks.standing == Standing::Unchecked && checks.compared_index < index;
        is_unchecked && !self.raft.is_leader()
    }

    /// Asks for a check that compares the state up to `index`. Returns whether one has ended within `time`.
    async fn await_comparison(&self, index: Index, time: Duration) -> bool {
        {
            let checks = &mut self.status.summary().checks;
            checks.awaited_index = checks.awaited_index.max(index);
        }
        self.status.check_wanted.notify_one();
        let is_compared = || self.status.summary().checks.compared_index >= index;
        let wait = async {
            loop {
                // The summary is published before the index rises, so no result slips through between these two reads.
                let applied = self.applied_index();
                if is_compared() || !self.status.applied.reach(applied + 1).await {
                    return;
                }
            }
        };
        let _ = timeout(time, wait).await;
        is_compared()
    }
}
