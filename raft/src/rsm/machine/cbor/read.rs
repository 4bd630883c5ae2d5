//! Reads the CBOR that `write.rs` writes. Any other bytes are an error.

use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Error as _, Visitor};

use super::{DEPTH_MAX, Error, SOME, byte, major};

/// The bits of a first byte that hold its major type.
const MAJOR: u8 = 0xe0;

pub(super) fn read<T: DeserializeOwned>(cbor: &[u8]) -> Result<T, Error> {
    let mut reader = Reader { rest: cbor, depth: 0 };
    let state = T::deserialize(&mut reader)?;
    if reader.rest.is_empty() { Ok(state) } else { Err(Error::custom("bytes follow the state")) }
}

struct Reader<'de> {
    rest: &'de [u8],
    depth: usize,
}

fn cut_off() -> Error {
    Error::custom("the state is cut off")
}

fn unexpected(first: u8) -> Error {
    Error::custom(format_args!("the state has an unexpected byte, {first:#04x}"))
}

impl<'de> Reader<'de> {
    fn peek(&self) -> Result<u8, Error> {
        self.rest.first().copied().ok_or_else(cut_off)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(cut_off)?;
        self.rest = rest;
        Ok(*bytes)
    }

    fn expect(&mut self, expected: u8) -> Result<(), Error> {
        let [first] = self.array()?;
        if first == expected { Ok(()) } else { Err(unexpected(first)) }
    }

    /// The number of the item whose first byte was read.
    fn number(&mut self, first: u8) -> Result<u64, Error> {
        Ok(match first & !MAJOR {
            small @ 0..24 => small.into(),
            24 => u8::from_be_bytes(self.array()?).into(),
            25 => u16::from_be_bytes(self.array()?).into(),
            26 => u32::from_be_bytes(self.array()?).into(),
            27 => u64::from_be_bytes(self.array()?),
            _ => return Err(unexpected(first)),
        })
    }

    fn bytes(&mut self, first: u8) -> Result<&'de [u8], Error> {
        let length = usize::try_from(self.number(first)?).map_err(|_| cut_off())?;
        self.rest.split_off(..length).ok_or_else(cut_off)
    }

    fn big(&mut self) -> Result<u128, Error> {
        self.expect(major::BYTES | 16)?;
        self.array().map(u128::from_be_bytes)
    }

    fn descend(&mut self) -> Result<(), Error> {
        self.depth += 1;
        if self.depth > DEPTH_MAX { Err(Error::too_deep()) } else { Ok(()) }
    }

    /// Reads the content of an array or a map, and its end.
    fn within<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        self.descend()?;
        let value = read(self)?;
        self.depth -= 1;
        self.expect(byte::END).map(|()| value)
    }

    /// Reads an item that contains no other. It is apart from `deserialize_any`, whose frame is on the stack once for
    /// each level.
    #[inline(never)]
    fn scalar<V: Visitor<'de>>(&mut self, first: u8, visitor: V) -> Result<V::Value, Error> {
        match (first & MAJOR, first) {
            (major::UNSIGNED, _) => visitor.visit_u64(self.number(first)?),
            (major::NEGATIVE, _) => visitor.visit_i64(!i64::try_from(self.number(first)?).map_err(Error::custom)?),
            (major::BYTES, _) => visitor.visit_borrowed_bytes(self.bytes(first)?),
            (major::TEXT, _) => visitor.visit_borrowed_str(str::from_utf8(self.bytes(first)?).map_err(Error::custom)?),
            (_, byte::BIG_UNSIGNED) => visitor.visit_u128(self.big()?),
            (_, byte::BIG_NEGATIVE) => visitor.visit_i128(!i128::try_from(self.big()?).map_err(Error::custom)?),
            (_, byte::FALSE | byte::TRUE) => visitor.visit_bool(first == byte::TRUE),
            (_, byte::NULL | byte::UNDEFINED) => visitor.visit_unit(),
            (_, byte::F32) => visitor.visit_f32(f32::from_be_bytes(self.array()?)),
            (_, byte::F64) => visitor.visit_f64(f64::from_be_bytes(self.array()?)),
            _ => Err(unexpected(first)),
        }
    }

    /// Takes the tag [`SOME`], if it comes next.
    fn take_some(&mut self) -> bool {
        let mut ahead = Reader { rest: self.rest, depth: 0 };
        let is_some = ahead.array().is_ok_and(|[first]| first & MAJOR == major::TAG && ahead.is_some(first));
        if is_some {
            self.rest = ahead.rest;
        }
        is_some
    }

    fn is_some(&mut self, first: u8) -> bool {
        self.number(first).is_ok_and(|tag| tag == SOME)
    }

    fn some<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        self.descend()?;
        let value = visitor.visit_some(&mut *self);
        self.depth -= 1;
        value
    }
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.take_some() {
            return self.some(visitor);
        }
        match self.array()? {
            [byte::ARRAY] => self.within(|reader| visitor.visit_seq(reader)),
            [byte::MAP] => self.within(|reader| visitor.visit_map(reader)),
            [first] => self.scalar(first, visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.take_some() {
            return self.some(visitor);
        }
        match self.peek()? {
            byte::NULL | byte::UNDEFINED => self.array::<1>().and_then(|_| visitor.visit_none()),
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

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.array()? {
            [byte::MAP] => self.within(|reader| visitor.visit_enum(de::value::MapAccessDeserializer::new(reader))),
            [first] if first & MAJOR == major::TEXT => {
                let name = str::from_utf8(self.bytes(first)?).map_err(Error::custom)?;
                visitor.visit_enum(de::value::BorrowedStrDeserializer::new(name))
            }
            [first] => Err(unexpected(first)),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map struct identifier ignored_any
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
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(self)
    }
}
