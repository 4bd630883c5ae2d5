//! Whether files that share revisions agree. Two archivers, or a copy that deletes nothing, can put the files of two
//! histories into one directory.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::path::PathBuf;

use traitwire::sync::Mutex;

use super::backup_end::{BackupEnd, Fit, LogEnd};
use super::backup_file::BackupFile;
use super::chain::checksum;
use super::error::{Unreadable, Warning};
use super::history::{History, last_after};
use super::moment::{Revisions, SKEW_MS_MAX, date_ms, joined};
use super::seam::Seam;
use super::store::Stamp;
use crate::backup::records::read_record;
use crate::services::raft::Index;

/// The pairs of files that were found to agree. An archiver asks every few seconds, and then reads only new pairs.
#[derive(Default)]
pub(super) struct Agreements(Mutex<BTreeSet<Pair>>);

type Pair = [(PathBuf, Option<Stamp>); 2];

/// One search for a contradiction.
struct Comparison<'a> {
    history: &'a History,
    known: BTreeSet<Pair>,
    agreed: BTreeSet<Pair>,
}

impl Agreements {
    /// As [`History::contradiction`]. A pair is compared only once, so `last` must be the end of the files.
    pub(super) fn contradiction(&self, history: &History, base: Index, last: Index) -> Option<Unreadable> {
        let known = self.0.lock().clone();
        let mut comparison = Comparison { history, known, agreed: BTreeSet::new() };
        let found = comparison.foreign_backup(last).or_else(|| comparison.contradicting_log_file(base, last));
        *self.0.lock() = comparison.agreed;
        found
    }
}

impl Comparison<'_> {
    /// What `compare` finds, unless these files have agreed before.
    fn unless_known<T>(&mut self, paths: [PathBuf; 2], compare: impl FnOnce() -> Option<T>) -> Option<T> {
        let pair = paths.map(|path| {
            let stamp = self.history.archive.store.stamp(&path).ok();
            (path, stamp)
        });
        let difference = if self.known.contains(&pair) { None } else { compare() };
        if difference.is_none() {
            self.agreed.insert(pair);
        }
        difference
    }

    fn foreign_backup(&mut self, last: Index) -> Option<Unreadable> {
        let history = self.history;
        for backup in history.backups.iter().filter(|backup| backup.revision() <= last) {
            let revision = backup.revision();
            let Some(file) = history.log_files.iter().copied().find(|file| file.contains(revision)) else { continue };
            let compare = || if history.is_foreign(backup, file) { Some(()) } else { None };
            if self.unless_known([backup.path.clone(), history.log().path(file)], compare).is_some() {
                let reason = format!("its revision {revision} differs from that in the log: they are of two histories");
                return Some(Unreadable::damaged(&backup.path, reason));
            }
        }
        None
    }

    /// The first log file that has another entry than an earlier file, at a revision up to `last`.
    fn contradicting_log_file(&mut self, base: Index, last: Index) -> Option<Unreadable> {
        let log = self.history.log();
        let checksums = |file| {
            let mut checksums = Vec::new();
            log.check(file, |_, entry| checksums.push(checksum(entry))).ok().map(|()| checksums)
        };
        let mut files = self.history.log_files.iter().copied().filter(|file| file.first <= last);
        // The file that reaches furthest has all that a later one shares with any earlier one.
        let mut furthest = files.next()?;
        let mut of_furthest = OnceCell::new();
        for file in files {
            let own = OnceCell::new();
            let compare = || {
                let earlier = of_furthest.get_or_init(|| checksums(furthest)).as_ref()?;
                let own = own.get_or_init(|| checksums(file)).as_ref()?;
                first_difference([(furthest, earlier), (file, own)], last)
            };
            let is_earlier_seam = furthest.last < base && is_seam(furthest, file);
            if file.first <= furthest.last
                && !is_earlier_seam
                && let Some(revision) = self.unless_known([log.path(furthest), log.path(file)], compare)
            {
                let other = log.path(furthest);
                let other = other.display();
                let reason = format!("its revision {revision} differs from that in {other}: they are of two histories");
                return Some(Unreadable::damaged(&log.path(file), reason));
            }
            if file.last > furthest.last {
                furthest = file;
                of_furthest = own;
            }
        }
        None
    }
}

impl History {
    /// Whether a file with these records would contradict none of the others.
    pub(super) fn admits(&self, new: Revisions, mut records: &[u8]) -> bool {
        let overlapping = self.log_files.iter().filter(|file| file.first <= new.last && file.last >= new.first);
        let shared_from = overlapping.map(|file| file.first.max(new.first)).min();
        let backups: Vec<_> = self.backups.iter().filter(|backup| new.contains(backup.revision())).collect();
        if shared_from.is_none() && backups.is_empty() {
            return true;
        }
        let mut saved = shared_from.into_iter().flat_map(|first| self.entries_after(first - 1)).peekable();
        let mut log = LogEnd::default();
        for index in new.first..=new.last {
            let Some(entry) = read_record(&mut records) else { break };
            let other = saved.next_if(|(saved_index, _)| *saved_index == index);
            if other.is_some_and(|(_, other)| checksum(&other) != checksum(&entry)) {
                return false;
            }
            log.push(index, &entry);
            let mut ending_here = backups.iter().filter(|backup| backup.revision() == index);
            if ending_here.any(|backup| self.differs(BackupEnd::of(backup), log, new.first - 1)) {
                return false;
            }
        }
        true
    }

