//! Adds a value to the sums of its fields.
//!
//! Each scalar is hashed with its position: the index of its entry, and the keys and list positions above it. Zero,
//! `false`, `None` and empty values add nothing, so it does not matter whether serde skips them.

use serde::ser::{self, Serialize, Serializer};

use super::{Digest, Field, mix};

/// Deeper values are left out. No snapshot holds them.
const DEPTH_MAX: u16 = 1_024;

/// Deeper values count for the field at this depth, because a recursive type has no end of fields.
const PATH_DEPTH_MAX: u16 = 16;

/// A flattened key that is longer counts for the field above it.
const NAME_BYTES_MAX: usize = 64;

/// serde does not say whether the order of a sequence matters. These types are known to have one.
const LISTS: [&str; 4] =
    ["&alloc::vec::Vec<", "&[", "&alloc::collections::vec_deque::", "&alloc::collections::linked_"];

/// The error of a `Serialize` implementation. What was added before it stays.
type Error = std::fmt::Error;

/// A place in a value.
pub(super) struct Walk<'a> {
    digest: &'a mut Digest,
    place: Place,
}

#[derive(Clone, Copy)]
struct Place {
    field: usize,
    position: u64,
    depth: u16,
    has_texts: bool,
}

impl<'a> Walk<'a> {
    pub(super) fn new(digest: &'a mut Digest, field: usize, position: u64) -> Self {
        Self { digest, place: Place { field, position: mix(position), depth: 0, has_texts: true } }
    }

    pub(super) fn without_texts(mut self) -> Self {
        self.place.has_texts = false;
        self
    }

    pub(super) fn value<T: Serialize + ?Sized>(self, value: &T) {
        if self.place.depth <= DEPTH_MAX {
            // A reply or a state that cannot be serialized is reported where it is written.
            let _incomplete = value.serialize(self);
        }
    }

    pub(super) fn field(mut self, name: &str) -> Self {
        if self.place.depth >= PATH_DEPTH_MAX || name.len() > NAME_BYTES_MAX {
            return self.at(hash(name.as_bytes()));
        }
        self.place.field = self.digest.child(self.place.field, name);
        self.place.depth += 1;
        self
    }

    fn at(mut self, key: u64) -> Self {
        self.place.position = mix(self.place.position ^ mix(key));
        self.place.depth += 1;
        self
    }

    fn again(&mut self) -> Walk<'_> {
        Walk { digest: self.digest, place: self.place }
    }

    fn add(&mut self, value: u64) {
        self.digest.values += 1;
        if value != 0 {
            let sum = &mut self.digest.fields[self.place.field].sum;
            *sum = sum.wrapping_add(mix(self.place.position ^ mix(value)));
        }
    }

    fn scalar(mut self, value: u64) -> Result<(), Error> {
        self.add(value);
        Ok(())
    }

    fn variant(mut self, name: &str) -> Self {
        self.add(hash(name.as_bytes()));
        self.field(name)
    }

    /// The hash of a whole key. Its sum is kept in a field that exists only meanwhile.
    fn key<T: Serialize + ?Sized>(&mut self, key: &T) -> u64 {
        let depth = self.place.depth.max(PATH_DEPTH_MAX) + 1;
        let place = Place { field: self.digest.fields.len(), position: 0, depth, ..self.place };
        self.digest.fields.push(Field::default());
        Walk { digest: self.digest, place }.value(key);
        self.digest.fields.pop().map_or(0, |field| field.sum)
    }

    fn items(self, kind: Kind) -> Items<'a> {
        Items { walk: self, kind, count: 0, next: None }
    }
}

fn hash(bytes: &[u8]) -> u64 {
    if bytes.is_empty() { 0 } else { Digest::hash(0, bytes) }
}

macro_rules! integers {
    ($($method:ident: $type:ty),*) => {
        $(fn $method(self, value: $type) -> Result<(), Error> {
            self.serialize_i128(i128::from(value))
        })*
    };
}

