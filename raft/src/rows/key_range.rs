//! Ranges of encoded keys, and the two directions in which they are read.

/// A key or a value. Clones share the bytes, and short ones need no allocation.
pub(crate) type Bytes = byteview::ByteView;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Direction {
    /// From the lowest key to the highest.
    Forward,
    Reverse,
}

impl Direction {
    pub(super) fn opposite(self) -> Self {
        match self {
            Self::Forward => Self::Reverse,
            Self::Reverse => Self::Forward,
        }
    }

    /// Reads ascending items in this direction.
    pub(super) fn iterate<I: DoubleEndedIterator>(self, mut items: I) -> impl Iterator<Item = I::Item> {
        std::iter::from_fn(move || match self {
            Self::Forward => items.next(),
            Self::Reverse => items.next_back(),
        })
    }
}

/// The keys from `start` up to, but without, `end`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct KeyRange {
    pub(crate) start: Bytes,
    pub(crate) end: Bytes,
}

impl KeyRange {
    /// The range of all keys. It can end at `ff`, because no key begins with that byte.
    pub(crate) fn all() -> Self {
        Self { start: Bytes::default(), end: [u8::MAX].into() }
    }

    /// The keys that begin with these bytes. For `02 61 ff`, that is the range up to `02 62`: the end is the prefix up
    /// to its last byte that can be incremented, with that byte incremented.
    pub(crate) fn with_prefix(prefix: &[u8]) -> Self {
        let end = match prefix.iter().rposition(|byte| *byte < u8::MAX) {
            Some(position) => Bytes::fused(&prefix[..position], &[prefix[position] + 1]),
            None => Self::all().end,
        };
        Self { start: prefix.into(), end }
    }

    /// The least bytes that sort above a key: the key and a zero.
    pub(crate) fn successor(key: &[u8]) -> Bytes {
        Bytes::fused(key, &[0])
    }

    pub(super) fn is_empty(&self) -> bool {
        self.start >= self.end
    }

    pub(super) fn contains(&self, key: &Bytes) -> bool {
        self.start <= *key && *key < self.end
    }

    /// Shrinks the range to the keys that come after `key` in a direction.
    pub(super) fn advance_past(&mut self, key: &Bytes, direction: Direction) {
        match direction {
            Direction::Forward => self.start = Self::successor(key),
            Direction::Reverse => self.end = key.clone(),
        }
    }

    /// Makes the range empty.
    pub(super) fn clear(&mut self) {
        self.end = Bytes::default();
    }
}
