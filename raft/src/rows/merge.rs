//! Reads several sorted layers as one.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::key_range::{Bytes, Direction, KeyRange};

/// A key with its new value. `None` is a tombstone: the row was removed.
pub(super) type Change = (Bytes, Option<Bytes>);

/// The size of the key and the value of a change.
pub(super) fn change_bytes((key, value): &Change) -> u64 {
    let value_bytes = value.as_ref().map_or(0, |value| value.len());
    (key.len() + value_bytes) as u64
}

/// One layer of one table, in memory.
pub(super) type Changes = BTreeMap<Bytes, Option<Bytes>>;

/// The changes of one layer, in the order of a [`Direction`].
pub(super) type LayerIter = Box<dyn Iterator<Item = io::Result<Change>> + Send>;

/// Turns what a layer has yielded for a key into the whole value.
pub(super) type Complete = Box<dyn Fn(&Bytes, Bytes) -> io::Result<Bytes> + Send>;

/// One input of a merge.
pub(super) struct Layer {
    pub(super) changes: LayerIter,
    /// Set if `changes` has only the head of a large value. A merge completes only what it yields, so it holds one such
    /// value at a time, however many layers it has.
    pub(super) complete: Option<Complete>,
}

impl Layer {
    /// A layer that yields whole values.
    pub(super) fn whole(changes: LayerIter) -> Self {
        Self { changes, complete: None }
    }

    fn completed(&self, (key, value): Change) -> io::Result<Change> {
        let value = match (value, &self.complete) {
            (Some(stored), Some(complete)) => Some(complete(&key, stored)?),
            (value, _) => value,
        };
        Ok((key, value))
    }

    fn next_completed(&mut self) -> Option<io::Result<Change>> {
        let change = self.changes.next()?;
        Some(change.and_then(|change| self.completed(change)))
    }
}

/// Most scans are short, so [`iter_layer`] copies 1 change first, and then 4, 16, 64 and 256 at a time.
const BATCH_GROWTH: usize = 4;
const BATCH_MAX: usize = 256;

/// Reads a range of a layer in memory.
///
/// The iterator owns the map, so it cannot also keep a cursor that borrows from it. Instead, it copies a batch of
/// changes, and searches the map again for the next batch. The batches start small and grow, since most scans are
/// short.
pub(super) fn iter_layer(changes: Arc<Changes>, mut range: KeyRange, direction: Direction) -> Layer {
    let mut batch_size = 1;
    let batches = std::iter::from_fn(move || {
        // `BTreeMap::range` panics if a range ends before it starts.
        if range.is_empty() {
            return None;
        }
        let remaining = direction.iterate(changes.range::<Bytes, _>(&range.start..&range.end));
        let batch: Vec<Change> = remaining.take(batch_size).map(|(key, value)| (key.clone(), value.clone())).collect();
        let (last_key, _) = batch.last()?;
        range.advance_past(last_key, direction);
        batch_size = BATCH_MAX.min(BATCH_GROWTH * batch_size);
        Some(batch)
    });
    Layer::whole(Box::new(batches.flatten().map(Ok)))
}

/// Yields each key once, with its newest change, which may be a tombstone. The layers must come newest first.
pub(super) fn merge(mut layers: Vec<Layer>, direction: Direction) -> LayerIter {
    if layers.len() == 1 {
        let mut only = layers.remove(0);
        if only.complete.is_none() {
            return only.changes;
        }
        return Box::new(std::iter::from_fn(move || only.next_completed()));
    }
    let layers = layers.into_iter().map(|rest| PeekedLayer { peeked: None, rest }).collect();
    let mut merge = Merge { layers, direction };
    Box::new(std::iter::from_fn(move || merge.next_change().transpose()))
}

struct Merge {
    /// The layers that may have more changes, newest first.
    layers: Vec<PeekedLayer>,
    direction: Direction,
}

struct PeekedLayer {
    /// The next change, if that has been read.
    peeked: Option<Change>,
    rest: Layer,
}

impl Merge {
    /// The newest change of the next key. `None` once all layers have ended.
    fn next_change(&mut self) -> io::Result<Option<Change>> {
        self.peek_all()?;
        let Some((position, change)) = self.take_first() else { return Ok(None) };
        let (key, value) = self.layers[position].rest.completed(change)?;
        // This change hides those of the same key in older layers.
        for layer in &mut self.layers {
            layer.peeked.take_if(|(older_key, _)| *older_key == key);
        }
        Ok(Some((key, value)))
    }

    /// Reads the next change of each layer that has none at hand, and drops the layers that have ended.
    fn peek_all(&mut self) -> io::Result<()> {
        for layer in &mut self.layers {
            if layer.peeked.is_none() {
                layer.peeked = layer.rest.changes.next().transpose()?;
            }
        }
        self.layers.retain(|layer| layer.peeked.is_some());
        Ok(())
    }

    /// Takes the peeked change whose key comes first in the direction of the merge, with the position of its layer.
    fn take_first(&mut self) -> Option<(usize, Change)> {
        let keys = self.layers.iter().enumerate().filter_map(|(position, layer)| {
            let (key, _) = layer.peeked.as_ref()?;
            Some((position, key))
        });
        // Among equal keys, `min_by_key` returns the first, which is the newest. `max_by_key` would return the oldest.
        let (position, _) = match self.direction {
            Direction::Forward => keys.min_by_key(|(_, key)| *key)?,
            Direction::Reverse => keys.min_by_key(|(_, key)| Reverse(*key))?,
        };
        Some((position, self.layers[position].peeked.take()?))
    }
}
