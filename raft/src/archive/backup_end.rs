//! Whether a log leads to a backup.
//!
//! A backup names the last nonce before its revision, which no other history has. One of a cluster before version 7 of
//! `rsm` has only its term and its log time, which two starts from one copy of a disk may share.

use super::backup_file::BackupFile;
use super::seam::TAIL_ENTRIES;
use crate::rsm::Nonce;
use crate::rsm::inspect::facts::Facts;
use crate::services::raft::{Entry, Index, Term};

/// How many entries before a backup are searched for its nonce, or for its log time.
pub(super) const SEARCH_ENTRIES_MAX: u64 = 100_000;

/// What a backup says about its last entries.
#[derive(Clone, Copy)]
pub(super) struct BackupEnd {
    pub(super) revision: Index,
    term: Term,
    /// The log time, which is the latest of all entries up to there. `None` if the backup does not say.
    pub(super) time_ms: Option<u64>,
    pub(super) last_nonce: Option<Nonce>,
}

/// What some consecutive entries say about the log up to the last of them.
#[derive(Clone, Copy, Default)]
pub(super) struct LogEnd {
    first: Option<Index>,
    term: Option<Term>,
    /// The latest log time.
    pub(super) time_ms: Option<u64>,
    pub(super) last_nonce: Option<Nonce>,
}

/// What a backup has to do with a log. The worst comes last.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd, Eq, Ord)]
pub(super) enum Fit {
    /// The log leads to it.
    Safe,
    Unknown,
    Differs,
}

impl LogEnd {
    pub(super) fn is_empty(self) -> bool {
        self.first.is_none()
    }

    pub(super) fn push(&mut self, index: Index, entry: &Entry) {
        self.first.get_or_insert(index);
        self.term = Some(entry.term);
        self.time_ms = self.time_ms.max(Facts::of(entry).at_ms);
        self.last_nonce = Nonce::of(index, entry).or(self.last_nonce);
    }
}

impl BackupEnd {
    pub(super) fn of(backup: &BackupFile) -> Self {
        let clocks = backup.clocks().ok();
        Self {
            revision: backup.revision(),
            term: backup.header.term,
            time_ms: clocks.map(|clocks| clocks.time_ms),
            last_nonce: clocks.and_then(|clocks| clocks.last_nonce),
        }
    }

    /// The entries after this one, up to the backup's revision, usually decide its fit.
    pub(super) fn compared_after(self) -> Index {
        let entry_count = match self.last_nonce {
            Some(nonce) => self.revision.saturating_sub(nonce.index).saturating_add(1).min(SEARCH_ENTRIES_MAX),
            None => TAIL_ENTRIES,
        };
        self.revision.saturating_sub(entry_count)
    }

    /// `log` ends at the backup's revision, or is empty.
    pub(super) fn fit(self, log: LogEnd) -> Fit {
        let Some((first, term)) = log.first.zip(log.term) else { return Fit::Unknown };
        if term != self.term {
            return Fit::Differs;
        }
        let is_equal = match self.last_nonce {
            Some(saved) if saved.index < first && log.last_nonce.is_none() => return Fit::Unknown,
            Some(saved) => log.last_nonce == Some(saved),
            None if self.time_ms.is_none() || log.time_ms.is_none() => return Fit::Unknown,
            None => self.time_ms == log.time_ms,
        };
        if is_equal { Fit::Safe } else { Fit::Differs }
    }

    /// Whether earlier entries than these must decide. The first entries of a leader may have earlier times than the
    /// last of the one before.
    pub(super) fn may_have_time_of_earlier_entry(self, log: LogEnd) -> bool {
        let is_log_earlier = log.time_ms.is_some() && log.time_ms < self.time_ms;
        self.last_nonce.is_none() && log.term == Some(self.term) && is_log_earlier
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_fits_a_log_only_if_its_last_nonce_is_the_last_one_there() {
        let nonce = |index, value| Some(Nonce { index, value });
        let backup = BackupEnd { revision: 130, term: 2, time_ms: Some(900), last_nonce: nonce(128, 7) };
        assert_eq!(backup.compared_after(), 127);
        for (case, first, term, last_nonce, expected) in [
            ("the same entry", 128, 2, nonce(128, 7), Fit::Safe),
            ("another one at the same time", 128, 2, nonce(128, 8), Fit::Differs),
            ("one without a nonce", 128, 2, None, Fit::Differs),
            ("a nonce follows it", 129, 2, nonce(129, 8), Fit::Differs),
            ("another leader follows it", 128, 3, nonce(128, 7), Fit::Differs),
            ("the node has dropped it", 129, 2, None, Fit::Unknown),
        ] {
            let log = LogEnd { first: Some(first), term: Some(term), time_ms: Some(900), last_nonce };
            assert_eq!(backup.fit(log), expected, "{case}");
        }
    }

    #[test]
    fn a_backup_without_a_nonce_fits_a_log_only_if_its_term_and_its_time_are_found_there() {
        for (saved_ms, term, logged_ms, expected) in [
            (Some(900), Some(2), Some(900), Fit::Safe),
            (Some(900), Some(2), Some(901), Fit::Differs),
            (Some(900), Some(2), Some(899), Fit::Differs),
            (Some(900), Some(3), None, Fit::Differs),
            (Some(900), Some(2), None, Fit::Unknown),
            (Some(900), None, None, Fit::Unknown),
            (None, Some(2), Some(900), Fit::Unknown),
        ] {
            let backup = BackupEnd { revision: 130, term: 2, time_ms: saved_ms, last_nonce: None };
            let log = LogEnd { first: term.and(Some(115)), term, time_ms: logged_ms, last_nonce: None };
            assert_eq!(backup.fit(log), expected, "{saved_ms:?} {term:?} {logged_ms:?}");
        }
    }
}
