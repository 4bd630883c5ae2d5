//! Records in the log which commands every voter understands. Until then, the leader refuses new ones, so that a
//! rolling upgrade stops no node.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use traitwire::Code;

use super::super::others::Others;
use crate::rsm::DynRsm;
use crate::services::rsm::Rsm as _;

/// How long a voter may take to say which commands it understands.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// Asks all members for their commands, and records in the log those that all of them understand.
///
/// Adds none if a member does not answer, or *holds the version*: it keeps the cluster able to return to the previous
/// release, which could not replay a new command. The first list in a log is written without asking, because the nodes
/// of a new cluster run the same version.
pub(super) async fn add_known(rsm: Arc<DynRsm>, others: Arc<Others>) {
    // If the log names no commands yet, it gets those of this binary.
    if let Err(error) = rsm.name_first_commands().await {
        tracing::debug!(%error, "the log does not name any commands yet");
        return;
    }
    let mut names = (rsm.machine_type().command_names)();
    // `has_known_commands` says that the log already lists all of these.
    if rsm.has_known_commands(&names) || rsm.versions().holds_version {
        return;
    }
    let members = rsm.raft().membership().borrow().membership.nodes();
    for member in members.into_iter().filter(|member| *member != rsm.raft().id()) {
        let Some(stub) = others.rsm(member) else { return };
        let asked = timeout(ANSWER_TIME, async { tokio::join!(stub.status(), stub.versions()) });
        let Ok((Ok(status), versions)) = asked.await else { return };
        let may_hold_version = match versions {
            Ok(versions) => versions.holds_version,
            // A release without `rsm.versions` has no version to hold.
            Err(error) => error.code() != Code::Unimplemented,
        };
        if may_hold_version {
            return;
        }
        names.retain(|name| status.commands.iter().any(|known| known == name));
    }
    if rsm.has_known_commands(&names) {
        return;
    }
    let added = names.join(", ");
    // This writes the entry that lists them.
    match rsm.know_commands(&names).await {
        Ok(()) => tracing::info!(commands = added, "every voter understands these commands"),
        // The next leader tries again.
        Err(error) => tracing::debug!(%error, "the log does not say yet which commands every voter understands"),
    }
}
