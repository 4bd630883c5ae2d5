//! What the replicated state machine needs of its node beyond the stream of entries.

use traitwire::RpcResult;

use crate::core::{Core, EntrySpan};
use crate::services::raft::{Entry, Index, NodeId, NodeReport};
use crate::{FatalError, RaftHandle};

/// The approximate size of the entries that are read again at once.
const READ_BYTES: usize = 1 << 20;

impl RaftHandle {
    /// Sets what this node answers to `raft.report`. Only the first call has an effect.
    #[doc(hidden)]
    pub fn report_with(&self, report: impl Fn() -> NodeReport + Send + Sync + 'static) {
        let _ = self.reporter.set(Box::new(report));
    }

    /// Asks another node for its report. The caller bounds the wait.
    #[doc(hidden)]
    pub async fn report_of(&self, node: NodeId) -> RpcResult<NodeReport> {
        self.transport.report(node).await
    }

    /// Sends the messages for a member to another URL, before the membership has that.
    #[doc(hidden)]
    pub fn redirect(&self, node: NodeId, url: &str) {
        self.transport.redirect(node, url);
    }

    /// Rereads committed entries, from `first` up to at most `last`. It may return fewer. `None` if a snapshot has
    /// replaced the first one, or the node has stopped.
    #[doc(hidden)]
    pub async fn read_entries(&self, first: Index, last: Index) -> Result<Option<Vec<Entry>>, FatalError> {
        // Looks in memory first. If the first entry is only on the disk, this yields the span to read instead.
        let find = move |core: &Core| {
            let mut entries = Vec::new();
            let mut bytes = 0;
            while bytes < READ_BYTES
                && let Some(entry) = core.entry(first + entries.len() as u64)
            {
                bytes += entry.command_bytes() + size_of::<Entry>();
                entries.push(entry.clone());
            }
            (entries, core.evicted(first))
        };
        let Some((in_memory, evicted)) = self.inspect(find).await else { return Ok(None) };
        let mut entries = match evicted {
            None => in_memory,
            Some(span) => match self.entries.read(EntrySpan { last: span.last.min(last), ..span }).await {
                Ok(entries) => entries,
                // The log may have been compacted meanwhile, and the segment removed.
                Err(_) if self.newest_snapshot().is_some_and(|meta| meta.last_index >= first) => return Ok(None),
                Err(error) => return Err(FatalError::Disk(error.into())),
            },
        };
        entries.truncate(usize::try_from(last + 1 - first).unwrap_or(usize::MAX));
        Ok(if entries.is_empty() { None } else { Some(entries) })
    }
}
