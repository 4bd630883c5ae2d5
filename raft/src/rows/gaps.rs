//! Remembers where a table has no rows.
//!
//! A removed row leaves a tombstone until the base is compacted. Without gaps, taking the first row of a queue would
//! step over all rows that were taken before.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64 as hash;

use super::header::{SavedGap, SavedKey};
use super::key_range::{Bytes, Direction, KeyRange};
use super::meter::BYTES_PER_STEP;

/// One key of small rows in this many is a sample. So 3,000 consecutive tombstones, which take about a millisecond to
/// pass, lack a sample once in 100,000 times.
const KEYS_PER_SAMPLE: u64 = 256;

/// Bounds the memory of one table's gaps, to about 5,000 with short keys. They are only a cache, so forgetting one
/// costs time and nothing else.
const BYTES_MAX: usize = 512 << 10;

/// How much is kept at that limit, and saved in a checkpoint. It is half, so that the limit is reached rarely.
const KEPT_BYTES_MAX: usize = BYTES_MAX / 2;

/// About what a key takes in memory beside its bytes.
const KEY_OVERHEAD_BYTES: usize = 24;

/// Whether a key is a sample. Its hash decides, because a count of removals could fall in step with their pattern, and
/// always choose the same tenant's queue.
///
/// Passing a tombstone reads the row that it hides, so the chance grows with that row. From 1 MiB on, it is certain.
pub(super) fn is_sample(key: &[u8], hidden_bytes: u64) -> bool {
    hash(key) % KEYS_PER_SAMPLE <= hidden_bytes / BYTES_PER_STEP
}

/// Key ranges without rows. No gap is empty, and none overlaps or touches another.
#[derive(Clone, Default)]
pub(super) struct Gaps {
    ends_by_start: BTreeMap<Bytes, Bytes>,
    /// The samples among the tombstones in the gaps, each with its weight: the number of samples that it stands for.
    /// They tell what a gap is worth. A count for each gap could not, because a new row splits it at an unknown ratio.
    samples: BTreeMap<Bytes, u64>,
    /// About the memory of both maps.
    bytes: usize,
}

impl Gaps {
    /// Records that a range has no rows, and the samples among its tombstones. It absorbs the gaps that it overlaps or
    /// touches.
    pub(super) fn add(&mut self, mut gap: KeyRange, samples: Vec<Bytes>) {
        if gap.is_empty() {
            return;
        }
        // The neighbours are absorbed from the highest to the lowest, until one ends below the new gap.
        while let Some((start, end)) = self.last_starting_up_to(&gap.end) {
            if *end < gap.start {
                break;
            }
            let start = start.clone();
            gap.start = gap.start.min(start.clone());
            gap.end = gap.end.max(end.clone());
            self.remove(&start);
        }
        self.insert(gap);
        for key in samples {
            self.insert_sample(key, 1);
        }
        self.enforce_limit();
    }

    /// Records that a key has a row now. If it is in a gap, the parts below and above it remain gaps.
    pub(super) fn split_at_row(&mut self, key: &Bytes) {
        let Some((start, end)) = self.containing(key) else { return };
        let below = KeyRange { start: start.clone(), end: key.clone() };
        // A range excludes its end, and the successor is the least key above `key`. So neither part has the row.
        let above = KeyRange { start: KeyRange::successor(key), end: end.clone() };
        self.remove(&below.start);
        self.insert(below);
        self.insert(above);
        if self.samples.remove(key).is_some() {
            self.bytes -= key_bytes(key);
        }
        self.enforce_limit();
    }

    /// Whether a gap that grows in a direction would take in this key next.
    pub(super) fn is_stopped_by(&self, key: &Bytes, direction: Direction) -> bool {
        match direction {
            Direction::Forward => self.just_below(key).is_some(),
            Direction::Reverse => {
                self.first_starting_above(key).is_some_and(|start| *start == KeyRange::successor(key))
            }
        }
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

    /// The start of the first gap that starts above a key. The key itself must be in no gap.
    fn first_starting_above(&self, key: &Bytes) -> Option<&Bytes> {
        let (start, _) = self.ends_by_start.range::<Bytes, _>(key..).next()?;
        Some(start)
    }

    /// Stores a gap that touches no other, unless it is empty.
    fn insert(&mut self, gap: KeyRange) {
        if !gap.is_empty() {
            self.bytes += key_bytes(&gap.start) + key_bytes(&gap.end);
            self.ends_by_start.insert(gap.start, gap.end);
        }
    }

    /// Removes a gap, and leaves its samples for the gaps that take its place.
    fn remove(&mut self, start: &Bytes) {
        if let Some(end) = self.ends_by_start.remove(start) {
            self.bytes -= key_bytes(start) + key_bytes(&end);
        }
    }

    /// Stores a sample, unless it is known.
    fn insert_sample(&mut self, key: Bytes, weight: u64) {
        if !self.samples.contains_key(&key) {
            self.bytes += key_bytes(&key);
            self.samples.insert(key, weight);
        }
    }
}

/// Choosing the gaps that are worth keeping.
impl Gaps {
    /// The gaps of [`Gaps::save`].
    pub(super) fn restore(saved_gaps: &[SavedGap]) -> Self {
        let mut gaps = Self::default();
        for saved in saved_gaps {
            gaps.add(KeyRange { start: saved.start.0.clone(), end: saved.end.0.clone() }, Vec::new());
            for (key, weight) in &saved.samples {
                gaps.insert_sample(key.0.clone(), *weight);
            }
        }
        gaps
    }

