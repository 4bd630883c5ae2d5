//! A directory of backups, with the log between them. `docs/internals/archive.md` has the design.
//!
//! | file | its job |
//! |---|---|
//! | `backups`, `log_file` | the two kinds of files |
//! | `series` | which of them are kept |
//! | `entries` | reads the log across its files |
//! | `point`, `moments` | what an operator asks for, and which revision that is |
//! | `past` | builds the state of that revision |
//! | `skips`, `lines` | the calls that a rerun leaves out, and calls as lines of JSON |

pub(super) mod backups;
pub(super) mod entries;
pub(super) mod lines;
pub(super) mod log_file;
pub(super) mod moments;
pub(super) mod past;
pub(super) mod point;
pub(super) mod series;
pub(super) mod skips;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use self::backups::{BackupFile, Backups, Unreadable};
use self::entries::Entries;
use self::log_file::LogFile;
use super::failure::Failure;
use super::output::note;
use crate::backup::REVISION_JUMP_MIN;
use crate::services::raft::{ClusterId, Index};

/// The files of one cluster in a directory.
pub(super) struct Archive {
    pub(super) directory: PathBuf,
    /// By their revisions.
    pub(super) backups: Vec<BackupFile>,
    /// By their first entries.
    pub(super) log: Vec<LogFile>,
    /// The backups whose headers cannot be read, so that their cluster is unknown.
    pub(super) unreadable: Vec<Unreadable>,
}

/// The entries after one revision, up to the next backup or to a gap.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Segment {
    pub(super) after: Index,
    pub(super) last: Index,
}

impl Archive {
    /// Lists the files of a cluster. By default that is the only one, or the one that was restored from the others.
    pub(super) fn open(directory: &Path, wanted: Option<ClusterId>) -> Result<Self, Failure> {
        let name = directory.display();
        let cannot_read = |error| Failure::new(format!("cannot read {name}: {error}"));
        let backups = Backups::list(directory).map_err(cannot_read)?;
        let mut newest = BTreeMap::new();
        for backup in &backups.readable {
            newest.insert(backup.cluster_id(), backup);
        }
        let revisions = newest.iter().map(|(cluster_id, backup)| (*cluster_id, backup.revision()));
        let chosen = if wanted.is_some() { Some(wanted) } else { choose_cluster(revisions.collect()) };
        let Some(cluster_id) = chosen.filter(|cluster_id| newest.contains_key(cluster_id)) else {
            return Err(no_cluster(directory, &backups, &newest));
        };
        if wanted.is_none() {
            for other in newest.values().filter(|backup| backup.cluster_id() != cluster_id) {
                note(format_args!(
                    "warning: {} is of another cluster: if you mean that one, name the file or use --from-cluster",
                    other.describe()
                ));
            }
        }
        if let Some(stray) = LogFile::list_in(directory).map_err(cannot_read)?.first() {
            let stray = stray.path.display();
            note(format_args!(
                "warning: {stray} and others like it are ignored: move them to {name}/{}",
                log_file::DIRECTORY
            ));
        }
        Self::of_cluster(directory, backups, cluster_id).map_err(cannot_read)
    }

    /// Takes the files of one cluster, which may have none.
    pub(super) fn of_cluster(directory: &Path, backups: Backups, cluster_id: Option<ClusterId>) -> io::Result<Self> {
        let Backups { readable: mut backups, unreadable } = backups;
        backups.retain(|backup| backup.cluster_id() == cluster_id);
        let mut log = LogFile::list(directory)?;
        log.retain(|file| Some(file.cluster_id) == cluster_id);
        Ok(Self { directory: directory.to_owned(), backups, log, unreadable })
    }

