//! The log, and how much of it the disk has confirmed.
//!
//! Entries up to the *base* are compacted: a snapshot covers them. The log remembers only the index and term
//! of the last one, which are needed to compare logs.
//!
//! A long log keeps only its newest entries in memory. The ones before them are *evicted*: the log knows their terms,
//! and the host reads them from the disk when they are needed.
//!
//! Entries are in memory before they are on the disk. Replies and commits must not depend on memory, so the
//! log also tracks how far the disk has confirmed it. That is not simply the last confirmed position: entries
//! may be removed and replaced while their write is still in progress.

mod entries;

use std::collections::VecDeque;

use self::entries::Entries;
use super::io::{EntrySpan, Evicted, Position};
use super::size::{entry_bytes, fitting};
use crate::services::raft::{Entry, Index, Term};

/// The entries after a base.
///
/// Invariants:
/// - `durable` is at most the last index. A removed entry does not count as durable, even while the disk still has it.
/// - `evicted` follows the base and `entries` follow it, without gaps. Evicted entries are durable.
/// - `unconfirmed` is sorted by position.
/// - Terms never fall from one entry to the next.
#[derive(Clone, Debug)]
pub(super) struct Log {
    /// The last compacted entry.
    base_index: Index,
    base_term: Term,
    evicted: Evicted,
    entries: Entries,
    /// The last entry that the disk has confirmed.
    durable: Index,
    /// For each position that the disk has yet to confirm: the last entry that is durable then.
    unconfirmed: VecDeque<(Position, Index)>,
}

impl Log {
    /// A log as it was found on the disk.
    pub(super) fn restored(base_index: Index, base_term: Term, evicted: Evicted, found: Vec<Entry>) -> Self {
        let mut entries = Entries::default();
        for entry in found {
            entries.push(entry);
        }
        let mut log = Self { base_index, base_term, evicted, entries, durable: 0, unconfirmed: VecDeque::new() };
        // What was found on the disk is durable.
        log.durable = log.last_index();
        log
    }

    /// The index before the first entry.
    pub(super) fn base_index(&self) -> Index {
        self.base_index
    }

    /// The index before the first entry in memory.
    fn before_memory(&self) -> Index {
        self.evicted.last_index().unwrap_or(self.base_index)
    }

    /// The index of the last entry.
    pub(super) fn last_index(&self) -> Index {
        self.before_memory() + self.entries.len() as u64
    }

    /// The term of the last entry.
    pub(super) fn last_term(&self) -> Term {
        self.term_at(self.last_index()).unwrap_or(self.base_term)
    }

    /// The last entry that the disk has confirmed.
    pub(super) fn durable_index(&self) -> Index {
        self.durable
    }