    /// The gaps with the most tombstones, up to [`KEPT_BYTES_MAX`]. One without a sample is left out. It has few
    /// tombstones or none, like the gap between two rows that were appended to a queue.
    pub(super) fn save(&self) -> Vec<SavedGap> {
        let weight_max = self.joined_weight_max();
        let mut gaps = Vec::new();
        for (start, end) in &self.ends_by_start {
            let samples = join_samples(self.samples.range::<Bytes, _>(start..end), weight_max);
            if !samples.is_empty() {
                gaps.push(SavedGap { start: SavedKey(start.clone()), end: SavedKey(end.clone()), samples });
            }
        }
        // Among gaps of equal weight, the hash decides, so that those that stay are spread over the table.
        gaps.sort_by_cached_key(|gap| (Reverse(total_weight(gap)), hash(&gap.start.0)));
        let mut bytes = 0;
        gaps.retain(|gap| {
            bytes += gap_bytes(gap);
            bytes <= KEPT_BYTES_MAX
        });
        gaps
    }

    fn enforce_limit(&mut self) {
        if self.bytes > BYTES_MAX {
            *self = Self::restore(&self.save());
        }
    }

    /// Up to which weight neighbouring samples are joined, so that they leave about half of [`KEPT_BYTES_MAX`] to the
    /// gaps. With keys of 8 bytes, 2,048 samples fill a quarter. So a total weight of 20,480 gives 10. Any two
    /// neighbours in a gap then weigh more than 10, so at most 4,096 remain, beside one for each gap.
    fn joined_weight_max(&self) -> u64 {
        let sample_bytes: usize = self.samples.keys().map(key_bytes).sum();
        let Some(average_bytes) = sample_bytes.checked_div(self.samples.len()) else { return 0 };
        let samples_in_quarter = (KEPT_BYTES_MAX / 4 / average_bytes).max(1);
        let total_weight = self.samples.values().copied().fold(0, u64::saturating_add);
        total_weight / samples_in_quarter as u64
    }
}

/// Joins neighbouring samples as long as their weights add up to at most `weight_max`. The heavier one keeps its key,
/// so that the weight stays near most of its tombstones.
fn join_samples<'a>(samples: impl Iterator<Item = (&'a Bytes, &'a u64)>, weight_max: u64) -> Vec<(SavedKey, u64)> {
    let mut joined: Vec<(SavedKey, u64)> = Vec::new();
    for (key, &weight) in samples {
        match joined.last_mut() {
            Some((last_key, last_weight)) if weight <= weight_max.saturating_sub(*last_weight) => {
                if weight > *last_weight {
                    last_key.0.clone_from(key);
                }
                *last_weight += weight;
            }
            _ => joined.push((SavedKey(key.clone()), weight)),
        }
    }
    joined
}

fn total_weight(gap: &SavedGap) -> u64 {
    gap.samples.iter().map(|(_, weight)| *weight).fold(0, u64::saturating_add)
}

fn gap_bytes(gap: &SavedGap) -> usize {
    let sample_bytes: usize = gap.samples.iter().map(|(key, _)| key_bytes(&key.0)).sum();
    key_bytes(&gap.start.0) + key_bytes(&gap.end.0) + sample_bytes
}

fn key_bytes(key: &Bytes) -> usize {
    key.len() + KEY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u64, length: usize) -> Bytes {
        Bytes::fused(&number.to_be_bytes(), &vec![1; length - 8])
    }

    #[test]
    fn at_the_limit_the_gap_with_the_most_tombstones_stays_and_none_has_a_row() {
        for (length, count) in [(8, 20_000), (1_000, 1_000), (32 << 10, 40)] {
            let mut gaps = Gaps::default();
            let key = |number| key(number, length);
            gaps.add(KeyRange::all(), (count..2 * count).map(|it| key(2 * it + 1)).collect());
            for row in (0..count).chain(2 * count..3 * count).map(|it| 2 * it) {
                gaps.split_at_row(&key(row));
                gaps.add(KeyRange { start: key(row + 1), end: key(row + 2) }, vec![key(row + 1)]);
                assert!(gaps.bytes <= BYTES_MAX && gaps.containing(&key(row)).is_none());
            }
            for gaps in [Gaps::restore(&gaps.save()), gaps] {
                assert!(gaps.containing(&key(3 * count)).is_some(), "{length}");
                let keys = gaps.ends_by_start.iter().flat_map(|(start, end)| [start, end]).chain(gaps.samples.keys());
                assert_eq!(gaps.bytes, keys.map(key_bytes).sum::<usize>());
                assert!(gaps.samples.keys().all(|it| gaps.containing(it).is_some()));
            }
        }
    }
}
