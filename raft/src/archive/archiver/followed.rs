//! The history that an archiver follows, and how far its stream has come.

use tokio::time::Instant;

use super::sources::{ReadIndex, Sources};
use super::unsaved::UnsavedEntries;
use crate::archive::error::ArchiveError;
use crate::archive::log_file::Log;
use crate::archive::moment::HistoryId;
use crate::services::raft::{ClusterId, Index};

pub(super) struct Followed {
    pub(super) run: Run,
    pub(super) cluster_id: ClusterId,
    pub(super) log: Log,
    pub(super) unsaved: UnsavedEntries,
    /// Only a backup of this revision or a later one leads to the present.
    pub(super) base_min: Index,
    /// When the last batch has arrived. `None` while no node sends the log.
    pub(super) heard_at: Option<Instant>,
}

/// Streams that were each compared with the files of the one before, and so are of one log.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Run {
    pub(super) history: HistoryId,
    pub(super) number: u64,
}

impl Followed {
    pub(super) fn save_entries(&mut self) -> Result<(), ArchiveError> {
        self.unsaved.save(&self.log).map_err(ArchiveError::writing(&self.log.directory))
    }

    /// The newest read index up to which the files have all changes. The stream must have been alive after it, since
    /// the read index could otherwise be of a cluster that has gone back.
    pub(super) fn reached_read_index(&self, sources: &Sources) -> Option<ReadIndex> {
        let heard_at = self.heard_at?;
        if sources.is_split(self.cluster_id, Instant::now()) {
            return None;
        }
        let is_reached = |read_index: &&ReadIndex| {
            read_index.index <= self.unsaved.complete_up_to() && read_index.answered_at < heard_at
        };
        sources.read_indexes(self.cluster_id).find(is_reached).copied()
    }
}