    /// The entries after a revision, up to the first one that is missing or damaged.
    pub(super) fn entries_after(&self, revision: Index) -> Entries<'_> {
        Entries::new(&self.log, revision)
    }

    /// All that the archive has, by the names of its files. Each backup begins a segment, which may be empty.
    pub(super) fn segments(&self) -> Vec<Segment> {
        let files = self.log.iter().map(|file| Segment { after: file.first - 1, last: file.last });
        let backups: Vec<_> = self.backups.iter().map(BackupFile::revision).collect();
        segments(&joined(files), &backups)
    }

    /// The last entries that follow each other without a gap. `None` without a log.
    pub(super) fn last_run(&self) -> Option<Segment> {
        joined(self.log.iter().map(|file| Segment { after: file.first - 1, last: file.last })).pop()
    }

    pub(super) fn backup_at(&self, revision: Index) -> Option<&BackupFile> {
        self.backups.iter().find(|backup| backup.revision() == revision)
    }
}

/// The cluster whose history a directory continues, given the last revision of each. A restore jumps far ahead of its
/// backup. Without such a lead, an empty cluster may have taken the place of a lost one, and only the operator knows.
fn choose_cluster<Id: Copy>(mut revisions: Vec<(Id, Index)>) -> Option<Id> {
    revisions.sort_by_key(|(_, revision)| *revision);
    let (chosen, highest) = revisions.pop()?;
    let is_far_ahead = revisions.iter().all(|(_, revision)| highest - revision >= REVISION_JUMP_MIN);
    if is_far_ahead { Some(chosen) } else { None }
}

fn no_cluster(directory: &Path, backups: &Backups, newest: &BTreeMap<Option<ClusterId>, &BackupFile>) -> Failure {
    let name = directory.display();
    if !newest.is_empty() {
        let each: String = newest.values().map(|backup| format!("\n  {}", backup.describe())).collect();
        return Failure::new(format!("name one of the clusters in {name} with --from-cluster, or a file:{each}"));
    }
    match backups.unreadable.last() {
        Some(unreadable) => Failure::new(unreadable),
        None => Failure::new(format!(
            "{name} has no backup of `backup --keep` or `backup --follow`: name their directory, or a backup"
        )),
    }
}

/// Joins the ranges that touch or overlap. They come in the order of their beginnings.
fn joined(ranges: impl Iterator<Item = Segment>) -> Vec<Segment> {
    let mut runs: Vec<Segment> = Vec::new();
    for range in ranges {
        match runs.last_mut() {
            Some(run) if range.after <= run.last => run.last = run.last.max(range.last),
            Some(_) | None => runs.push(range),
        }
    }
    runs
}

/// Cuts the runs of entries at the revisions of the backups.
fn segments(runs: &[Segment], backups: &[Index]) -> Vec<Segment> {
    let mut starts: Vec<Index> = runs.iter().map(|run| run.after).chain(backups.iter().copied()).collect();
    starts.sort_unstable();
    starts.dedup();
    let mut segments = Vec::new();
    for (place, after) in starts.iter().copied().enumerate() {
        let run = runs.iter().find(|run| (run.after..=run.last).contains(&after));
        let next_start = starts.get(place + 1).copied().unwrap_or(Index::MAX);
        segments.push(Segment { after, last: run.map_or(after, |run| run.last.min(next_start)) });
    }
    segments
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(pairs: &[(Index, Index)]) -> Vec<Segment> {
        pairs.iter().map(|&(after, last)| Segment { after, last }).collect()
    }

    #[test]
    fn only_a_restored_cluster_is_preferred_to_another() {
        for (revisions, expected) in [
            (vec![], None),
            (vec![("only", 18)], Some("only")),
            (vec![("lost", 18), ("empty", 8)], None),
            (vec![("restored", 1 << 40), ("lost", 18), ("empty", 8)], Some("restored")),
        ] {
            assert_eq!(choose_cluster(revisions.clone()), expected, "{revisions:?}");
        }
    }

    #[test]
    fn segments_end_at_backups_and_at_gaps() {
        // Two archivers have written the first three files.
        let runs = joined(ranges(&[(10, 20), (12, 15), (20, 30), (40, 50)]).into_iter());
        assert_eq!(runs, ranges(&[(10, 30), (40, 50)]));
        let expected = [(5, 5), (10, 12), (12, 25), (25, 30), (40, 50), (50, 50)];
        assert_eq!(segments(&runs, &[5, 12, 25, 50]), ranges(&expected));
    }
}
