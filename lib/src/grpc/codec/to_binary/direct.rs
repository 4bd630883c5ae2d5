//! A shortcut for replies. serde has written them without white space, mostly as objects with texts and whole numbers.
//!
//! Those parts are read here in a third of the time, and any other value is left to serde_json. After anything
//! unexpected, the whole message is read again the usual way, which finds the error.

use serde::de::{DeserializeSeed, Visitor};
use serde_json::Deserializer;
use serde_json::value::RawValue;
use traitwire_schema::grpc::{Element, Field, Form, Label, Type};

use super::{DEPTH_MAX, Scalar, Whole, Writer};

/// Any number with this many digits fits 64 bits.
const DIGITS_MAX: usize = 19;

/// Writes the message that `json` is. Returns `None` if it gives up.
pub(super) fn transcode<'a>(writer: &mut Writer<'a>, it: &'a Type, mut json: &str) -> Option<()> {
    message(writer, it, &mut json).filter(|()| json.is_empty())
}

fn is_plain(it: &Type) -> bool {
    matches!(it.form, Form::Object | Form::Value) && !it.is_oneof
}

/// Skips `expected`, if the JSON begins with it.
fn skip(json: &mut &str, expected: char) -> bool {
    json.strip_prefix(expected).map(|rest| *json = rest).is_some()
}

fn message<'a>(writer: &mut Writer<'a>, it: &'a Type, json: &mut &str) -> Option<()> {
    if writer.depth == DEPTH_MAX || !is_plain(it) {
        return None;
    }
    writer.depth += 1;
    if it.form == Form::Value {
        field(writer, &it.fields[0], json)?;
    } else {
        let mut next = 0;
        separated(json, ['{', '}'], |json| {
            let is_here = |place: &usize| json.starts_with(&it.fields[*place].quoted_key);
            let place = (next..it.fields.len()).find(is_here).or_else(|| (0..next).find(is_here))?;
            *json = json[it.fields[place].quoted_key.len()..].strip_prefix(':')?;
            next = place + 1;
            field(writer, &it.fields[place], json)
        })?;
    }
    writer.depth -= 1;
    Some(())
}

/// Reads the parts of an object or a list.
fn separated(json: &mut &str, [open, close]: [char; 2], mut part: impl FnMut(&mut &str) -> Option<()>) -> Option<()> {
    skip(json, open).then_some(())?;
    if skip(json, close) {
        return Some(());
    }
    loop {
        part(json)?;
        if !skip(json, ',') {
            return skip(json, close).then_some(());
        }
    }
}

fn field<'a>(writer: &mut Writer<'a>, field: &'a Field, json: &mut &str) -> Option<()> {
    let Field { label, element, number, .. } = *field;
    if let Some(rest) = json.strip_prefix("null").filter(|_| field.is_nullable) {
        *json = rest;
        return Some(());
    }
    let (types, skips_zero) = (writer.types, label == Label::Single);
    let mut nested = |at: usize, json: &mut &str| {
        writer.delimited(number, |writer| message(writer, &types[at], json).map(|()| true).ok_or(())).ok().map(drop)
    };
    match (label, element) {
        (Label::Repeated, Element::Message(at)) if is_plain(&types[at]) => {
            separated(json, ['[', ']'], |json| nested(at, json))
        }
        (Label::Single | Label::Optional, Element::Message(at)) if is_plain(&types[at]) => nested(at, json),
        (Label::Single | Label::Optional, Element::String) => {
            text(Scalar { types, out: writer.out, element, number: Some(number), skips_zero }, json)
        }
        (Label::Single | Label::Optional, Element::Integer(_)) if let Some(value) = digits(json) => {
            let scalar = Scalar { types, out: writer.out, element, number: Some(number), skips_zero };
            scalar.visit_u64::<serde_json::Error>(value).ok()
        }
        _ => Whole(writer, field).deserialize(by_serde::<&RawValue>(json)?).ok(),
    }
}

fn text(scalar: Scalar<'_>, json: &mut &str) -> Option<()> {
    let inside = json.strip_prefix('"')?;
    let (plain, rest) = inside.split_at(memchr::memchr2(b'"', b'\\', inside.as_bytes())?);
    match rest.strip_prefix('"') {
        Some(rest) => {
            *json = rest;
            scalar.bytes(plain.as_bytes());
        }
        None => scalar.bytes(by_serde::<String>(json)?.as_bytes()),
    }
    Some(())
}

/// Takes a number that has nothing but digits.
fn digits(json: &mut &str) -> Option<u64> {
    let (digits, rest) = json.split_at(json.bytes().take(DIGITS_MAX).take_while(u8::is_ascii_digit).count());
    let is_whole = !digits.is_empty() && matches!(rest.as_bytes(), [] | [b',' | b'}' | b']', ..]);
    is_whole.then(|| {
        *json = rest;
        digits.bytes().fold(0, |value, digit| 10 * value + u64::from(digit - b'0'))
    })
}

/// Takes one value.
fn by_serde<'j, T: serde::Deserialize<'j>>(json: &mut &'j str) -> Option<T> {
    let mut values = Deserializer::from_str(json).into_iter();
    let value = values.next()?.ok()?;
    *json = &json[values.byte_offset()..];
    Some(value)
}
