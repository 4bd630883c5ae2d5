//! The state of a log: the sum of the operations in its stream.

use std::collections::VecDeque;

use crate::core::{Evicted, Op, Restored, entry_bytes};
use crate::services::raft::{Entry, Index, NodeId, SnapshotMeta, Term};

/// The state of a stream without its entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LogHead {
    pub(super) term: Term,
    pub(super) voted_for: Option<NodeId>,
    /// The index of the last compacted entry.
    pub(super) base_index: Index,
    pub(super) base_term: Term,
    /// The index of the last entry, or `base_index` if there is none.
    pub(super) last_index: Index,
}

/// The effect of an operation on the [`LogHead`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Change {
    Vote { term: Term, voted_for: Option<NodeId> },
    Truncate(Index),
    Append { first: Index, count: u64 },
    Install { index: Index, term: Term, keep_suffix: bool },
    Compact { index: Index, term: Term },
}

impl Change {
    /// What an operation does to the head of the log. `None` for a piece of a snapshot, which does not change the log.
    fn from_op(op: &Op) -> Option<Self> {
        Some(match op {
            Op::Vote { term, voted_for } => Self::Vote { term: *term, voted_for: *voted_for },
            Op::Truncate(index) => Self::Truncate(*index),
            Op::Append { first, entries } => Self::Append { first: *first, count: entries.len() as u64 },
            Op::SnapshotPiece { .. } => return None,
            Op::Install { snapshot: SnapshotMeta { last_index, last_term, .. }, keep_suffix } => {
                Self::Install { index: *last_index, term: *last_term, keep_suffix: *keep_suffix }
            }
            Op::Compact { index, term } => Self::Compact { index: *index, term: *term },
        })
    }
}

impl LogHead {
    /// Applies the next operation of the stream. The error says why the operation cannot come next.
    pub(super) fn apply(&mut self, change: Change) -> Result<(), String> {
        match change {
            Change::Vote { term, voted_for } => self.vote(term, voted_for)?,
            Change::Truncate(index) => {
                // `index` is the first entry to remove. It may be just past the end, but not a compacted one.
                let range = self.base_index + 1..=self.last_index + 1;
                if !range.contains(&index) {
                    return Err(format!("entries from {index} on, of {range:?}, cannot go"));
                }
                self.last_index = index - 1;
            }
            Change::Append { first, count } => {
                let next = self.last_index + 1;
                if first != next {
                    return Err(format!("entry {first} comes where {next} belongs"));
                }
                self.last_index += count;
            }
            Change::Install { index, term, keep_suffix } => {
                let base = self.base_index;
                if index < base {
                    return Err(format!("snapshot {index} is older than what was compacted, {base}"));
                }
                self.base_index = index;
                self.base_term = term;
                // A snapshot replaces the entries up to `index`. `keep_suffix` says whether the later ones stay.
                self.last_index = if keep_suffix { self.last_index.max(index) } else { index };
            }
            Change::Compact { index, term } => {
                let range = self.base_index..=self.last_index;
                if !range.contains(&index) {
                    return Err(format!("entry {index}, of {range:?}, cannot be compacted"));
                }
                self.base_index = index;
                self.base_term = term;
            }
        }
        Ok(())
    }

    /// Records a term and the vote in it. Fails if the term falls, or a vote that was given in this term changes.
    fn vote(&mut self, term: Term, voted_for: Option<NodeId>) -> Result<(), String> {
        if term < self.term {
            return Err(format!("term {term} comes after term {}", self.term));
        }
        let has_voted_in_term = term == self.term && self.voted_for.is_some();
        if has_voted_in_term && self.voted_for != voted_for {
            return Err(format!("a second vote in term {term}: {:?}, then {voted_for:?}", self.voted_for));
        }
        self.term = term;
        self.voted_for = voted_for;
        Ok(())
    }
}

