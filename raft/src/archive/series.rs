//! What `backup --keep` does in a directory that may be an archive: where its backup goes, and what it may delete.

use std::path::{Path, PathBuf};

use traitwire::{Code, RpcClient, RpcError, RpcResult};

use super::chain::Opened;
use super::error::ArchiveError;
use super::history::Archive;
use super::moment::HistoryId;
use super::prune::Pruned;
use super::record::{DEFAULT_KEEP, Keep};
use crate::rules;
use crate::services::backup::BackupReply;
use crate::services::rsm::Agreement;

/// Where a backup goes.
pub(crate) struct Destination {
    pub(crate) history: HistoryId,
    pub(crate) directory: PathBuf,
    /// Whether the cluster has gone back behind its earlier backups, so that this one begins a fork.
    pub(crate) is_new_fork: bool,
    /// Whether the history has a log, whose restores would begin with this backup.
    pub(crate) has_log: bool,
}

/// Fails if the node's last check casts doubt on its state. Every later restore would begin with that state.
pub(crate) fn refuse_if_in_doubt(backup: &BackupReply) -> RpcResult<()> {
    if backup.state_check.is_none_or(|check| check.agreement == Agreement::Agreed) {
        return Ok(());
    }
    let node = backup.header.node;
    let message = format!("no check has confirmed the state of node {node}, so an archive takes no backup of it");
    Err(RpcError::new(Code::FailedPrecondition, message).not_executed())
}

impl Archive {
    /// The history of a backup that this node has begun.
    pub(crate) async fn destination(
        &self,
        client: &RpcClient,
        backup: &BackupReply,
    ) -> Result<Destination, ArchiveError> {
        let header = &backup.header;
        let mut history = self.latest_history(header.membership.cluster_id)?;
        let has_log = !history.log_files.is_empty();
        let mut is_new_fork = false;
        if let Some(cluster_id) = header.membership.cluster_id
            && history.end() > 0
        {
            // A node that cannot send its log shows no fork.
            is_new_fork = matches!(history.tail().open(client, cluster_id, header.revision).await, Ok(Opened::Fork));
        }
        if is_new_fork {
            history = history.next_fork();
        }
        Ok(Destination { history: history.id, directory: history.directory(), is_new_fork, has_log })
    }

    /// What the archiver of this directory keeps. `None` for a plain series.
    pub(crate) fn recorded_keep(&self) -> Result<Option<Keep>, ArchiveError> {
        let keep = match self.record()? {
            Some(record) => Some(record.keep),
            // An archiver of release 0.1.5 records nothing.
            None if self.histories()?.iter().any(|history| !history.log_files.is_empty()) => Some(DEFAULT_KEEP),
            None => None,
        };
        Ok(rules::archive::binding_retention(keep))
    }

    /// Deletes what neither `keep` nor the archiver needs. `latest` is a backup that has just been verified.
    pub(crate) fn prune_series(&self, keep: Keep, latest: Option<(HistoryId, &Path)>) -> Result<Pruned, ArchiveError> {
        let keeps = Vec::from_iter([keep].into_iter().chain(self.recorded_keep()?));
        let (current, verified) = latest.unzip();
        self.prune(&keeps, current, verified)
    }

    /// Whether older backups may go early on a full disk. A kept time is a promise about moments, and each backup is
    /// needed for some of them.
    pub(crate) fn may_make_room(&self, keep: Keep) -> Result<bool, ArchiveError> {
        Ok(matches!((keep, self.recorded_keep()?), (Keep::Count(_), None | Some(Keep::Count(_)))))
    }
}
