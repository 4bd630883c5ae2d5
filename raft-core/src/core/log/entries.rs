//! The entries of a log in memory. Neither growth nor compaction takes time in proportion to their number, because a
//! node that pauses for millions of entries would miss its heartbeats.

use std::collections::VecDeque;
use std::ops::Range;

use super::super::size::entry_bytes;
use crate::services::raft::{Entry, Payload};

/// The number of entries in a chunk.
const CHUNK_ENTRIES: usize = 4_096;

/// Each new entry frees as many bytes of compacted entries as it uses, plus this fraction: one sixteenth.
const SURPLUS_PART: usize = 16;

/// A queue of entries.
///
/// Compacted entries are freed at the rate at which new ones arrive. The allocator then reuses their memory, instead
/// of returning it to the system and faulting it in again. The queue never holds much more than it did before a
/// compaction.
///
/// Invariants, with positions that count from the beginning of the first chunk:
/// - All chunks but the last are full, and none is empty.
/// - `freed <= start <= end`, and `freed < CHUNK_ENTRIES`.
#[derive(Clone, Debug, Default)]
pub(super) struct Entries {
    chunks: VecDeque<Vec<Entry>>,
    /// The entries before this position are blank.
    freed: usize,
    /// The entries before this position are compacted.
    start: usize,
    end: usize,
    /// The size of the entries that are not freed.
    held_bytes: usize,
    /// How many bytes of compacted entries may be freed.
    credit_bytes: usize,
}

impl Entries {
    pub(super) fn len(&self) -> usize {
        self.end - self.start
    }

    pub(super) fn get(&self, offset: usize) -> Option<&Entry> {
        if offset < self.len() { Some(self.at(offset)) } else { None }
    }

    /// The entries at these offsets, as far as they exist.
    pub(super) fn range(&self, offsets: Range<usize>) -> impl Iterator<Item = &Entry> {
        (offsets.start..offsets.end.min(self.len())).map(|offset| self.at(offset))
    }

