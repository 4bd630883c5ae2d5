//! [`Table`], which encodes keys and values for a `RawTable`.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeBounds;

use super::codec::{Value, decode_key, decode_value, encode_key, encode_parts, encode_range, or_panic, row_type};
use super::key::{HasParts, HasPrefix, Key, StartsWithParts};
use super::row::{Entry, Iter, RowMut};
use super::unreadable::UnreadableRow;
use super::write::Slot;
use crate::rows::{Bytes, Direction, KeyRange, RawTable};
use crate::rsm::machine::written;

/// A removal of many rows reads about this much before it removes any. Beginning a scan for each row would be slow.
const REMOVAL_BATCH_BYTES: usize = 256 << 10;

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
        written::note_cleared(row_type::<K, V>(), self.len());
        self.raw.clear();
    }
}

impl<K: Key, V: Value> Table<K, V> {
    /// A copy of the value of a key. Changing it does not change the table, for which there is [`Table::get_mut`].
    pub fn get<Q: Key + ?Sized>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.get_encoded(&encode_key(key))
    }

    fn get_encoded(&self, key: &Bytes) -> Option<V> {
        self.raw.get(key).map(|value| or_panic(decode_value(key, &value)))
    }

    /// Like [`Table::get`], for a row that may not fit its type.
    ///
    /// # Errors
    /// If the row cannot be decoded, where `get` would panic.
    pub fn try_get<Q: Key + ?Sized>(&self, key: &Q) -> Result<Option<V>, UnreadableRow>
    where
        K: Borrow<Q>,
    {
        let key = encode_key(key);
        let Some(stored) = self.raw.get(&key) else { return Ok(None) };
        decode_value(&key, &stored).map(Some).map_err(|message| UnreadableRow { message, stored })
    }

    /// The value of a key, to change it.
    pub fn get_mut<Q: Key + ?Sized>(&mut self, key: &Q) -> Option<RowMut<'_, V>>
    where
        K: Borrow<Q>,
    {
        Entry::new(self.slot(encode_key(key))).occupied().ok()
    }

    /// The entry of a key, to change or create its row.
    pub fn entry(&mut self, key: K) -> Entry<'_, V> {
        Entry::new(self.slot(encode_key(&key)))
    }

    fn slot(&mut self, key: Bytes) -> Slot<'_> {
        Slot { table: &mut self.raw, row_type: row_type::<K, V>(), key }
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
        or_panic(self.try_insert(&key, value))
    }

    /// Sets the value of a key, and returns the one that it had. Fails if the new row cannot be encoded and read back,
    /// or the old value cannot be decoded. The table is unchanged then.
    pub(super) fn try_insert(&mut self, key: &K, value: V) -> Result<Option<V>, String> {
        let mut slot = self.slot(encode_key(key));
        let new = slot.encode_new(value)?;
        let old = slot.read();
        let replaced = old.as_deref().map(|old| slot.take_old(old)).transpose()?;
        slot.store(old.as_deref(), Some(new));
        Ok(replaced)
    }

    /// Sets the value of a key. Unlike [`Table::insert`], this also replaces a row that cannot be decoded.
    pub fn set(&mut self, key: K, value: V) {
        self.entry(key).insert_entry(value);
    }

    /// Removes a row, and returns its value.
    pub fn remove<Q: Key + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.get_mut(key).map(RowMut::remove)
    }

    /// Removes a row, and returns whether there was one. Unlike [`Table::remove`], this also removes a row that cannot
    /// be decoded.
    pub fn delete<Q: Key + ?Sized>(&mut self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        let key = encode_key(key);
        let Some(old) = self.raw.get(&key) else { return false };
        self.delete_encoded(key, &old);
        true
    }

    fn delete_encoded(&mut self, key: Bytes, old: &[u8]) {
        let mut slot = self.slot(key);
        slot.discard_old::<V>(old);
        slot.store(Some(old), None);
    }

    /// Removes the first `rows_max` rows whose keys are in a range, and returns whether none is left there. If some
    /// are, let a timer take the next step. Each row is read, so choose a step of about a megabyte.
    #[must_use = "rows may be left"]
    pub fn remove_range<Q: Key + ?Sized>(&mut self, range: impl RangeBounds<Q>, rows_max: usize) -> bool
    where
        K: Borrow<Q>,
    {
        self.remove_encoded_range(encode_range(&range), rows_max)
    }

    fn remove_encoded_range(&mut self, mut range: KeyRange, rows_max: usize) -> bool {
        let mut rows_left = rows_max;
        loop {
            let mut scan = self.raw.scan(range.clone());
            if rows_left == 0 {
                return scan.next(Direction::Forward).is_none();
            }
            let mut batch = Vec::new();
            let mut batch_bytes = 0;
            while batch.len() < rows_left
                && batch_bytes < REMOVAL_BATCH_BYTES
                && let Some((key, value)) = scan.next(Direction::Forward)
            {
                batch_bytes += key.len() + value.len();
                batch.push((key, value));
            }
            drop(scan);

            let Some((last_key, _)) = batch.last() else { return true };
            range.start = KeyRange::successor(last_key);
            rows_left -= batch.len();
            for (key, value) in batch {
                self.delete_encoded(key, &value);
            }
        }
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
        let mut slot = self.slot(key);
        let row = (or_panic(decode_key(&slot.key)), or_panic(slot.take_old(&old)));
        slot.store(Some(&old), None);
        Some(row)
    }

    /// The rows whose keys are in a range. There are none if it ends before it starts.
    pub fn range<Q: Key + ?Sized>(&self, range: impl RangeBounds<Q>) -> Iter<'_, (K, V)>
    where
        K: Borrow<Q>,
    {
        Iter::rows(self.raw.scan(encode_range(&range)))
    }

    /// The rows whose keys begin with a prefix: strings with a string, and tuples with their whole first part. For
    /// several parts, there is [`Table::prefix_by`].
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