    /// A file of another history among those up to `last`, for work that begins with the revision `base`.
    ///
    /// Even an earlier file counts, since nothing then says of which history the later ones are. Only the seams before
    /// `base` are left out: they would take the whole log to read, and only one history goes on after each.
    pub(super) fn contradiction(&self, base: Index, last: Index) -> Option<Unreadable> {
        Agreements::default().contradiction(self, base, last)
    }

    /// Whether a backup was taken after one with a higher revision, and no log leads from it to that one. Then a
    /// clock was wrong, or the cluster has gone back in between, and no file says which. A date that has yet to come
    /// is wrong in any case.
    pub(super) fn is_out_of_order(&self, lower: &BackupFile, higher: &BackupFile) -> bool {
        let is_joined = || last_after(&joined(self.log_files.iter().copied()), lower.revision()) >= higher.revision();
        lower.is_clearly_later_than(higher) && lower.is_older_than(date_ms(self.archive.store.now())) && !is_joined()
    }

    /// The last two backups that are out of order, if any are.
    pub(super) fn backups_out_of_order(&self) -> Option<Warning> {
        for (place, lower) in self.backups.iter().enumerate().rev() {
            if let Some(higher) = self.backups[place + 1..].iter().rfind(|higher| self.is_out_of_order(lower, higher)) {
                return Some(Warning::OutOfOrder { lower: lower.path.clone(), higher: higher.path.clone() });
            }
        }
        None
    }

    /// The last gap before which the log has a later date than the backup after it, if any has. As with two backups,
    /// that is a wrong clock or a cluster that has gone back.
    pub(super) fn log_out_of_order(&self) -> Option<Warning> {
        let runs = joined(self.log_files.iter().copied());
        for (lower, higher) in self.backups.iter().zip(self.backups.iter().skip(1)).rev() {
            let last = last_after(&runs, lower.revision());
            if last == lower.revision() || last >= higher.revision() {
                continue;
            }
            let reached = self.survey(lower.revision(), lower.dates(), last).reached;
            if reached.date_ms > Some(higher.header.time_ms.saturating_add(SKEW_MS_MAX)) {
                return Some(Warning::LogOutOfOrder { lower: reached.revision, higher: higher.path.clone() });
            }
        }
        None
    }

    /// Whether the entries before a backup do not lead to it. `file` has its revision.
    fn is_foreign(&self, backup: &BackupFile, file: Revisions) -> bool {
        let end = BackupEnd::of(backup);
        // An earlier file may be missing.
        for after in [end.compared_after(), end.compared_after().max(file.first - 1)] {
            if let Some(log) = self.end_of(after, end.revision) {
                return self.differs(end, log, after);
            }
        }
        false
    }

    /// `log` is what the entries from `after` up to the backup say.
    fn differs(&self, end: BackupEnd, log: LogEnd, after: Index) -> bool {
        if !end.may_have_time_of_earlier_entry(log) {
            return end.fit(log) == Fit::Differs;
        }
        self.log_time_at(after, end).is_some_and(|earlier_ms| end.time_ms > Some(earlier_ms))
    }

    /// A log time that no entry up to this revision has passed, if the files before a backup say.
    fn log_time_at(&self, revision: Index, end: BackupEnd) -> Option<u64> {
        let previous = self.backups.iter().rfind(|other| other.revision() < end.revision)?;
        let previous_ms = BackupEnd::of(previous).time_ms?;
        if previous.revision() >= revision {
            return Some(previous_ms);
        }
        let log = self.end_of(previous.revision(), revision)?;
        log.time_ms.max(Some(previous_ms))
    }

    /// What the entries from `after` up to `last` say. `None` if some are missing.
    pub(super) fn end_of(&self, after: Index, last: Index) -> Option<LogEnd> {
        let mut log = LogEnd::default();
        for (index, entry) in self.entries_after(after) {
            log.push(index, &entry);
            if index == last {
                return Some(log);
            }
        }
        None
    }
}

/// Whether the later file goes on from the earlier one, and repeats only its end.
fn is_seam(earlier: Revisions, later: Revisions) -> bool {
    earlier.first < later.first && earlier.last < later.last && earlier.last < later.first + Seam::ENTRIES_MAX
}

/// Each file comes with the checksums of all its entries.
fn first_difference(files: [(Revisions, &Vec<u32>); 2], last: Index) -> Option<Index> {
    let [(one, _), (other, _)] = files;
    let first = one.first.max(other.first);
    let last = last.min(one.last).min(other.last);
    (first..=last).find(|index| {
        let [one, other] = files.map(|(file, checksums)| checksums[(index - file.first) as usize]);
        one != other
    })
}
