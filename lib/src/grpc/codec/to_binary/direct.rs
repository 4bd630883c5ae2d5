//! A shortcut for replies. serde has written them without white space, mostly as objects with texts and whole numbers.
//!
//! Those parts are read here in a third of the time, and any other value is left to serde_json. After anything
//! unexpected, the whole message is read again the usual way, which finds the error.
//!
//! To *take* a value is to read it from the beginning of `json`, and to advance `json` past it. A function that cannot
//! take its value returns `None`, and may leave partial output behind.

use serde::de::{DeserializeSeed, Visitor};
use serde_json::Deserializer;
use serde_json::value::RawValue;
use traitwire_schema::grpc::{Element, Field, Form, Label, Type};

use super::{DEPTH_MAX, FieldSeed, Scalar, Writer};

/// Any number with this many digits fits 64 bits.
const DIGITS_MAX: usize = 19;

/// Writes the message that `json` is. Returns `None` if it gives up.
pub(super) fn transcode<'a>(writer: &mut Writer<'a>, message_type: &'a Type, mut json: &str) -> Option<()> {
    message(writer, message_type, &mut json)?;
    if json.is_empty() { Some(()) } else { None }
}

/// Whether this shortcut can read a message of this type.
fn is_plain(message_type: &Type) -> bool {
    matches!(message_type.form, Form::Object | Form::Value) && !message_type.is_oneof
}

/// Skips `expected`. Returns `None`, and consumes nothing, if the JSON begins with something else.
fn skip(json: &mut &str, expected: char) -> Option<()> {
    *json = json.strip_prefix(expected)?;
    Some(())
}

/// Takes a message from the beginning of `json`, and writes its fields. Gives up at an unknown key, at the limit of
/// nesting, and for a type that is not *plain*: an object or a single value, without a `oneof`.
fn message<'a>(writer: &mut Writer<'a>, message_type: &'a Type, json: &mut &str) -> Option<()> {
    if writer.depth == DEPTH_MAX || !is_plain(message_type) {
        return None;
    }
    writer.depth += 1;
    if message_type.form == Form::Value {
        // The JSON is the value of the only field, with no object around it.
        field(writer, &message_type.fields[0], json)?;
    } else {
        // Keys usually come in the order of the fields, so the search begins after the previous one and wraps around.
        let mut next = 0;
        separated(json, ['{', '}'], |json| {
            let is_here = |index: &usize| json.starts_with(&message_type.fields[*index].quoted_key);
            let index = (next..message_type.fields.len()).find(is_here).or_else(|| (0..next).find(is_here))?;
            *json = json[message_type.fields[index].quoted_key.len()..].strip_prefix(':')?;
            next = index + 1;
            field(writer, &message_type.fields[index], json)
        })?;
    }
    writer.depth -= 1;
    Some(())
}

/// Takes an object or a list between the brackets `open` and `close`. `part` takes each of its members.
fn separated(json: &mut &str, [open, close]: [char; 2], mut part: impl FnMut(&mut &str) -> Option<()>) -> Option<()> {
    skip(json, open)?;
    if skip(json, close).is_some() {
        return Some(());
    }
    loop {
        part(json)?;
        if skip(json, ',').is_none() {
            return skip(json, close);
        }
    }
}

/// Takes the value of a field, and writes the field. A null that stands for an absent field writes nothing.
fn field<'a>(writer: &mut Writer<'a>, field: &'a Field, json: &mut &str) -> Option<()> {
    let Field { label, element, number, .. } = *field;
    if field.is_nullable
        && let Some(rest) = json.strip_prefix("null")
    {
        *json = rest;
        return Some(());
    }
    let types = writer.types;
    // proto3 leaves out a zero, except in an optional field, where it differs from a missing value.
    let skips_zero = label == Label::Single;
    // Takes one message, and writes it after the key of this field and its length.
    let mut nested = |type_index: usize, json: &mut &str| {
        writer.delimited(number, |writer| message(writer, &types[type_index], json).ok_or(())).ok()
    };
    match (label, element) {
        (Label::Repeated, Element::Message(type_index)) if is_plain(&types[type_index]) => {
            separated(json, ['[', ']'], |json| nested(type_index, json))
        }
        (Label::Single | Label::Optional, Element::Message(type_index)) if is_plain(&types[type_index]) => {
            nested(type_index, json)
        }
        (Label::Single | Label::Optional, Element::String) => {
            text(Scalar { types, out: writer.out, element, number: Some(number), skips_zero }, json)
        }
        (Label::Single | Label::Optional, Element::Integer(_)) if let Some((value, rest)) = plain_integer(json) => {
            *json = rest;
            let scalar = Scalar { types, out: writer.out, element, number: Some(number), skips_zero };
            scalar.visit_u64::<serde_json::Error>(value).ok()
        }
        _ => {
            // There is no shortcut for this value: serde_json finds its end, and the usual seed writes it.
            let value: &RawValue = by_serde(json)?;
            FieldSeed { writer, field }.deserialize(value).ok()
        }
    }
}

/// Takes a string, and writes it as the field that `scalar` describes. One with escapes is decoded by serde_json.
fn text(scalar: Scalar<'_>, json: &mut &str) -> Option<()> {
    let inside = json.strip_prefix('"')?;
    let quote_or_escape = memchr::memchr2(b'"', b'\\', inside.as_bytes())?;
    let (plain, rest) = inside.split_at(quote_or_escape);
    match rest.strip_prefix('"') {
        Some(rest) => {
            *json = rest;
            scalar.bytes(plain.as_bytes());
        }
        None => scalar.bytes(by_serde::<String>(json)?.as_bytes()),
    }
    Some(())
}

/// The number at the beginning of `json` and the text after it, if that number has nothing but digits. `None` also if
/// it has more than `DIGITS_MAX` of them, since it might overflow.
fn plain_integer(json: &str) -> Option<(u64, &str)> {
    let digit_count = json.bytes().take(DIGITS_MAX).take_while(u8::is_ascii_digit).count();
    let (digits, rest) = json.split_at(digit_count);
    let ends_here = matches!(rest.as_bytes(), [] | [b',' | b'}' | b']', ..]);
    if digits.is_empty() || !ends_here {
        return None;
    }
    let value = digits.bytes().fold(0, |value, digit| 10 * value + u64::from(digit - b'0'));
    Some((value, rest))
}

/// Takes one value.
fn by_serde<'j, T: serde::Deserialize<'j>>(json: &mut &'j str) -> Option<T> {
    let mut values = Deserializer::from_str(json).into_iter();
    let value = values.next()?.ok()?;
    *json = &json[values.byte_offset()..];
    Some(value)
}
