//! Access to rows: [`Entry`] and [`RowMut`] change one, and [`Iter`] reads many.

use std::fmt;
use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};

use super::codec::{Value, decode_key, decode_value, encode_value, or_panic};
use super::key::Key;
use crate::rows::{Bytes, Direction, RawScan, RawTable};

/// The value of a row. A changed one is written back when this is dropped.
pub struct RowMut<'a, V: Value> {
    table: &'a mut RawTable,
    key: Bytes,
    /// The encoded value that the table has, or `None` for a new row.
    old: Option<Bytes>,
    value: V,
    /// Whether the row is new, or its value has been borrowed mutably.
    is_changed: bool,
}

impl<V: Value> Deref for RowMut<'_, V> {
    type Target = V;

    fn deref(&self) -> &V {
        &self.value
    }
}

impl<V: Value> DerefMut for RowMut<'_, V> {
    fn deref_mut(&mut self) -> &mut V {
        self.is_changed = true;
        &mut self.value
    }
}

impl<V: Value> Drop for RowMut<'_, V> {
    fn drop(&mut self) {
        // A write may panic, and a panic during another one would abort the process.
        if self.is_changed && !std::thread::panicking() {
            let new = or_panic(encode_value(&self.key, &self.value));
            self.table.set(self.key.clone(), self.old.as_deref(), Some(new));
        }
    }
}

impl<V: Value + fmt::Debug> fmt::Debug for RowMut<'_, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

/// A key that may have no row yet; see [`Table::entry`](super::Table::entry).
#[must_use]
pub struct Entry<'a, V> {
    table: &'a mut RawTable,
    key: Bytes,
    value: PhantomData<fn() -> V>,
}

impl<'a, V: Value> Entry<'a, V> {
    pub(super) fn new(table: &'a mut RawTable, key: Bytes) -> Self {
        Self { table, key, value: PhantomData }
    }

    /// The row, if it exists.
    pub(super) fn existing(self) -> Option<RowMut<'a, V>> {
        let old = self.table.get(&self.key)?;
        Some(self.into_existing_row(old))
    }

    /// The row whose encoded value in the table is `old`.
    fn into_existing_row(self, old: Bytes) -> RowMut<'a, V> {
        let value = or_panic(decode_value(&self.key, &old));
        RowMut { table: self.table, key: self.key, old: Some(old), value, is_changed: false }
    }

    /// The row, which begins with this value if it is new.
    pub fn or_insert(self, value: V) -> RowMut<'a, V> {
        self.or_insert_with(|| value)
    }

    /// The row, which begins with the result of `make` if it is new.
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> RowMut<'a, V> {
        match self.table.get(&self.key) {
            Some(old) => self.into_existing_row(old),
            None => RowMut { table: self.table, key: self.key, old: None, value: make(), is_changed: true },
        }
    }

    /// The row, which begins with the default value if it is new.
    pub fn or_default(self) -> RowMut<'a, V>
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}

impl<V> fmt::Debug for Entry<'_, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entry").finish_non_exhaustive()
    }
}

/// Reads rows in the order of their keys, from either end. Each is read only when it is reached.
#[must_use]
pub struct Iter<'a, T> {
    scan: RawScan<'a>,
    /// Makes an item from an encoded key and value. It decodes only what the item needs.
    decode: fn(&[u8], &[u8]) -> Result<T, String>,
}

impl<'a, K: Key, V: Value> Iter<'a, (K, V)> {
    pub(super) fn rows(scan: RawScan<'a>) -> Self {
        Self { scan, decode: |key, value| Ok((decode_key(key)?, decode_value(key, value)?)) }
    }

    pub(super) fn keys(self) -> Iter<'a, K> {
        Iter { scan: self.scan, decode: |key, _| decode_key(key) }
    }

    pub(super) fn values(self) -> Iter<'a, V> {
        Iter { scan: self.scan, decode: decode_value }
    }
}

impl<T> Iter<'_, T> {
    /// Reads and decodes the next row at one end.
    fn step(&mut self, direction: Direction) -> Option<T> {
        let (key, value) = self.scan.next(direction)?;
        Some(or_panic((self.decode)(&key, &value)))
    }
}

impl<T> Iterator for Iter<'_, T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.step(Direction::Forward)
    }

    /// Reads only the last row, where the default would read all.
    fn last(mut self) -> Option<T> {
        self.next_back()
    }
}

impl<T> DoubleEndedIterator for Iter<'_, T> {
    fn next_back(&mut self) -> Option<T> {
        self.step(Direction::Reverse)
    }
}

impl<T> std::iter::FusedIterator for Iter<'_, T> {}

impl<T> fmt::Debug for Iter<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Iter").finish_non_exhaustive()
    }
}
