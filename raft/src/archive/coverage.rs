//! What a history can restore. `verify`, `restore`, and the archiver's exit code and metric all ask here.
//!
//! A revision can be restored if an intact backup has it, or if intact log files lead to it from one.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use traitwire::sync::Mutex;

use super::backup_file::BackupFile;
use super::error::{ArchiveError, Flaw, Unreadable};
use super::history::{History, last_after};
use super::moment::{Revisions, joined};
use super::progress::Progress;
use super::store::{Stamp, Store};
use crate::rsm::inspect::facts::Facts;
use crate::rules;
use crate::services::raft::Index;

/// How often a history is listed while its files keep vanishing. One merge or pruning takes one more.
const LISTINGS_MAX: usize = 4;

/// Which files are looked at.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    All,
    /// Only those that this revision needs: the last intact backup up to it, and the log between.
    For(Index),
}

/// Which of those files are read.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Reading {
    /// Those that are new, or have been written since they were read.
    Changed,
    /// All, since a disk may lose what it had.
    Again,
}

#[derive(Default)]
pub struct Coverage {
    /// The revisions that can be restored, in order.
    pub spans: Vec<Revisions>,
    /// Those between and after them that the archive should have had. A series without a log has none.
    pub gaps: Vec<Revisions>,
    pub damaged: Vec<Unreadable>,
    /// By their revisions.
    pub(super) intact_backups: Vec<BackupFile>,
    /// The size of the intact log files.
    pub(super) log_bytes: u64,
    /// The last entry in them after which another release or version is in force.
    pub(super) release_change: Index,
}

/// What is known about the files that were read.
#[derive(Default)]
pub(super) struct Inventory(Mutex<BTreeMap<PathBuf, Verdict>>);

#[derive(Clone)]
struct Verdict {
    stamp: Stamp,
    /// For an intact file, its last change of the release, or 0.
    found: Result<Index, Unreadable>,
}

impl Inventory {
    pub(super) fn coverage(
        &self,
        history: &History,
        scope: Scope,
        reading: Reading,
        progress: &dyn Progress,
    ) -> Result<Coverage, ArchiveError> {
        let mut history = Cow::Borrowed(history);
        for _ in 1..LISTINGS_MAX {
            let coverage = self.look_at(&history, scope, reading, progress);
            if coverage.damaged.iter().all(|unreadable| unreadable.flaw != Flaw::Gone) {
                return Ok(coverage);
            }
            history = Cow::Owned(history.archive.history(history.id)?);
        }
        Ok(self.look_at(&history, scope, reading, progress))
    }

    fn look_at(&self, history: &History, scope: Scope, reading: Reading, progress: &dyn Progress) -> Coverage {
        let store = &*history.archive.store;
        let mut coverage = Coverage::default();
        let (is_whole, last) = match scope {
            Scope::All => (true, history.end()),
            Scope::For(revision) => (false, revision),
        };
        for backup in history.backups.iter().rev().filter(|backup| backup.revision() <= last) {
            match self.verdict(store, &backup.path, reading, || backup.check(progress).map(|()| 0)) {
                Ok(_) => coverage.intact_backups.insert(0, backup.clone()),
                Err(unreadable) => coverage.damaged.push(unreadable),
            }
            if !is_whole && !coverage.intact_backups.is_empty() {
                break;
            }
        }
        let backups: Vec<_> = coverage.intact_backups.iter().map(BackupFile::revision).collect();
        let after = if is_whole { 0 } else { backups.first().copied().unwrap_or(last) };
        let log = history.log();
        let mut intact_files = Vec::new();
        for file in history.log_files.iter().copied().filter(|file| after < last.min(file.last) && file.first <= last) {
            let check = || {
                let mut release_change = 0;
                log.check(file, |index, entry| {
                    if Facts::of(entry).kind.changes_release() {
                        release_change = index;
                    }
                })?;
                Ok(release_change)
            };
            match rules::archive::verdict_on_log_file(self.verdict(store, &log.path(file), reading, check)) {
                Ok((bytes, release_change)) => {
                    intact_files.push(file);
                    coverage.log_bytes += bytes;
                    coverage.release_change = coverage.release_change.max(release_change);
                    progress.advance(bytes);
                }
                Err(unreadable) => coverage.damaged.push(unreadable),
            }
        }
        coverage.spans = spans(&backups, &joined(intact_files));
        coverage.gaps = gaps(&coverage.spans, history.log_files.first().map(|file| file.first), last);
        coverage
    }

