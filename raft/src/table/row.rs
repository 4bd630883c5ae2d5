//! Access to rows: one to change, and many to read.

use std::fmt;
use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};

use super::codec::{Value, decode, decode_key, encode, or_panic};
use super::key::Key;
use crate::rows::{Bytes, Direction, RawScan, RawTable};

/// The value of a row. A changed one is written back when this is dropped.
pub struct RowMut<'a, V: Value> {
    table: &'a mut RawTable,
    key: Bytes,
    old: Option<Bytes>,
    value: V,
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
        if self.is_changed && !std::thread::panicking() {
            let new = or_panic(encode(&self.key, &self.value));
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

    pub(super) fn open(self, absent: impl FnOnce() -> Option<V>) -> Option<RowMut<'a, V>> {
        let (old, Self { table, key, .. }) = (self.table.get(&self.key), self);
        let value = old.as_ref().map(|old| or_panic(decode(&key, old))).or_else(absent)?;
        Some(RowMut { table, key, is_changed: old.is_none(), old, value })
    }

    /// The row, which begins with this value if it is new.
    pub fn or_insert(self, value: V) -> RowMut<'a, V> {
        self.or_insert_with(|| value)
    }

    /// The same with a function that makes the value.
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> RowMut<'a, V> {
        self.open(|| Some(make())).expect("there is an old value or a new one")
    }

    /// The same with the default value.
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
    decode: fn(&[u8], &[u8]) -> Result<T, String>,
}

impl<'a, K: Key, V: Value> Iter<'a, (K, V)> {
    pub(super) fn rows(scan: RawScan<'a>) -> Self {
        Self { scan, decode: |key, value| Ok((decode_key(key)?, decode(key, value)?)) }
    }

    pub(super) fn keys(self) -> Iter<'a, K> {
        Iter { scan: self.scan, decode: |key, _| decode_key(key) }
    }

    pub(super) fn values(self) -> Iter<'a, V> {
        Iter { scan: self.scan, decode }
    }
}

impl<T> Iter<'_, T> {
    fn step(&mut self, direction: Direction) -> Option<T> {
        self.scan.next(direction).map(|(key, value)| or_panic((self.decode)(&key, &value)))
    }
}

impl<T> Iterator for Iter<'_, T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.step(Direction::Up)
    }

    fn last(mut self) -> Option<T> {
        self.next_back()
    }
}

impl<T> DoubleEndedIterator for Iter<'_, T> {
    fn next_back(&mut self) -> Option<T> {
        self.step(Direction::Down)
    }
}

impl<T> std::iter::FusedIterator for Iter<'_, T> {}

impl<T> fmt::Debug for Iter<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Iter").finish_non_exhaustive()
    }
}
