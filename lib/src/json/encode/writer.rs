//! Writes the same text as serde_json, which looks up each byte of each string in a table.
//!
//! Here a string is checked many bytes at a time, and copied if it needs no escapes. Other strings, numbers and the
//! keys of maps are left to serde_json.

use std::io;

use serde::ser::{
    Serialize, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant, Serializer,
};
use serde_json::ser::Formatter;
use serde_json::{Error, Result};

use crate::json::verbatim;

/// serde_json's own types, such as `RawValue`, pass their text as a struct whose name has this prefix.
const VERBATIM_PREFIX: &str = "$serde_json::private::";

/// The initial capacity of the buffer, which is enough for most messages.
const FIRST_BYTES: usize = 256;

/// The room for a string and for the fields after it, so that those do not double the buffer of a long one. A server
/// counts a reply by its length, and would hold twice its limit.
#[inline(always)]
fn room_for(text: &str) -> usize {
    text.len() + text.len() / 16 + 64
}

/// The JSON of a message, written to an empty buffer. Also returns whether a value may have been lost: NaN, infinity
/// and `Some(None)` are all written as null. It stops in a list, a map or a string that goes beyond `bytes_max`,
/// with an error of the kind `OutOfMemory`.
#[inline]
pub(super) fn write<T: Serialize>(message: &T, buffer: String, bytes_max: usize) -> Result<(String, bool)> {
    // This asks whether the linked serde_json still marks raw JSON with the private name that this writer looks for.
    if !verbatim::is_understood() {
        return write_by_serde(message);
    }
    let mut writer = Writer::new(buffer, bytes_max);
    let written = message.serialize(&mut writer);
    writer.finish(written)
}

/// serde_json recognizes its raw JSON, but does not notice lost values.
#[cold]
fn write_by_serde(message: &dyn erased_serde::Serialize) -> Result<(String, bool)> {
    Ok((serde_json::to_string(message)?, true))
}

struct Writer {
    out: Vec<u8>,
    bytes_max: usize,
    may_have_lost: bool,
    /// Whether the next string is JSON already.
    is_verbatim: bool,
}

impl Writer {
    #[inline]
    fn new(buffer: String, bytes_max: usize) -> Self {
        // A new buffer costs less than growing an empty one.
        let out = if buffer.capacity() < FIRST_BYTES { Vec::with_capacity(FIRST_BYTES) } else { buffer.into_bytes() };
        Self { out, bytes_max, may_have_lost: false, is_verbatim: false }
    }

    #[inline]
    fn finish(self, written: Result<()>) -> Result<(String, bool)> {
        written?;
        let json = String::from_utf8(self.out).map_err(serde::ser::Error::custom)?;
        Ok((json, self.may_have_lost))
    }

    #[inline]
    fn write(&mut self, text: &str) -> Result<()> {
        self.out.extend_from_slice(text.as_bytes());
        Ok(())
    }

    fn by_serde<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        serde_json::to_writer(&mut self.out, value)
    }

    // Always inlined, so that the compiler checks the names of fields, which are constants.
    #[inline(always)]
    fn string(&mut self, text: &str) -> Result<()> {
        // Without an early return, the compiler checks many bytes at once.
        let needs_escapes =
            text.bytes().fold(false, |any, byte| any | (byte < b' ') | (byte == b'"') | (byte == b'\\'));
        self.out.reserve(room_for(text));
        if needs_escapes {
            return serde_json::to_writer(Bounded(self), text);
        }
        self.out.push(b'"');
        self.out.extend_from_slice(text.as_bytes());
        self.write("\"")
    }

    #[inline]
    fn check_size(&self) -> Result<()> {
        self.check_room(0).map_err(Error::io)
    }

    #[inline]
    fn check_room(&self, more_bytes: usize) -> io::Result<()> {
        if self.out.len() + more_bytes > self.bytes_max { Err(io::ErrorKind::OutOfMemory.into()) } else { Ok(()) }
    }

    /// Writes the name of a field or a variant.
    #[inline(always)]
    fn name(&mut self, name: &str) -> Result<()> {
        self.string(name)?;
        self.write(":")
    }

    /// Begins the object around the content of a variant.
    fn variant(&mut self, name: &str) -> Result<&mut Self> {
        self.write("{")?;
        self.name(name)?;
        Ok(self)
    }

    /// Begins a list or an object, which `end` will close.
    #[inline]
    fn parts(&mut self, begin: &str, end: &'static str) -> Result<Parts<'_>> {
        self.write(begin)?;
        Ok(Parts { writer: self, end, is_first: true })
    }
}

/// Takes a string with escapes, which can make it six times as long.
struct Bounded<'a>(&'a mut Writer);

impl io::Write for Bounded<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.check_room(bytes.len())?;
        self.0.out.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

macro_rules! by_serde {
    ($($method:ident: $ty:ty),*) => {
        $(#[inline]
        fn $method(self, value: $ty) -> Result<()> {
            self.by_serde(&value)
        })*
    };
}