impl<'a> Serializer for Walk<'a> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Items<'a>;
    type SerializeTuple = Items<'a>;
    type SerializeTupleStruct = Items<'a>;
    type SerializeTupleVariant = Items<'a>;
    type SerializeMap = Items<'a>;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    integers!(serialize_bool: bool, serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64);
    integers!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64);

    fn serialize_i128(self, value: i128) -> Result<(), Error> {
        self.serialize_u128(value.cast_unsigned())
    }

    fn serialize_u128(self, value: u128) -> Result<(), Error> {
        self.scalar(value as u64 ^ ((value >> 64) as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    fn serialize_f32(self, value: f32) -> Result<(), Error> {
        self.serialize_f64(value.into())
    }

    /// Processors differ in the sign and the bits of the NaN that they compute.
    fn serialize_f64(self, value: f64) -> Result<(), Error> {
        self.scalar(if value.is_nan() { u64::MAX } else { value.to_bits() })
    }

    fn serialize_char(self, value: char) -> Result<(), Error> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, value: &str) -> Result<(), Error> {
        self.serialize_bytes(value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<(), Error> {
        /// Hashing this many bytes takes as long as adding a scalar.
        const BYTES_PER_VALUE: u64 = 64;
        self.digest.values += value.len() as u64 / BYTES_PER_VALUE;
        if self.place.has_texts { self.scalar(hash(value)) } else { Ok(()) }
    }

    fn serialize_none(self) -> Result<(), Error> {
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Result<(), Error> {
        self.add(hash(b"some"));
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<(), Error> {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Error> {
        Ok(())
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<(), Error> {
        self.scalar(hash(variant.as_bytes()))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        self.variant(variant).value(value);
        Ok(())
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<(), Error> {
        let is_list = LISTS.iter().any(|list| std::any::type_name::<I>().starts_with(list));
        let mut walk = self.items(if is_list { Kind::List } else { Kind::Set });
        items.into_iter().for_each(|item| walk.item(&item));
        Ok(())
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Items<'a>, Error> {
        Ok(self.items(Kind::Set))
    }

    fn serialize_tuple(self, _: usize) -> Result<Items<'a>, Error> {
        Ok(self.items(Kind::List))
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Items<'a>, Error> {
        Ok(self.items(Kind::Tuple))
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Items<'a>, Error> {
        Ok(self.variant(variant).items(Kind::Tuple))
    }

    /// A struct with a flattened field is a map of unknown length.
    fn serialize_map(self, length: Option<usize>) -> Result<Items<'a>, Error> {
        Ok(self.items(if length.is_some() { Kind::Set } else { Kind::Flattened }))
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_struct_variant(self, _: &'static str, _: u32, variant: &'static str, _: usize) -> Result<Self, Error> {
        Ok(self.variant(variant))
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// The items have positions. They are the field `[]`.
    List,
    /// The items have keys, or no order. They are the field `{}`.
    Set,
    /// Each item is a field, named by its number.
    Tuple,
    /// Each item is a field, named by its key.
    Flattened,
}

/// The items of a sequence or a map.
pub(super) struct Items<'a> {
    walk: Walk<'a>,
    kind: Kind,
    count: u64,
    /// The place of the value whose key came last.
    next: Option<Place>,
}

impl Items<'_> {
    fn item<T: Serialize + ?Sized>(&mut self, value: &T) {
        self.count += 1;
        if self.kind == Kind::Tuple {
            return self.walk.again().field(&(self.count - 1).to_string()).value(value);
        }
        self.walk.add(1);
        match self.kind {
            Kind::List => self.walk.again().field("[]").at(self.count).value(value),
            _ => self.walk.again().field("{}").value(value),
        }
    }
}

macro_rules! sequences {
    ($($trait:ident: $method:ident),*) => {
        $(impl ser::$trait for Items<'_> {
            type Ok = ();
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
                self.item(value);
                Ok(())
            }

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        })*
    };
}

sequences!(SerializeSeq: serialize_element, SerializeTuple: serialize_element);
sequences!(SerializeTupleStruct: serialize_field, SerializeTupleVariant: serialize_field);

impl ser::SerializeMap for Items<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        if self.kind == Kind::Flattened
            && let Ok(serde_json::Value::String(name)) = serde_json::to_value(key)
        {
            self.next = Some(self.walk.again().field(&name).place);
            return Ok(());
        }
        let key = self.walk.key(key);
        self.walk.again().at(key).add(1);
        self.next = Some(self.walk.again().field("{}").at(key).place);
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let place = self.next.take().ok_or(std::fmt::Error)?;
        Walk { digest: self.walk.digest, place }.value(value);
        Ok(())
    }

    fn end(self) -> Result<(), Error> {
        Ok(())
    }
}

macro_rules! structs {
    ($($trait:ident),*) => {
        $(impl ser::$trait for Walk<'_> {
            type Ok = ();
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
                self.again().field(name).value(value);
                Ok(())
            }

            fn skip_field(&mut self, name: &'static str) -> Result<(), Error> {
                self.again().field(name);
                Ok(())
            }

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        })*
    };
}

structs!(SerializeStruct, SerializeStructVariant);