/// The state of a stream with its entries.
///
/// Invariant: `evicted` and `entries` are consecutive, are not compacted, and end with the entry at `head.last_index`.
/// If the stream is read from its middle, they may begin too late; see [`LogState::gap`].
#[derive(Clone, Debug, Default)]
pub(super) struct LogState {
    /// Where the log begins and ends. The entries up to its `base_index` are compacted: a snapshot has replaced them.
    pub(super) head: LogHead,
    /// The terms of the older entries, which are only on the disk.
    evicted: Evicted,
    /// The newer entries, which are in memory.
    entries: VecDeque<Entry>,
    /// The size of `entries`.
    bytes: usize,
}

impl LogState {
    /// The state in the middle of a stream, without the entries before that place.
    pub(super) fn at(head: LogHead) -> Self {
        Self { head, ..Self::default() }
    }

    /// Applies the next operation of the stream. The error says why the operation cannot come next.
    pub(super) fn apply(&mut self, op: Op) -> Result<(), String> {
        // The index before the first entry in memory. It is derived from `head`, so it is read before that changes.
        let before_memory = self.before_memory();
        if let Some(change) = Change::from_op(&op) {
            self.head.apply(change)?;
        }
        let count = self.entries.len();
        // How many of the entries in memory have this index or a lower one.
        let count_up_to = |index: Index| usize_of(index.saturating_sub(before_memory).min(count as u64));
        // The offsets in `entries` of what the operation removes: the end of the log for a truncation, and its
        // beginning or all of it for a snapshot or a compaction. `head.base_index` is already the new base here.
        let removed = match op {
            Op::Truncate(first) => {
                self.evicted.truncate(first);
                count_up_to(first - 1)..count
            }
            Op::Append { entries, .. } => {
                self.bytes += entries.iter().map(entry_bytes).sum::<usize>();
                self.entries.extend(entries);
                return Ok(());
            }
            Op::Install { keep_suffix: false, .. } => {
                self.evicted = Evicted::default();
                0..count
            }
            Op::Install { .. } | Op::Compact { .. } => {
                self.evicted.compact(self.head.base_index);
                0..count_up_to(self.head.base_index)
            }
            Op::Vote { .. } | Op::SnapshotPiece { .. } => return Ok(()),
        };
        self.bytes -= self.entries.drain(removed).map(|entry| entry_bytes(&entry)).sum::<usize>();
        Ok(())
    }

    /// Drops the oldest entries from memory until at most `bytes_max` are left. `evicted` keeps a summary of them.
    pub(super) fn evict(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some(entry) = self.entries.pop_front()
        {
            self.bytes -= entry_bytes(&entry);
            // Now that the entry has left memory, `before_memory` is its index.
            self.evicted.push(self.before_memory(), &entry);
        }
    }

    /// The first and last index of the entries that are missing between the compacted ones and the first one here.
    pub(super) fn gap(&self) -> Option<(Index, Index)> {
        let before_first = self.before_memory() - self.evicted.count();
        (before_first > self.head.base_index).then(|| (self.head.base_index + 1, before_first))
    }

    /// Drops a log that a snapshot has overtaken: it ends before the last index of the snapshot, or has another entry
    /// there. This happens if a node crashes after it has saved a snapshot and before it has recorded that in the log.
    /// If the log continues the snapshot but lacks its own oldest entries (a gap), it is compacted up to the snapshot,
    /// which must contain the missing entries.
    ///
    /// Returns the operation that records the change, or `None` if the log fits the snapshot already. The error is the
    /// index up to which entries are compacted and in no snapshot.
    pub(super) fn reconcile(&mut self, newest: Option<&SnapshotMeta>) -> Result<Option<Op>, Index> {
        let base = self.head.base_index;
        let snapshot = match newest {
            Some(snapshot) if snapshot.last_index >= base => snapshot,
            None if base == 0 => return Ok(None),
            Some(_) | None => return Err(base),
        };
        // Index and term identify an entry, so this is whether the log has the last entry of the snapshot.
        let continues_snapshot = self.term_at(snapshot.last_index) == Some(snapshot.last_term);
        let op = if !continues_snapshot {
            Op::Install { snapshot: snapshot.clone(), keep_suffix: false }
        } else if self.gap().is_some() {
            Op::Compact { index: snapshot.last_index, term: snapshot.last_term }
        } else {
            return Ok(None);
        };
        self.apply(op.clone()).expect("the snapshot is not older than the base");
        Ok(Some(op))
    }

