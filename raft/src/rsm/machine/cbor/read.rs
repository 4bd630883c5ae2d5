//! Reads the CBOR that `write.rs` writes. Any other bytes are an error.

use std::collections::BTreeMap;

use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Error as _, Visitor};

use super::{DEPTH_MAX, Error, MAJOR_BITS, SOME, byte, major};

/// A survey notes at most this many structs. Only a recursive type has more outer ones.
const NOTED_STRUCTS_MAX: usize = 512;

/// Decodes one value, which must use up all bytes. They do not include the magic bytes of a snapshot.
pub(super) fn read<T: DeserializeOwned>(cbor: &[u8]) -> Result<T, Error> {
    Reader::new(cbor).whole()
}

/// Decodes a value like [`read`], and returns the names that serde accepts in each of its [outer](super::survey)
/// structs. Each is found by the number of bytes from its start to the end.
pub(super) fn read_noting_structs<T: DeserializeOwned>(cbor: &[u8]) -> Result<StructNames, Error> {
    let mut reader = Reader { outer_depth: Some(0), ..Reader::new(cbor) };
    reader.whole::<T>()?;
    Ok(reader.structs)
}

pub(super) type StructNames = BTreeMap<usize, &'static [&'static str]>;

pub(super) struct Reader<'de> {
    /// The bytes that have not been read yet.
    rest: &'de [u8],
    /// How many arrays, maps and tags are open.
    depth: usize,
    /// How many outer structs are open. `None` unless they are noted.
    outer_depth: Option<usize>,
    structs: StructNames,
    /// The names of the innermost struct's fields that are likely to come next, in their order.
    next_names: &'static [&'static str],
}

fn cut_off() -> Error {
    Error::custom("the state is cut off")
}

fn unexpected(first: u8) -> Error {
    Error::custom(format_args!("the state has an unexpected byte, {first:#04x}"))
}

impl<'de> Reader<'de> {
    pub(super) fn new(cbor: &'de [u8]) -> Self {
        Self { rest: cbor, depth: 0, outer_depth: None, structs: StructNames::new(), next_names: &[] }
    }

