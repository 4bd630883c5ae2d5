//! Records in the log which commands every voter understands. Until then, the leader refuses new ones, so that a
//! rolling upgrade stops no node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::super::others::Others;
use crate::rsm::DynRsm;
use crate::services::rsm::Rsm as _;

/// How long a voter may take to say which commands it understands.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// Asks all voters for their commands, and adds those that all of them understand. Does nothing if one does not answer.
/// In a new cluster there is nobody to ask: its nodes run the same version.
pub(super) async fn add_known(rsm: Arc<DynRsm>, others: Arc<Others>) {
    if let Err(error) = rsm.name_first_commands().await {
        tracing::debug!(%error, "the log does not name any commands yet");
        return;
    }
    let mut names = (rsm.machine_type().command_names)();
    if rsm.has_known_commands(&names) {
        return;
    }
    let voters = {
        let membership = rsm.raft().membership();
        let known = membership.borrow();
        let voters = known.membership.voters.iter().chain(&known.membership.outgoing);
        voters.copied().filter(|voter| *voter != rsm.raft().id()).collect::<BTreeSet<_>>()
    };
    for voter in voters {
        let Some(stub) = others.rsm(voter) else { return };
        let Ok(Ok(status)) = timeout(ANSWER_TIME, stub.status()).await else { return };
        names.retain(|name| status.commands.iter().any(|known| known == name));
    }
    if rsm.has_known_commands(&names) {
        return;
    }
    let added = names.join(", ");
    match rsm.know_commands(&names).await {
        Ok(()) => tracing::info!(commands = added, "every voter understands these commands"),
        // The next leader tries again.
        Err(error) => tracing::debug!(%error, "the log does not say yet which commands every voter understands"),
    }
}
