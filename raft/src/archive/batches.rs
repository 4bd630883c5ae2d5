//! Receives the log of one node, in batches of whole entries.

use std::time::Duration;

use tokio::time::timeout;
use traitwire::stream::{RpcStream, StreamExt as _};
use traitwire::{Code, RpcClient, RpcError, RpcResult};

use crate::backup::records::read_record;
use crate::services::backup::{Backup as _, BackupStub, LogCalendar, LogChunk, ReadLogArgs};
use crate::services::raft::{ClusterId, Entry, Index};

/// A node sends a chunk at least once a second. After this time without one, it counts as lost.
const CHUNK_TIME: Duration = Duration::from_secs(3);

/// A node's batches are far smaller, unless one entry is that large.
const BATCH_BYTES_MAX: usize = 96 << 20;

/// Consecutive entries, or none.
pub(crate) struct Batch {
    pub(crate) cluster_id: Option<ClusterId>,
    /// The entry before the first.
    pub(crate) after: Index,
    pub(crate) last: Index,
    pub(crate) records: Vec<u8>,
    /// See [`LogChunk`] for these three.
    pub(crate) applied: Index,
    pub(crate) history_from: Index,
    pub(crate) calendar: Option<LogCalendar>,
}

pub(crate) struct Batches(RpcStream<LogChunk>);

impl Batches {
    /// Returns the stream and its first batch, which is empty and says where the entries begin.
    pub(crate) async fn open(client: &RpcClient, args: ReadLogArgs) -> RpcResult<(Self, Batch)> {
        let chunks = timeout(CHUNK_TIME, BackupStub::new(client.clone()).log(args)).await.map_err(|_| late())??;
        let mut batches = Self(chunks);
        let first = batches.next().await?.ok_or_else(cut_off)?;
        Ok((batches, first))
    }

    /// `None` at the end of the stream.
    pub(crate) async fn next(&mut self) -> RpcResult<Option<Batch>> {
        let mut records = Vec::new();
        loop {
            let chunk = timeout(CHUNK_TIME, self.0.next()).await.map_err(|_| late())?.transpose()?;
            let Some(LogChunk { cluster_id, after, last, data, more, applied, history_from, calendar }) = chunk else {
                return if records.is_empty() { Ok(None) } else { Err(cut_off()) };
            };
            if records.len() + data.0.len() > BATCH_BYTES_MAX {
                return Err(RpcError::resource_exhausted(format!("a batch has more than {BATCH_BYTES_MAX} bytes")));
            }
            records.extend_from_slice(&data.0);
            if !more {
                return Ok(Some(Batch { cluster_id, after, last, records, applied, history_from, calendar }));
            }
        }
    }
}

impl Batch {
    /// Drops the entries up to `last`, which must be among them.
    pub(super) fn drop_up_to(&mut self, last: Index) {
        let mut unread = &self.records[..];
        for _ in self.after..last {
            read_record(&mut unread);
        }
        self.records.drain(..self.records.len() - unread.len());
        self.after = last;
    }

    /// Fails unless the records are exactly the entries of the range.
    pub(crate) fn entries(&self) -> RpcResult<Vec<(Index, Entry)>> {
        let damaged =
            || RpcError::new(Code::DataLoss, format!("the entries after {} were damaged in transit", self.after));
        let mut unread = &self.records[..];
        let mut entries = Vec::new();
        for before in self.after..self.last {
            entries.push((before + 1, read_record(&mut unread).ok_or_else(damaged)?));
        }
        if unread.is_empty() { Ok(entries) } else { Err(damaged()) }
    }
}

fn late() -> RpcError {
    RpcError::deadline_exceeded(format!("the node has sent nothing for {CHUNK_TIME:?}"))
}

fn cut_off() -> RpcError {
    RpcError::unavailable("the stream of the log has ended early")
}
