//! The files of an archive, sorted into histories by their names and headers.
//!
//! A fork has the subdirectory `fork-N`, with the same layout.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::backup_file::{BackupFile, Backups};
use super::error::{ArchiveError, Unreadable};
use super::log_file::{self, Log};
use super::moment::{HistoryId, Revisions, joined};
use super::record::{HighWater, Record};
use super::store::Store;
use crate::services::raft::{ClusterId, Index};

const FORK_PREFIX: &str = "fork-";

/// A directory of backups, with or without a log.
#[derive(Clone)]
pub struct Archive {
    pub(super) store: Arc<dyn Store>,
    pub(super) root: PathBuf,
}

/// The files of one history, as they were when they were listed.
#[derive(Clone)]
pub struct History {
    pub id: HistoryId,
    pub(super) archive: Archive,
    /// By their revisions.
    pub(super) backups: Vec<BackupFile>,
    /// By their first entries.
    pub(super) log_files: Vec<Revisions>,
    /// The backups in its directory whose headers cannot be read. They may be of any cluster.
    pub(super) unreadable: Vec<Unreadable>,
    /// How far an archiver has seen the files reach.
    pub(super) high_water: HighWater,
}

/// All that one reading of an archive's directories has found.
pub(super) struct Contents {
    /// Each that has a file or that the archiver has followed last, in the order of their ids.
    pub(super) histories: Vec<History>,
    /// The history that the archiver has followed last.
    pub(super) followed: Option<HistoryId>,
    pub(super) damaged_record: Option<Unreadable>,
    /// The backups whose headers cannot be read, each with the number of its fork.
    pub(super) without_header: Vec<(u32, Unreadable)>,
    /// The files that may be backups under other names.
    pub(super) renamed: Vec<PathBuf>,
    /// The highest number of a fork's directory, which may be empty.
    pub(super) last_fork: u32,
}

/// The entries after one revision, up to the next backup or to a gap.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Segment {
    pub(super) after: Index,
    pub(super) last: Index,
}

impl Archive {
    pub fn new(store: Arc<dyn Store>, root: &Path) -> Self {
        Self { store, root: root.to_owned() }
    }

    pub(super) fn directory(&self, fork: u32) -> PathBuf {
        if fork == 0 { self.root.clone() } else { self.root.join(format!("{FORK_PREFIX}{fork}")) }
    }

    /// The archive of which this directory is a fork, and the number of that fork. Only the record of that archive says
    /// how far the files should reach.
    pub(crate) fn as_fork(&self) -> Option<(Self, u32)> {
        let fork = fork_number(self.root.file_name()?.to_str()?)?;
        let whole = Self::new(self.store.clone(), self.root.parent()?);
        let has_record = |archive: &Self| archive.record() != Ok(None);
        if has_record(&whole) && !has_record(self) { Some((whole, fork)) } else { None }
    }

    pub(super) fn record(&self) -> Result<Option<Record>, Unreadable> {
        Record::read(&*self.store, &self.root)
    }

    /// The numbers of the directories, from 0 on.
    pub(super) fn forks(&self) -> Result<Vec<u32>, ArchiveError> {
        let mut forks = vec![0];
        let mut visit = |name: &str| forks.extend(fork_number(name));
        self.store.list(&self.root, &mut visit).map_err(ArchiveError::reading(&self.root))?;
        forks.sort_unstable();
        Ok(forks)
    }

    /// Each history that has a file or that the archiver has recorded, in the order of their ids.
    pub fn histories(&self) -> Result<Vec<History>, ArchiveError> {
        let mut histories = self.contents()?.histories;
        // One that has not begun yet matters only for the choice between them.
        histories.retain(|history| !history.backups.is_empty() || history.end() > 0);
        Ok(histories)
    }

    pub(super) fn contents(&self) -> Result<Contents, ArchiveError> {
        // The record comes first, so that the files which it speaks of are listed.
        let (record, damaged_record) = match self.record() {
            Ok(record) => (record, None),
            Err(unreadable) => (None, Some(unreadable)),
        };
        let (followed, earlier) = record.map(|record| (record.followed, record.earlier)).unwrap_or_default();
        let mut histories = Vec::new();
        let mut without_header = Vec::new();
        let mut renamed = Vec::new();
        let forks = self.forks()?;
        let last_fork = forks.last().copied().unwrap_or(0);
        for fork in forks {
            let directory = self.directory(fork);
            let mut backups = Backups::list(&self.store, &directory).map_err(ArchiveError::reading(&directory))?;
            without_header.extend(backups.unreadable.iter().map(|unreadable| (fork, unreadable.clone())));
            renamed.append(&mut backups.renamed);
            histories.extend(self.histories_of_fork(fork, backups)?);
        }
        // An earlier history that has no files has been deleted on purpose.
        for history in &mut histories {
            let known = earlier.iter().find(|known| known.history == history.id);
            history.high_water = known.map(|known| known.high_water).unwrap_or_default();
        }
        // A copy may lack all files of the history that has the latest calls.
        if let Some(followed) = followed {
            match histories.iter_mut().find(|history| history.id == followed.history) {
                Some(history) => history.high_water = followed.high_water,
                None => {
                    let empty = self.empty_history(followed.history);
                    histories.push(History { high_water: followed.high_water, ..empty });
                }
            }
        }
        histories.sort_by_key(|history| history.id);
        let followed = followed.map(|followed| followed.history);
        Ok(Contents { histories, followed, damaged_record, without_header, renamed, last_fork })
    }

