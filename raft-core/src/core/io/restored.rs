//! What a node finds on its disk, and what it knows about the entries that it leaves there.

use std::collections::VecDeque;

use super::super::size::entry_bytes;
use crate::services::raft::{Entry, Index, Membership, NodeId, Payload, SnapshotMeta, Term};

/// What a node finds on its disk when it starts.
///
/// The log is `evicted` followed by `entries`. If there is a snapshot, the log reaches at least to its last index.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Restored {
    /// The node's term; 0 on an empty disk.
    pub term: Term,
    /// The candidate that has the node's vote in that term.
    pub voted_for: Option<NodeId>,
    /// The newest complete snapshot.
    pub snapshot: Option<SnapshotMeta>,
    /// The index before the first entry: that of the last compacted entry, at most the snapshot's last index.
    pub base_index: Index,
    /// The term of the entry at `base_index`.
    pub base_term: Term,
    /// The entries after `base_index` that stay on the disk. A short log has none.
    pub evicted: Evicted,
    /// The entries after those.
    pub entries: Vec<Entry>,
}

impl Restored {
    /// The index of the first of `entries`.
    pub fn first_in_memory(&self) -> Index {
        self.evicted.last_index().unwrap_or(self.base_index) + 1
    }

    /// The index of the last entry.
    pub fn last_index(&self) -> Index {
        self.first_in_memory() - 1 + self.entries.len() as u64
    }

    /// The term of the last entry.
    pub fn last_term(&self) -> Term {
        let last_evicted = self.evicted.spans.back().map(|span| span.term);
        self.entries.last().map(|entry| entry.term).or(last_evicted).unwrap_or(self.base_term)
    }

    /// The memberships in the log with their indices, in order.
    pub fn memberships(&self) -> impl DoubleEndedIterator<Item = (Index, &Membership)> {
        let first = self.first_in_memory();
        let in_memory = self.entries.iter().enumerate().filter_map(move |(offset, entry)| match &entry.payload {
            Payload::Membership(membership) => Some((first + offset as u64, &**membership)),
            Payload::Blank | Payload::Command(_) => None,
        });
        self.evicted.memberships.iter().map(|(index, membership)| (*index, membership)).chain(in_memory)
    }
}

/// Consecutive entries of one term. Index and term identify an entry (Raft, 5.3), so a span never changes its meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntrySpan {
    /// The index of the first entry.
    pub first: Index,
    /// The index of the last entry.
    pub last: Index,
    /// Their term.
    pub term: Term,
}

/// A summary of consecutive entries that are on the disk and not in memory. It grows with their terms and memberships,
/// not with their number.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Evicted {
    spans: VecDeque<EntrySpan>,
    memberships: Vec<(Index, Membership)>,
    /// The size of the entries. It is an estimate once some were removed.
    bytes: u64,
}

impl Evicted {
    /// Adds the next entry.
    pub fn push(&mut self, index: Index, entry: &Entry) {
        match self.spans.back_mut() {
            Some(span) if span.term == entry.term => span.last = index,
            Some(_) | None => self.spans.push_back(EntrySpan { first: index, last: index, term: entry.term }),
        }
        if let Payload::Membership(membership) = &entry.payload {
            self.memberships.push((index, Membership::clone(membership)));
        }
        self.bytes += entry_bytes(entry) as u64;
    }

    /// The index of the last entry, if there is one.
    pub fn last_index(&self) -> Option<Index> {
        self.spans.back().map(|span| span.last)
    }

    /// The entry at `first` and the following ones of its term. `None` if that entry is not among them.
    pub fn span_from(&self, first: Index) -> Option<EntrySpan> {
        let span = self.spans.get(self.spans.partition_point(|span| span.last < first))?;
        (span.first <= first).then_some(EntrySpan { first, ..*span })
    }

    /// The last entry that has at most this term.
    pub(crate) fn last_index_up_to_term(&self, term: Term) -> Option<Index> {
        let count = self.spans.partition_point(|span| span.term <= term);
        Some(self.spans[count.checked_sub(1)?].last)
    }

    /// The number of entries.
    pub(crate) fn count(&self) -> u64 {
        let Some(oldest) = self.spans.front() else { return 0 };
        let Some(newest) = self.spans.back() else { return 0 };
        newest.last + 1 - oldest.first
    }

    /// The mean size of an entry.
    pub(crate) fn mean_bytes(&self) -> u64 {
        self.bytes.checked_div(self.count()).unwrap_or(0)
    }

    /// Removes the entries from `first` on.
    pub(crate) fn truncate(&mut self, first: Index) {
        self.retain(0, first - 1);
    }

    /// Removes the entries up to `index`.
    pub(crate) fn compact(&mut self, index: Index) {
        self.retain(index + 1, Index::MAX);
    }

    /// Keeps the entries from `first` to `last`. Their sizes are not known, so each counts with the mean size.
    fn retain(&mut self, first: Index, last: Index) {
        let mean_bytes = self.mean_bytes();
        self.spans.retain_mut(|span| {
            span.first = span.first.max(first);
            span.last = span.last.min(last);
            span.first <= span.last
        });
        self.memberships.retain(|(index, _)| (first..=last).contains(index));
        self.bytes = mean_bytes * self.count();
    }
}
