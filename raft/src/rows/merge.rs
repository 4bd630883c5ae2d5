//! Reads several sorted layers as one.

use std::cmp::Ordering;
use std::io;

use super::key_range::{Bytes, Direction};

/// A key with its new value. `None` is a tombstone: the row was removed.
pub(super) type Change = (Bytes, Option<Bytes>);

/// The size of the key and the value of a change.
pub(super) fn change_bytes((key, value): &Change) -> u64 {
    let value_bytes = value.as_ref().map_or(0, |value| value.len());
    (key.len() + value_bytes) as u64
}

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

    /// The same layer for a reader that needs only the keys, and whether each has a row. Its values are arbitrary.
    pub(super) fn for_keys(self) -> Self {
        Self::whole(self.changes)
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

/// Yields each key once, with its newest change, which may be a tombstone. The layers must come newest first.
pub(super) fn merge(mut layers: Vec<Layer>, direction: Direction) -> LayerIter {
    if layers.len() == 1 {
        let mut only = layers.remove(0);
        if only.complete.is_none() {
            return only.changes;
        }
        return Box::new(std::iter::from_fn(move || only.next_completed()));
    }
    let mut merge = Merge { unread: (0..layers.len()).collect(), heads: Vec::new(), layers, direction };
    Box::new(std::iter::from_fn(move || merge.next_change().transpose()))
}

/// Invariant: each layer that may have more changes is either in `heads` or in `unread`.
struct Merge {
    /// The newest first.
    layers: Vec<Layer>,
    /// The next change of some layers, sorted so that the one to yield is last.
    heads: Vec<Head>,
    /// The positions of the other layers. They are read only when the next change is wanted, which may be never.
    unread: Vec<usize>,
    direction: Direction,
}

struct Head {
    key: Bytes,
    value: Option<Bytes>,
    /// The position of its layer.
    layer: usize,
}

impl Head {
    /// Whether a merge reaches this change before another. Among those of one key, the newest comes first.
    fn precedes(&self, other: &Self, direction: Direction) -> bool {
        let ascending = self.key[..].cmp(&other.key[..]);
        let by_key = if direction == Direction::Forward { ascending } else { ascending.reverse() };
        by_key.then(self.layer.cmp(&other.layer)) == Ordering::Less
    }
}

impl Merge {
    /// The newest change of the next key. `None` once all layers have ended.
    fn next_change(&mut self) -> io::Result<Option<Change>> {
        self.read_heads()?;
        let Some(Head { key, value, layer }) = self.heads.pop() else { return Ok(None) };
        self.unread.push(layer);
        // This change hides those of the same key in older layers.
        while let Some(hidden) = self.heads.pop_if(|older| older.key == key) {
            self.unread.push(hidden.layer);
        }
        self.layers[layer].completed((key, value)).map(Some)
    }

    /// Reads the next change of each layer that has none in `heads`.
    fn read_heads(&mut self) -> io::Result<()> {
        while let Some(&layer) = self.unread.last() {
            if let Some((key, value)) = self.layers[layer].changes.next().transpose()? {
                let head = Head { key, value, layer };
                // Most rows are in one layer, whose next change then comes first again. So a search from that end
                // mostly takes one comparison, however many layers there are.
                let preceding = self.heads.iter().rev().take_while(|other| other.precedes(&head, self.direction));
                let position = self.heads.len() - preceding.count();
                self.heads.insert(position, head);
            }
            self.unread.pop();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_merge_yields_the_newest_change_of_each_key(
            layers in vec(btree_map(0..20_u8, any::<Option<u8>>(), 0..12), 0..6),
        ) {
            let change = |(key, value): (u8, Option<u8>)| (Bytes::from([key]), value.map(|value| Bytes::from([value])));
            let newest: BTreeMap<_, _> = layers.iter().rev().flat_map(BTreeMap::clone).collect();
            for direction in [Direction::Forward, Direction::Reverse] {
                let layer = |changes: &BTreeMap<_, _>| {
                    Layer::whole(Box::new(direction.iterate(changes.clone().into_iter()).map(change).map(Ok)))
                };
                let merged = merge(layers.iter().map(layer).collect(), direction).map(Result::unwrap);
                let expected = direction.iterate(newest.clone().into_iter()).map(change);
                prop_assert_eq!(merged.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
            }
        }
    }
}
