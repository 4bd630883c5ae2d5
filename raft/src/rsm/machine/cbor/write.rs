//! Writes a state as CBOR.

use serde::ser::{self, Serialize, Serializer};

use super::{DEPTH_MAX, Error, MAGIC, SOME, byte, major};

/// A text that outgrows the buffer leaves this part of its length free for what follows it.
const SPARE_PART: usize = 16;

/// Encodes a snapshot: [`MAGIC`], and then the state.
pub(super) fn write<T: Serialize>(state: &T) -> Result<Vec<u8>, Error> {
    write_after(MAGIC.to_vec(), state)
}

/// Appends a value to the bytes in `cbor`.
pub(super) fn write_after<T: Serialize>(cbor: Vec<u8>, state: &T) -> Result<Vec<u8>, Error> {
    let mut writer = Writer { cbor, depth: 0 };
    state.serialize(&mut writer)?;
    Ok(writer.cbor)
}

struct Writer {
    cbor: Vec<u8>,
    /// How many arrays and maps are open.
    depth: usize,
}

// Some of these methods cannot fail. They return a `Result` so that the methods of `Serializer` can end with them.
impl Writer {
    /// Appends the start of an item: its major type and its argument, which is a value or a length (RFC 8949, section
    /// 3). An argument below 24 is in the low five bits of the first byte. Otherwise those are 24 to 27, and the
    /// argument follows in 1, 2, 4 or 8 big-endian bytes: the number 300 is `19 01 2c`.
    fn head(&mut self, major: u8, argument: u64) -> Result<(), Error> {
        match argument {
            0..24 => self.fixed_item(major | argument as u8, &[]),
            24..0x100 => self.fixed_item(major | 24, &[argument as u8]),
            0x100..0x1_0000 => self.fixed_item(major | 25, &(argument as u16).to_be_bytes()),
            0x1_0000..0x1_0000_0000 => self.fixed_item(major | 26, &(argument as u32).to_be_bytes()),
            _ => self.fixed_item(major | 27, &argument.to_be_bytes()),
        }
    }

    /// Appends a head, and the content whose length it gives.
    fn item(&mut self, major: u8, content: &[u8]) -> Result<(), Error> {
        self.head(major, content.len() as u64)?;
        // A large text would fill the buffer exactly, and the next byte would double it.
        if content.len() > self.cbor.capacity() {
            self.cbor.reserve(content.len() + content.len() / SPARE_PART);
        }
        self.cbor.extend_from_slice(content);
        Ok(())
    }

    /// Appends a first byte, and the content that it announces, if any.
    #[inline]
    fn fixed_item(&mut self, first: u8, content: &[u8]) -> Result<(), Error> {
        self.cbor.push(first);
        self.cbor.extend_from_slice(content);
        Ok(())
    }

    /// Appends an integer that needs more than 64 bits, as its tag and a string of 16 bytes.
    fn big_integer(&mut self, tag: u8, magnitude: u128) -> Result<(), Error> {
        self.cbor.push(tag);
        self.item(major::BYTES, &magnitude.to_be_bytes())
    }

    /// Begins an array or a map. Fails at a depth that could not be read again.
    fn open(&mut self, first: u8) -> Result<(), Error> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Error::too_deep());
        }
        self.cbor.push(first);
        Ok(())
    }

    /// Ends this many arrays or maps.
    fn close(&mut self, levels: usize) -> Result<(), Error> {
        self.depth -= levels;
        self.cbor.extend(std::iter::repeat_n(byte::END, levels));
        Ok(())
    }

    /// Begins the map whose only key is the name of a variant. The content of the variant must follow.
    fn open_variant(&mut self, name: &str) -> Result<&mut Self, Error> {
        self.open(byte::MAP)?;
        self.serialize_str(name)?;
        Ok(self)
    }
}

/// Implements methods for narrow integers with that for a wide one. The encoding depends only on the value.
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
        self.fixed_item(if value { byte::TRUE } else { byte::FALSE }, &[])
    }

    fn serialize_i128(self, value: i128) -> Result<(), Error> {
        if value >= 0 {
            return self.serialize_u128(value.cast_unsigned());
        }
        // A negative number is stored as its complement: -1 as 0, and -300 as 299.
        let complement = !value.cast_unsigned();
        // An argument could hold numbers down to -2^64, but serde reads nothing below `i64::MIN` as 64 bits.
        if value >= i128::from(i64::MIN) {
            self.head(major::NEGATIVE, complement as u64)
        } else {
            self.big_integer(byte::BIG_NEGATIVE, complement)
        }
    }

    fn serialize_u128(self, value: u128) -> Result<(), Error> {
        match u64::try_from(value) {
            Ok(value) => self.head(major::UNSIGNED, value),
            Err(_) => self.big_integer(byte::BIG_UNSIGNED, value),
        }
    }

    fn serialize_f32(self, value: f32) -> Result<(), Error> {
        self.fixed_item(byte::F32, &value.to_be_bytes())
    }

    fn serialize_f64(self, value: f64) -> Result<(), Error> {
        self.fixed_item(byte::F64, &value.to_be_bytes())
    }

    fn serialize_char(self, value: char) -> Result<(), Error> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, value: &str) -> Result<(), Error> {
        self.item(major::TEXT, value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<(), Error> {
        self.item(major::BYTES, value)
    }

    fn serialize_none(self) -> Result<(), Error> {
        self.fixed_item(byte::NULL, &[])
    }

    /// As in JSON, a `Some` is just its content, unless a reader would take that for `None` or for an outer tag. So
    /// `Some(None)` is the tag [`SOME`] and `null`, and `Some(Some(None))` has two such tags.
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        let start = self.cbor.len();
        value.serialize(&mut *self)?;
        let content = &self.cbor[start..];
        let is_ambiguous = matches!(content, [byte::NULL | byte::UNDEFINED]) || content.starts_with(&SOME);
        if is_ambiguous {
            self.cbor.splice(start..start, SOME);
        }
        Ok(())
    }

    fn serialize_unit(self) -> Result<(), Error> {
        self.fixed_item(byte::UNDEFINED, &[])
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
        // As in JSON, this is the map `{variant: value}`, which leaves one level to close.
        value.serialize(self.open_variant(variant)?)?;
        self.close(1)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Error> {
        self.open(byte::ARRAY)?;
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        self.serialize_seq(None)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self, Error> {
        self.serialize_seq(None)
    }

    fn serialize_tuple_variant(self, _: &'static str, _: u32, variant: &'static str, _: usize) -> Result<Self, Error> {
        self.open_variant(variant)?.serialize_seq(None)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, Error> {
        self.open(byte::MAP)?;
        Ok(self)
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self, Error> {
        self.serialize_map(None)
    }

    fn serialize_struct_variant(self, _: &'static str, _: u32, variant: &'static str, _: usize) -> Result<Self, Error> {
        self.open_variant(variant)?.serialize_map(None)
    }
}

/// Implements serde's traits for sequences. `$levels` is 2 for a variant, whose end also closes the map around it.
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

/// Implements serde's traits for structs, as maps with the names of the fields as keys. `$levels` is as for sequences.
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
        key.serialize(&mut **self)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        value.serialize(&mut **self)
    }

    fn end(self) -> Result<(), Error> {
        self.close(1)
    }
}