impl<'a> Serializer for &'a mut Writer {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Parts<'a>;
    type SerializeTuple = Parts<'a>;
    type SerializeTupleStruct = Parts<'a>;
    type SerializeTupleVariant = Parts<'a>;
    type SerializeMap = Parts<'a>;
    type SerializeStruct = Parts<'a>;
    type SerializeStructVariant = Parts<'a>;

    by_serde! {
        serialize_bool: bool, serialize_char: char, serialize_bytes: &[u8],
        serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64, serialize_i128: i128,
        serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64, serialize_u128: u128
    }

    fn serialize_f32(self, float: f32) -> Result<()> {
        self.may_have_lost |= !float.is_finite();
        self.by_serde(&float)
    }

    fn serialize_f64(self, float: f64) -> Result<()> {
        self.may_have_lost |= !float.is_finite();
        self.by_serde(&float)
    }

    /// Writes a string in quotes. Raw JSON, such as a `RawValue`, also arrives as a string: `is_verbatim` announces it,
    /// and it is copied as it is.
    fn serialize_str(self, text: &str) -> Result<()> {
        self.check_room(text.len()).map_err(Error::io)?;
        if self.is_verbatim {
            self.is_verbatim = false;
            self.out.reserve(room_for(text));
            return self.write(text);
        }
        self.string(text)
    }

    fn serialize_none(self) -> Result<()> {
        self.write("null")
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        let begin = self.out.len();
        value.serialize(&mut *self)?;
        self.may_have_lost |= self.out[begin..].trim_ascii() == b"null";
        Ok(())
    }

    fn serialize_unit(self) -> Result<()> {
        self.write("null")
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<()> {
        self.write("null")
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<()> {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<()> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<()> {
        // The JSON is `{"variant":value}`, and `self.variant` writes the part before the value.
        value.serialize(self.variant(variant)?)?;
        self.write("}")
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts<'a>> {
        self.parts("[", "]")
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts<'a>> {
        self.parts("[", "]")
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Parts<'a>> {
        self.parts("[", "]")
    }

    fn serialize_tuple_variant(self, _: &'static str, _: u32, variant: &'static str, _: usize) -> Result<Parts<'a>> {
        self.variant(variant)?.parts("[", "]}")
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Parts<'a>> {
        self.parts("{", "}")
    }

    #[inline]
    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Parts<'a>> {
        self.is_verbatim = name.starts_with(VERBATIM_PREFIX);
        if self.is_verbatim { self.parts("", "") } else { self.parts("{", "}") }
    }

    fn serialize_struct_variant(self, _: &'static str, _: u32, variant: &'static str, _: usize) -> Result<Parts<'a>> {
        self.variant(variant)?.parts("{", "}}")
    }
}

/// Writes the elements of a list, a map or a struct.
struct Parts<'a> {
    writer: &'a mut Writer,
    end: &'static str,
    is_first: bool,
}

impl Parts<'_> {
    /// Writes the comma before an element, unless it is the first one.
    #[inline]
    fn next(&mut self) -> &mut Writer {
        if !self.is_first {
            self.writer.out.push(b',');
        }
        self.is_first = false;
        self.writer
    }
}

macro_rules! elements {
    ($($interface:ident: $method:ident),*) => {
        $(impl $interface for Parts<'_> {
            type Ok = ();
            type Error = Error;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
                self.writer.check_size()?;
                value.serialize(self.next())
            }

            #[inline]
            fn end(self) -> Result<()> {
                self.writer.write(self.end)
            }
        })*
    };
}

macro_rules! fields {
    ($($interface:ident),*) => {
        $(impl $interface for Parts<'_> {
            type Ok = ();
            type Error = Error;

            #[inline(always)]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<()> {
                if !self.writer.is_verbatim {
                    self.next().name(name)?;
                }
                value.serialize(&mut *self.writer)
            }

            #[inline]
            fn end(self) -> Result<()> {
                self.writer.write(self.end)
            }
        })*
    };
}

elements! {
    SerializeSeq: serialize_element, SerializeTuple: serialize_element, SerializeTupleStruct: serialize_field,
    SerializeTupleVariant: serialize_field
}
fields! { SerializeStruct, SerializeStructVariant }

impl SerializeMap for Parts<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        // serde_json has rules of its own for keys, such as quotes around numbers, and applies them only within a map.
        let mut serializer = serde_json::Serializer::with_formatter(&mut self.next().out, KeyOnly);
        let mut map = serializer.serialize_map(None)?;
        map.serialize_key(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        self.writer.check_size()?;
        self.writer.write(":")?;
        value.serialize(&mut *self.writer)
    }

    fn end(self) -> Result<()> {
        self.writer.write(self.end)
    }
}

/// Lets serde_json write the first key of a map without the brace before it.
struct KeyOnly;

impl Formatter for KeyOnly {
    fn begin_object<W: io::Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
