//! [`Table`], which encodes keys and values for a `RawTable`.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeBounds;

use super::codec::{Value, decode_key, decode_value, encode_key, encode_range, encode_value, or_panic};
use super::key::{HasPrefix, Key};
use super::row::{Entry, Iter, RowMut};
use crate::rows::{Direction, KeyRange, RawTable};

/// A sorted map whose rows a node keeps on disk. Outside of a node, they are in memory.
///
/// It has the common methods of `BTreeMap`, but returns copies instead of references, and has no `retain`, `iter_mut`
/// or indexing. To serde and to JSON Schema it is a `BTreeMap`. See the [module](super) for an example, and for the
/// mistakes on which its methods panic.
pub struct Table<K, V> {
    pub(super) raw: RawTable,
    /// The table holds only bytes. With `fn`, it is `Send` and `Sync` whatever its types are.
    rows: PhantomData<fn() -> (K, V)>,
}

impl<K, V> Table<K, V> {
    /// An empty table.
    pub fn new() -> Self {
        Self::from_raw(RawTable::default())
    }

    pub(super) fn from_raw(raw: RawTable) -> Self {
        Self { raw, rows: PhantomData }
    }

    /// The number of rows. This reads none.
    pub fn len(&self) -> usize {
        usize::try_from(self.raw.totals().rows).unwrap_or(usize::MAX)
    }

    /// Whether there is no row.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Removes all rows at once, however many there are.
    pub fn clear(&mut self) {
        self.raw.clear();
    }
}

impl<K: Key, V: Value> Table<K, V> {
    /// The value of a key.
    pub fn get<Q: Key + ?Sized>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let key = encode_key(key);
        self.raw.get(&key).map(|value| or_panic(decode_value(&key, &value)))
    }

    /// The value of a key, to change it.
    pub fn get_mut<Q: Key + ?Sized>(&mut self, key: &Q) -> Option<RowMut<'_, V>>
    where
        K: Borrow<Q>,
    {
        Entry::new(&mut self.raw, encode_key(key)).existing()
    }

    /// The entry of a key, to change or create its row.
    pub fn entry(&mut self, key: K) -> Entry<'_, V> {
        Entry::new(&mut self.raw, encode_key(&key))
    }

    /// Whether a key has a row.
    pub fn contains_key<Q: Key + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.raw.get(&encode_key(key)).is_some()
    }

    /// Sets the value of a key, and returns the one that it had.
    #[track_caller]
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        or_panic(self.try_insert(&key, &value))
    }

    /// Sets the value of a key, and returns the one that it had. Fails if the new row cannot be encoded, or the old
    /// value cannot be decoded. The table is unchanged then.
    pub(super) fn try_insert(&mut self, key: &K, value: &V) -> Result<Option<V>, String> {
        let key = encode_key(key);
        let new = encode_value(&key, value)?;
        let old = self.raw.get(&key);
        let replaced = old.as_deref().map(|old| decode_value(&key, old)).transpose()?;
        self.raw.set(key, old.as_deref(), Some(new));
        Ok(replaced)
    }

    /// Removes a row, and returns its value.
    pub fn remove<Q: Key + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let key = encode_key(key);
        let old = self.raw.get(&key)?;
        let removed = or_panic(decode_value(&key, &old));
        // `set` takes the old value and the new one. Without a new one, it removes the row.
        self.raw.set(key, Some(&old), None);
        Some(removed)
    }

    /// The row with the lowest key.
    #[doc(alias = "first_key_value")]
    pub fn first(&self) -> Option<(K, V)> {
        self.iter().next()
    }

    /// The row with the highest key.
    #[doc(alias = "last_key_value")]
    pub fn last(&self) -> Option<(K, V)> {
        self.iter().next_back()
    }

    /// Removes the row with the lowest key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        self.pop(Direction::Forward)
    }

    /// Removes the row with the highest key.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        self.pop(Direction::Reverse)
    }

    /// Removes the first row in a direction. It is decoded first, so that a panic leaves it in the table.
    fn pop(&mut self, direction: Direction) -> Option<(K, V)> {
        let (key, old) = self.raw.scan(KeyRange::all()).next(direction)?;
        let row = (or_panic(decode_key(&key)), or_panic(decode_value(&key, &old)));
        self.raw.set(key, Some(&old), None);
        Some(row)
    }

    /// The rows whose keys are in a range. There are none if it ends before it starts.
    pub fn range<Q: Key + ?Sized>(&self, range: impl RangeBounds<Q>) -> Iter<'_, (K, V)>
    where
        K: Borrow<Q>,
    {
        Iter::rows(self.raw.scan(encode_range(&range)))
    }

    /// The rows whose keys begin with a prefix: strings with a string, and tuples with their whole first part.
    pub fn prefix<P: ?Sized>(&self, prefix: &P) -> Iter<'_, (K, V)>
    where
        K: HasPrefix<P>,
    {
        let mut bytes = Vec::new();
        K::write_prefix(prefix, &mut bytes);
        Iter::rows(self.raw.scan(KeyRange::with_prefix(&bytes)))
    }

    /// All rows.
    pub fn iter(&self) -> Iter<'_, (K, V)> {
        Iter::rows(self.raw.scan(KeyRange::all()))
    }

    /// All keys.
    pub fn keys(&self) -> Iter<'_, K> {
        self.iter().keys()
    }

    /// All values.
    pub fn values(&self) -> Iter<'_, V> {
        self.iter().values()
    }
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

/// Copies all rows into memory.
impl<K: Key, V: Value> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        self.iter().collect()
    }
}

impl<K: Key + PartialEq, V: Value + PartialEq> PartialEq for Table<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other)
    }
}

impl<K: Key + Eq, V: Value + Eq> Eq for Table<K, V> {}

/// How many rows `Debug` shows. All of them might not fit in memory.
pub(super) const SHOWN_MAX: usize = 100;

impl<K: Key + fmt::Debug, V: Value + fmt::Debug> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut map = f.debug_map();
        map.entries(self.iter().take(SHOWN_MAX));
        if self.len() > SHOWN_MAX { map.finish_non_exhaustive() } else { map.finish() }
    }
}

impl<K: Key, V: Value> Extend<(K, V)> for Table<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, rows: I) {
        for (key, value) in rows {
            self.insert(key, value);
        }
    }
}

impl<K: Key, V: Value> FromIterator<(K, V)> for Table<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(rows: I) -> Self {
        let mut table = Self::new();
        table.extend(rows);
        table
    }
}

impl<K: Key, V: Value, const N: usize> From<[(K, V); N]> for Table<K, V> {
    fn from(rows: [(K, V); N]) -> Self {
        rows.into_iter().collect()
    }
}

impl<'a, K: Key, V: Value> IntoIterator for &'a Table<K, V> {
    type Item = (K, V);
    type IntoIter = Iter<'a, (K, V)>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}
