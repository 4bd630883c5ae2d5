//! A wrapper around serde_json's deserializer that refuses what no schema allows: a list in place of an object, and an
//! object in place of the name of a unit variant.
//!
//! It also charges what the message takes in memory to a [`Meter`].
//!
//! Serde hands control back and forth between deserializers, visitors and accessors, so each of them is wrapped in
//! turn. All methods are inlined, so that only the charges remain in optimized code.

use std::any::type_name;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::marker::PhantomData;
use std::ops::Range;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, Unexpected, VariantAccess, Visitor,
};
use serde_json::Value;
use serde_json::value::RawValue;

use super::elements::Elements;
use super::integers;
use super::meter::{Buffered, Meter};
use super::unknown::{Screened, Search};

/// What a later pass notes of a value that serde skips, with the spare room of its list.
const SKIPPED_VALUE_BYTES: usize = 2 * size_of::<Range<usize>>();

/// Which pass over a message this is. It is a type, so that the fast pass has no code of the other.
pub(super) trait Pass {
    /// Whether `1.0` is the integer 1, and the pass records what [`Seen`] asks for.
    const IS_EXACT: bool;
}

/// Only plain digits are integers, which is how nearly everybody writes them.
pub(super) struct Fast;

/// Any number without a fraction is an integer, as in JSON Schema.
pub(super) struct Exact;

impl Pass for Fast {
    const IS_EXACT: bool = false;
}

impl Pass for Exact {
    const IS_EXACT: bool = true;
}

/// What the wrapper has noticed.
#[derive(Default)]
pub(crate) struct Seen {
    buffered_list: Cell<bool>,
    skipped: Cell<bool>,
    pub(super) meter: Meter,
    /// An exact pass looks for unknown fields unless the policy in here ignores them.
    pub(super) search: RefCell<Search>,
    /// The addresses of the values that serde has skipped, in order. An exact pass records them if this is `Some`.
    pub(super) skipped_values: RefCell<Option<Vec<Range<usize>>>>,
}

impl Seen {
    #[inline]
    pub(super) fn new(meter: Meter) -> Self {
        Self { meter, ..Self::default() }
    }

    /// Whether serde has skipped a value, as it does that of an unknown field.
    pub(super) fn skipped(&self) -> bool {
        self.skipped.get()
    }

    /// Whether serde has buffered a list. The wrapper cannot see how serde decodes that list later.
    pub(super) fn buffered_list(&self) -> bool {
        self.buffered_list.get()
    }
}

/// The wrapper around a deserializer, a visitor or an accessor.
pub(super) struct Strict<'s, D, P> {
    inner: D,
    seen: &'s Seen,
    pass: PhantomData<P>,
}

impl<'s, D, P> Strict<'s, D, P> {
    pub(super) fn new(inner: D, seen: &'s Seen) -> Self {
        Self { inner, seen, pass: PhantomData }
    }

    #[inline]
    fn wrap<T>(&self, other: T) -> Strict<'s, T, P> {
        Strict::new(other, self.seen)
    }
}

macro_rules! forward {
    ($($method:ident)*) => {
        $(#[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            let visitor = self.wrap(visitor);
            self.inner.$method(visitor)
        })*
    };
}

macro_rules! forward_integers {
    ($($method:ident)*) => {
        $(#[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            if P::IS_EXACT {
                integers::deserialize(self.inner, visitor)
            } else {
                let visitor = self.wrap(visitor);
                self.inner.$method(visitor)
            }
        })*
    };
}

impl<'de, D: Deserializer<'de>, P: Pass> Deserializer<'de> for Strict<'_, D, P> {
    type Error = D::Error;

    forward! {
        deserialize_bool deserialize_f32 deserialize_f64 deserialize_char deserialize_str deserialize_string
        deserialize_bytes deserialize_byte_buf deserialize_option deserialize_unit deserialize_identifier
    }

