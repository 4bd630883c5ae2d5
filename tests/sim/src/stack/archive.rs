//! Keeps the log of a simulated cluster as `backup --follow` does, so that a run can restore from it.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::sleep;
use traitwire::stream::StreamExt as _;
use traitwire::{RpcClient, RpcResult};
use traitwire_raft::services::backup::{Backup as _, BackupStub, ReadLogArgs};
use traitwire_raft::services::raft::Index;

use super::program::Program;

/// The pause before a node is asked again.
const PAUSE: Duration = Duration::from_millis(1);

/// The records of all entries from the first one on.
#[derive(Clone, Default)]
pub(super) struct Archive(Arc<Mutex<Saved>>);

#[derive(Default)]
struct Saved {
    records: Vec<u8>,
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
            saved.records.append(&mut records);
            saved.last = chunk.last;
        }
        Ok(())
    }

    pub(super) fn last(&self) -> Index {
        self.saved().last
    }

    pub(super) fn records(&self) -> Vec<u8> {
        self.saved().records.clone()
    }

    fn saved(&self) -> MutexGuard<'_, Saved> {
        self.0.lock().expect("nobody panics while it is held")
    }
}
