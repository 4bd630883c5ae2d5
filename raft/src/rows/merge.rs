//! Reads several sorted layers as one.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// A key or a value. Clones share the bytes, and short ones need no allocation.
pub(crate) type Bytes = byteview::ByteView;

/// A key with its value, or with `None` if its row was removed.
pub(super) type Change = (Bytes, Option<Bytes>);
pub(super) type Changes = BTreeMap<Bytes, Option<Bytes>>;

/// The changes of one layer, in the order of a [`Direction`].
pub(super) type Source = Box<dyn Iterator<Item = io::Result<Change>> + Send>;

/// The most changes that a source takes from a map at once.
const BATCH_MAX: usize = 256;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Direction {
    Up,
    Down,
}

/// The keys from `start` up to, but without, `end`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Span {
    pub(crate) start: Bytes,
    pub(crate) end: Bytes,
}

impl Span {
    /// No key begins with the highest byte.
    pub(crate) fn all() -> Self {
        Self { start: Bytes::default(), end: [u8::MAX].into() }
    }

    /// The keys that begin with these bytes.
    pub(crate) fn with_prefix(prefix: &[u8]) -> Self {
        let raised = prefix.iter().rposition(|byte| *byte < u8::MAX);
        let end = raised.map_or_else(|| Self::all().end, |at| Bytes::fused(&prefix[..at], &[prefix[at] + 1]));
        Self { start: prefix.into(), end }
    }

    /// The least bytes above a key.
    pub(crate) fn after(key: &[u8]) -> Bytes {
        Bytes::fused(key, &[0])
    }

    pub(super) fn is_empty(&self) -> bool {
        self.start >= self.end
    }

    pub(super) fn contains(&self, key: &Bytes) -> bool {
        self.start <= *key && *key < self.end
    }

    /// Leaves a key behind, and all before it.
    pub(super) fn pass(&mut self, key: &Bytes, direction: Direction) {
        match direction {
            Direction::Up => self.start = Self::after(key),
            Direction::Down => self.end = key.clone(),
        }
    }
}

impl Direction {
    pub(super) fn apply<I: DoubleEndedIterator>(self, mut items: I) -> impl Iterator<Item = I::Item> {
        std::iter::from_fn(move || if self == Self::Up { items.next() } else { items.next_back() })
    }
}

/// Reads a shared map in growing batches, since most scans are short.
pub(super) fn source(changes: Arc<Changes>, mut span: Span, direction: Direction) -> Source {
    let mut count = 1;
    let batches = std::iter::from_fn(move || {
        let range = (!span.is_empty()).then(|| changes.range::<Bytes, _>(&span.start..&span.end))?;
        let batch: Vec<_> =
            direction.apply(range).take(count).map(|(key, value)| (key.clone(), value.clone())).collect();
        span.pass(&batch.last()?.0, direction);
        count = BATCH_MAX.min(4 * count);
        Some(batch)
    });
    Box::new(batches.flatten().map(Ok))
}

/// Gives each key once, with the change of the first source that has it.
pub(super) fn merge(mut sources: Vec<Source>, direction: Direction) -> Source {
    if sources.len() == 1 {
        return sources.remove(0);
    }
    let mut merge = Merge { sources: sources.into_iter().map(|source| (None, source)).collect(), direction };
    Box::new(std::iter::from_fn(move || merge.step().transpose()))
}

struct Merge {
    /// Each with its next change, if that has been read.
    sources: Vec<(Option<Change>, Source)>,
    direction: Direction,
}

impl Merge {
    fn step(&mut self) -> io::Result<Option<Change>> {
        for (next, source) in self.sources.iter_mut().filter(|(next, _)| next.is_none()) {
            *next = source.next().transpose()?;
        }
        self.sources.retain(|(next, _)| next.is_some());
        let keys = self.sources.iter().filter_map(|(next, _)| next.as_ref()).map(|(key, _)| key).enumerate();
        let first = match self.direction {
            Direction::Up => keys.min_by_key(|(_, key)| *key),
            Direction::Down => keys.min_by_key(|(_, key)| std::cmp::Reverse(*key)),
        };
        let Some((key, value)) = first.map(|(at, _)| at).and_then(|at| self.sources[at].0.take()) else {
            return Ok(None);
        };
        for (next, _) in &mut self.sources {
            next.take_if(|(older, _)| *older == key);
        }
        Ok(Some((key, value)))
    }
}
