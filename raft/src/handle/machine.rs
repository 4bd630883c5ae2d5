//! What the replicated state machine needs of its node beyond the stream of entries.

use traitwire::RpcResult;

use crate::core::{Core, EntrySpan};
use crate::services::raft::{Entry, Index, NodeId, NodeReport};
use crate::{FatalError, RaftHandle};

/// The approximate size of the entries that are read again at once.
const READ_BYTES: usize = 1 << 20;

impl RaftHandle {
    /// Sets what this node answers to `raft.report`. Only the first call has an effect.
    pub(crate) fn report_with(&self, report: impl Fn() -> NodeReport + Send + Sync + 'static) {
        let _set_before = self.reporter.set(Box::new(report));
    }

    /// Asks another node for its report. The caller bounds the wait.
    pub(crate) async fn report_of(&self, node: NodeId) -> RpcResult<NodeReport> {
        self.transport.report(node).await
    }

    /// Reads entries again that are known to be committed, from `first` up to at most `last`. `None` if a snapshot has
    /// replaced the first one, or the node has stopped.
    pub(crate) async fn read_entries(&self, first: Index, last: Index) -> Result<Option<Vec<Entry>>, FatalError> {
        let find = move |core: &Core| {
            let (mut entries, mut bytes) = (Vec::new(), 0);
            while let Some(entry) = core.entry(first + entries.len() as u64).filter(|_| bytes < READ_BYTES) {
                bytes += entry.command_bytes() + size_of::<Entry>();
                entries.push(entry.clone());
            }
            (entries, core.evicted(first))
        };
        let mut entries = match self.inspect(find).await {
            None => return Ok(None),
            Some((entries, None)) => entries,
            Some((_, Some(span))) => match self.entries.read(EntrySpan { last: span.last.min(last), ..span }).await {
                Ok(entries) => entries,
                Err(_) if self.newest_snapshot().is_some_and(|meta| meta.last_index >= first) => return Ok(None),
                Err(error) => return Err(FatalError::Disk(error.into())),
            },
        };
        entries.truncate(usize::try_from(last + 1 - first).unwrap_or(usize::MAX));
        Ok(Some(entries).filter(|entries| !entries.is_empty()))
    }
}