    /// The term of the entry at `index`, if the log contains it. The term of the base is known, too.
    pub(super) fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.base_index {
            return Some(self.base_term);
        }
        match self.get(index) {
            Some(entry) => Some(entry.term),
            None => self.evicted.span_from(index).map(|span| span.term),
        }
    }

    /// The entry at `index`, if it is in memory.
    pub(super) fn get(&self, index: Index) -> Option<&Entry> {
        let offset = index.checked_sub(self.before_memory() + 1)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    /// If the entry at `index` is evicted: it, and the durable entries of its term after it.
    ///
    /// The span includes entries that are still in memory. More are evicted while it is read, so a reader that got only
    /// the evicted ones would never catch up with a busy log.
    pub(super) fn evicted(&self, index: Index) -> Option<EntrySpan> {
        let span = self.evicted.span_from(index)?;
        let last_of_term = self.last_index_up_to_term(span.term)?;
        Some(EntrySpan { last: last_of_term.min(self.durable), ..span })
    }

    /// The entries from `first` on that fit into both limits, see [`fitting`]. Empty if `first` is not in memory.
    pub(super) fn slice(&self, first: Index, entries_max: usize, bytes_max: usize) -> Vec<Entry> {
        let Some(offset) = first.checked_sub(self.before_memory() + 1) else { return Vec::new() };
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        fitting(self.entries.range(offset..offset.saturating_add(entries_max)), bytes_max)
    }

    /// The first entry of the same term as the entry at `index`.
    pub(super) fn first_index_of_run(&self, index: Index) -> Index {
        let Some(term) = self.term_at(index) else { return index };
        // The last entry of any earlier term. Without one, the term reaches back to the base.
        let before = term.checked_sub(1).and_then(|earlier| self.last_index_up_to_term(earlier));
        before.map_or(self.base_index, |before| before + 1)
    }

    /// The last entry that has at most this term; `None` if it is below the base.
    pub(super) fn last_index_up_to_term(&self, term: Term) -> Option<Index> {
        // Terms never fall, so a binary search finds it.
        let count = self.entries.partition_point(|entry| entry.term <= term);
        if count > 0 {
            return Some(self.before_memory() + count as u64);
        }
        if let Some(index) = self.evicted.last_index_up_to_term(term) {
            return Some(index);
        }
        (self.base_term <= term).then_some(self.base_index)
    }

    /// Adds entries at the end, which the disk receives at `position`.
    pub(super) fn append(&mut self, entries: impl IntoIterator<Item = Entry>, position: Position) {
        for entry in entries {
            assert!(entry.term >= self.last_term(), "the terms of the log fell");
            self.entries.push(entry);
        }
        assert!(self.unconfirmed.back().is_none_or(|(last, _)| *last <= position), "positions fell");
        self.unconfirmed.push_back((position, self.last_index()));
    }

    /// Removes the entries from `first` on.
    pub(super) fn truncate(&mut self, first: Index) {
        assert!(first > self.base_index, "a compacted entry was removed");
        self.entries.truncate(self.count_in_memory(first - 1));
        // A node may find uncommitted entries among the evicted ones when it starts.
        self.evicted.truncate(first);
        self.durable = self.durable.min(first - 1);
        // A write that is still in progress will confirm entries that no longer exist. It must not make their
        // successors count as durable.
        for (_, safe) in &mut self.unconfirmed {
            *safe = (*safe).min(first - 1);
        }
    }

    /// Forgets the entries up to `index`, which a snapshot covers.
    pub(super) fn compact(&mut self, index: Index) {
        let Some(term) = self.term_at(index) else { return };
        self.entries.compact(self.count_in_memory(index));
        self.evicted.compact(index);
        self.base_index = index;
        self.base_term = term;
    }

    /// Evicts durable entries up to `last`, as long as more than `bytes_max` are in memory.
    pub(super) fn evict(&mut self, last: Index, bytes_max: usize) {
        while self.before_memory() < last.min(self.durable)
            && let Some(entry) = self.entries.evict(bytes_max)
        {
            self.evicted.push(self.before_memory() + 1, &entry);
        }
    }

    /// Replaces all entries by a snapshot, which the disk receives at `position`.
    pub(super) fn reset(&mut self, index: Index, term: Term, position: Position) {
        self.entries.compact(self.entries.len());
        self.evicted = Evicted::default();
        self.unconfirmed.clear();
        self.base_index = index;
        self.base_term = term;
        // Nothing of the new log is durable before the disk has confirmed the snapshot.
        self.durable = 0;
        self.unconfirmed.push_back((position, index));
    }

    /// Advances `durable`, because the disk has confirmed all writes up to `position`.
    pub(super) fn confirm(&mut self, position: Position) {
        while let Some((_, safe)) = self.unconfirmed.pop_front_if(|(at, _)| *at <= position) {
            self.durable = self.durable.max(safe);
        }
    }

    /// Counts back from the entry `last` while the entries fit into both limits, and returns the index before them, at
    /// least the base. For example, `last` 100 and at most 10 small entries give 90: entries 91 to 100 fit.
    pub(super) fn before_trailing(&self, last: Index, entries_max: u64, bytes_max: usize) -> Index {
        let mut index = last;
        let mut bytes = 0;
        while last - index < entries_max && index > self.base_index {
            bytes += self.get(index).map_or_else(|| self.estimate_evicted_bytes(1), entry_bytes);
            if bytes > bytes_max {
                break;
            }
            index -= 1;
        }
        index
    }

    /// The bytes of the entries in memory after `after`, up to and including `last`.
    pub(super) fn bytes(&self, after: Index, last: Index) -> usize {
        self.entries.range(self.count_in_memory(after)..self.count_in_memory(last)).map(entry_bytes).sum()
    }

    /// The bytes of all entries after `after`. Evicted ones count with their mean size.
    pub(super) fn estimate_bytes_after(&self, after: Index) -> usize {
        let evicted = self.before_memory().saturating_sub(after.max(self.base_index));
        self.estimate_evicted_bytes(evicted).saturating_add(self.bytes(after, self.last_index()))
    }

    fn estimate_evicted_bytes(&self, count: u64) -> usize {
        usize::try_from(count * self.evicted.mean_bytes()).unwrap_or(usize::MAX)
    }

    /// The number of entries in memory up to and including `last`.
    fn count_in_memory(&self, last: Index) -> usize {
        let count = usize::try_from(last.saturating_sub(self.before_memory())).unwrap_or(usize::MAX);
        count.min(self.entries.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::raft::Payload;

    /// A log whose entries have these terms, after a base.
    fn log(base: (Index, Term), terms: &[Term]) -> Log {
        let entries = terms.iter().map(|term| Entry { term: *term, payload: Payload::Blank }).collect();
        Log::restored(base.0, base.1, Evicted::default(), entries)
    }

    #[test]
    fn eviction_changes_nothing_but_where_entries_are() {
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut whole = log((2, 1), &[]);
            let mut evicting = log((2, 1), &[]);
            for position in 1..100 {
                let base = whole.base_index();
                let last = whole.last_index();
                let action = random.u8(..20);
                let index = random.u64(base..=last);
                let term = whole.last_term() + u64::from(random.u8(..4) == 0);
                for log in [&mut whole, &mut evicting] {
                    match action {
                        0 => log.reset(index + 3, term, position),
                        1 => log.compact(index),
                        2 | 3 => log.truncate(index + 1),
                        4..9 => log.confirm(position),
                        _ => log.append([Entry { term, payload: Payload::Blank }], position),
                    }
                }
                evicting.evict(random.u64(..=last), random.usize(..200));
                let answers = |log: &Log, at: Index| {
                    let terms = (log.term_at(at), log.first_index_of_run(at), log.last_index_up_to_term(at));
                    let trailing = log.before_trailing(at.min(log.last_index()), 5, 130);
                    (terms, trailing, log.estimate_bytes_after(at), log.last_index(), log.last_term())
                };
                for at in 0..last + 5 {
                    assert_eq!(answers(&evicting, at), answers(&whole, at), "seed {seed}, index {at}");
                    let is_evicted = evicting.evicted(at).is_some();
                    assert_eq!(evicting.get(at), whole.get(at).filter(|_| !is_evicted), "seed {seed}, index {at}");
                    assert!(!is_evicted || at <= evicting.durable_index(), "seed {seed}, index {at}");
                }
            }
        }
    }

    #[test]
    fn only_what_exceeds_the_cache_is_evicted() {
        let in_memory = |last, bytes_max| {
            let mut log = log((0, 0), &[1; 10]);
            log.evict(last, bytes_max);
            log.entries.len()
        };
        assert_eq!([400, 399, 120, 0].map(|bytes_max| in_memory(10, bytes_max)), [10, 9, 3, 0]);
        assert_eq!(in_memory(4, 0), 6);
    }

    #[test]
    fn runs_of_terms_are_found() {
        let log = log((3, 2), &[2, 2, 4, 4, 4, 7]);
        let first: Vec<_> = (3..=9).map(|index| log.first_index_of_run(index)).collect();
        assert_eq!(first, [3, 3, 3, 6, 6, 6, 9]);
        let last: Vec<_> = (1..=8).map(|term| log.last_index_up_to_term(term)).collect();
        assert_eq!(last, [None, Some(5), Some(5), Some(8), Some(8), Some(8), Some(9), Some(9)]);
    }

    #[test]
    fn what_was_removed_is_not_durable_when_the_disk_confirms_it_late() {
        let mut log = log((0, 0), &[1]);
        let blank = |term| Entry { term, payload: Payload::Blank };
        log.append([blank(1), blank(1)], 1);
        assert_eq!((log.last_index(), log.durable_index()), (3, 1));
        log.truncate(2);
        log.append([blank(2)], 2);
        log.confirm(1);
        assert_eq!(log.durable_index(), 1);
        log.confirm(2);
        assert_eq!(log.durable_index(), 2);
    }

    #[test]
    fn a_slice_has_what_fits_but_at_least_one_entry() {
        let log = log((2, 1), &[1, 1, 1]);
        let count = |first, entries_max, bytes_max| log.slice(first, entries_max, bytes_max).len();
        assert_eq!(count(3, 9, 1_000), 3);
        assert_eq!(count(3, 2, 1_000), 2);
        assert_eq!(count(4, 9, 1), 1);
        assert_eq!((count(6, 9, 9), count(2, 9, 9)), (0, 0));
    }

    #[test]
    fn what_trails_a_snapshot_is_bounded_in_entries_and_bytes() {
        let log = log((2, 1), &[1, 1, 1, 1]);
        let before = |last, entries_max, bytes_max| log.before_trailing(last, entries_max, bytes_max);
        assert_eq!((before(5, 2, 1_000), before(5, 0, 1_000), before(5, 9, 1_000)), (3, 5, 2));
        assert_eq!((before(6, 9, 80), before(6, 9, 79), before(6, 9, 39)), (4, 5, 6));
    }

    #[test]
    fn compaction_keeps_the_term_of_the_base() {
        let mut log = log((0, 0), &[1, 1, 3]);
        log.compact(2);
        assert_eq!((log.base_index(), log.term_at(2), log.term_at(1)), (2, Some(1), None));
        assert_eq!((log.last_index(), log.last_term()), (3, 3));
        log.compact(3);
        assert_eq!((log.last_index(), log.last_term()), (3, 3));
    }
}
