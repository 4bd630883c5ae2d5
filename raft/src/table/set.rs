//! [`TableSet`], a table whose values are `()`.

use std::borrow::Borrow;
use std::fmt;
use std::ops::RangeBounds;

use super::key::{HasParts, HasPrefix, Key, StartsWithParts};
use super::map::{SHOWN_MAX, Table};
use super::row::Iter;

/// A [`Table`] without values, such as an index. To serde and to JSON Schema it is a `BTreeSet`.
#[derive(Clone, PartialEq, Eq)]
pub struct TableSet<K: Key>(pub(super) Table<K, ()>);

impl<K: Key> TableSet<K> {
    /// An empty set.
    pub fn new() -> Self {
        Self(Table::new())
    }

    /// The number of keys. This reads none.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes all keys at once, however many there are.
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Whether the set has a key.
    pub fn contains<Q: Key + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.0.contains_key(key)
    }

    /// Adds a key, and returns whether it is new.
    #[track_caller]
    pub fn insert(&mut self, key: K) -> bool {
        self.0.insert(key, ()).is_none()
    }

    /// Removes a key, and returns whether it was there.
    pub fn remove<Q: Key + ?Sized>(&mut self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.0.remove(key).is_some()
    }

    /// Removes the first `keys_max` keys in a range; see [`Table::remove_range`].
    #[must_use = "keys may be left"]
    pub fn remove_range<Q: Key + ?Sized>(&mut self, range: impl RangeBounds<Q>, keys_max: usize) -> bool
    where
        K: Borrow<Q>,
    {
        self.0.remove_range(range, keys_max)
    }

    /// The lowest key.
    pub fn first(&self) -> Option<K> {
        self.iter().next()
    }

    /// The highest key.
    pub fn last(&self) -> Option<K> {
        self.iter().next_back()
    }

    /// Removes the lowest key.
    pub fn pop_first(&mut self) -> Option<K> {
        self.0.pop_first().map(|(key, ())| key)
    }

    /// Removes the highest key.
    pub fn pop_last(&mut self) -> Option<K> {
        self.0.pop_last().map(|(key, ())| key)
    }

    /// The keys in a range.
    pub fn range<Q: Key + ?Sized>(&self, range: impl RangeBounds<Q>) -> Iter<'_, K>
    where
        K: Borrow<Q>,
    {
        self.0.range(range).keys()
    }

    /// The keys that begin with a prefix; see [`Table::prefix`].
    pub fn prefix<P: ?Sized>(&self, prefix: &P) -> Iter<'_, K>
    where
        K: HasPrefix<P>,
    {
        self.0.prefix(prefix).keys()
    }

    /// All keys.
    pub fn iter(&self) -> Iter<'_, K> {
        self.0.keys()
    }
}

/// For keys with several parts, which are given as a tuple of references.
impl<K: Key> TableSet<K> {
    /// See [`TableSet::contains`].
    pub fn contains_by<P>(&self, parts: P) -> bool
    where
        K: HasParts<P>,
    {
        self.0.contains_key_by(parts)
    }

    /// See [`TableSet::remove`].
    pub fn remove_by<P>(&mut self, parts: P) -> bool
    where
        K: HasParts<P>,
    {
        self.0.remove_by(parts).is_some()
    }

    /// The keys that begin with these whole parts.
    pub fn prefix_by<P>(&self, parts: P) -> Iter<'_, K>
    where
        K: StartsWithParts<P>,
    {
        self.0.prefix_by(parts).keys()
    }

    /// Like [`TableSet::remove_range`], for the keys that begin with these whole parts.
    #[must_use = "keys may be left"]
    pub fn remove_prefix_by<P>(&mut self, parts: P, keys_max: usize) -> bool
    where
        K: StartsWithParts<P>,
    {
        self.0.remove_prefix_by(parts, keys_max)
    }
}

impl<K: Key> Default for TableSet<K> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Key + fmt::Debug> fmt::Debug for TableSet<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut set = f.debug_set();
        set.entries(self.iter().take(SHOWN_MAX));
        if self.len() > SHOWN_MAX { set.finish_non_exhaustive() } else { set.finish() }
    }
}

impl<K: Key> Extend<K> for TableSet<K> {
    fn extend<I: IntoIterator<Item = K>>(&mut self, keys: I) {
        self.0.extend(keys.into_iter().map(|key| (key, ())));
    }
}

impl<K: Key> FromIterator<K> for TableSet<K> {
    fn from_iter<I: IntoIterator<Item = K>>(keys: I) -> Self {
        Self(keys.into_iter().map(|key| (key, ())).collect())
    }
}

impl<K: Key, const N: usize> From<[K; N]> for TableSet<K> {
    fn from(keys: [K; N]) -> Self {
        keys.into_iter().collect()
    }
}

impl<'a, K: Key> IntoIterator for &'a TableSet<K> {
    type Item = K;
    type IntoIter = Iter<'a, K>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}
