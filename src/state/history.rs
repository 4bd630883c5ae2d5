//! Stores the latest changes. Their keys and values share large chunks, because one allocation per change would
//! fragment the heap.

use std::collections::VecDeque;

use traitwire::Version;

use crate::services::watch::{Change, ChangeKind};

/// The size of a chunk.
const CHUNK_BYTES: usize = 32 << 10;

/// A longer text is a chunk of its own, and is not copied.
const COPIED_BYTES_MAX: usize = CHUNK_BYTES / 8;

/// The memory that a change uses besides its key and its values.
const EVENT_BYTES: usize = size_of::<Event<Place>>();

/// A change of a key.
#[derive(Debug)]
pub(super) struct Event<Text = String> {
    pub(super) revision: u64,
    /// 0 if the key was removed.
    version: Version,
    /// The key, the value, and the value before.
    text: Text,
    key_bytes: u32,
    value_bytes: u32,
    previous: Previous,
}

/// What has become of the value before a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Previous {
    Absent,
    Kept,
    Dropped,
}

/// Where a text is.
struct Place {
    /// The number of the chunk, counted from the first that the history ever had.
    chunk: u64,
    start: u32,
    end: u32,
}

/// Changes, oldest first.
///
/// Invariants: each chunk holds at least one change. Chunk numbers never decrease.
#[derive(Default)]
pub(super) struct History {
    events: VecDeque<Event<Place>>,
    chunks: VecDeque<String>,
    dropped_chunks: u64,
    bytes: usize,
}

impl History {
    pub(super) fn push(&mut self, mut event: Event) {
        let text = std::mem::take(&mut event.text);
        let bytes = text.len();
        let start = match self.chunks.back_mut() {
            // Even an empty text stays out of a large chunk, which it would keep in memory.
            Some(last) if last.capacity() <= CHUNK_BYTES && last.capacity() - last.len() >= bytes => {
                last.push_str(&text);
                last.len() - bytes
            }
            last => {
                // Short and long texts in turn would otherwise leave many chunks nearly empty.
                if let Some(last) = last.filter(|last| last.capacity() - last.len() > COPIED_BYTES_MAX) {
                    last.shrink_to_fit();
                }
                let chunk = if bytes > COPIED_BYTES_MAX { text } else { String::with_capacity(CHUNK_BYTES) + &text };
                self.chunks.push_back(chunk);
                0
            }
        };
        let chunk = self.dropped_chunks + self.chunks.len() as u64 - 1;
        self.events.push_back(event.with_text(Place { chunk, start: start as u32, end: (start + bytes) as u32 }));
        self.bytes += EVENT_BYTES + bytes;
    }

    /// Removes the oldest change, and returns its revision.
    pub(super) fn pop(&mut self) -> Option<u64> {
        let Event { revision, text: Place { chunk, start, end }, .. } = self.events.pop_front()?;
        self.bytes -= EVENT_BYTES + (end - start) as usize;
        if self.events.front().is_none_or(|next| next.text.chunk > chunk) {
            self.chunks.pop_front();
            self.dropped_chunks += 1;
        }
        Some(revision)
    }

    /// The revision of the oldest change.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.events.front().map(|event| event.revision)
    }

    /// The changes from a revision on.
    pub(super) fn since(&self, revision: u64) -> impl Iterator<Item = Event<&str>> {
        let first = self.events.partition_point(|event| event.revision < revision);
        self.events.range(first..).map(|event| {
            let Place { chunk, start, end } = event.text;
            event.with_text(&self.chunks[(chunk - self.dropped_chunks) as usize][start as usize..end as usize])
        })
    }

    /// The sum of [`Event::bytes`].
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Event {
    /// A change of a key, with its new value and the one before. Without a new one, it was removed.
    pub(super) fn new(revision: u64, key: &str, version: Version, [value, previous]: [Option<&str>; 2]) -> Self {
        let value = value.unwrap_or_default();
        let [key_bytes, value_bytes] = [key, value].map(|text| text.len() as u32);
        let text = [key, value, previous.unwrap_or_default()].concat();
        let previous = if previous.is_some() { Previous::Kept } else { Previous::Absent };
        Self { revision, version, text, key_bytes, value_bytes, previous }
    }

    /// Frees the value before the change.
    pub(super) fn drop_previous(&mut self) {
        if self.previous == Previous::Kept {
            self.previous = Previous::Dropped;
            self.text.truncate((self.key_bytes + self.value_bytes) as usize);
            self.text.shrink_to_fit();
        }
    }
}

impl<Text> Event<Text> {
    fn with_text<Other>(&self, text: Other) -> Event<Other> {
        let Self { revision, version, key_bytes, value_bytes, previous, .. } = *self;
        Event { revision, version, text, key_bytes, value_bytes, previous }
    }

    pub(super) fn lacks_previous(&self) -> bool {
        self.previous == Previous::Dropped
    }
}

impl<Text: AsRef<str>> Event<Text> {
    pub(super) fn key(&self) -> &str {
        &self.text.as_ref()[..self.key_bytes as usize]
    }

    /// The memory that it uses in a history.
    pub(super) fn bytes(&self) -> usize {
        EVENT_BYTES + self.text.as_ref().len()
    }

    pub(super) fn change(&self, with_previous: bool) -> Change {
        let (value, previous) = self.text.as_ref()[self.key_bytes as usize..].split_at(self.value_bytes as usize);
        Change {
            revision: self.revision,
            kind: ChangeKind::from_version(self.version),
            key: self.key().to_owned(),
            value: (self.version > 0).then(|| value.to_owned()),
            version: self.version,
            previous: (with_previous && self.previous == Previous::Kept).then(|| previous.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_any_size_come_back_and_waste_little_memory() {
        let mut random = fastrand::Rng::with_seed(1);
        let (mut history, mut expected) = (History::default(), VecDeque::new());
        for revision in 1..2_000 {
            let longest = [0, 20, COPIED_BYTES_MAX / 2, CHUNK_BYTES][random.usize(..4)];
            let [key, value, previous] = ["k", "é", "p"].map(|letter| letter.repeat(random.usize(..=longest)));
            let event = Event::new(revision, &key, 2, [Some(&value), Some(&previous)]);
            expected.push_back(event.change(true));
            history.push(event);
            while random.bool() {
                assert_eq!(history.pop(), expected.pop_front().map(|change| change.revision));
            }
            assert!(history.since(0).map(|event| event.change(true)).eq(expected.iter().cloned()));
            assert_eq!(history.bytes(), history.since(0).map(|event| event.bytes()).sum::<usize>());
            let allocated: usize = history.chunks.iter().map(String::capacity).sum();
            assert!(allocated <= history.bytes() * 8 / 7 + 2 * CHUNK_BYTES);
        }
    }
}