    /// The size of an intact file, and its last change of the release.
    fn verdict(
        &self,
        store: &dyn Store,
        path: &Path,
        reading: Reading,
        check: impl FnOnce() -> Result<Index, Unreadable>,
    ) -> Result<(u64, Index), Unreadable> {
        let stamp = store.stamp(path).map_err(|error| Unreadable::from_io(path, &error))?;
        let known = self.0.lock().get(path).cloned();
        let found = match known {
            Some(known) if known.stamp == stamp && reading == Reading::Changed => known.found,
            Some(_) | None => {
                let found = check();
                self.0.lock().insert(path.to_owned(), Verdict { stamp, found: found.clone() });
                found
            }
        };
        Ok((stamp.bytes, found?))
    }

    /// Notes a backup that has just been read back.
    pub(super) fn note_intact(&self, path: &Path, stamp: Stamp) {
        self.0.lock().insert(path.to_owned(), Verdict { stamp, found: Ok(0) });
    }

    pub(super) fn forget_deleted_files(&self, store: &dyn Store) {
        let paths: Vec<_> = self.0.lock().keys().cloned().collect();
        for path in paths.iter().filter(|path| store.stamp(path).is_err()) {
            self.0.lock().remove(path);
        }
    }
}

impl Coverage {
    /// The last revision that can be restored.
    pub fn reach(&self) -> Option<Index> {
        self.spans.last().map(|span| span.last)
    }

    /// The backup with which the restore of a revision begins.
    pub(super) fn base_for(&self, revision: Index) -> Option<&BackupFile> {
        self.intact_backups.iter().rfind(|backup| backup.revision() <= revision)
    }
}

/// The revisions to which these runs of entries lead from these backups.
fn spans(backups: &[Index], runs: &[Revisions]) -> Vec<Revisions> {
    joined(backups.iter().map(|backup| Revisions { first: *backup, last: last_after(runs, *backup) }))
}

/// What is missing from the first entry of the log up to the `end` of the history.
fn gaps(spans: &[Revisions], first_logged: Option<Index>, end: Index) -> Vec<Revisions> {
    let mut gaps = Vec::new();
    for (before, after) in spans.iter().zip(spans.iter().skip(1)) {
        if first_logged.is_some_and(|first| first <= after.first) {
            gaps.push(Revisions { first: before.last + 1, last: after.first - 1 });
        }
    }
    if let Some(span) = spans.last().filter(|span| span.last < end) {
        gaps.push(Revisions { first: span.last + 1, last: end });
    }
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(pairs: &[(Index, Index)]) -> Vec<Revisions> {
        pairs.iter().map(|&(first, last)| Revisions { first, last }).collect()
    }

    #[test]
    fn a_span_begins_at_a_backup_and_ends_where_its_log_does() {
        for (case, backups, runs, end, expected_spans, expected_gaps) in [
            ("a series", &[5, 9][..], &[][..], 9, &[(5, 5), (9, 9)][..], &[][..]),
            ("a series before the log", &[5, 9], &[(10, 20)], 20, &[(5, 5), (9, 20)], &[]),
            ("a log before its backup", &[9], &[(3, 20)], 20, &[(9, 20)], &[]),
            ("a backup right after the log", &[5, 9], &[(6, 8)], 9, &[(5, 9)], &[]),
            ("a gap with its backup", &[5, 15], &[(6, 8), (12, 20)], 20, &[(5, 8), (15, 20)], &[(9, 14)]),
            ("a gap without one", &[5], &[(6, 8), (12, 20)], 20, &[(5, 8)], &[(9, 20)]),
            ("the last files are gone", &[5], &[], 20, &[(5, 5)], &[(6, 20)]),
            ("no backup", &[], &[(6, 8)], 8, &[], &[]),
        ] {
            let runs = ranges(runs);
            let spans = spans(backups, &runs);
            assert_eq!(spans, ranges(expected_spans), "{case}");
            assert_eq!(gaps(&spans, runs.first().map(|run| run.first), end), ranges(expected_gaps), "{case}");
        }
    }
}