    /// The state with which the core starts.
    pub(super) fn restored(self, snapshot: Option<SnapshotMeta>) -> Restored {
        Restored {
            term: self.head.term,
            voted_for: self.head.voted_for,
            snapshot,
            base_index: self.head.base_index,
            base_term: self.head.base_term,
            evicted: self.evicted,
            entries: self.entries.into(),
        }
    }

    /// The entries in memory.
    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }

    /// The term of an entry, or of the last compacted one. `None` for any other index.
    pub(super) fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.head.base_index {
            return Some(self.head.base_term);
        }
        match index.checked_sub(self.before_memory() + 1) {
            Some(place) => self.entries.get(usize_of(place)).map(|entry| entry.term),
            None => self.evicted.span_from(index).map(|span| span.term),
        }
    }

    /// The index before that of the first entry in memory.
    fn before_memory(&self) -> Index {
        self.head.last_index - self.entries.len() as u64
    }
}

fn usize_of(count: u64) -> usize {
    usize::try_from(count).expect("what counts entries in memory fits in a usize")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::services::raft::Payload;

    fn check_gap(ops: &[Op], expected: Option<(Index, Index)>) {
        for cache_bytes in [0, usize::MAX] {
            let mut state = LogState::at(LogHead { base_index: 4, last_index: 9, ..LogHead::default() });
            for op in ops {
                state.apply(op.clone()).unwrap();
                state.evict(cache_bytes);
            }
            assert_eq!(state.gap(), expected, "{ops:?}");
        }
    }

    /// A stream that is read from its middle: entries 5 to 9 are missing, unless it turns out that nobody needs them.
    #[test]
    fn missing_entries_are_known() {
        let append = |first| Op::Append { first, entries: vec![Entry { term: 1, payload: Payload::Blank }] };
        let compact = |index| Op::Compact { index, term: 1 };
        let snapshot = |last_index| SnapshotMeta { last_index, last_term: 1, membership: Default::default() };
        let install = |index, keep_suffix| Op::Install { snapshot: snapshot(index), keep_suffix };
        check_gap(&[], Some((5, 9)));
        check_gap(&[append(10)], Some((5, 9)));
        check_gap(&[append(10), compact(8)], Some((9, 9)));
        check_gap(&[append(10), compact(9)], None);
        check_gap(&[append(10), compact(10)], None);
        check_gap(&[append(10), Op::Truncate(8), append(8)], Some((5, 7)));
        check_gap(&[Op::Truncate(8), append(8), compact(7)], None);
        check_gap(&[append(10), install(8, true)], Some((9, 9)));
        check_gap(&[append(10), install(9, true)], None);
        check_gap(&[append(10), install(6, false), append(7)], None);
        check_gap(&[append(10), install(20, true), append(21)], None);
    }

    #[test]
    fn what_cannot_follow_is_refused() {
        let refused = |change| {
            let mut head = LogHead { term: 3, voted_for: Some(1), base_index: 4, base_term: 2, last_index: 9 };
            let before = head.clone();
            assert!(head.apply(change).is_err(), "{change:?}");
            assert_eq!(head, before, "after {change:?}");
        };
        refused(Change::Vote { term: 2, voted_for: None });
        refused(Change::Vote { term: 3, voted_for: Some(2) });
        refused(Change::Vote { term: 3, voted_for: None });
        refused(Change::Truncate(4));
        refused(Change::Truncate(11));
        refused(Change::Append { first: 9, count: 1 });
        refused(Change::Append { first: 11, count: 1 });
        refused(Change::Install { index: 3, term: 2, keep_suffix: true });
        refused(Change::Compact { index: 3, term: 2 });
        refused(Change::Compact { index: 10, term: 2 });
    }
}