    forward_integers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
    }

    #[inline]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        let visitor = Collecting(self.wrap(visitor));
        self.inner.deserialize_seq(visitor)
    }

    /// Serde also reads a struct with a flattened field as a map.
    #[inline]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.seen.meter.add(size_of::<V::Value>())?;
        let visitor = Collecting(self.wrap(visitor));
        self.inner.deserialize_map(visitor)
    }

    #[inline]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        // A type that asks for any value may buffer a list, and later read a struct from it. Finding that out takes a
        // second pass over the message. A `serde_json::Value` accepts anything, so it is spared that pass.
        if type_name::<V::Value>() == type_name::<Value>() {
            let visitor = Collecting(self.wrap(visitor));
            return self.inner.deserialize_any(visitor);
        }
        // This notes in `seen` if the value is a list.
        let visitor = Buffering(self.wrap(visitor));
        self.inner.deserialize_any(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.seen.skipped.set(true);
        self.seen.meter.add(SKIPPED_VALUE_BYTES)?;
        if P::IS_EXACT
            && let Some(values) = &mut *self.seen.skipped_values.borrow_mut()
        {
            let value: &RawValue = serde::Deserialize::deserialize(self.inner)?;
            let bytes = value.get().as_bytes().as_ptr_range();
            values.push(bytes.start.addr()..bytes.end.addr());
            return visitor.visit_unit();
        }
        self.inner.deserialize_ignored_any(visitor)
    }

    #[inline]
    fn deserialize_unit_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, D::Error> {
        let visitor = self.wrap(visitor);
        self.inner.deserialize_unit_struct(name, visitor)
    }

    #[inline]
    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, D::Error> {
        let visitor = self.wrap(visitor);
        self.inner.deserialize_newtype_struct(name, visitor)
    }

    #[inline]
    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, D::Error> {
        let visitor = self.wrap(visitor);
        self.inner.deserialize_tuple(len, visitor)
    }

    #[inline]
    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        let visitor = self.wrap(visitor);
        self.inner.deserialize_tuple_struct(name, len, visitor)
    }

    /// Asks for a map, because serde_json also accepts a list of the fields in their order when it is asked for a
    /// struct.
    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        known: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        // A list is charged only for a pointer to a struct in a `Box`.
        self.seen.meter.add(size_of::<V::Value>())?;
        if P::IS_EXACT {
            // `Screened` compares the keys of the object with `known`, and records in `search` why it is refused.
            let visitor = self.wrap(Screened { visitor, known, search: &self.seen.search });
            self.inner.deserialize_map(visitor)
        } else {
            let visitor = self.wrap(visitor);
            self.inner.deserialize_map(visitor)
        }
    }

    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        // A list is charged only for a pointer to an enum in a `Box`.
        self.seen.meter.add(size_of::<V::Value>())?;
        let visitor = self.wrap(visitor);
        self.inner.deserialize_enum(name, variants, visitor)
    }
}

/// Passes values that need no check to the visitor in the field `$inner`.
macro_rules! visit_plain {
    ($inner:tt: $($method:ident($ty:ty))*) => {
        $(#[inline]
        fn $method<E: Error>(self, value: $ty) -> Result<V::Value, E> {
            self.$inner.$method(value)
        })*
    };
}

impl<'de, V: Visitor<'de>, P: Pass> Visitor<'de> for Strict<'_, V, P> {
    type Value = V::Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(formatter)
    }

    visit_plain! {
        inner: visit_bool(bool) visit_i8(i8) visit_i16(i16) visit_i32(i32) visit_i64(i64) visit_i128(i128)
        visit_u8(u8) visit_u16(u16) visit_u32(u32) visit_u64(u64) visit_u128(u128) visit_f32(f32) visit_f64(f64)
        visit_char(char) visit_str(&str) visit_borrowed_str(&'de str) visit_string(String) visit_bytes(&[u8])
        visit_borrowed_bytes(&'de [u8]) visit_byte_buf(Vec<u8>)
    }

    #[inline]
    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_none()
    }

    #[inline]
    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_unit()
    }

    #[inline]
    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        let deserializer = self.wrap(deserializer);
        self.inner.visit_some(deserializer)
    }

    #[inline]
    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        let deserializer = self.wrap(deserializer);
        self.inner.visit_newtype_struct(deserializer)
    }

    #[inline]
    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<V::Value, A::Error> {
        let list = self.wrap(list);
        self.inner.visit_seq(list)
    }

    #[inline]
    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<V::Value, A::Error> {
        let map = self.wrap(map);
        self.inner.visit_map(map)
    }

    #[inline]
    fn visit_enum<A: EnumAccess<'de>>(self, chosen: A) -> Result<V::Value, A::Error> {
        let chosen = self.wrap(chosen);
        self.inner.visit_enum(chosen)
    }
}

/// The visitor of a list, a map or a `serde_json::Value`, whose elements are charged.
struct Collecting<'s, V, P>(Strict<'s, V, P>);

impl<'de, V: Visitor<'de>, P: Pass> Visitor<'de> for Collecting<'_, V, P> {
    type Value = V::Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(formatter)
    }

    visit_plain! {
        0: visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_f64(f64) visit_str(&str) visit_borrowed_str(&'de str)
    }

    #[inline]
    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.0.visit_unit()
    }

    #[inline]
    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<V::Value, A::Error> {
        let list = Elements::of::<V::Value>(self.0.wrap(list), &self.0.seen.meter);
        self.0.inner.visit_seq(list)
    }

    #[inline]
    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<V::Value, A::Error> {
        let map = Elements::of::<V::Value>(self.0.wrap(map), &self.0.seen.meter);
        self.0.inner.visit_map(map)
    }
}

/// A visitor that accepts any value and buffers it, as that of an untagged enum does to decide later what the value is.
struct Buffering<'s, V, P>(Strict<'s, V, P>);

