//! Sends the log of a node to a client, which keeps an archive or prints the calls.
//!
//! The node writes nothing for it, and no command waits for it. `docs/internals/archive.md` has the design.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::sleep;
use traitwire::stream::ItemSender;
use traitwire::{RpcError, RpcResult};

use super::service::NodeService;
use crate::backup::records::write_record;
use crate::core::Core;
use crate::services::backup::{LogChunk, ReadLogArgs};
use crate::services::raft::{Entry, Index, SnapshotBytes};
use crate::shared::log_readers::{LogReader, READERS_MAX};

/// The size of a chunk. It is small because the thread that serves other calls encodes it.
const CHUNK_BYTES: usize = 256 << 10;

/// A reader that has caught up gets its next batch after this time. Large batches cost the node little.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);

/// After this many intervals without entries, it gets an empty batch.
const SILENT_INTERVALS_MAX: u32 = 5;

/// The log of a node, on its way to one client.
pub(super) struct LogStream {
    node: NodeService,
    reader: LogReader,
    /// The last entry to send. `None` if the client follows the log.
    end: Option<Index>,
}

impl LogStream {
    /// From now on, the node keeps the entries that this client lacks, within the bound that it has for a member.
    pub(super) fn open(node: NodeService, args: ReadLogArgs) -> RpcResult<Self> {
        let Some(reader) = node.rsm.raft().log_readers.add(args.after) else {
            let message = format!("{READERS_MAX} clients read the log of this node already: ask another node");
            return Err(RpcError::resource_exhausted(message).not_executed());
        };
        let end = if args.follow { None } else { Some(node.rsm.applied_index()) };
        Ok(Self { node, reader, end })
    }

    pub(super) async fn run(self, chunks: ItemSender<LogChunk>) -> RpcResult<()> {
        self.pass_missing_entries().await?;
        self.send(&[], &chunks).await?;
        let mut silent_intervals = 0;
        loop {
            let last = self.end.unwrap_or_else(|| self.node.rsm.applied_index());
            silent_intervals += 1;
            while self.reader.last() < last {
                self.send_next(last, &chunks).await?;
                silent_intervals = 0;
            }
            if self.end.is_some() {
                return Ok(());
            }
            if silent_intervals >= SILENT_INTERVALS_MAX {
                self.send(&[], &chunks).await?;
                silent_intervals = 0;
            }
            // Another node may have what this one misses.
            tokio::select! {
                biased;
                reason = self.node.freshness.outdated(&self.node.rsm) => return Err(RpcError::unavailable(reason)),
                () = sleep(BATCH_INTERVAL) => {}
            }
        }
    }

    /// Sends a batch of the entries up to `last`, or passes those that a snapshot has replaced.
    async fn send_next(&self, last: Index, chunks: &ItemSender<LogChunk>) -> RpcResult<()> {
        let read = self.node.rsm.raft().read_entries(self.reader.last() + 1, last).await;
        match read.map_err(|error| RpcError::unavailable(format!("the node cannot read its log: {error}")))? {
            Some(entries) => self.send(&entries, chunks).await,
            None => {
                let before = self.reader.last();
                self.pass_missing_entries().await?;
                if self.reader.last() == before {
                    return Err(RpcError::unavailable("the node is replacing its log"));
                }
                Ok(())
            }
        }
    }

    async fn pass_missing_entries(&self) -> RpcResult<()> {
        let base = self.node.rsm.raft().inspect(Core::base_index).await;
        let base = base.ok_or_else(|| RpcError::unavailable("the node is stopping"))?;
        self.reader.move_to(self.reader.last().max(base));
        Ok(())
    }

    async fn send(&self, entries: &[Entry], chunks: &ItemSender<LogChunk>) -> RpcResult<()> {
        let rsm = &self.node.rsm;
        let (_, cluster_id) = rsm.raft().profile().ids();
        let mut records = Vec::new();
        for entry in entries {
            write_record(entry, &mut records);
        }
        let mut unsent = Bytes::from(records);
        let after = self.reader.last();
        let last = after + entries.len() as u64;
        loop {
            let data = SnapshotBytes(unsent.split_to(unsent.len().min(CHUNK_BYTES)));
            let more = !unsent.is_empty();
            let applied = rsm.applied_index();
            let history_from = rsm.history_from();
            let calendar = rsm.saved_calendar();
            let chunk = LogChunk { cluster_id, after, last, data, more, applied, history_from, calendar };
            chunks.hand_over(chunk).await?;
            if !more {
                self.reader.move_to(last);
                return Ok(());
            }
        }
    }
}
