//! Reads the files of tables now and then. A node cannot repair those itself, so it ends once the others can do without
//! it, and fetches the state at its next start.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;

use crate::rows::FileVerifier;
use crate::rsm::DynRsm;
use crate::shared::problems::MachineProblem;
use crate::storage::StorageError;

/// How often a node checks that the files exist, or that it may end.
const INTERVAL: Duration = Duration::from_secs(2);

/// Never returns. The pause before each round doubles from the first to the longest.
pub(super) async fn watch(rsm: &DynRsm, [mut pause, pause_max]: [Duration; 2], megabyte_pause: Duration) {
    let contents = async {
        loop {
            sleep(pause).await;
            pause = pause_max.min(2 * pause);
            for mut file in files(rsm).await {
                while let Ok(Some(rest)) = rsm.raft.with_disk(move || file.step()).await {
                    file = rest;
                    sleep(megabyte_pause).await;
                }
            }
        }
    };
    let names = async {
        loop {
            sleep(INTERVAL).await;
            files(rsm).await;
            act_on_damage(rsm).await;
        }
    };
    tokio::join!(contents, names);
}

async fn files(rsm: &DynRsm) -> Vec<FileVerifier> {
    let store = rsm.progress.tables.store.clone();
    if store.has_files() {
        rsm.raft.with_disk(move || store.file_verifiers()).await.unwrap_or_default()
    } else {
        Vec::new()
    }
}

async fn act_on_damage(rsm: &DynRsm) {
    let (raft, tables) = (&rsm.raft, &rsm.progress.tables);
    let Some(StorageError::Damaged { path, what, .. }) = tables.store.damage() else {
        return raft.problems().set(raft.id(), MachineProblem::Rows, None);
    };
    let text = format!(
        "{} is damaged ({what}). This node exits once the others have a quorum without it, and fetches their data at \
         its next start. If it is the only one, save what queries still return, and restore a backup",
        path.display()
    );
    raft.problems().set_damage(raft.id(), MachineProblem::Rows, text);
    let applied = rsm.applied_index();
    if raft.is_leader() {
        rsm.hand_over().await;
    }
    sleep(INTERVAL / 4).await;
    let reports = rsm.lead.reports().await;
    let is_ready = |id| id != raft.id() && reports.get(&id).is_some_and(|it| it.applied >= applied);
    if raft.membership().borrow().membership.has_quorum(is_ready) {
        tables.gives_up.store(true, Ordering::Relaxed);
        rsm.progress.snapshot_request.notify_one();
    }
}
