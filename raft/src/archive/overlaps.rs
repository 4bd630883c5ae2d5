//! Whether files that share revisions agree. Two archivers, or a copy that deletes nothing, can put the files of two
//! histories into one directory.

use super::backup_file::BackupFile;
use super::chain::{BackupEnd, Fit, TAIL_ENTRIES, checksum};
use super::error::Unreadable;
use super::history::History;
use super::moment::Revisions;
use crate::backup::records::read_record;
use crate::rsm::inspect::facts::Facts;
use crate::services::raft::{Index, Term};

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
        let mut time_ms = None;
        for index in new.first..=new.last {
            let Some(entry) = read_record(&mut records) else { break };
            let other = saved.next_if(|(saved_index, _)| *saved_index == index);
            if other.is_some_and(|(_, other)| checksum(&other) != checksum(&entry)) {
                return false;
            }
            time_ms = time_ms.max(Facts::of(&entry).at_ms);
            let mut ending_here = backups.iter().filter(|backup| backup.revision() == index);
            if ending_here.any(|backup| BackupEnd::of(backup).fit(Some(entry.term), time_ms) == Fit::Differs) {
                return false;
            }
        }
        true
    }

    /// A file of another history among those up to a revision. Even one before the backup that is used counts, since
    /// nothing then says of which history the later files are.
    pub(super) fn contradiction(&self, last: Index) -> Option<Unreadable> {
        let mut backups = self.backups.iter().filter(|backup| backup.revision() <= last);
        if let Some(backup) = backups.find(|backup| self.is_foreign(backup)) {
            let revision = backup.revision();
            let reason = format!("its revision {revision} differs from that in the log: they are of two histories");
            return Some(Unreadable::damaged(&backup.path, reason));
        }
        self.contradicting_log_file(Revisions { first: 1, last })
    }

    /// Whether a backup has another term or log time than the entries before it give.
    fn is_foreign(&self, backup: &BackupFile) -> bool {
        let revision = backup.revision();
        let Some(file) = self.log_files.iter().find(|file| file.contains(revision)) else { return false };
        let near = revision.saturating_sub(TAIL_ENTRIES).max(file.first - 1);
        let Some((term, time_ms)) = self.end_of(near, revision) else { return false };
        let end = BackupEnd::of(backup);
        if end.fit(Some(term), time_ms) != Fit::Differs {
            return false;
        }
        if term != backup.header.term || end.time_ms < time_ms {
            return true;
        }
        // The first entries of a leader may have earlier times than the last of the one before. So a later time is
        // wrong only if nothing since the previous backup has it.
        let Some(previous) = self.backups.iter().rfind(|other| other.revision() < revision) else { return false };
        let Some(previous_ms) = BackupEnd::of(previous).time_ms else { return false };
        let Some((_, time_ms)) = self.end_of(previous.revision(), revision) else { return false };
        end.time_ms > time_ms.max(Some(previous_ms))
    }

    /// The term of the entry `last`, and the latest log time from `after` up to there. `None` if entries are missing.
    fn end_of(&self, after: Index, last: Index) -> Option<(Term, Option<u64>)> {
        let mut time_ms = None;
        for (index, entry) in self.entries_after(after) {
            time_ms = time_ms.max(Facts::of(&entry).at_ms);
            if index == last {
                return Some((entry.term, time_ms));
            }
        }
        None
    }

    /// The first log file that has another entry than an earlier file, at a revision in this range.
    fn contradicting_log_file(&self, range: Revisions) -> Option<Unreadable> {
        let log = self.log();
        let checksums = |file| {
            let mut checksums = Vec::new();
            log.check(file, |_, entry| checksums.push(checksum(entry))).ok().map(|()| checksums)
        };
        let mut files =
            self.log_files.iter().copied().filter(|file| file.first <= range.last && file.last >= range.first);
        // The file that reaches furthest has all that a later one shares with any earlier one.
        let mut furthest = files.next()?;
        let mut known = None;
        for file in files {
            let own = if file.first <= furthest.last { checksums(file) } else { None };
            if let Some(own) = &own
                && let Some(earlier) = known.get_or_insert_with(|| checksums(furthest))
                && let Some(revision) = first_difference([(furthest, earlier), (file, own)], range)
            {
                let other = log.path(furthest);
                let reason = format!(
                    "its revision {revision} differs from that in {}: they are of two histories",
                    other.display()
                );
                return Some(Unreadable::damaged(&log.path(file), reason));
            }
            if file.last > furthest.last {
                furthest = file;
                known = own.map(Some);
            }
        }
        None
    }
}

/// Each file comes with the checksums of all its entries.
fn first_difference(files: [(Revisions, &Vec<u32>); 2], range: Revisions) -> Option<Index> {
    let [(one, _), (other, _)] = files;
    let first = range.first.max(one.first).max(other.first);
    let last = range.last.min(one.last).min(other.last);
    (first..=last).find(|index| {
        let [one, other] = files.map(|(file, checksums)| checksums[(index - file.first) as usize]);
        one != other
    })
}
