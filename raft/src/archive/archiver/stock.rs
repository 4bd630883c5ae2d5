//! What the files of the followed history can restore, as an archiver finds by reading them back.

use std::time::Duration;

use super::followed::Run;
use super::shared::Archiver;
use super::sources::ReadIndex;
use crate::archive::coverage::{Reading, Scope};
use crate::archive::error::{ArchiveError, Unreadable};
use crate::archive::progress::Unwatched;
use crate::rules;
use crate::services::raft::Index;

/// A restore replays about as much log as its backup is large, but this much is quick whatever the state.
const LOG_BYTES_MIN: u64 = 64 << 20;

/// Old files go only once a later backup is old too, and the alert about missing backups expects one each day.
const BACKUP_AGE_MAX: Duration = Duration::from_secs(12 * 60 * 60);

/// The newest intact backup and the log after it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Base {
    pub(super) revision: Index,
    pub(super) bytes: u64,
    pub(super) time_ms: u64,
    /// The last revision that it leads to.
    pub(super) reach: Index,
    pub(super) log_bytes: u64,
    pub(super) release_change: Index,
}

pub(super) struct Stock {
    pub(super) run: Run,
    pub(super) base: Option<Base>,
    /// The last revision that the history is known to have had.
    pub(super) end: Index,
    /// See [`Followed`](super::followed::Followed) for these two, as they were before the files were read.
    base_min: Index,
    read_index: Option<ReadIndex>,
    pub(super) damaged: Vec<Unreadable>,
    /// A file of another history, which fails every restore. No backup helps against that.
    pub(super) contradiction: Option<Unreadable>,
}

/// Why a backup is due.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub(super) enum Due {
    #[error("the archive has no intact one of this history")]
    First,
    #[error("a gap, a new version, a repair or entries that could not be compared have come after the last one")]
    LogIsNotEnough,
    #[error("files after the last one are damaged or gone")]
    Broken,
    #[error("another release is in force")]
    Release,
    #[error("the log outweighs the last one")]
    LongLog,
    #[error("the last one is half a day old")]
    Old,
}

impl Stock {
    /// The base, if it restores all that was saved.
    pub(super) fn sound_base(&self) -> Result<Base, Due> {
        let base = self.base.ok_or(Due::First)?;
        if base.revision < self.base_min {
            return Err(Due::LogIsNotEnough);
        }
        if base.reach < self.end { Err(Due::Broken) } else { Ok(base) }
    }

    /// The last revision that can be restored, and a read index whose calls that has.
    pub(super) fn proof(&self) -> Option<(Index, ReadIndex)> {
        if self.contradiction.is_some() {
            return None;
        }
        Some((self.sound_base().ok()?.reach, self.read_index?))
    }

    /// `age` is that of the base.
    pub(super) fn due(&self, age: Duration) -> Option<Due> {
        let base = match self.sound_base() {
            Ok(base) => base,
            Err(due) => return Some(due),
        };
        if rules::archive::release_needs_backup(base.release_change, base.revision) {
            Some(Due::Release)
        } else if base.log_bytes >= base.bytes.max(LOG_BYTES_MIN) {
            Some(Due::LongLog)
        } else if age >= BACKUP_AGE_MAX {
            Some(Due::Old)
        } else {
            None
        }
    }
}

impl Archiver<'_> {
    /// `None` until a node has sent its log.
    pub(super) async fn take_stock(&self, reading: Reading) -> Result<Option<Stock>, ArchiveError> {
        // Reading all again may take long, and must not hold up the reports.
        let _alone = if reading == Reading::Changed { Some(self.stocktaking.lock().await) } else { None };
        let before = self.with_followed(|followed| {
            let read_index = followed.reached_read_index(&self.nodes.sources.borrow());
            (followed.run, followed.base_min, followed.unsaved.last_saved(), read_index)
        });
        let Some((run, base_min, saved, read_index)) = before else { return Ok(None) };
        let inventory = self.inventory.clone();
        let agreements = self.agreements.clone();
        let take = self.with_files(move |archive| {
            let history = archive.history(run.history)?;
            let end = history.end().max(saved);
            let coverage = inventory.coverage(&history, Scope::For(end), reading, &Unwatched)?;
            let base = coverage.base_for(end).zip(coverage.reach()).map(|(backup, reach)| Base {
                revision: backup.revision(),
                bytes: backup.bytes,
                time_ms: backup.header.time_ms,
                reach,
                log_bytes: coverage.log_bytes,
                release_change: coverage.release_change,
            });
            let contradiction = base.and_then(|base| agreements.contradiction(&history, base.revision, end));
            Ok(Stock { run, base, end, base_min, read_index, damaged: coverage.damaged, contradiction })
        });
        take.await.map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::moment::HistoryId;

    #[test]
    fn a_backup_is_due_if_the_log_does_not_lead_on_from_the_last_one_or_has_grown_long() {
        const MIB: u64 = 1 << 20;
        let run = Run { history: HistoryId { cluster_id: None, fork: 0 }, number: 0 };
        let base = Base { revision: 10, bytes: MIB, time_ms: 0, reach: 20, log_bytes: 63 * MIB, release_change: 10 };
        for (base, base_min, age_hours, expected) in [
            (Some(base), 10, 11, None),
            (None, 0, 0, Some(Due::First)),
            (Some(base), 11, 0, Some(Due::LogIsNotEnough)),
            (Some(Base { reach: 19, ..base }), 0, 0, Some(Due::Broken)),
            (Some(Base { release_change: 11, ..base }), 0, 0, Some(Due::Release)),
            (Some(Base { log_bytes: 64 * MIB, ..base }), 0, 0, Some(Due::LongLog)),
            (Some(Base { bytes: 500 * MIB, log_bytes: 499 * MIB, ..base }), 0, 0, None),
            (Some(base), 0, 12, Some(Due::Old)),
        ] {
            let stock =
                Stock { run, base, end: 20, base_min, read_index: None, damaged: Vec::new(), contradiction: None };
            assert_eq!(stock.due(Duration::from_secs(age_hours * 3_600)), expected, "{base:?}");
        }
    }
}
