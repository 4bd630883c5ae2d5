//! Access to rows: [`Entry`] and [`RowMut`] change one, and [`Iter`] reads many.

use std::fmt;
use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};

use super::codec::{Value, decode_key, decode_value, or_panic};
use super::key::Key;
use super::write::Slot;
use crate::rows::{Bytes, Direction, RawScan};

/// The value of a row. A changed one is written back when this is dropped.
pub struct RowMut<'a, V: Value> {
    slot: Slot<'a>,
    /// The encoded value that the table has, or `None` for a new row.
    old: Option<Bytes>,
    /// `None` once it has been written or removed, which ends the guard.
    value: Option<V>,
    /// Whether the row is new, or its value has been borrowed mutably.
    is_changed: bool,
}

const HAS_VALUE: &str = "a guard has its value until it ends";

impl<'a, V: Value> RowMut<'a, V> {
    /// The row whose encoded value in the table is `old`.
    fn existing(slot: Slot<'a>, old: Bytes) -> Self {
        let value = or_panic(decode_value(&slot.key, &old));
        Self { slot, old: Some(old), value: Some(value), is_changed: false }
    }

    /// Removes the row, and returns its value. It is not a method, so that it hides none of the value's.
    pub fn remove(mut row: Self) -> V {
        row.begin_change();
        let value = row.value.take().expect(HAS_VALUE);
        if row.old.is_some() {
            row.slot.store(row.old.as_deref(), None);
        }
        value
    }

    /// Retires the value while it is still the one that the table has.
    fn begin_change(&mut self) {
        if !self.is_changed {
            self.is_changed = true;
            self.slot.retire(self.value.as_ref().expect(HAS_VALUE));
        }
    }

    /// Writes the row if it has changed.
    fn write_back(&mut self) {
        if self.is_changed
            && let Some(value) = self.value.take()
        {
            let new = or_panic(self.slot.encode_new(value));
            self.slot.store(self.old.as_deref(), Some(new));
        }
    }
}

impl<V: Value> Deref for RowMut<'_, V> {
    type Target = V;

    fn deref(&self) -> &V {
        self.value.as_ref().expect(HAS_VALUE)
    }
}

impl<V: Value> DerefMut for RowMut<'_, V> {
    fn deref_mut(&mut self) -> &mut V {
        self.begin_change();
        self.value.as_mut().expect(HAS_VALUE)
    }
}

impl<V: Value> Drop for RowMut<'_, V> {
    fn drop(&mut self) {
        // A write may panic, and a panic during another one would abort the process.
        if !std::thread::panicking() {
            self.write_back();
        }
    }
}

impl<V: Value + fmt::Debug> fmt::Debug for RowMut<'_, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        V::fmt(self, f)
    }
}

/// A key that may have no row yet; see [`Table::entry`](super::Table::entry).
pub struct Entry<'a, V> {
    slot: Slot<'a>,
    value: PhantomData<fn() -> V>,
}

impl<'a, V: Value> Entry<'a, V> {
    pub(super) fn new(slot: Slot<'a>) -> Self {
        Self { slot, value: PhantomData }
    }

    /// The row, if it exists. This stands for a `match` on the entry of a `BTreeMap`.
    ///
    /// ```
    /// use traitwire_raft::table::{RowMut, Table};
    ///
    /// let mut stock = Table::from([(7, 1)]);
    /// match stock.entry(7).occupied() {
    ///     Ok(left) if *left == 1 => drop(RowMut::remove(left)),
    ///     Ok(mut left) => *left -= 1,
    ///     Err(vacant) => drop(vacant.insert_entry(-1)),
    /// }
    /// assert!(stock.is_empty());
    /// ```
    ///
    /// # Errors
    /// The entry itself, if it is vacant.
    pub fn occupied(self) -> Result<RowMut<'a, V>, Self> {
        match self.slot.read() {
            Some(old) => Ok(RowMut::existing(self.slot, old)),
            None => Err(self),
        }
    }

    /// Changes the row if it exists.
    pub fn and_modify(mut self, change: impl FnOnce(&mut V)) -> Self {
        if let Some(old) = self.slot.read() {
            let mut value = or_panic(self.slot.take_old(&old));
            change(&mut value);
            let new = or_panic(self.slot.encode_new(value));
            self.slot.store(Some(&old), Some(new));
        }
        self
    }

    /// The row, with this value in place of any that it had.
    pub fn insert_entry(self, value: V) -> RowMut<'a, V> {
        let old = self.slot.read();
        if let Some(old) = &old {
            self.slot.discard_old::<V>(old);
        }
        RowMut { slot: self.slot, old, value: Some(value), is_changed: true }
    }

    /// The row, which begins with this value if it is new.
    pub fn or_insert(self, value: V) -> RowMut<'a, V> {
        self.or_insert_with(|| value)
    }

    /// The row, which begins with the result of `make` if it is new.
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> RowMut<'a, V> {
        match self.occupied() {
            Ok(row) => row,
            Err(vacant) => RowMut { slot: vacant.slot, old: None, value: Some(make()), is_changed: true },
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