/// For keys with several parts, which are given as a tuple of references.
///
/// ```
/// use traitwire_raft::table::Table;
///
/// let lines = Table::from([(("ada".to_owned(), 2026, 1), 250), (("ada".to_owned(), 2027, 1), 90)]);
/// assert_eq!(lines.get_by(("ada", &2027, &1)), Some(90));
/// assert_eq!(lines.prefix_by(("ada", &2026)).count(), 1);
/// ```
impl<K: Key, V: Value> Table<K, V> {
    /// See [`Table::get`].
    pub fn get_by<P>(&self, parts: P) -> Option<V>
    where
        K: HasParts<P>,
    {
        self.get_encoded(&encode_parts::<K, P>(parts))
    }

    /// See [`Table::get_mut`].
    pub fn get_mut_by<P>(&mut self, parts: P) -> Option<RowMut<'_, V>>
    where
        K: HasParts<P>,
    {
        self.entry_by(parts).occupied().ok()
    }

    /// See [`Table::entry`].
    pub fn entry_by<P>(&mut self, parts: P) -> Entry<'_, V>
    where
        K: HasParts<P>,
    {
        Entry::new(self.slot(encode_parts::<K, P>(parts)))
    }

    /// See [`Table::contains_key`].
    pub fn contains_key_by<P>(&self, parts: P) -> bool
    where
        K: HasParts<P>,
    {
        self.raw.get(&encode_parts::<K, P>(parts)).is_some()
    }

    /// See [`Table::remove`].
    pub fn remove_by<P>(&mut self, parts: P) -> Option<V>
    where
        K: HasParts<P>,
    {
        self.get_mut_by(parts).map(RowMut::remove)
    }

    /// The rows whose keys begin with these whole parts.
    pub fn prefix_by<P>(&self, parts: P) -> Iter<'_, (K, V)>
    where
        K: StartsWithParts<P>,
    {
        Iter::rows(self.raw.scan(KeyRange::with_prefix(&encode_parts::<K, P>(parts))))
    }

    /// Like [`Table::remove_range`], for the rows whose keys begin with these whole parts.
    #[must_use = "rows may be left"]
    pub fn remove_prefix_by<P>(&mut self, parts: P, rows_max: usize) -> bool
    where
        K: StartsWithParts<P>,
    {
        self.remove_encoded_range(KeyRange::with_prefix(&encode_parts::<K, P>(parts)), rows_max)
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
