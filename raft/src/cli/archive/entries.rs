//! Reads the log of an archive across its files, one file at a time.

use super::backups::Unreadable;
use super::log_file::LogFile;
use crate::backup::records::read_record;
use crate::services::raft::{Entry, Index};

/// Yields consecutive entries with their indexes, and ends before the first one that no intact file has.
pub(in crate::cli) struct Entries<'a> {
    files: &'a [LogFile],
    /// The last entry that was yielded.
    last: Index,
    current: Option<OpenFile<'a>>,
    /// The files that should have had the next entry.
    damaged: Vec<Unreadable>,
}

struct OpenFile<'a> {
    file: &'a LogFile,
    records: Vec<u8>,
    offset: usize,
    /// The index of the record at that offset.
    next: Index,
}

impl<'a> Entries<'a> {
    /// `files` are ordered by their first entries.
    pub(super) fn new(files: &'a [LogFile], after: Index) -> Self {
        Self { files, last: after, current: None, damaged: Vec::new() }
    }

    /// The last entry that was yielded, or else the one before the first.
    pub(in crate::cli) fn last_index(&self) -> Index {
        self.last
    }

    /// After the end: why the next entry cannot be read, unless the log simply ends there.
    pub(in crate::cli) fn obstacle(&self) -> Option<String> {
        if let Some(damaged) = self.damaged.first() {
            return Some(damaged.to_string());
        }
        let next_file = self.files.iter().find(|file| file.first > self.last)?;
        Some(format!("the revisions {} to {} are missing", self.last + 1, next_file.first - 1))
    }

    /// Opens a file with the next entry. Two archivers may have written several.
    fn open_next(&mut self) -> Option<OpenFile<'a>> {
        let wanted = self.last + 1;
        let begun = &self.files[..self.files.partition_point(|file| file.first <= wanted)];
        for file in begun.iter().rev().filter(|file| file.last >= wanted) {
            if self.damaged.iter().any(|damaged| damaged.path == file.path) {
                continue;
            }
            match file.read() {
                Ok(records) => return Some(OpenFile { file, records, offset: 0, next: file.first }),
                Err(unreadable) => self.damaged.push(unreadable),
            }
        }
        None
    }
}

impl Iterator for Entries<'_> {
    type Item = (Index, Entry);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let mut open = match self.current.take() {
                Some(open) if open.next <= open.file.last => open,
                Some(_) | None => self.open_next()?,
            };
            let mut rest = &open.records[open.offset..];
            let Some(entry) = read_record(&mut rest) else {
                self.damaged.push(Unreadable::new(&open.file.path, format!("entry {} cannot be read", open.next)));
                continue;
            };
            let index = open.next;
            open.offset = open.records.len() - rest.len();
            open.next += 1;
            self.current = Some(open);
            if index > self.last {
                self.last = index;
                self.damaged.clear();
                return Some((index, entry));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::records::write_record;
    use crate::services::raft::{ClusterId, Payload};

    #[test]
    fn a_damaged_file_ends_the_log_unless_another_one_has_its_entries() {
        let archive = tempfile::tempdir().unwrap();
        let files = [(1, 4), (3, 6), (5, 8), (12, 13)].map(|(first, last)| {
            let mut records = Vec::new();
            for term in first..=last {
                write_record(&Entry { term, payload: Payload::Blank }, &mut records);
            }
            let file = LogFile::new(archive.path(), ClusterId(1), first, last);
            file.write(&records).unwrap();
            file
        });
        let read = |after| {
            let mut entries = Entries::new(&files, after);
            let terms: Vec<_> = entries.by_ref().map(|(_, entry)| entry.term).collect();
            assert_eq!(terms, Vec::from_iter(after + 1..=entries.last_index()));
            (entries.last_index(), entries.obstacle())
        };
        assert_eq!(read(1), (8, Some("the revisions 9 to 11 are missing".to_owned())));
        assert_eq!(read(11), (13, None));
        std::fs::write(&files[2].path, "").unwrap();
        let (last, obstacle) = read(0);
        assert_eq!(last, 6);
        assert!(obstacle.unwrap().contains("0000000000000008.log: the file is damaged"));
    }
}
