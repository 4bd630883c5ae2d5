//! Writes a state as CBOR, and notes whether JSON would hold it too.

use serde::ser::{self, Serialize, Serializer};

use super::{DEPTH_MAX, Error, MAGIC, SOME, byte, major};

/// The deepest nesting that serde_json reads by default.
const JSON_DEPTH_MAX: usize = 127;

/// A state as CBOR.
pub(super) struct Written {
    pub(super) cbor: Vec<u8>,
    pub(super) fits_json: bool,
}

pub(super) fn write<T: Serialize>(state: &T) -> Result<Written, Error> {
    write_after(MAGIC.to_vec(), state)
}

pub(super) fn write_after<T: Serialize>(cbor: Vec<u8>, state: &T) -> Result<Written, Error> {
    let mut writer = Writer { cbor, depth: 0, fits_json: true };
    state.serialize(&mut writer)?;
    Ok(Written { cbor: writer.cbor, fits_json: writer.fits_json })
}

struct Writer {
    cbor: Vec<u8>,
    depth: usize,
    fits_json: bool,
}

/// The first byte of an item and its number, with their length.
fn head(major: u8, number: u64) -> ([u8; 9], usize) {
    let (info, bytes) = match number {
        0..24 => (number as u8, 0),
        24..0x100 => (24, 1),
        0x100..0x1_0000 => (25, 2),
        0x1_0000..0x1_0000_0000 => (26, 4),
        _ => (27, 8),
    };
    let mut head = [major | info; 9];
    head[1..=bytes].copy_from_slice(&number.to_be_bytes()[8 - bytes..]);
    (head, 1 + bytes)
}

impl Writer {
    fn item(&mut self, major: u8, number: u64, content: &[u8]) -> Result<(), Error> {
        let (head, length) = head(major, number);
        self.cbor.extend_from_slice(&head[..length]);
        self.cbor.extend_from_slice(content);
        Ok(())
    }

    fn byte(&mut self, byte: u8, content: &[u8]) -> Result<(), Error> {
        self.cbor.push(byte);
        self.cbor.extend_from_slice(content);
        Ok(())
    }

    fn integer(&mut self, major: u8, big: u8, number: u128) -> Result<(), Error> {
        // serde reads nothing below `i64::MIN` as 64 bits.
        let small_max = if major == major::NEGATIVE { i64::MAX.cast_unsigned() } else { u64::MAX };
        if number <= u128::from(small_max) {
            return self.item(major, number as u64, &[]);
        }
        self.cbor.push(big);
        self.item(major::BYTES, 16, &number.to_be_bytes())
    }

    fn open(&mut self, first: u8) -> Result<(), Error> {
        self.depth += 1;
        self.fits_json &= self.depth <= JSON_DEPTH_MAX;
        if self.depth > DEPTH_MAX { Err(Error::too_deep()) } else { self.byte(first, &[]) }
    }

    fn close(&mut self, levels: usize) -> Result<(), Error> {
        self.depth -= levels;
        self.cbor.extend(std::iter::repeat_n(byte::END, levels));
        Ok(())
    }

    /// Begins the map whose only key is the name of a variant.
    fn variant(&mut self, name: &str) -> Result<&mut Self, Error> {
        self.open(byte::MAP)?;
        self.serialize_str(name)?;
        Ok(self)
    }
}

macro_rules! widened {
    ($wide:ident: $($method:ident: $type:ty),*) => {
        $(fn $method(self, value: $type) -> Result<(), Error> {
            self.$wide(value.into())
        })*
    };
}

impl Serializer for &mut Writer {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    widened!(serialize_i128: serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64);
    widened!(serialize_u128: serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64);

    fn serialize_bool(self, value: bool) -> Result<(), Error> {
        self.byte(if value { byte::TRUE } else { byte::FALSE }, &[])
    }

    fn serialize_i128(self, value: i128) -> Result<(), Error> {
        match u128::try_from(value) {
            Ok(value) => self.serialize_u128(value),
            Err(_) => self.integer(major::NEGATIVE, byte::BIG_NEGATIVE, !value.cast_unsigned()),
        }
    }

    fn serialize_u128(self, value: u128) -> Result<(), Error> {
        self.integer(major::UNSIGNED, byte::BIG_UNSIGNED, value)
    }

    fn serialize_f32(self, value: f32) -> Result<(), Error> {
        self.fits_json &= value.is_finite();
        self.byte(byte::F32, &value.to_be_bytes())
    }

    fn serialize_f64(self, value: f64) -> Result<(), Error> {
        self.fits_json &= value.is_finite();
        self.byte(byte::F64, &value.to_be_bytes())
    }

    fn serialize_char(self, value: char) -> Result<(), Error> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, value: &str) -> Result<(), Error> {
        self.item(major::TEXT, value.len() as u64, value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<(), Error> {
        self.item(major::BYTES, value.len() as u64, value)
    }

    fn serialize_none(self) -> Result<(), Error> {
        self.byte(byte::NULL, &[])
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        let begin = self.cbor.len();
        value.serialize(&mut *self)?;
        let (some, length) = head(major::TAG, SOME);
        let content = &self.cbor[begin..];
        if matches!(content, [byte::NULL | byte::UNDEFINED]) || content.starts_with(&some[..length]) {
            self.cbor.splice(begin..begin, some[..length].iter().copied());
            self.fits_json = false;
        }
        Ok(())
    }

    fn serialize_unit(self) -> Result<(), Error> {
        self.byte(byte::UNDEFINED, &[])
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Error> {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<(), Error> {
        self.serialize_str(variant)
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
        value.serialize(self.variant(variant)?)?;
        self.close(1)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Error> {
        self.open(byte::ARRAY).map(|()| self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        self.serialize_seq(None)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self, Error> {
        self.serialize_seq(None)
    }

    fn serialize_tuple_variant(self, _: &'static str, _: u32, variant: &'static str, _: usize) -> Result<Self, Error> {
        self.variant(variant)?.serialize_seq(None)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, Error> {
        self.open(byte::MAP).map(|()| self)
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self, Error> {
        self.serialize_map(None)
    }

    fn serialize_struct_variant(self, _: &'static str, _: u32, variant: &'static str, _: usize) -> Result<Self, Error> {
        self.variant(variant)?.serialize_map(None)
    }
}

macro_rules! sequences {
    ($($trait:ident: $method:ident, $levels:literal);*) => {
        $(impl ser::$trait for &mut Writer {
            type Ok = ();
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
                value.serialize(&mut **self)
            }

            fn end(self) -> Result<(), Error> {
                self.close($levels)
            }
        })*
    };
}

sequences!(SerializeSeq: serialize_element, 1; SerializeTuple: serialize_element, 1);
sequences!(SerializeTupleStruct: serialize_field, 1; SerializeTupleVariant: serialize_field, 2);

macro_rules! structs {
    ($($trait:ident, $levels:literal);*) => {
        $(impl ser::$trait for &mut Writer {
            type Ok = ();
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
                self.serialize_str(name)?;
                value.serialize(&mut **self)
            }

            fn end(self) -> Result<(), Error> {
                self.close($levels)
            }
        })*
    };
}

structs!(SerializeStruct, 1; SerializeStructVariant, 2);

impl ser::SerializeMap for &mut Writer {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        let begin = self.cbor.len();
        key.serialize(&mut **self)?;
        let first = self.cbor.get(begin).copied();
        self.fits_json &= !matches!(first, Some(byte::ARRAY | byte::MAP | byte::NULL | byte::UNDEFINED));
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        value.serialize(&mut **self)
    }

    fn end(self) -> Result<(), Error> {
        self.close(1)
    }
}