    pub(super) fn rest(&self) -> &'de [u8] {
        self.rest
    }

    /// Decodes one value, which must use up all bytes.
    fn whole<T: DeserializeOwned>(&mut self) -> Result<T, Error> {
        let value = T::deserialize(&mut *self)?;
        if self.rest.is_empty() { Ok(value) } else { Err(Error::custom("bytes follow the state")) }
    }

    /// Consumes the name of the next field if it is the likely one. That is quicker than checking a text for UTF-8,
    /// which matters because each write of a row decodes it twice.
    #[inline]
    fn take_next_name(&mut self) -> Option<&'static str> {
        let (name, later_names) = self.next_names.split_first()?;
        let (first, rest) = self.rest.split_first()?;
        // Only a length below 24 is in the first byte.
        if name.len() >= 24 || *first != major::TEXT | name.len() as u8 {
            return None;
        }
        self.rest = rest.strip_prefix(name.as_bytes())?;
        self.next_names = later_names;
        Some(name)
    }

    /// Notes the struct that comes next if it is an outer one, and returns whether it is.
    #[inline]
    fn begin_struct(&mut self, names: &'static [&'static str]) -> bool {
        let is_outer = self.outer_depth == Some(self.depth) && self.structs.len() < NOTED_STRUCTS_MAX;
        if is_outer {
            self.structs.insert(self.rest.len(), names);
            self.outer_depth = Some(self.depth + 1);
        }
        is_outer
    }

    /// Consumes the next byte if it is this one, and returns whether it was.
    pub(super) fn take_if(&mut self, expected: u8) -> bool {
        let Some(rest) = self.rest.strip_prefix(&[expected]) else { return false };
        self.rest = rest;
        true
    }

    /// The next byte, without consuming it.
    #[inline]
    pub(super) fn peek(&self) -> Result<u8, Error> {
        self.rest.first().copied().ok_or_else(cut_off)
    }

    /// Consumes the next `N` bytes.
    fn take_bytes<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(cut_off)?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// Consumes the next byte, which must be `expected`.
    fn expect(&mut self, expected: u8) -> Result<(), Error> {
        let [first] = self.take_bytes()?;
        if first == expected { Ok(()) } else { Err(unexpected(first)) }
    }

    /// Consumes the argument of the item whose first byte was just read: a value, length or tag (RFC 8949, section 3).
    /// The low five bits of that byte are the argument itself, or announce one of 1, 2, 4 or 8 bytes.
    #[inline]
    fn argument(&mut self, first: u8) -> Result<u64, Error> {
        Ok(match first & !MAJOR_BITS {
            small @ 0..24 => small.into(),
            24 => u8::from_be_bytes(self.take_bytes()?).into(),
            25 => u16::from_be_bytes(self.take_bytes()?).into(),
            26 => u32::from_be_bytes(self.take_bytes()?).into(),
            27 => u64::from_be_bytes(self.take_bytes()?),
            _ => return Err(unexpected(first)),
        })
    }

    /// Consumes the length and the content of the text or the bytes whose first byte was just read.
    #[inline]
    fn content(&mut self, first: u8) -> Result<&'de [u8], Error> {
        let length = usize::try_from(self.argument(first)?).map_err(|_| cut_off())?;
        self.rest.split_off(..length).ok_or_else(cut_off)
    }

    /// Consumes what follows the tag of a big integer, which is always a string of 16 bytes.
    fn big_integer(&mut self) -> Result<u128, Error> {
        self.expect(major::BYTES | 16)?;
        self.take_bytes().map(u128::from_be_bytes)
    }

    /// Enters one more level of nesting. The limit keeps damaged bytes from overflowing the stack.
    fn descend(&mut self) -> Result<(), Error> {
        self.depth += 1;
        if self.depth > DEPTH_MAX { Err(Error::too_deep()) } else { Ok(()) }
    }

    /// Reads the content of an array or a map, and its end.
    fn container<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        self.descend()?;
        let value = read(self)?;
        self.depth -= 1;
        self.expect(byte::END)?;
        Ok(value)
    }

    /// Reads an item that contains no other. It is not inlined, which keeps the frame of `deserialize_any` small: that
    /// is on the stack once for each level.
    #[inline(never)]
    fn scalar<V: Visitor<'de>>(&mut self, first: u8, visitor: V) -> Result<V::Value, Error> {
        match (first & MAJOR_BITS, first) {
            // The first four arms match on the major type. The rest match on the whole first byte.
            (major::UNSIGNED, _) => visitor.visit_u64(self.argument(first)?),
            // A negative number is stored as its complement: -1 as 0, and -300 as 299.
            (major::NEGATIVE, _) => visitor.visit_i64(!i64::try_from(self.argument(first)?).map_err(Error::custom)?),
            (major::BYTES, _) => visitor.visit_borrowed_bytes(self.content(first)?),
            (major::TEXT, _) => {
                visitor.visit_borrowed_str(str::from_utf8(self.content(first)?).map_err(Error::custom)?)
            }
            (_, byte::BIG_UNSIGNED) => visitor.visit_u128(self.big_integer()?),
            (_, byte::BIG_NEGATIVE) => visitor.visit_i128(!i128::try_from(self.big_integer()?).map_err(Error::custom)?),
            (_, byte::FALSE | byte::TRUE) => visitor.visit_bool(first == byte::TRUE),
            (_, byte::NULL | byte::UNDEFINED) => visitor.visit_unit(),
            (_, byte::F32) => visitor.visit_f32(f32::from_be_bytes(self.take_bytes()?)),
            (_, byte::F64) => visitor.visit_f64(f64::from_be_bytes(self.take_bytes()?)),
            _ => Err(unexpected(first)),
        }
    }

    /// Consumes the tag [`SOME`] if it comes next, and returns whether it did.
    #[inline]
    fn take_some_tag(&mut self) -> bool {
        let Some(rest) = self.rest.strip_prefix(&SOME) else { return false };
        self.rest = rest;
        true
    }

    /// Reads the content of a `Some` after its tag. Tags can be nested, so each counts as a level.
    fn tagged_some<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        self.descend()?;
        let value = visitor.visit_some(&mut *self);
        self.depth -= 1;
        value
    }
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.take_some_tag() {
            return self.tagged_some(visitor);
        }
        match self.take_bytes()? {
            [byte::ARRAY] => self.container(|reader| visitor.visit_seq(reader)),
            [byte::MAP] => self.container(|reader| visitor.visit_map(reader)),
            [first] => self.scalar(first, visitor),
        }
    }

    /// As in JSON, `null` and `undefined` are `None`, and any other item is the content of a `Some`. Only a `Some`
    /// whose content would be taken for `None` has a tag.
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.take_some_tag() {
            return self.tagged_some(visitor);
        }
        match self.peek()? {
            byte::NULL | byte::UNDEFINED => {
                self.take_bytes::<1>()?;
                visitor.visit_none()
            }
            _ => visitor.visit_some(self),
        }
    }

    /// serde_json's `RawValue` asks for a newtype, but is written as a struct and expects one.
    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        if name.starts_with("$serde_json::") {
            self.deserialize_any(visitor)
        } else {
            visitor.visit_newtype_struct(self)
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let is_outer = self.begin_struct(names);
        let outer_names = std::mem::replace(&mut self.next_names, names);
        let value = self.deserialize_any(visitor);
        self.next_names = outer_names;
        if is_outer {
            self.outer_depth = Some(self.depth);
        }
        value
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.take_next_name() {
            Some(name) => visitor.visit_borrowed_str(name),
            None => self.deserialize_any(visitor),
        }
    }

    /// As in JSON, a variant with content is a map with one entry, and a unit variant is its name.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.take_bytes()? {
            [byte::MAP] => self.container(|reader| visitor.visit_enum(de::value::MapAccessDeserializer::new(reader))),
            [first] if first & MAJOR_BITS == major::TEXT => {
                let name = str::from_utf8(self.content(first)?).map_err(Error::custom)?;
                visitor.visit_enum(de::value::BorrowedStrDeserializer::new(name))
            }
            [first] => Err(unexpected(first)),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map ignored_any
    }
}

impl<'de> de::SeqAccess<'de> for Reader<'de> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        if self.peek()? == byte::END { Ok(None) } else { seed.deserialize(self).map(Some) }
    }
}

impl<'de> de::MapAccess<'de> for Reader<'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        // A map ends with the same byte as an array, so its next key is read like the next element.
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(self)
    }
}
