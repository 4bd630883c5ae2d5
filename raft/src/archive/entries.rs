//! Reads the log of a history across its files, one file at a time.

use std::borrow::Cow;

use super::error::{Flaw, Obstacle, Unreadable};
use super::history::History;
use super::log_file::{Log, Records};
use super::moment::Revisions;
use crate::services::raft::{Entry, Index};

/// Yields consecutive entries with their indexes, and ends before the first one that no intact file has.
pub(super) struct Entries<'a> {
    log: Log,
    files: Cow<'a, [Revisions]>,
    /// The last entry that was yielded.
    last: Index,
    current: Option<(Revisions, Records)>,
    /// The files that should have had the next entry.
    failed: Vec<(Revisions, Unreadable)>,
}

impl History {
    pub(super) fn entries_after(&self, revision: Index) -> Entries<'_> {
        let files = Cow::Borrowed(&self.log_files[..]);
        Entries { log: self.log(), files, last: revision, current: None, failed: Vec::new() }
    }
}

impl Entries<'_> {
    /// The last entry that was yielded, or else the one before the first.
    pub(super) fn last_index(&self) -> Index {
        self.last
    }

    /// After the end: why the next entry cannot be read.
    pub(super) fn obstacle(&self) -> Obstacle {
        if let Some((_, unreadable)) = self.failed.first() {
            return Obstacle::Unreadable(unreadable.clone());
        }
        match self.files.iter().find(|file| file.first > self.last) {
            Some(next) => Obstacle::Missing(Revisions { first: self.last + 1, last: next.first - 1 }),
            None => Obstacle::EndsBefore,
        }
    }

    /// Opens a file with the next entry. Two archivers, or a merge, may have written several.
    fn open_next(&mut self) -> Option<(Revisions, Records)> {
        let wanted = self.last.checked_add(1)?;
        loop {
            let begun = &self.files[..self.files.partition_point(|file| file.first <= wanted)];
            let is_untried = |file: &Revisions| self.failed.iter().all(|(failed, _)| failed != file);
            let file = begun.iter().copied().rfind(|file| file.last >= wanted && is_untried(file))?;
            let unreadable = match self.log.read(file) {
                Ok(records) => return Some((file, records)),
                Err(unreadable) => unreadable,
            };
            // A merged file may have taken its place.
            if unreadable.flaw == Flaw::Gone
                && let Ok(files) = self.log.files()
            {
                self.files = Cow::Owned(files);
            }
            self.failed.push((file, unreadable));
        }
    }
}

impl Iterator for Entries<'_> {
    type Item = (Index, Entry);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let Some((file, records)) = self.current.as_mut().filter(|(file, records)| records.next <= file.last)
            else {
                // The old file goes first, so that only one is in memory.
                self.current = None;
                self.current = Some(self.open_next()?);
                continue;
            };
            let index = records.next;
            let Some(entry) = records.take_entry() else {
                self.failed.push((*file, self.log.bad_record(*file, index)));
                self.current = None;
                continue;
            };
            if index > self.last {
                self.last = index;
                self.failed.clear();
                return Some((index, entry));
            }
        }
    }
}
