//! The chores of an archiver: it prunes, merges, reads its files again, and keeps its record.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::shared::Archiver;
use crate::archive::coverage::Reading;
use crate::archive::error::ArchiveError;
use crate::archive::history::History;
use crate::archive::moment::HistoryId;
use crate::archive::record::{Followed, HighWater, Record};

/// The time between two rounds. A backup, another history or a full disk shortens it to the second.
const ROUND_INTERVAL: Duration = Duration::from_secs(10 * 60);
const ROUND_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The wait before the files are read again is at least this multiple of the time that reading them took.
const READING_PART: u32 = 100;

impl Archiver<'_> {
    pub(super) async fn keep_tidy(&self) -> Infallible {
        let mut read_at = Instant::now() + ROUND_INTERVAL;
        loop {
            // Pruning comes first, since the rest may need its room.
            let pruned = self.prune().await;
            let recorded = self.keep_record().await;
            let merged = self.merge().await;
            if let Err(error) = pruned.and(recorded).and(merged) {
                tracing::warn!("{error}");
            }
            let began = Instant::now();
            if began >= read_at {
                // The other loops find the new verdicts in the inventory.
                let _ = self.take_stock(Reading::Again).await;
                read_at = began + ROUND_INTERVAL.max(began.elapsed() * READING_PART);
            }
            sleep(ROUND_INTERVAL_MIN).await;
            let _ = timeout(ROUND_INTERVAL, self.tidy_now.notified()).await;
        }
    }

    async fn prune(&self) -> Result<(), ArchiveError> {
        let keeps = Vec::from_iter(self.keep);
        let current = self.last_history.get();
        let inventory = self.inventory.clone();
        let prune = self.with_files(move |archive| {
            archive.remove_abandoned()?;
            inventory.forget_deleted_files(&*archive.store);
            archive.prune(&keeps, current, None)
        });
        let pruned = prune.await?;
        for path in &pruned.backups {
            tracing::info!("deleted {}, with the log up to the next backup", path.display());
        }
        for path in &pruned.spared {
            tracing::info!("{} stays, as the last backup of another history", path.display());
        }
        Ok(())
    }

    async fn merge(&self) -> Result<(), ArchiveError> {
        self.with_files(|archive| archive.histories()?.iter().try_for_each(|history| history.merge())).await
    }

    async fn keep_record(&self) -> Result<(), ArchiveError> {
        let stock = self.take_stock(Reading::Changed).await?;
        if self.has_unreported_fork() {
            self.send(&self.report(stock.as_ref())).await;
        }
        let history = match stock {
            Some(stock) if !self.has_unreported_fork() => Some(stock.run.history),
            // After a kill, the next archiver knows of a fork only because the record does not name it yet. So a node
            // must have heard of it first. While no node answers, the files of the last history still grow older.
            _ => self.recorded_history(),
        };
        let list = self.with_files(move |archive| {
            let histories = archive.histories()?;
            let own = histories.iter().find(|other| Some(other.id) == history);
            let high_water = own.map(|own| own.high_water_at(own.end_in_every_copy())).unwrap_or_default();
            Ok((high_water, histories))
        });
        let (high_water, histories) = list.await?;
        let followed = history.map(|history| Followed { history, high_water });
        // A write on another thread could outlast this loop, and replace the last record.
        self.record(followed, &histories)
    }

    fn recorded_history(&self) -> Option<HistoryId> {
        Some(self.archive.record().ok()??.followed?.history)
    }

    /// Records where the files of a history end, for an archiver that writes no more. By default, that is the history
    /// which was recorded last.
    pub(super) fn record_end(&self, history: Option<HistoryId>) -> Result<(), ArchiveError> {
        let Some(history) = history.or_else(|| self.recorded_history()) else { return Ok(()) };
        let histories = self.archive.histories()?;
        self.record(Some(Followed { history, high_water: self.end_of(history, &histories) }), &histories)
    }

    /// How far a history has come, by its files and by those that this archiver has written.
    fn end_of(&self, history: HistoryId, histories: &[History]) -> HighWater {
        let listed = histories.iter().find(|other| other.id == history);
        let listed_end = listed.map(|listed| listed.high_water_at(listed.end())).unwrap_or_default();
        listed_end.max(self.last_written(history))
    }

    /// Writes the record, unless it says all this already.
    fn record(&self, followed: Option<Followed>, histories: &[History]) -> Result<(), ArchiveError> {
        let Some(keep) = self.keep else { return Ok(()) };
        let old = self.archive.record().ok().flatten();
        let mut record = old.clone().unwrap_or(Record::new(keep, None)).next(keep, followed);
        // The histories that it has left end where their files do. A second archiver may have added to those.
        for earlier in &mut record.earlier {
            earlier.high_water = earlier.high_water.max(self.end_of(earlier.history, histories));
        }
        if old.as_ref() == Some(&record) {
            return Ok(());
        }
        record.write(&*self.archive.store, &self.archive.root).map_err(ArchiveError::writing(&self.archive.root))
    }
}
