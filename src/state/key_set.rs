//! The keys of some ranges, in a form in which looking for one takes a binary search.

use std::ops::Range;

use crate::services::kv::KeyRange;

/// No text has this byte. So it sorts after every key, and a prefix with it sorts after every key of that prefix.
const AFTER_ALL: u8 = 0xff;

/// Invariant: the spans are in order, none is empty, and there is a gap between any two.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct KeySet(Vec<Span>);

/// The keys from `start` up to `end`, without that.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Span {
    start: Box<[u8]>,
    end: Box<[u8]>,
}

/// What a span consists of, if it is that simple.
#[derive(Clone, Copy)]
pub(super) enum Name<'a> {
    Key(&'a [u8]),
    /// All keys are the empty prefix.
    Prefix(&'a [u8]),
}

/// The keys that one revision has changed, in order.
pub(super) struct ChangedKeys<'a>(Vec<&'a [u8]>);

impl KeySet {
    /// The keys in any of these ranges, which have been checked; all keys if there are none.
    pub(crate) fn new(ranges: &[KeyRange]) -> Self {
        let mut unmerged: Vec<_> = or_all(ranges).iter().map(Span::new).filter(|span| span.start < span.end).collect();
        unmerged.sort_unstable_by(|one, other| one.start.cmp(&other.start));
        let mut spans: Vec<Span> = Vec::new();
        for span in unmerged {
            match spans.last_mut() {
                Some(last) if span.end <= last.end => {}
                Some(last) if span.start <= last.end => last.end = span.end,
                Some(_) | None => spans.push(span),
            }
        }
        Self(spans)
    }

    pub(crate) fn contains(&self, key: impl AsRef<[u8]>) -> bool {
        let key = key.as_ref();
        let ended = self.0.partition_point(|span| *span.end <= *key);
        self.0.get(ended).is_some_and(|span| *span.start <= *key)
    }

    /// Whether it has any of these keys. It searches the longer list for each element of the shorter one.
    pub(super) fn contains_any(&self, keys: &ChangedKeys<'_>) -> bool {
        if keys.0.len() <= self.0.len() {
            keys.0.iter().any(|key| self.contains(key))
        } else {
            self.0.iter().any(|span| !keys.places_in(span).is_empty())
        }
    }

    pub(super) fn spans(&self) -> &[Span] {
        &self.0
    }
}

impl Span {
    fn new(KeyRange { prefix, start, end }: &KeyRange) -> Self {
        let prefix = prefix.as_deref().unwrap_or_default();
        let start = start.as_deref().unwrap_or(prefix).as_bytes();
        let end = match end {
            Some(end) => end.as_bytes().into(),
            None => [prefix.as_bytes(), &[AFTER_ALL]].concat().into(),
        };
        Self { start: start.into(), end }
    }

    pub(super) fn name(&self) -> Option<Name<'_>> {
        match self.end.strip_prefix(&*self.start)? {
            // This is how `KeyRange::only` writes a single key.
            [0] => Some(Name::Key(&self.start)),
            [AFTER_ALL] => Some(Name::Prefix(&self.start)),
            _ => None,
        }
    }
}

impl<'a> ChangedKeys<'a> {
    pub(super) fn new(keys: impl Iterator<Item = &'a str>) -> Self {
        let mut keys: Vec<_> = keys.map(str::as_bytes).collect();
        keys.sort_unstable();
        Self(keys)
    }

    pub(super) fn has_key(&self, key: &[u8]) -> bool {
        self.0.binary_search(&key).is_ok()
    }

    pub(super) fn has_prefix(&self, prefix: &[u8]) -> bool {
        self.0.get(self.count_before(prefix)).is_some_and(|key| key.starts_with(prefix))
    }

    /// Those of the keys that any of these sets has.
    pub(super) fn within<'s>(self, sets: impl Iterator<Item = &'s KeySet>) -> Self {
        // For each place, the furthest end of the spans that begin there. Marking each key of each span could take
        // watchers times keys.
        let mut ends = vec![0; self.0.len() + 1];
        for span in sets.flat_map(KeySet::spans) {
            let places = self.places_in(span);
            ends[places.start] = places.end.max(ends[places.start]);
        }
        let mut end = 0;
        let mut within = Vec::new();
        for (place, key) in self.0.into_iter().enumerate() {
            end = ends[place].max(end);
            if place < end {
                within.push(key);
            }
        }
        Self(within)
    }

    fn count_before(&self, key: &[u8]) -> usize {
        self.0.partition_point(|other| *other < key)
    }

    fn places_in(&self, span: &Span) -> Range<usize> {
        self.count_before(&span.start)..self.count_before(&span.end)
    }
}

/// These ranges, or the range of all keys if there are none.
pub(super) fn or_all(ranges: &[KeyRange]) -> &[KeyRange] {
    const ALL: &[KeyRange] = &[KeyRange { prefix: None, start: None, end: None }];
    if ranges.is_empty() { ALL } else { ranges }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::state) fn random_key(random: &mut fastrand::Rng) -> String {
        (0..random.usize(..4)).map(|_| ['\0', 'a', 'b', 'é', char::MAX][random.usize(..5)]).collect()
    }

    pub(in crate::state) fn random_ranges(random: &mut fastrand::Rng) -> Vec<KeyRange> {
        let count = [0, 1, 1, 2, 3, 20][random.usize(..6)];
        let range = |_| {
            let key = random_key(random);
            match random.u8(..5) {
                0 => KeyRange::with_prefix(key),
                1 => KeyRange { start: Some(key), end: Some(random_key(random)), prefix: None },
                2 => KeyRange { start: random.bool().then_some(key), end: None, prefix: None },
                _ => KeyRange::only(&key),
            }
        };
        (0..count).map(range).collect()
    }

    #[test]
    fn a_set_has_the_keys_of_its_ranges() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let ranges = [random_ranges(&mut random), random_ranges(&mut random)];
            let sets = ranges.each_ref().map(|ranges| KeySet::new(ranges));
            let keys: Vec<_> = (0..random.usize(..6)).map(|_| random_key(&mut random)).collect();
            let changed = ChangedKeys::new(keys.iter().map(String::as_str));
            let is_in = |which: usize, key: &str| KeyRange::any_contains(&ranges[which], key);
            assert_eq!(sets[0].contains_any(&changed), keys.iter().any(|key| is_in(0, key)), "{ranges:?} {keys:?}");
            let within = changed.within(sets.iter());
            for key in &keys {
                assert_eq!(sets[0].contains(key), is_in(0, key), "{ranges:?} {key:?}");
                assert_eq!(within.has_key(key.as_bytes()), is_in(0, key) || is_in(1, key), "{ranges:?} {key:?}");
            }
        }
    }
}
