//! The entries with which one log file ends, and the next one begins.
//!
//! Files that merely followed each other could be of two histories, and nothing in them would say so. With a seam,
//! they overlap, and every reader compares them.

use std::collections::VecDeque;

use crate::backup::records::write_record;
use crate::rsm::{Nonce, nonce_value};
use crate::services::raft::{Entry, Index};

/// How many entries are compared. One alone may be equal by chance, as the first entry of a term is.
pub(super) const TAIL_ENTRIES: u64 = 16;

/// The last entries of a log, back to one with a nonce. The others may be equal in two histories.
#[derive(Clone, Default)]
pub(super) struct Seam(VecDeque<Entry>);

impl Seam {
    /// The most entries that a seam has.
    pub(super) const ENTRIES_MAX: u64 = TAIL_ENTRIES;

    pub(super) fn push(&mut self, entry: &Entry) {
        if nonce_value(entry).is_some() {
            self.0.clear();
        } else if self.entry_count() == Self::ENTRIES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(entry.clone());
    }

    pub(super) fn entry_count(&self) -> u64 {
        self.0.len() as u64
    }

    /// `last` is the index of its last entry.
    pub(super) fn nonce(&self, last: Index) -> Option<Nonce> {
        let first = self.0.front()?;
        Nonce::of(last + 1 - self.entry_count(), first)
    }

    pub(super) fn records(&self) -> Vec<u8> {
        let mut records = Vec::new();
        for entry in &self.0 {
            write_record(entry, &mut records);
        }
        records
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::raft::{Command, Payload};

    #[test]
    fn a_seam_reaches_back_to_an_entry_with_a_nonce_within_its_bound() {
        let many_without = format!("n{}", "-".repeat(40));
        for (entries, expected) in [("", 0), ("nnn", 1), ("-n--", 3), (&many_without, Seam::ENTRIES_MAX)] {
            let mut seam = Seam::default();
            for entry in entries.chars() {
                let nonce = if entry == 'n' { r#""nonce":5,"# } else { "" };
                let json = format!(r#"{{"format":7,"term":1,"at":9,{nonce}"decision":"free_keys"}}"#);
                seam.push(&Entry { term: 1, payload: Payload::Command(Command::from_json(json).unwrap()) });
            }
            assert_eq!(seam.entry_count(), expected, "{entries}");
        }
    }
}