    /// The number of entries at the front for which `is_before` holds. It must not hold for any later one.
    pub(super) fn partition_point(&self, is_before: impl Fn(&Entry) -> bool) -> usize {
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = low + (high - low) / 2;
            if is_before(self.at(middle)) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    pub(super) fn push(&mut self, entry: Entry) {
        let bytes = entry_bytes(&entry);
        // Each new entry frees a little more than its own size of compacted ones.
        self.free(bytes + bytes / SURPLUS_PART);
        match self.chunks.back_mut() {
            Some(last) if last.len() < CHUNK_ENTRIES => last.push(entry),
            Some(_) | None => self.chunks.push_back(vec![entry]),
        }
        self.end += 1;
        self.held_bytes += bytes;
    }

    /// Keeps at most the first `len` entries.
    pub(super) fn truncate(&mut self, len: usize) {
        self.held_bytes -= self.range(len..self.len()).map(entry_bytes).sum::<usize>();
        self.end = self.start + len.min(self.len());
        self.chunks.truncate(self.end.div_ceil(CHUNK_ENTRIES));
        // There is no such chunk if the new end is the end of a full one.
        if let Some(last) = self.chunks.get_mut(self.end / CHUNK_ENTRIES) {
            last.truncate(self.end % CHUNK_ENTRIES);
        }
    }

    /// Removes up to `count` entries from the front.
    pub(super) fn compact(&mut self, count: usize) {
        self.start += count.min(self.len());
    }

    /// Takes the first entry if more than `bytes_max` are held. Returns `None` while compacted entries remain to be
    /// freed: each new entry then frees about its own size of them, so the memory does not grow.
    pub(super) fn evict(&mut self, bytes_max: usize) -> Option<Entry> {
        if self.held_bytes <= bytes_max || self.freed != self.start {
            return None;
        }
        self.start += 1;
        Some(self.take_oldest())
    }

    fn at(&self, offset: usize) -> &Entry {
        let position = self.start + offset;
        &self.chunks[position / CHUNK_ENTRIES][position % CHUNK_ENTRIES]
    }

    /// Frees about this many bytes of compacted entries.
    fn free(&mut self, bytes: usize) {
        self.credit_bytes += bytes;
        while self.freed < self.start {
            let oldest_bytes = entry_bytes(&self.chunks[0][self.freed]);
            if oldest_bytes > self.credit_bytes {
                // The credit adds up until it covers this entry.
                return;
            }
            self.credit_bytes -= oldest_bytes;
            self.take_oldest();
        }
        // All compacted entries are freed. Credit that was kept would free too many at once after the next compaction.
        self.credit_bytes = 0;
    }

    /// Takes the oldest entry that is not freed yet. It must be before `start`.
    fn take_oldest(&mut self) -> Entry {
        let oldest = std::mem::replace(&mut self.chunks[0][self.freed], Entry { term: 0, payload: Payload::Blank });
        self.held_bytes -= entry_bytes(&oldest);
        self.freed += 1;
        if self.freed == CHUNK_ENTRIES {
            self.chunks.pop_front();
            self.freed = 0;
            self.start -= CHUNK_ENTRIES;
            self.end -= CHUNK_ENTRIES;
        }
        oldest
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::services::raft::Command;
    use crate::test_volume::volume;

    fn entry(term: u64, bytes: usize) -> Entry {
        Entry { term, payload: Payload::Command(Command::new(&"x".repeat(bytes)).unwrap()) }
    }

    /// The size of everything that is not freed yet.
    fn held_bytes(entries: &Entries) -> usize {
        entries.chunks.iter().flatten().skip(entries.freed).map(entry_bytes).sum()
    }

    #[test]
    fn entries_behave_like_a_queue_across_chunks() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut entries = Entries::default();
        let mut model = VecDeque::new();
        let mut term = 0;
        for _ in 0..volume(60, 300) {
            let to_chunk_end = CHUNK_ENTRIES - entries.end % CHUNK_ENTRIES;
            let count = [0, 1, to_chunk_end, CHUNK_ENTRIES, random.usize(..2 * CHUNK_ENTRIES)][random.usize(..5)];
            match random.u8(..6) {
                0 => {
                    entries.truncate(model.len().saturating_sub(count));
                    model.truncate(model.len().saturating_sub(count));
                }
                1 => {
                    entries.compact(count);
                    model.drain(..count.min(model.len()));
                }
                2 => std::iter::from_fn(|| entries.evict(0)).take(count).for_each(|evicted| {
                    assert_eq!(Some(evicted), model.pop_front());
                }),
                _ => (0..count).for_each(|_| {
                    term += random.u64(..2);
                    model.push_back(entry(term, random.usize(..8)));
                    entries.push(model[model.len() - 1].clone());
                }),
            }
            assert!(entries.range(0..usize::MAX).eq(&model));
            assert_eq!(entries.held_bytes, held_bytes(&entries));
            let offset = random.usize(..=model.len());
            let up_to = random.u64(..=term);
            assert_eq!((entries.len(), entries.get(offset)), (model.len(), model.get(offset)));
            assert_eq!(entries.partition_point(|it| it.term <= up_to), model.partition_point(|it| it.term <= up_to));
        }
    }

    #[test]
    fn compacted_entries_are_freed_a_little_faster_than_new_ones_arrive() {
        for (old_bytes, new_bytes) in [(10, 10), (10, 5_000), (5_000, 10)] {
            let old = entry(1, old_bytes);
            let new = entry(2, new_bytes);
            let mut entries = Entries::default();
            (0..1_000_000 / entry_bytes(&old)).for_each(|_| entries.push(old.clone()));
            let before = held_bytes(&entries);
            entries.compact(usize::MAX);
            assert_eq!((entries.len(), held_bytes(&entries)), (0, before));
            let half = before / 2 / entry_bytes(&new);
            (0..half).for_each(|_| entries.push(new.clone()));
            assert!((before * 9 / 10..before).contains(&held_bytes(&entries)));
            (0..half).for_each(|_| entries.push(new.clone()));
            assert_eq!(held_bytes(&entries), 2 * half * entry_bytes(&new));
        }
    }
}
