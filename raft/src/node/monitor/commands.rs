//! Records in the log which commands and variants every voter understands. Until then, the leader refuses new ones, so
//! that a rolling upgrade stops no node.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::super::others::Others;
use crate::rsm::DynRsm;
use crate::services::rsm::Rsm as _;

/// How long a voter may take to say which commands it understands.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// How often a leader asks the voters, while they may not know all of its commands. A call of such a command makes it
/// ask sooner, after the shorter pause.
const INTERVAL: Duration = Duration::from_secs(1);
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// How long an inquiry waits for the versions to rise, once all members have a new command.
const RISE_WAIT_MAX: Duration = Duration::from_secs(2);

/// Keeps the commands in the log up to date while this node leads. Never returns.
pub(super) async fn keep_known(rsm: Arc<DynRsm>, others: Arc<Others>) {
    let names = (rsm.machine_type().command_names)();
    loop {
        let inquiry = rsm.command_inquiries().begin();
        if rsm.raft().is_leader() && !names.is_empty() && !are_all_listed(&rsm, &names) {
            add_known(&rsm, &others).await;
        }
        drop(inquiry);
        sleep(PAUSE_MIN).await;
        let _ = timeout(INTERVAL, rsm.command_inquiries().wanted()).await;
    }
}

/// Whether the log lists these commands, and the variants of this binary.
fn are_all_listed(rsm: &DynRsm, commands: &[&str]) -> bool {
    rsm.has_known_commands(commands) && rsm.has_known_commands(&rsm.variants_to_list())
}

/// Asks all members for their commands, and records in the log those that all of them understand.
///
/// Adds none if a member does not answer, or *holds the version*: it keeps the cluster able to return to the previous
/// release, which could not replay a new command. The first list in a log is written without asking, because the nodes
/// of a new cluster run the same version.
async fn add_known(rsm: &DynRsm, others: &Others) {
    // If the log names no commands yet, it gets those of this binary.
    if let Err(error) = rsm.name_first_commands().await {
        tracing::debug!(%error, "the log does not name any commands yet");
        return;
    }
    let mut names = (rsm.machine_type().command_names)();
    if are_all_listed(rsm, &names) || rsm.versions().holds_version {
        return;
    }
    let mut variants = rsm.variants_to_list();
    let members = rsm.raft().membership().borrow().membership.nodes();
    for member in members.into_iter().filter(|member| *member != rsm.raft().id()) {
        let Some(stub) = others.rsm(member) else { return };
        let asked = timeout(ANSWER_TIME, async { tokio::join!(stub.status(), stub.versions()) });
        let Ok((Ok(status), Ok(versions))) = asked.await else { return };
        if versions.holds_version {
            return;
        }
        names.retain(|name| status.commands.iter().any(|known| known == name));
        if !variants.is_empty() {
            let report = timeout(ANSWER_TIME, rsm.raft().report_of(member)).await;
            if !matches!(report, Ok(Ok(report)) if rsm.has_same_variants(&report)) {
                variants.clear();
            }
        }
    }
    let added = names.join(", ");
    names.extend(variants);
    if rsm.has_known_commands(&names) || timeout(RISE_WAIT_MAX, has_upgraded(rsm)).await != Ok(true) {
        return;
    }
    // This writes the entry that lists them.
    match rsm.know_commands(&names).await {
        Ok(()) => tracing::info!(commands = added, "every voter understands these commands"),
        // The next leader tries again.
        Err(error) => tracing::debug!(%error, "the log does not say yet which commands every voter understands"),
    }
}

/// Waits until the upgrade methods of this binary have run, and returns false if one has panicked. The previous release
/// must then be able to return, so the log must not get a command that it lacks.
async fn has_upgraded(rsm: &DynRsm) -> bool {
    while !rsm.has_newest_services() {
        if rsm.has_failed_upgrade() {
            return false;
        }
        sleep(PAUSE_MIN).await;
    }
    true
}
