//! The commands of the archive for the simulator, which has neither a command line nor a disk.

use std::io::{self, Read as _, Write as _};
use std::time::{Duration, UNIX_EPOCH};

use traitwire::RpcClient;

use super::backup_file;
use super::choice::Wanted;
use super::error::{ArchiveError, Warning};
use super::history::{Archive, History};
use super::moment::{HistoryId, Moment, Revisions};
use super::progress::Unwatched;
use super::record::Keep;
use super::replay::Replayed;
use super::restore::{IfUnproven, Past};
use super::route::Report;
use super::series::refuse_if_in_doubt;
use crate::backup::receive::Incoming;
use crate::publish::IfExists;
use crate::rsm::RawStateMachine;
use crate::rsm::playback::Playback;
use crate::services::backup::BackupHeader;
use crate::services::raft::{ClusterId, Index, Membership};

/// The state of a moment.
pub struct Restored {
    pub history: HistoryId,
    past: Past,
}

impl Restored {
    pub fn moment(&self) -> Moment {
        self.past.moment
    }

    pub fn warnings(&self) -> &[Warning] {
        &self.past.warnings
    }

    /// The state machine, which must be of this type.
    pub fn machine<M: RawStateMachine>(&self) -> &M {
        self.past.playback.machine()
    }

    /// The file of a backup of this moment.
    pub fn into_backup(self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.past.into_backup().and_then(|mut file| file.read_to_end(&mut bytes)).expect("the rows are in memory");
        bytes
    }
}

impl Archive {
    /// As `restore` and the `state` commands do it.
    pub fn restore(&self, wanted: Wanted, machine: impl RawStateMachine) -> Result<Restored, ArchiveError> {
        let (history, _) = self.choose(wanted)?;
        let route = history.route(wanted.until, &Unwatched)?;
        let playback = Playback::new(Box::new(machine), None);
        let past = history.restore(&route, playback, IfUnproven::Fail, &Unwatched)?;
        Ok(Restored { history: history.id, past })
    }

    /// As `backup --keep` does it. Returns whether the node has given a backup that the archive could take.
    pub async fn add_to_series(&self, client: RpcClient, keep: Keep) -> Result<bool, ArchiveError> {
        let Ok((head, mut incoming)) = Incoming::begin(client.clone()).await else { return Ok(false) };
        let destination = self.destination(&client, &head).await?;
        if destination.has_log && refuse_if_in_doubt(&head).is_err() {
            return Ok(false);
        }
        let path = destination.directory.join(backup_file::name(self.store.now()));
        let mut file = self.store.create(&destination.directory).map_err(ArchiveError::writing(&path))?;
        loop {
            match incoming.next().await {
                Ok(Some(bytes)) => file.write_all(&bytes).map_err(ArchiveError::writing(&path))?,
                Ok(None) => break,
                Err(_) => return Ok(false),
            }
        }
        file.publish(&path, IfExists::Fail).map_err(ArchiveError::writing(&path))?;
        self.prune_series(keep, Some((destination.history, &path)))?;
        Ok(true)
    }

    /// Adds a backup of the state before the first entry of a cluster.
    pub fn add_initial_backup(&self, cluster_id: ClusterId, machine: impl RawStateMachine) -> Result<(), ArchiveError> {
        let membership = Membership { cluster_id: Some(cluster_id), ..Membership::default() };
        let header = BackupHeader { cluster: String::new(), revision: 0, term: 0, membership, node: 1, time_ms: 0 };
        let playback = Playback::new(Box::new(machine), None);
        let past = Past { playback, moment: Moment { revision: 0, date_ms: None }, header, warnings: Vec::new() };
        self.add_backup(Restored { history: HistoryId { cluster_id: Some(cluster_id), fork: 0 }, past })
    }

    /// Adds a backup of a moment, with which later restores begin.
    pub fn add_backup(&self, restored: Restored) -> Result<(), ArchiveError> {
        let directory = self.directory(restored.history.fork);
        let path = directory.join(backup_file::name(UNIX_EPOCH + Duration::from_millis(restored.moment().revision)));
        let write = || {
            let mut file = self.store.create(&directory)?;
            io::copy(&mut restored.past.into_backup_of_history()?, &mut file)?;
            file.publish(&path, IfExists::Replace)
        };
        write().map_err(ArchiveError::writing(&path))
    }

    /// Adds a log file with the records of a batch.
    pub fn add_log(
        &self,
        cluster_id: ClusterId,
        after: Index,
        last: Index,
        records: &[u8],
    ) -> Result<(), ArchiveError> {
        let log = self.empty_history(HistoryId { cluster_id: Some(cluster_id), fork: 0 }).log();
        log.write(Revisions { first: after + 1, last }, records).map_err(ArchiveError::writing(&log.directory))
    }
}

impl History {
    /// As `backup verify` does it.
    pub fn verify_unwatched(&self) -> Result<Report, ArchiveError> {
        self.verify(&Unwatched)
    }

    /// As `replay` does it.
    pub fn replay_with(&self, machine: impl RawStateMachine) -> Result<Replayed, ArchiveError> {
        self.replay(None, &mut Playback::new(Box::new(machine), None), &Unwatched)
    }
}
