//! One layer of one table, in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::key_range::{Bytes, Direction, KeyRange};
use super::merge::{Change, Layer};

/// Most scans are short, so [`Changes::layer`] copies 1 change first, and then 4, 16, 64 and 256 at a time.
const BATCH_GROWTH: usize = 4;
const BATCH_MAX: usize = 256;

/// The newest change of each key. A value of `None` is a tombstone.
#[derive(Clone, Default)]
pub(super) struct Changes(BTreeMap<SortKey, Option<Bytes>>);

/// A key that sorts as its bytes do. A search compares dozens of keys, and their heads decide most of that without a
/// call of `memcmp`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SortKey {
    /// The first 8 bytes as a big-endian number. A shorter key is padded with zeros, so it is not above its extensions.
    head: u64,
    bytes: Bytes,
}

impl SortKey {
    fn new(bytes: Bytes) -> Self {
        let mut head = [0; size_of::<u64>()];
        let length = bytes.len().min(head.len());
        head[..length].copy_from_slice(&bytes[..length]);
        Self { head: u64::from_be_bytes(head), bytes }
    }
}

impl Changes {
    pub(super) fn get(&self, key: &Bytes) -> Option<&Option<Bytes>> {
        let key = SortKey::new(key.clone());
        // An appended row is above all keys, which is the longest search: it passes every key of each node.
        let (last_key, _) = self.0.last_key_value()?;
        if key > *last_key { None } else { self.0.get(&key) }
    }

    /// Returns the change that this one replaces.
    pub(super) fn insert(&mut self, key: Bytes, value: Option<Bytes>) -> Option<Option<Bytes>> {
        self.0.insert(SortKey::new(key), value)
    }

    /// Forgets the change of a key, and returns it. This leaves no tombstone.
    pub(super) fn remove(&mut self, key: Bytes) -> Option<Option<Bytes>> {
        self.0.remove(&SortKey::new(key))
    }

    pub(super) fn last_key(&self) -> Option<&Bytes> {
        self.0.last_key_value().map(|(key, _)| &key.bytes)
    }

    /// Reads a range.
    ///
    /// The iterator owns the map, so it cannot also keep a cursor that borrows from it. Instead, it copies a batch of
    /// changes, and searches the map again for the next batch.
    pub(super) fn layer(self: Arc<Self>, mut range: KeyRange, direction: Direction) -> Layer {
        let mut batch_size = 1;
        let batches = std::iter::from_fn(move || {
            // `BTreeMap::range` panics if a range ends before it starts.
            if range.is_empty() {
                return None;
            }
            let keys = SortKey::new(range.start.clone())..SortKey::new(range.end.clone());
            let remaining = direction.iterate(self.0.range(keys));
            let mut batch = Vec::with_capacity(batch_size);
            batch.extend(remaining.take(batch_size).map(|(key, value)| (key.bytes.clone(), value.clone())));
            let (last_key, _) = batch.last()?;
            range.advance_past(last_key, direction);
            batch_size = BATCH_MAX.min(BATCH_GROWTH * batch_size);
            Some(batch)
        });
        Layer::whole(Box::new(batches.flatten().map(Ok)))
    }
}

impl FromIterator<Change> for Changes {
    fn from_iter<I: IntoIterator<Item = Change>>(changes: I) -> Self {
        Self(changes.into_iter().map(|(key, value)| (SortKey::new(key), value)).collect())
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    proptest! {
        /// Few values of a byte make for long common prefixes, and for zeros that look like the padding.
        #[test]
        fn keys_sort_as_their_bytes_do(mut keys in vec(vec(select(&[0_u8, 0, 0, 1, 0xff][..]), 0..12), 0..40)) {
            let mut sorted: Vec<_> = keys.iter().map(|key| SortKey::new(key[..].into())).collect();
            sorted.sort();
            keys.sort();
            prop_assert_eq!(sorted.iter().map(|key| key.bytes.to_vec()).collect::<Vec<_>>(), keys);
        }
    }
}
