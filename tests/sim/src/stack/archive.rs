//! Keeps the whole log of a simulated cluster in an archive, so that a run can restore each revision.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, UNIX_EPOCH};

use fastrand::Rng;
use tokio::time::sleep;
use traitwire::stream::StreamExt as _;
use traitwire::{RpcClient, RpcResult};
use traitwire_raft::archive::choice::Wanted;
use traitwire_raft::archive::error::ArchiveError;
use traitwire_raft::archive::history;
use traitwire_raft::archive::memory::MemoryStore;
use traitwire_raft::archive::moment::Point;
use traitwire_raft::archive::store::Store as _;
use traitwire_raft::rsm::RawStateMachine;
use traitwire_raft::services::backup::{Backup as _, BackupStub, ReadLogArgs};
use traitwire_raft_core::services::raft::{ClusterId, Index};

use super::program::Program;

/// The pause before a node is asked again.
const PAUSE: Duration = Duration::from_millis(1);

/// A restore goes at most this far from its backup.
const ENTRIES_PER_RESTORE_MAX: u64 = 40;

/// Each restore lists all log files, so a long run must not have one for each batch.
const LOG_FILES_MAX: usize = 64;

/// Nodes with fixed members have no id of a cluster, and the files need one.
const CLUSTER_ID: ClusterId = ClusterId(1);

/// The records of all entries from the first one on.
#[derive(Clone, Default)]
pub(super) struct Archive(Arc<Mutex<Saved>>);

#[derive(Default)]
struct Saved {
    /// The last entry and the records of each.
    batches: Vec<(Index, Vec<u8>)>,
    last: Index,
}

impl Archive {
    /// The same program, whose nodes are all followed. No fault reaches their streams, so the log has no gap.
    pub(super) fn following(&self, program: Program) -> Program {
        let archive = self.clone();
        Arc::new(move |start| {
            let node = program(start);
            let client = RpcClient::in_process(node.services());
            let archive = archive.clone();
            let followed = node.clone();
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = followed.ended() => {}
                    () = archive.follow(BackupStub::new(client)) => {}
                }
            });
            node
        })
    }

    async fn follow(&self, node: BackupStub) {
        loop {
            // A stream ends whenever its node is cut off, and when another node was faster.
            let _ = self.receive(&node).await;
            sleep(PAUSE).await;
        }
    }

    async fn receive(&self, node: &BackupStub) -> RpcResult<()> {
        let mut args = ReadLogArgs::default();
        args.after = self.last();
        args.follow = true;
        let mut chunks = node.log(args).await?;
        let mut records = Vec::new();
        while let Some(chunk) = chunks.next().await.transpose()? {
            records.extend_from_slice(&chunk.data.0);
            if chunk.more {
                continue;
            }
            let mut saved = self.saved();
            if chunk.after != saved.last {
                break;
            }
            if chunk.last > chunk.after {
                saved.batches.push((chunk.last, std::mem::take(&mut records)));
            }
            saved.last = chunk.last;
        }
        Ok(())
    }

    pub(super) fn last(&self) -> Index {
        self.saved().last
    }

    /// Restores random revisions up to `last`, each from a backup of the one before.
    pub(super) fn restore_in_steps<M: RawStateMachine>(
        &self,
        new_machine: impl Fn() -> M,
        last: Index,
        mut random: Rng,
    ) -> Result<(), ArchiveError> {
        let store = MemoryStore::new(|| UNIX_EPOCH);
        let directory = Path::new("archive");
        let files = history::Archive::new(Arc::new(store.clone()), directory);
        files.add_initial_backup(CLUSTER_ID, new_machine())?;
        let mut after = 0;
        let batches = self.saved().batches.clone();
        for of_file in batches.chunks(batches.len().div_ceil(LOG_FILES_MAX).max(1)) {
            let records = Vec::from_iter(of_file.iter().flat_map(|(_, records)| records).copied());
            let (file_last, _) = of_file[of_file.len() - 1];
            files.add_log(CLUSTER_ID, after, file_last, &records)?;
            after = file_last;
        }
        let mut revision = 0;
        while revision < last {
            revision = last.min(revision + random.u64(1..=ENTRIES_PER_RESTORE_MAX));
            let wanted = Wanted { until: Some(Point::Revision(revision)), ..Wanted::default() };
            let restored = files.restore(wanted, new_machine())?;
            // Each restore would compare all earlier backups with the log again.
            remove_backups(&store, directory);
            files.add_backup(restored)?;
        }
        Ok(())
    }

    fn saved(&self) -> MutexGuard<'_, Saved> {
        self.0.lock().expect("nobody panics while it is held")
    }
}

fn remove_backups(store: &MemoryStore, directory: &Path) {
    let mut paths = Vec::new();
    store.list(directory, &mut |name| paths.push(directory.join(name))).expect("it is in memory");
    for path in paths.iter().filter(|path| path.extension().is_some_and(|extension| extension == "backup")) {
        store.remove(path).expect("it is in memory");
    }
}
