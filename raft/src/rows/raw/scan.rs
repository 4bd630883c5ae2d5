//! Reads the rows of a table in order, and records the gaps that it passes.

use super::{Inner, RawTable};
use crate::rows::gaps::is_sample;
use crate::rows::key_range::{Bytes, Direction, KeyRange};
use crate::rows::merge::LayerIter;
use crate::rows::meter;

/// A scan that passes this many consecutive tombstones records a gap.
const GAP_TOMBSTONES_MIN: u64 = 4;

/// So does one that reads this much below fewer tombstones.
const GAP_BYTES_MIN: u64 = 64 << 10;

/// A search pauses after this many tombstones, or this many bytes below them. Either takes a millisecond or two.
const SEARCH_TOMBSTONES_MAX: u64 = 4_096;
const SEARCH_BYTES_MAX: u64 = 4 << 20;

/// Reads the rows of a key range from both ends.
pub(crate) struct RawScan<'a> {
    table: &'a RawTable,
    /// The keys that neither end has passed. The ends share this range, so they never cross.
    remaining: KeyRange,
    /// Each end has its own merge of the layers, which it begins when it needs a change.
    forward: Option<LayerIter>,
    reverse: Option<LayerIter>,
    /// False once only keys are wanted. Large rows then stay unread.
    needs_values: bool,
}

/// The result of one search for the next row.
struct Search {
    stop: Stop,
    /// The keys from where the search began up to where it stopped. They have no row.
    passed: KeyRange,
    /// The number of tombstones that it has stepped over.
    tombstones: u64,
    /// What it has read from files until the last of them.
    hidden_bytes: u64,
    /// The samples among them.
    samples: Vec<Bytes>,
    /// Whether it has jumped over a gap.
    has_jumped: bool,
}

/// Where a search has stopped.
enum Stop {
    /// At a row, with this key and this value.
    Row(Bytes, Bytes),
    /// After [`SEARCH_TOMBSTONES_MAX`] tombstones, or [`SEARCH_BYTES_MAX`] below them.
    Pause,
    /// At the end of the range.
    End,
}

impl<'a> RawScan<'a> {
    pub(super) fn new(table: &'a RawTable, range: KeyRange) -> Self {
        Self { table, remaining: range, forward: None, reverse: None, needs_values: true }
    }

    /// The key and the value of the next row at one end. After the first `None`, both ends return `None`.
    ///
    /// If it passes many tombstones, it records their keys in the table as a gap: a range without rows, which later
    /// scans skip. It unwinds if the call is a query whose time is up.
    pub(crate) fn next(&mut self, direction: Direction) -> Option<(Bytes, Bytes)> {
        let mut inner = self.table.0.lock();
        loop {
            let search = self.search(&inner, direction);
            // After a jump, the known gap grows by any tombstones next to it, however few.
            if search.has_jumped || search.tombstones >= GAP_TOMBSTONES_MIN || search.hidden_bytes >= GAP_BYTES_MIN {
                inner.gaps.add(search.passed, search.samples);
            }
            // The gap is recorded first, so that the retry of a query that times out here gets further.
            meter::note_tombstones(search.tombstones, search.hidden_bytes);
            match search.stop {
                Stop::Row(key, value) => {
                    meter::note_read(key.len() + value.len());
                    return Some((key, value));
                }
                Stop::End => {
                    meter::note_read(0);
                    return None;
                }
                Stop::Pause => {}
            }
        }
    }

    /// The key of the next row at one end, whose value stays unread.
    pub(crate) fn next_key(self, direction: Direction) -> Option<Bytes> {
        let (key, _) = self.for_keys().next(direction)?;
        Some(key)
    }

    fn for_keys(self) -> Self {
        Self { needs_values: false, ..Self::new(self.table, self.remaining) }
    }

    /// Records the keys before the next row as a gap, however few tombstones they have, and returns them. It gives up
    /// where a search pauses, because no caller waits for that row.
    pub(super) fn probe(self, direction: Direction) -> KeyRange {
        let mut inner = self.table.0.lock();
        let search = self.for_keys().search(&inner, direction);
        inner.gaps.add(search.passed.clone(), search.samples);
        meter::note_tombstones(search.tombstones, search.hidden_bytes);
        search.passed
    }

    /// Finds the next row at one end, and shrinks `remaining` past it. On the way, it steps over tombstones, and jumps
    /// over gaps, the ranges that are known to have no rows.
    fn search(&mut self, inner: &Inner, direction: Direction) -> Search {
        let merged = match direction {
            Direction::Forward => &mut self.forward,
            Direction::Reverse => &mut self.reverse,
        };
        let mut passed = self.remaining.clone();
        let mut tombstones = 0;
        let scanned_before = meter::scanned_bytes();
        let mut hidden_bytes = 0;
        let mut samples = Vec::new();
        let mut has_jumped = false;
        let stop = loop {
            // Gaps are looked up only at the start and after a tombstone, so a scan over plain rows pays nothing.
            let may_be_in_gap = merged.is_none() || tombstones > 0;
            // If `remaining` begins within a gap, `skip` advances it past that gap and returns true.
            if may_be_in_gap && inner.gaps.skip(&mut self.remaining, direction) {
                // A merge cannot seek, so a new one begins behind the gap.
                *merged = None;
                has_jumped = true;
            }
            if self.remaining.is_empty() {
                break Stop::End;
            }
            if tombstones == SEARCH_TOMBSTONES_MAX || hidden_bytes >= SEARCH_BYTES_MAX {
                break Stop::Pause;
            }
            let change = if let Some(changes) = merged {
                inner.next_change(changes)
            } else {
                let changes = merged.insert(inner.merge_layers(&self.remaining, direction, self.needs_values));
                inner.first_change(changes, &self.remaining, direction)
            };
            let Some((key, value)) = change else { break Stop::End };
            // The other end may have passed this key since the merge began.
            if !self.remaining.contains(&key) {
                break Stop::End;
            }
            self.remaining.advance_past(&key, direction);
            if let Some(value) = value {
                break Stop::Row(key, value);
            }
            tombstones += 1;
            let bytes_below = meter::scanned_bytes() - scanned_before - hidden_bytes;
            hidden_bytes += bytes_below;
            if is_sample(&key, bytes_below) {
                samples.push(key);
            }
        };
        // `passed` is still the whole range, and loses what the search has not shown to be without rows.
        match (&stop, direction) {
            (Stop::Row(key, _), _) => passed.advance_past(key, direction.opposite()),
            (Stop::Pause, Direction::Forward) => passed.end = self.remaining.start.clone(),
            (Stop::Pause, Direction::Reverse) => passed.start = self.remaining.end.clone(),
            (Stop::End, _) => self.remaining.clear(),
        }
        Search { stop, passed, tombstones, hidden_bytes, samples, has_jumped }
    }
}
