//! Verifies the files of tables now and then. A node cannot repair those itself, so it exits once the others can do
//! without it, and fetches the state at its next start.

use std::time::Duration;

use tokio::time::sleep;

use super::pace::{MEGABYTE_PAUSE, PAUSE_FIRST, next_pause};
use crate::rows::FileVerifier;
use crate::rsm::DynRsm;
use crate::rsm::apply::StopRequest;
use crate::rsm::leader::handover::can_stand_in;
use crate::shared::problems::MachineProblem;
use crate::storage::StorageError;

/// How often a node checks that the files exist, or that it may exit.
const INTERVAL: Duration = Duration::from_secs(2);

/// How long a leader gets to hand over, and the others to apply the log, before they are asked whether they have.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// Never returns. The row store notes the damage that either loop finds.
pub(super) async fn watch(rsm: &DynRsm) {
    tokio::join!(watch_contents(rsm), watch_names(rsm));
}

/// Reads all files of the tables slowly, in rounds, to verify them. The row store notes any damage. Never returns.
async fn watch_contents(rsm: &DynRsm) {
    let mut pause = PAUSE_FIRST;
    loop {
        sleep(pause).await;
        pause = next_pause(pause);
        for verifier in list_files(rsm).await {
            verify(rsm, verifier, MEGABYTE_PAUSE).await;
        }
    }
}

/// Verifies a file, with a pause after each megabyte.
async fn verify(rsm: &DynRsm, mut verifier: FileVerifier, pause: Duration) {
    // Each step verifies one piece, and hands the verifier back unless the file has ended or is damaged.
    while let Ok(Some(unfinished)) = rsm.raft.on_blocking_thread(move || verifier.step()).await {
        verifier = unfinished;
        sleep(pause).await;
    }
}

/// Verifies all files at once, and forgets the damage if they are intact. One failed read proves no lost byte.
async fn recheck(rsm: &DynRsm) {
    let store = &rsm.handles.tables.store;
    if !store.begin_recheck() {
        return;
    }
    let verifiers = list_files(rsm).await;
    if verifiers.is_empty() {
        return;
    }
    for verifier in verifiers {
        verify(rsm, verifier, Duration::ZERO).await;
    }
    store.end_recheck();
    if store.damage().is_none() {
        tracing::warn!("the files of the tables are intact, although a read has failed: check the disk");
    }
}

/// Keeps checking that no file of the tables is missing, and acts on any damage that the row store has noted. Never
/// returns.
async fn watch_names(rsm: &DynRsm) {
    loop {
        sleep(INTERVAL).await;
        // Listing the files notices those that are missing.
        list_files(rsm).await;
        act_on_damage(rsm).await;
    }
}

/// A verifier for each file of the tables. If a file is missing, the row store notes that as damage, and the list is
/// empty.
async fn list_files(rsm: &DynRsm) -> Vec<FileVerifier> {
    let store = rsm.handles.tables.store.clone();
    if !store.has_files() {
        return Vec::new();
    }
    rsm.raft.on_blocking_thread(move || store.file_verifiers()).await.unwrap_or_default()
}

/// Reports damaged rows as a problem of the node, which makes a leader hand over, or clears that problem if there are
/// none. With damage, the node exits if a quorum of the others is healthy and has applied as much as it has.
async fn act_on_damage(rsm: &DynRsm) {
    let raft = &rsm.raft;
    let store = &rsm.handles.tables.store;
    let Some(StorageError::Damaged { path, what, .. }) = store.damage() else {
        raft.problems().set(raft.id(), MachineProblem::Rows, None);
        return;
    };
    let text = format!(
        "{} is damaged ({what}). This node exits once the healthy nodes have a quorum, and fetches their data at its \
         next start. If too many nodes are damaged for that, restart one at a time. If it is the only node, do not \
         stop it yet: try `backup`, or else save what queries still return, and then restore a backup",
        path.display()
    );
    raft.problems().set_damage(raft.id(), MachineProblem::Rows, text);
    recheck(rsm).await;
    if store.damage().is_none() {
        raft.problems().set(raft.id(), MachineProblem::Rows, None);
        return;
    }

    let applied = rsm.applied_index();
    sleep(SETTLE_TIME).await;
    // Each node reports its damage before it polls the others. So of two damaged nodes, at least one sees the damage of
    // the other, and stays. If both left, no leader could commit the entry that each needs to fetch the data again.
    let reports = rsm.leader.reports().await;
    let has_all_data =
        |node| node != raft.id() && reports.get(&node).is_some_and(|report| can_stand_in(report, applied));
    let can_be_spared = raft.membership().borrow().membership.has_quorum(has_all_data);
    if can_be_spared {
        // This makes the node exit. If the channel is full, it is about to stop anyway, or the next round asks again.
        let _ = rsm.stops.try_send(StopRequest::Damaged);
    }
}
