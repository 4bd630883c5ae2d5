//! The `backup` methods of a node. `backups.rs` keeps the backups that they read.

use std::time::Duration;

use tokio::time::Instant;
use traitwire::{RpcResult, RpcStream};

use super::backup_notes::since_1970;
use super::backups::log_throttled;
use super::log_stream::LogStream;
use super::service::NodeService;
use super::state_service::accepts_stale;
use crate::access::permissions::WatchPermit;
use crate::backup::{ReadBack, send_chunks};
use crate::rsm::Frozen;
use crate::services::backup::{
    ArchiveReport, Backup, BackupChunk, BackupHeader, BackupPiece, BackupReply, EndBackupArgs, LogChunk, LogPosition,
    ReadBackupArgs, ReadLogArgs,
};

/// How long a node may take to catch up with everything that was acknowledged before a backup began.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);

#[traitwire::async_trait]
impl Backup for NodeService {
    async fn begin(&self) -> RpcResult<BackupReply> {
        let slot = self.backups.reserve()?;
        // The leader knows what is acknowledged. This node waits until it has that, and can then serve the backup
        // alone.
        let is_stale = accepts_stale()?;
        if !is_stale {
            self.rsm.refuse_if_outvoted()?;
        }
        let index = if is_stale { self.rsm.applied_index() } else { self.leader.read_index().await? };
        let Frozen { meta, state, bytes_estimate } = self.rsm.freeze(index, Instant::now() + CATCH_UP_MAX).await?;
        if !is_stale {
            self.rsm.vouch_for(meta.last_index).await?;
        }
        let header = BackupHeader {
            cluster: self.rsm.raft().cluster().to_owned(),
            revision: meta.last_index,
            term: meta.last_term,
            membership: *meta.membership,
            node: self.rsm.raft().id(),
            time_ms: u64::try_from(since_1970().as_millis()).unwrap_or(u64::MAX),
        };
        // The last piece fails unless the state machine could restore what was read.
        let checked_state = ReadBack::new(state, self.rsm.machine_type().check_state);
        let backup = self.backups.insert(slot, Box::new(checked_state));
        let revision = header.revision;
        log_throttled(|| tracing::info!(backup, revision, "began a backup"));
        let state_check = self.rsm.check_of_backup(revision);
        Ok(BackupReply { backup, header, state_bytes_estimate: bytes_estimate, state_check })
    }

    async fn read(&self, args: ReadBackupArgs) -> RpcResult<BackupPiece> {
        self.backups.read(self.rsm.raft(), args).await
    }

    async fn end(&self, args: EndBackupArgs) -> RpcResult<()> {
        self.forget(args.backup);
        Ok(())
    }

    async fn download(&self) -> RpcResult<RpcStream<BackupChunk>> {
        // This makes the calls `begin` and `read` on behalf of the caller, and streams their results.
        let head = self.begin().await?;
        let download = Download { node: self.clone(), backup: head.backup };
        // The stream owns `download`, and closes if the caller's permissions change.
        Ok(WatchPermit::generate(|chunks| async move { send_chunks(&download.node, head, chunks).await }))
    }

    async fn confirm(&self) -> RpcResult<()> {
        self.noted.backups.lock().note_backup(since_1970());
        Ok(())
    }

    async fn log(&self, args: ReadLogArgs) -> RpcResult<RpcStream<LogChunk>> {
        let stream = LogStream::open(self.clone(), args)?;
        Ok(WatchPermit::generate(|chunks| stream.run(chunks)))
    }

    async fn position(&self) -> RpcResult<LogPosition> {
        let read_index = self.leader.read_index().await.ok();
        let (_, cluster_id) = self.rsm.raft().profile().ids();
        Ok(LogPosition {
            cluster_id,
            applied: self.rsm.applied_index(),
            read_index,
            is_leader: self.rsm.raft().is_leader(),
            is_ready: self.freshness.is_ready(&self.rsm),
            time_ms: u64::try_from(since_1970().as_millis()).unwrap_or(u64::MAX),
        })
    }

    async fn report_archive(&self, report: ArchiveReport) -> RpcResult<()> {
        self.noted.backups.lock().note_report(&report, since_1970());
        Ok(())
    }
}

impl NodeService {
    /// Ends a backup, unless it has ended already.
    fn forget(&self, backup: u64) {
        if self.backups.end(backup) {
            log_throttled(|| tracing::info!(backup, "ended a backup"));
        }
    }
}

/// Ends a backup when its stream is dropped, whether or not the caller has read all of it.
struct Download {
    node: NodeService,
    backup: u64,
}

impl Drop for Download {
    fn drop(&mut self) {
        self.node.forget(self.backup);
    }
}
