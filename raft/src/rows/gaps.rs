//! Remembers where a table has no rows.
//!
//! A removed row leaves a tombstone until the base is compacted. Without gaps, taking the first row of a queue would
//! step over all rows that were taken before.

use std::collections::BTreeMap;

use super::key_range::{Bytes, Direction, KeyRange};

/// Bounds the memory of one table's gaps. They are only a cache, so forgetting one costs time and nothing else.
const GAPS_MAX: usize = 4_096;

/// Key ranges without rows. No gap is empty, and none overlaps or touches another.
#[derive(Default)]
pub(super) struct Gaps {
    ends_by_start: BTreeMap<Bytes, Bytes>,
}

impl Gaps {
    /// Records that a range has no rows. It absorbs the gaps that it overlaps or touches.
    pub(super) fn add(&mut self, mut gap: KeyRange) {
        // The neighbours are absorbed from the highest to the lowest, until one ends below the new gap.
        while let Some((start, end)) = self.last_starting_up_to(&gap.end) {
            if *end < gap.start {
                break;
            }
            let start = start.clone();
            gap.start = gap.start.min(start.clone());
            gap.end = gap.end.max(end.clone());
            self.ends_by_start.remove(&start);
        }
        self.insert(gap);
    }

    /// Records that a key has a row now. If it is in a gap, the parts below and above it remain gaps.
    pub(super) fn split_at_row(&mut self, key: &Bytes) {
        let Some((start, end)) = self.containing(key) else { return };
        let below = KeyRange { start: start.clone(), end: key.clone() };
        // A range excludes its end, and the successor is the least key above `key`. So neither part has the row.
        let above = KeyRange { start: KeyRange::successor(key), end: end.clone() };
        self.ends_by_start.remove(&below.start);
        self.insert(below);
        self.insert(above);
    }

    /// If a scan of `range` would begin within a gap, advances the range past that gap. Returns whether it did.
    pub(super) fn skip(&self, range: &mut KeyRange, direction: Direction) -> bool {
        match direction {
            Direction::Forward => {
                let Some((_, gap_end)) = self.containing(&range.start) else { return false };
                range.start.clone_from(gap_end);
            }
            Direction::Reverse => {
                let Some((gap_start, _)) = self.just_below(&range.end) else { return false };
                range.end.clone_from(gap_start);
            }
        }
        true
    }

    /// The start and the end of the gap that contains a key.
    fn containing(&self, key: &Bytes) -> Option<(&Bytes, &Bytes)> {
        self.last_starting_up_to(key).filter(|(_, end)| key < *end)
    }

    /// The start and the end of the gap that contains the keys just below a bound.
    fn just_below(&self, bound: &Bytes) -> Option<(&Bytes, &Bytes)> {
        let last_starting_below = self.ends_by_start.range::<Bytes, _>(..bound).next_back();
        last_starting_below.filter(|(_, end)| bound <= *end)
    }

    /// The start and the end of the last gap that starts at or below a key.
    fn last_starting_up_to(&self, key: &Bytes) -> Option<(&Bytes, &Bytes)> {
        self.ends_by_start.range::<Bytes, _>(..=key).next_back()
    }

    /// Stores a gap that touches no other, unless it is empty. At [`GAPS_MAX`] gaps, it first forgets all but the
    /// lowest and the highest.
    fn insert(&mut self, gap: KeyRange) {
        if self.ends_by_start.len() >= GAPS_MAX {
            // The outermost gaps stay, because a queue is read from its ends.
            let first = self.ends_by_start.pop_first();
            let last = self.ends_by_start.pop_last();
            self.ends_by_start = first.into_iter().chain(last).collect();
        }
        if !gap.is_empty() {
            self.ends_by_start.insert(gap.start, gap.end);
        }
    }
}
