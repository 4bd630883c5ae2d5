//! Charges the elements of lists and maps to a [`Meter`] as they are read.

use std::any::type_name;

use serde::de::{DeserializeSeed, Error, MapAccess, SeqAccess};

use super::meter::Meter;

/// A collection that doubles when it is full may have room for twice its elements.
const GROWTH: usize = 2;

/// With its first element, a vector or a hash table gets room for four, and a B-tree for eleven.
const FIRST_ROOM: usize = 4;
const FIRST_ROOM_OF_TREE: usize = 11;

/// What the allocator adds to the memory that an element owns, such as a short string.
const ALLOCATION_BYTES: usize = 16;

/// The accessor of a list or a map, with a charge for each element.
pub(super) struct Elements<'m, A> {
    inner: A,
    meter: &'m Meter,
    /// For how many elements the next one is charged.
    room: usize,
    /// Whether the elements go into one of serde's buffers.
    is_buffer: bool,
}

impl<'m, A> Elements<'m, A> {
    /// The elements of a collection of the type `C`.
    #[inline]
    pub(super) fn of<C>(inner: A, meter: &'m Meter) -> Self {
        let is_tree = type_name::<C>().starts_with("alloc::collections::btree");
        Self { inner, meter, room: if is_tree { FIRST_ROOM_OF_TREE } else { FIRST_ROOM }, is_buffer: false }
    }

    /// The elements of a list or an object that serde buffers.
    #[inline]
    pub(super) fn of_buffer(inner: A, meter: &'m Meter) -> Self {
        Self { inner, meter, room: FIRST_ROOM, is_buffer: true }
    }

    /// Charges a key, a value or an element of the type `T`.
    #[inline]
    fn add<T, E: Error>(&self) -> Result<(), E> {
        let bytes = self.room * size_of::<T>();
        if self.is_buffer {
            return self.meter.add_to_buffer(bytes);
        }
        self.meter.add(bytes + if std::mem::needs_drop::<T>() { ALLOCATION_BYTES } else { 0 })
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Elements<'_, A> {
    type Error = A::Error;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, A::Error> {
        let element = if self.is_buffer {
            self.inner.next_element_seed(seed)?
        } else {
            // So a long list of tagged enums is charged for one buffer at a time.
            self.meter.freeing_buffers(|| self.inner.next_element_seed(seed))?
        };
        if element.is_some() {
            self.add::<T::Value, _>()?;
            self.room = GROWTH;
        }
        Ok(element)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Elements<'_, A> {
    type Error = A::Error;

    #[inline]
    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        let key = self.inner.next_key_seed(seed)?;
        if key.is_some() {
            self.add::<K::Value, _>()?;
        }
        Ok(key)
    }

    /// The buffers of a value stay charged, because a struct with a flattened field keeps them until its end.
    #[inline]
    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, A::Error> {
        self.add::<T::Value, _>()?;
        self.room = GROWTH;
        self.inner.next_value_seed(seed)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}
