//! Which files of an archive are kept. Deleting them needs no free space.
//!
//! Invariant: a backup is deleted only if one of the same history with a later revision has just been found intact. So
//! the backups of an empty cluster that has taken the place of a lost one never push out the last real one. The log
//! goes only up to the oldest backup that is left.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::backup_file::BackupFile;
use super::error::ArchiveError;
use super::history::{Archive, History};
use super::log_file;
use super::moment::{HistoryId, date_ms};
use super::progress::Unwatched;
use super::record::Keep;

/// The log time may fall short of a kept time by this much. It moves in steps, and stands still in each election.
const LOG_TIME_SLACK: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Pruned {
    pub(crate) backups: Vec<PathBuf>,
    pub(crate) log_file_count: usize,
    /// The backups that stay only as the last of other histories.
    pub(crate) spared: Vec<PathBuf>,
    /// Whether the first retention alone would have deleted more.
    pub(crate) is_held_back: bool,
}

/// The backups of all histories: first those of others, and then those of the current one. Each is read at most once.
struct Series<'a> {
    backups: Vec<Backup<'a>>,
    current: HistoryId,
    now_ms: u64,
}

struct Backup<'a> {
    history: &'a History,
    file: &'a BackupFile,
    is_intact: OnceCell<bool>,
}

impl Backup<'_> {
    fn is_intact(&self) -> bool {
        *self.is_intact.get_or_init(|| self.file.check(&Unwatched).is_ok())
    }
}

impl<'a> Series<'a> {
    /// Without a `current` history, that of the last name is. `verified` has just been read.
    fn new(histories: &'a [History], current: Option<HistoryId>, verified: Option<&Path>, now_ms: u64) -> Option<Self> {
        let mut backups = Vec::new();
        for history in histories {
            for file in &history.backups {
                let is_intact = if verified == Some(&file.path) { OnceCell::from(true) } else { OnceCell::new() };
                backups.push(Backup { history, file, is_intact });
            }
        }
        let last_named = backups.iter().max_by_key(|backup| backup.file.path.file_name())?;
        let current = current.unwrap_or(last_named.history.id);
        backups.sort_by_key(|backup| backup.history.id == current);
        Some(Self { backups, current, now_ms })
    }

    /// The places of the backups that a retention does not need.
    fn dispensable(&self, keep: Keep) -> BTreeSet<usize> {
        match keep {
            Keep::Count(count) => {
                let surplus = 0..self.backups.len().saturating_sub(count.get());
                surplus.filter(|place| self.is_superseded(*place, |_| true)).collect()
            }
            Keep::Time(time) => {
                // No backup is old by the newest intact one unless it is by this clock. That saves reading the newest.
                let start_ms = self.now_ms.saturating_sub(milliseconds(time));
                // The first moments of the kept time need the last backup before it.
                let is_base = |backup: &Backup<'_>| backup.file.is_older_than(start_ms) && self.has_age(backup, time);
                (0..self.backups.len()).filter(|place| self.is_superseded(*place, is_base)).collect()
            }
        }
    }

    /// Whether a later intact backup of its history, which `can_replace` it, makes a backup dispensable.
    fn is_superseded(&self, place: usize, can_replace: impl Fn(&Backup<'_>) -> bool) -> bool {
        let Backup { history, file, .. } = &self.backups[place];
        let mut later = self.backups[place + 1..].iter().rev().filter(|other| other.history.id == history.id);
        later.any(|other| can_replace(other) && !history.is_out_of_order(file, other.file) && other.is_intact())
    }

    /// Whether a backup is this much older than the newest intact one of the current history: by their dates, and by
    /// the log time too, since all clocks may have jumped ahead.
    fn has_age(&self, backup: &Backup<'_>, age: Duration) -> bool {
        let current = || self.backups.iter().filter(|other| other.history.id == self.current);
        let is_old_beside = |newest: &Backup<'_>| {
            let log_age_ms = if backup.history.id == self.current {
                log_time_between(backup.file, newest.file)
            } else {
                // The other history has gone on to its end, and the current one after that.
                let own_ms = backup.history.backups.last().and_then(|last| log_time_between(backup.file, last));
                let later_ms = current().next().and_then(|oldest| log_time_between(oldest.file, newest.file));
                own_ms.zip(later_ms).map(|(own_ms, later_ms)| own_ms.saturating_add(later_ms))
            };
            let is_old_by_log = log_age_ms.is_none_or(|ms| ms >= milliseconds(age.saturating_sub(LOG_TIME_SLACK)));
            is_old_by_log && backup.file.is_older_than(newest.file.header.time_ms.saturating_sub(milliseconds(age)))
        };
        // The first condition is cheap, and mostly decides.
        current().next_back().is_some_and(is_old_beside)
            && current().rfind(|it| it.is_intact()).is_some_and(is_old_beside)
    }
}