/// Charges scalars that take no memory of their own, and passes them on.
macro_rules! visit_buffered {
    ($($method:ident($ty:ty))*) => {
        $(#[inline]
        fn $method<E: Error>(self, value: $ty) -> Result<V::Value, E> {
            self.0.seen.meter.add_buffered(Buffered::Scalar { text_bytes: 0 })?;
            self.0.$method(value)
        })*
    };
}

impl<'de, V: Visitor<'de>, P: Pass> Visitor<'de> for Buffering<'_, V, P> {
    type Value = V::Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(formatter)
    }

    visit_buffered! {
        visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_f64(f64) visit_borrowed_str(&'de str)
    }

    /// A string with escapes cannot be borrowed from the message.
    #[inline]
    fn visit_str<E: Error>(self, text: &str) -> Result<V::Value, E> {
        self.0.seen.meter.add_buffered(Buffered::Scalar { text_bytes: text.len() })?;
        self.0.visit_str(text)
    }

    #[inline]
    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.0.seen.meter.add_buffered(Buffered::Scalar { text_bytes: 0 })?;
        self.0.visit_unit()
    }

    #[inline]
    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<V::Value, A::Error> {
        let Seen { buffered_list, meter, .. } = self.0.seen;
        buffered_list.set(true);
        meter.add_buffered(Buffered::ListOrObject)?;
        let list = Elements::of_buffer(self.0.wrap(list), meter);
        meter.within_buffer(|| self.0.inner.visit_seq(list))
    }

    #[inline]
    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<V::Value, A::Error> {
        let meter = &self.0.seen.meter;
        meter.add_buffered(Buffered::ListOrObject)?;
        let map = Elements::of_buffer(self.0.wrap(map), meter);
        meter.within_buffer(|| self.0.inner.visit_map(map))
    }
}

impl<'de, T: DeserializeSeed<'de>, P: Pass> DeserializeSeed<'de> for Strict<'_, T, P> {
    type Value = T::Value;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<T::Value, D::Error> {
        let deserializer = self.wrap(deserializer);
        self.inner.deserialize(deserializer)
    }
}

impl<'de, A: SeqAccess<'de>, P: Pass> SeqAccess<'de> for Strict<'_, A, P> {
    type Error = A::Error;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, A::Error> {
        let seed = self.wrap(seed);
        self.inner.next_element_seed(seed)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, A: MapAccess<'de>, P: Pass> MapAccess<'de> for Strict<'_, A, P> {
    type Error = A::Error;

    /// Keys are strings even if they hold integers, so they need no wrapper.
    #[inline]
    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        self.inner.next_key_seed(seed)
    }

    #[inline]
    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, A::Error> {
        let seed = self.wrap(seed);
        self.inner.next_value_seed(seed)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, 's, A: EnumAccess<'de>, P: Pass> EnumAccess<'de> for Strict<'s, A, P> {
    type Error = A::Error;
    type Variant = Strict<'s, A::Variant, P>;

    #[inline]
    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self::Variant), A::Error> {
        let seen = self.seen;
        let (value, variant) = self.inner.variant_seed(seed)?;
        Ok((value, Strict::new(variant, seen)))
    }
}

impl<'de, A: VariantAccess<'de>, P: Pass> VariantAccess<'de> for Strict<'_, A, P> {
    type Error = A::Error;

    #[inline]
    fn unit_variant(self) -> Result<(), A::Error> {
        // serde_json also accepts `{"variant": null}` for a unit variant. Only the type of the accessor tells whether
        // it has read a string.
        if type_name::<A>().contains("UnitVariantAccess") {
            return self.inner.unit_variant();
        }
        Err(A::Error::invalid_type(Unexpected::Map, &"the name of the variant as a string"))
    }

    #[inline]
    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, A::Error> {
        let seed = self.wrap(seed);
        self.inner.newtype_variant_seed(seed)
    }

    #[inline]
    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, A::Error> {
        let visitor = self.wrap(visitor);
        self.inner.tuple_variant(len, visitor)
    }

    /// Treats the content as that of a newtype variant, which gives access to its deserializer: see
    /// [`Strict::deserialize_struct`].
    #[inline]
    fn struct_variant<V: Visitor<'de>>(self, known: &'static [&'static str], visitor: V) -> Result<V::Value, A::Error> {
        let fields = self.wrap(Fields { visitor, known });
        self.inner.newtype_variant_seed(fields)
    }
}

/// Passes the fields of a struct variant to its visitor.
struct Fields<V> {
    visitor: V,
    known: &'static [&'static str],
}

impl<'de, V: Visitor<'de>> DeserializeSeed<'de> for Fields<V> {
    type Value = V::Value;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        deserializer.deserialize_struct("", self.known, self.visitor)
    }
}