    fn histories_of_fork(&self, fork: u32, backups: Backups) -> Result<Vec<History>, ArchiveError> {
        let Backups { readable, unreadable, .. } = backups;
        let empty = |cluster_id| History {
            unreadable: unreadable.clone(),
            ..self.empty_history(HistoryId { cluster_id, fork })
        };
        let mut histories = BTreeMap::new();
        for backup in readable {
            histories.entry(backup.cluster_id()).or_insert_with(|| empty(backup.cluster_id())).backups.push(backup);
        }
        let log_directory = self.directory(fork).join(log_file::DIRECTORY);
        let listed = log_file::list(&*self.store, &log_directory, |cluster_id, file| {
            histories.entry(Some(cluster_id)).or_insert_with(|| empty(Some(cluster_id))).log_files.push(file);
        });
        listed.map_err(ArchiveError::reading(&log_directory))?;
        histories.values_mut().for_each(|history| history.log_files.sort_unstable());
        Ok(histories.into_values().collect())
    }

    pub(super) fn empty_history(&self, id: HistoryId) -> History {
        let archive = self.clone();
        History {
            id,
            archive,
            backups: Vec::new(),
            log_files: Vec::new(),
            unreadable: Vec::new(),
            high_water: HighWater::default(),
        }
    }

    /// A history, which may have no files.
    pub(super) fn history(&self, id: HistoryId) -> Result<History, ArchiveError> {
        let found = self.histories()?.into_iter().find(|history| history.id == id);
        Ok(found.unwrap_or_else(|| self.empty_history(id)))
    }

    /// The last fork of a cluster, which may have no files.
    pub(super) fn latest_history(&self, cluster_id: Option<ClusterId>) -> Result<History, ArchiveError> {
        let found = self.histories()?.into_iter().rfind(|history| history.id.cluster_id == cluster_id);
        Ok(found.unwrap_or_else(|| self.empty_history(HistoryId { cluster_id, fork: 0 })))
    }
}

impl History {
    pub(super) fn directory(&self) -> PathBuf {
        self.archive.directory(self.id.fork)
    }

    /// A cluster without an id has no log, so any id will do for it.
    pub(super) fn log(&self) -> Log {
        Log::new(self.archive.store.clone(), &self.directory(), self.id.cluster_id.unwrap_or(ClusterId(0)))
    }

    /// The history that begins when this one forks.
    pub(super) fn next_fork(&self) -> Self {
        self.archive.empty_history(HistoryId { fork: self.id.fork.saturating_add(1), ..self.id })
    }

    /// The last entry in a log file, by its name.
    pub(super) fn log_end(&self) -> Option<Index> {
        self.log_files.iter().map(|file| file.last).max()
    }

    /// The last revision that it is known to have had, whether or not that can be restored.
    pub fn end(&self) -> Index {
        let newest_backup = self.backups.last().map_or(0, BackupFile::revision);
        self.log_end().unwrap_or(0).max(newest_backup).max(self.high_water.revision)
    }

    /// All that it has, by the names of its files. Each backup begins a segment, which may be empty.
    pub(super) fn segments(&self) -> Vec<Segment> {
        let backups: Vec<_> = self.backups.iter().map(BackupFile::revision).collect();
        segments(&joined(self.log_files.iter().copied()), &backups)
    }

    /// The last of the backups with this revision.
    pub(super) fn backup_at(&self, revision: Index) -> Option<&BackupFile> {
        self.backups.iter().rfind(|backup| backup.revision() == revision)
    }

    /// The file of the newest backup. Nothing says what one without a header has held, so an older one must not pass
    /// for it.
    pub(crate) fn newest_backup(&self) -> Option<&Path> {
        let newest = &self.backups.last()?.path;
        let later = self.unreadable.last().map(|unreadable| &unreadable.path).filter(|path| *path > newest);
        Some(later.unwrap_or(newest))
    }
}

/// The number in the name of a fork's directory, as [`Archive::directory`] writes it.
fn fork_number(name: &str) -> Option<u32> {
    let digits = name.strip_prefix(FORK_PREFIX)?;
    digits.parse().ok().filter(|fork: &u32| *fork > 0 && fork.to_string() == digits)
}

/// Cuts the runs of entries at the revisions of the backups.
fn segments(runs: &[Revisions], backups: &[Index]) -> Vec<Segment> {
    let mut starts: Vec<Index> = runs.iter().map(|run| run.first - 1).chain(backups.iter().copied()).collect();
    starts.sort_unstable();
    starts.dedup();
    let mut segments = Vec::new();
    for (place, after) in starts.iter().copied().enumerate() {
        let next_start = starts.get(place + 1).copied().unwrap_or(Index::MAX);
        segments.push(Segment { after, last: last_after(runs, after).min(next_start) });
    }
    segments
}

/// How far the runs of entries lead from a revision.
pub(super) fn last_after(runs: &[Revisions], revision: Index) -> Index {
    let begun = &runs[..runs.partition_point(|run| run.first - 1 <= revision)];
    begun.last().map_or(revision, |run| run.last.max(revision))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_end_at_backups_and_at_gaps() {
        // Two archivers have written the first three files.
        let runs = joined([(11, 20), (13, 15), (21, 30), (41, 50)].map(|(first, last)| Revisions { first, last }));
        assert_eq!(runs, [(11, 30), (41, 50)].map(|(first, last)| Revisions { first, last }));
        let expected = [(5, 5), (10, 12), (12, 25), (25, 30), (40, 50), (50, 50)];
        assert_eq!(segments(&runs, &[5, 12, 25, 50]), expected.map(|(after, last)| Segment { after, last }));
    }
}