/// `None` if a backup does not say, as those of the first release do not.
fn log_time_between(earlier: &BackupFile, later: &BackupFile) -> Option<u64> {
    let later_ms = later.clocks().ok()?.time_ms;
    if later_ms == 0 { None } else { Some(later_ms.saturating_sub(earlier.clocks().ok()?.time_ms)) }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Archive {
    /// Deletes what none of the retentions needs. `verified` is a backup that has just been read.
    pub(super) fn prune(
        &self,
        keeps: &[Keep],
        current: Option<HistoryId>,
        verified: Option<&Path>,
    ) -> Result<Pruned, ArchiveError> {
        let histories = self.histories()?;
        let series = Series::new(&histories, current, verified, date_ms(self.store.now()));
        let (Some(series), Some((own, others))) = (series, keeps.split_first()) else { return Ok(Pruned::default()) };
        let by_own = series.dispensable(*own);
        let places = others.iter().fold(by_own.clone(), |places, keep| &places & &series.dispensable(*keep));
        let mut pruned = self.delete(&series, &places)?;
        pruned.is_held_back = places.len() < by_own.len();
        if let Keep::Count(count) = own {
            let surplus = series.backups.iter().enumerate().take(series.backups.len().saturating_sub(count.get()));
            let spared =
                surplus.filter(|(place, backup)| backup.history.id != series.current && !by_own.contains(place));
            pruned.spared = spared.map(|(_, backup)| backup.file.path.clone()).collect();
        }
        Ok(pruned)
    }

    /// Deletes the oldest dispensable backups with their logs, until they have freed this much. Deletes none, and
    /// returns `None`, if all of them would free less.
    pub(crate) fn make_room(&self, missing_bytes: u64) -> Result<Option<Pruned>, ArchiveError> {
        let histories = self.histories()?;
        let Some(series) = Series::new(&histories, None, None, 0) else { return Ok(None) };
        let mut places = BTreeSet::new();
        let mut freed_bytes = 0;
        for (place, Backup { history, file, .. }) in series.backups.iter().enumerate() {
            if freed_bytes >= missing_bytes || !series.is_superseded(place, |_| true) {
                continue;
            }
            let with_it = file.revision() + 1..=series.backups[place + 1].file.revision();
            let log = history.log();
            let log_files = history.log_files.iter().filter(|log_file| with_it.contains(&log_file.last));
            let stamps = log_files.filter_map(|log_file| self.store.stamp(&log.path(*log_file)).ok());
            freed_bytes += file.bytes + stamps.map(|stamp| stamp.bytes).sum::<u64>();
            places.insert(place);
        }
        if freed_bytes < missing_bytes { Ok(None) } else { self.delete(&series, &places).map(Some) }
    }

    /// Deletes backups, and then the log that no backup leads to. So a kill between the two leaves no gap.
    fn delete(&self, series: &Series<'_>, places: &BTreeSet<usize>) -> Result<Pruned, ArchiveError> {
        let remove = |path: &Path| self.store.remove(path).map_err(ArchiveError::writing(path));
        let mut pruned = Pruned::default();
        let mut pruned_logs = BTreeSet::new();
        for place in places {
            let Backup { history, file, .. } = series.backups[*place];
            remove(&file.path)?;
            pruned.backups.push(file.path.clone());
            // A file without a header holds nothing. It goes with the backups of its time, so that somebody can see it.
            for unreadable in history.unreadable.iter().filter(|unreadable| unreadable.path < file.path) {
                remove(&unreadable.path)?;
            }
        }
        for (place, Backup { history, file, .. }) in series.backups.iter().enumerate() {
            let is_oldest_left = !places.contains(&place) && pruned_logs.insert(history.id);
            if !is_oldest_left {
                continue;
            }
            // The file with the backup's own entry stays, so that the archiver can compare it with a node's.
            let log = history.log();
            for log_file in history.log_files.iter().filter(|log_file| log_file.last < file.revision()) {
                remove(&log.path(*log_file))?;
                pruned.log_file_count += 1;
            }
        }
        Ok(pruned)
    }

    /// Deletes the unfinished files that killed processes have left.
    pub(crate) fn remove_abandoned(&self) -> Result<(), ArchiveError> {
        for fork in self.forks()? {
            let directory = self.directory(fork);
            self.store.remove_abandoned(&directory).map_err(ArchiveError::writing(&directory))?;
            // There is no such subdirectory without an archiver.
            let _ = self.store.remove_abandoned(&directory.join(log_file::DIRECTORY));
        }
        Ok(())
    }
}
