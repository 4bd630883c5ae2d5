//! Keeps the latest events of one stream. Their texts share large chunks, because one allocation per event would
//! fragment the heap.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use traitwire::{Code, RpcError};

/// The size of a chunk.
const CHUNK_BYTES: usize = 32 << 10;

/// A longer text is a chunk of its own, and is not copied.
const COPIED_BYTES_MAX: usize = CHUNK_BYTES / 8;

/// The latest events, oldest first. Each has a revision, a text, and a `Head` that says how to read the text. A
/// subscriber has no queue, only a revision, so that a slow one costs nothing.
///
/// Invariants: each chunk holds at least one event. Revisions and chunk numbers never decrease.
#[derive(Clone)]
pub struct EventLog<Head> {
    events: VecDeque<StoredEvent<Head>>,
    /// The texts of the events, one after the other. A clone, as for a snapshot, shares them.
    chunks: VecDeque<Arc<String>>,
    /// How many chunks have left the front of `chunks`. This is also the number of its first one.
    dropped_chunks: u64,
    bytes: usize,
    complete_after: u64,
}

/// An event, whose text is the bytes from `start` to `end` of a chunk.
#[derive(Clone)]
struct StoredEvent<Head> {
    revision: u64,
    head: Head,
    /// The number of the chunk with the text, counted from the first that the log ever had.
    chunk: u64,
    start: u32,
    end: u32,
}

impl<Head: Copy> EventLog<Head> {
    /// The memory that an event uses besides its text.
    pub const OVERHEAD_BYTES: usize = size_of::<StoredEvent<Head>>();

    /// A log that knows nothing of the events up to a revision.
    pub fn beginning_at(revision: u64) -> Self {
        Self { events: VecDeque::new(), chunks: VecDeque::new(), dropped_chunks: 0, bytes: 0, complete_after: revision }
    }

    /// Adds an event as the newest. `head` is kept beside the text, and tells the reader how to interpret it.
    pub fn push(&mut self, revision: u64, head: Head, text: String) {
        let bytes = text.len();
        let start = self.store_text(text);
        // The text is in the last chunk. Dropped chunks count too, so that a chunk's number never changes.
        let chunk = self.dropped_chunks + self.chunks.len() as u64 - 1;
        self.events.push_back(StoredEvent { revision, head, chunk, start: start as u32, end: (start + bytes) as u32 });
        self.bytes += Self::OVERHEAD_BYTES + bytes;
    }

    /// Appends a text to the last chunk, or begins a new chunk with it. Returns its offset in that chunk, which is then
    /// the last one.
    fn store_text(&mut self, text: String) -> usize {
        // A chunk that a clone shares takes no more texts.
        if let Some(last) = self.chunks.back_mut().and_then(Arc::get_mut) {
            let free_bytes = last.capacity() - last.len();
            // Even an empty text stays out of an oversized chunk, which it would keep in memory.
            let is_oversized = last.capacity() > CHUNK_BYTES;
            if !is_oversized && text.len() <= free_bytes {
                let start = last.len();
                last.push_str(&text);
                return start;
            }
            // The last chunk is finished, and gives up a large unused rest. Short and long texts in turn would
            // otherwise leave many chunks nearly empty.
            if free_bytes > COPIED_BYTES_MAX {
                last.shrink_to_fit();
            }
        }
        // A long text becomes the new chunk itself, which spares a copy. A short one gets room for those that follow.
        let chunk = if text.len() > COPIED_BYTES_MAX { text } else { String::with_capacity(CHUNK_BYTES) + &text };
        self.chunks.push_back(Arc::new(chunk));
        0
    }

    /// Drops the oldest events until the others have at most `bytes_max`. Those of the newest revision always stay.
    pub fn trim(&mut self, bytes_max: usize) {
        let newest = self.last();
        while self.bytes > bytes_max
            && let Some(&StoredEvent { revision, chunk, start, end, .. }) = self.events.front()
            && revision < newest
        {
            self.events.pop_front();
            self.bytes -= Self::OVERHEAD_BYTES + (end - start) as usize;
            self.complete_after = revision;
            let was_last_in_chunk = self.events.front().is_none_or(|next| next.chunk > chunk);
            if was_last_in_chunk {
                self.chunks.pop_front();
                self.dropped_chunks += 1;
            }
        }
    }

    /// All events after this revision are there.
    pub fn complete_after(&self) -> u64 {
        self.complete_after
    }

    /// The revision of the newest event, or that at which the log begins.
    pub fn last(&self) -> u64 {
        self.events.back().map_or(self.complete_after, |event| event.revision)
    }

    /// The events from a revision on.
    pub fn since(&self, revision: u64) -> impl ExactSizeIterator<Item = (u64, Head, &str)> {
        let first = self.events.partition_point(|event| event.revision < revision);
        self.events.range(first..).map(|event| (event.revision, event.head, self.text_of(event)))
    }

    /// The events before a revision, newest first.
    pub(super) fn newest_before(&self, revision: u64) -> impl Iterator<Item = (u64, Head, &str)> {
        let end = self.events.partition_point(|event| event.revision < revision);
        self.events.range(..end).rev().map(|event| (event.revision, event.head, self.text_of(event)))
    }

    fn text_of(&self, event: &StoredEvent<Head>) -> &str {
        let chunk = &self.chunks[(event.chunk - self.dropped_chunks) as usize];
        &chunk[event.start as usize..event.end as usize]
    }

    /// The memory that the events use.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl<Head: Copy> Default for EventLog<Head> {
    fn default() -> Self {
        Self::beginning_at(0)
    }
}

impl<Head> fmt::Debug for EventLog<Head> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventLog").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

/// The error of a subscriber at `revision`, if only what follows `oldest` is left. `what` names the events.
pub fn events_gone(what: &str, [revision, oldest]: [u64; 2], remedy: &str) -> RpcError {
    let message =
        format!("the {what} after revision {revision} are gone; those after {oldest} are still there: {remedy}");
    RpcError::new(Code::OutOfRange, message).with_detail(serde_json::json!({ "oldest": oldest }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_of_any_size_come_back_and_waste_little_memory() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut log = EventLog::<u8>::default();
        let mut expected = VecDeque::new();
        let bytes = |events: &VecDeque<(u64, u8, String)>| -> usize {
            events.iter().map(|(.., text)| EventLog::<u8>::OVERHEAD_BYTES + text.len()).sum()
        };
        for revision in 1..2_000 {
            let longest = [0, 30, COPIED_BYTES_MAX, 2 * CHUNK_BYTES][random.usize(..4)];
            let head = random.u8(..);
            let text = "é".repeat(random.usize(..=longest));
            expected.push_back((revision, head, text.clone()));
            log.push(revision, head, text);
            let bytes_max = random.usize(..64 * CHUNK_BYTES);
            log.trim(bytes_max);
            while bytes(&expected) > bytes_max && expected.len() > 1 {
                expected.pop_front();
            }
            assert!(log.since(0).eq(expected.iter().map(|(revision, head, text)| (*revision, *head, &**text))));
            assert_eq!(
                (log.complete_after() + 1, log.last(), log.bytes()),
                (expected[0].0, revision, bytes(&expected))
            );
            let allocated: usize = log.chunks.iter().map(|chunk| chunk.capacity()).sum();
            assert!(allocated <= log.bytes() * 8 / 7 + 2 * CHUNK_BYTES);
        }
    }
}
