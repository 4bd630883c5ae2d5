//! Remembers where a table has no rows.
//!
//! A removed row leaves a tombstone until the base is compacted. Without this, taking the first row of a queue would
//! step over all rows that were taken before.

use std::collections::BTreeMap;

use super::merge::{Bytes, Direction, Span};

/// With more gaps than this, only the first and the last stay.
const GAPS_MAX: usize = 4_096;

/// The ends of spans by their starts. No span has a row, is empty, or touches another.
#[derive(Default)]
pub(super) struct Gaps(BTreeMap<Bytes, Bytes>);

impl Gaps {
    pub(super) fn add(&mut self, Span { mut start, mut end }: Span) {
        while let Some((from, to)) = self.0.range::<Bytes, _>(..=&end).next_back().filter(|(_, to)| **to >= start) {
            let from = from.clone();
            (start, end) = (start.min(from.clone()), end.max(to.clone()));
            self.0.remove(&from);
        }
        self.keep(start, end);
    }

    /// Notes that a key has a row now.
    pub(super) fn fill(&mut self, key: &Bytes) {
        if let Some((start, end)) = self.0.range::<Bytes, _>(..=key).next_back().filter(|(_, end)| key < *end) {
            let (start, end) = (start.clone(), end.clone());
            self.0.remove(&start);
            self.keep(start, key.clone());
            self.keep(Span::after(key), end);
        }
    }

    /// Takes the gap off a span with which a scan would begin. Returns whether there was one.
    pub(super) fn skip(&self, Span { start, end }: &mut Span, direction: Direction) -> bool {
        match direction {
            Direction::Up => {
                let gap = self.0.range::<Bytes, _>(..=&*start).next_back().filter(|(_, to)| **to > *start);
                gap.map(|(_, to)| start.clone_from(to)).is_some()
            }
            Direction::Down => {
                let gap = self.0.range::<Bytes, _>(..&*end).next_back().filter(|(_, to)| **to >= *end);
                gap.map(|(from, _)| end.clone_from(from)).is_some()
            }
        }
    }

    fn keep(&mut self, start: Bytes, end: Bytes) {
        if self.0.len() >= GAPS_MAX {
            self.0 = [self.0.pop_first(), self.0.pop_last()].into_iter().flatten().collect();
        }
        if start < end {
            self.0.insert(start, end);
        }
    }
}
