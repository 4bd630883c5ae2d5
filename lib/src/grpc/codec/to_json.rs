//! Binary messages to JSON.
//!
//! Fields can come in any order and several times. So each message is first scanned for the places of its fields, and
//! then written in the order of its type. A scan skips nested messages, so each byte is visited twice at most.

use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use serde::Serialize;
use serde_json::value::RawValue;
use traitwire_schema::grpc::{Element, Field, Form, Integer, Label, Type};

use super::{DEPTH_MAX, Mistake, Role, accepts, wire_type};

/// One occurrence of a field.
#[derive(Clone, Copy)]
struct Entry {
    /// The place of the field in its type.
    field: u16,
    wire_type: WireType,
    /// The bytes of its value in the whole input.
    start: u32,
    end: u32,
}

struct Reader<'a> {
    types: &'a [Type],
    input: &'a [u8],
    /// Those of the current message, after those of the messages around it.
    entries: Vec<Entry>,
    out: Vec<u8>,
    role: Role,
    max_bytes: usize,
    depth: usize,
}

type Written = Result<(), Mistake>;

pub(super) fn transcode(
    types: &[Type],
    message: usize,
    input: &[u8],
    role: Role,
    max_bytes: usize,
) -> Result<Vec<u8>, Mistake> {
    let end = u32::try_from(input.len()).map_err(|_| Mistake::TooLarge)?;
    let mut entries = Vec::with_capacity(16);
    entries.push(Entry { field: 0, wire_type: WireType::LengthDelimited, start: 0, end });
    let out = Vec::with_capacity((input.len() + input.len() / 4 + 64).min(max_bytes));
    let mut reader = Reader { types, input, entries, out, role, max_bytes, depth: 0 };
    reader.message(&types[message], 0..1)?;
    reader.check_size().map(|()| reader.out)
}

#[cold]
fn malformed(error: DecodeError) -> Mistake {
    let text = error.to_string();
    Mistake::damaged(format_args!("it is cut off or damaged ({})", text.rsplit(": ").next().unwrap_or(&text)))
}

impl<'a> Reader<'a> {
    fn check_size(&self) -> Written {
        if self.out.len() > self.max_bytes { Err(Mistake::TooLarge) } else { Ok(()) }
    }

    fn json(&mut self, value: &(impl Serialize + ?Sized)) {
        serde_json::to_writer(&mut self.out, value).expect("texts and numbers can be written to a Vec");
    }

    fn bytes(&self, entry: Entry) -> &'a [u8] {
        &self.input[entry.start as usize..entry.end as usize]
    }

    /// Adds the entries inside the entries `parts`, which together are one message. Returns their places.
    fn scan(
        &mut self,
        parts: Range<usize>,
        denies_unknown: bool,
        find: impl Fn(u32, WireType) -> Option<usize>,
    ) -> Result<Range<usize>, Mistake> {
        let first = self.entries.len();
        for part in parts {
            let part = self.entries[part];
            let mut rest = self.bytes(part);
            let place = |rest: &[u8]| part.end - rest.len() as u32;
            while !rest.is_empty() {
                let (number, wire_type) = decode_key(&mut rest).map_err(malformed)?;
                let mut start = place(rest);
                if wire_type == WireType::LengthDelimited {
                    let length = decode_varint(&mut rest).map_err(malformed)?;
                    start = place(rest);
                    let after = usize::try_from(length).ok().and_then(|length| rest.get(length..));
                    rest = after.ok_or_else(|| Mistake::damaged(format_args!("field {number} is cut off")))?;
                } else {
                    skip_field(wire_type, number, &mut rest, DecodeContext::default()).map_err(malformed)?;
                }
                match find(number, wire_type).and_then(|field| u16::try_from(field).ok()) {
                    Some(field) => self.entries.push(Entry { field, wire_type, start, end: place(rest) }),
                    None if denies_unknown => {
                        return Err(Mistake::invalid(format_args!("field {number} is unknown, and cannot be skipped")));
                    }
                    None => {}
                }
            }
        }
        Ok(first..self.entries.len())
    }

    /// Writes the message that the entries `parts` are when they are merged.
    fn message(&mut self, it: &'a Type, parts: Range<usize>) -> Written {
        if self.depth == DEPTH_MAX {
            return Err(Mistake::invalid(format_args!("messages are nested more than {DEPTH_MAX} deep")));
        }
        self.depth += 1;
        let known = |number, found| find(it, number).filter(|place| accepts(&it.fields[*place], found));
        let own = self.scan(parts, it.denies_unknown && self.role == Role::Request, known)?;
        if it.is_oneof {
            self.variant(it, own.clone())?;
        } else {
            self.fields(it, own.clone())?;
        }
        self.entries.truncate(own.start);
        self.depth -= 1;
        Ok(())
    }

    fn fields(&mut self, it: &'a Type, mut own: Range<usize>) -> Written {
        let entries = &mut self.entries[own.clone()];
        if !entries.is_sorted_by_key(|entry| entry.field) {
            entries.sort_by_key(|entry| entry.field);
        }
        let (open, close): (&[u8], &[u8]) = match it.form {
            Form::Object => (b"{", b"}"),
            Form::Tuple => (b"[", b"]"),
            Form::Unit => (b"null", b""),
            _ => (b"", b""),
        };
        self.out.extend_from_slice(open);
        let begin = self.out.len();
        for (place, field) in it.fields.iter().enumerate() {
            let count = self.entries[own.clone()].iter().take_while(|entry| usize::from(entry.field) == place).count();
            if count == 0 && !field.is_required {
                continue;
            }
            if self.out.len() > begin {
                self.out.push(b',');
            }
            if it.form == Form::Object {
                self.key(field);
            }
            self.field(field, own.start..own.start + count).map_err(|mistake| mistake.within(name(field)))?;
            own.start += count;
        }
        self.out.extend_from_slice(close);
        Ok(())
    }

    fn key(&mut self, field: &Field) {
        self.out.extend_from_slice(field.quoted_key.as_bytes());
        self.out.push(b':');
    }

    /// Writes a message with a `oneof`. The last member wins, merged with its occurrences since any other one.
    fn variant(&mut self, it: &'a Type, own: Range<usize>) -> Written {
        let entries = &self.entries[own.clone()];
        let Some(last) = entries.last() else {
            self.out.extend_from_slice(match it.form {
                Form::Object => b"{}",
                Form::Untagged => b"null",
                _ => return Err(Mistake::invalid(format_args!("no known variant of `{}` is set", it.name))),
            });
            return Ok(());
        };
        let field = &it.fields[usize::from(last.field)];
        let parts = own.end - entries.iter().rev().take_while(|entry| entry.field == last.field).count()..own.end;
        let content = |reader: &mut Self| reader.field(field, parts.clone()).map_err(|it| it.within(name(field)));
        let begin = self.out.len();
        match &it.form {
            Form::Untagged => content(self)?,
            Form::Keyed if field.is_bare => {
                content(self)?;
                self.out.truncate(begin);
                self.out.extend_from_slice(field.quoted_key.as_bytes());
            }
            Form::Tagged(tag) => {
                self.out.push(b'{');
                self.json(tag);
                self.out.push(b':');
                self.out.extend_from_slice(field.quoted_key.as_bytes());
                let object = self.out.len();
                content(self)?;
                // The fields of the content join the tag.
                if let [first @ b'{', _, _, ..] = &mut self.out[object..] {
                    *first = b',';
                } else {
                    self.out.truncate(object);
                    self.out.push(b'}');
                }
            }
            _ => {
                self.out.push(b'{');
                self.key(field);
                content(self)?;
                self.out.push(b'}');
            }
        }
        Ok(())
    }

    fn field(&mut self, field: &'a Field, entries: Range<usize>) -> Written {
        match (field.label, field.element) {
            (Label::Repeated, element) => self.list(element, entries)?,
            (Label::Map(key), element) => self.map(key, element, entries)?,
            (_, element) if !entries.is_empty() => self.element(element, entries)?,
            (Label::Optional, _) => self.out.extend_from_slice(b"null"),
            (Label::Single, Element::Message(at))
                if self.types[at].form != Form::Unit && !self.types[at].is_imported() =>
            {
                return Err(Mistake::invalid("it is missing"));
            }
            (Label::Single, element) => self.element(element, entries)?,
        }
        self.check_size()
    }

    /// Writes one element. Without any entry, it is zero or empty.
    fn element(&mut self, element: Element, entries: Range<usize>) -> Written {
        if let Element::Message(at) = element {
            return self.message(&self.types[at], entries);
        }
        let expected = wire_type(element);
        let last = entries.last().map(|last| self.bytes(self.entries[last]));
        match (expected, last) {
            (WireType::LengthDelimited, bytes) => self.text(element, bytes.unwrap_or_default()),
            (_, None) => self.number(element, 0),
            (_, Some(mut bytes)) => self.number(element, next_bits(expected, &mut bytes)?),
        }
    }

    fn list(&mut self, element: Element, entries: Range<usize>) -> Written {
        let expected = wire_type(element);
        self.out.push(b'[');
        for at in entries {
            let entry = self.entries[at];
            if entry.wire_type == expected {
                self.element(element, at..at + 1)?;
                self.separate()?;
                continue;
            }
            let mut packed = self.bytes(entry);
            while !packed.is_empty() {
                self.number(element, next_bits(expected, &mut packed)?)?;
                self.separate()?;
            }
        }
        self.close(b']');
        Ok(())
    }

    /// Writes every pair. Of two with the same key, readers of JSON take the last one too.
    fn map(&mut self, key: Element, element: Element, entries: Range<usize>) -> Written {
        let key = if let Element::Integer(integer) = key { Element::Quoted(integer) } else { key };
        let known = [(1, wire_type(key)), (2, wire_type(element))];
        self.out.push(b'{');
        for at in entries {
            let pair =
                self.scan(at..at + 1, false, |number, found| known.iter().position(|it| *it == (number, found)))?;
            self.entries[pair.clone()].sort_by_key(|entry| entry.field);
            let middle = pair.start + self.entries[pair.clone()].partition_point(|entry| entry.field == 0);
            self.element(key, pair.start..middle)?;
            self.out.push(b':');
            self.element(element, middle..pair.end)?;
            self.entries.truncate(pair.start);
            self.separate()?;
        }
        self.close(b'}');
        Ok(())
    }

    fn separate(&mut self) -> Written {
        self.out.push(b',');
        self.check_size()
    }

    fn close(&mut self, bracket: u8) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
    }

    fn text(&mut self, element: Element, bytes: &[u8]) -> Written {
        let text = || std::str::from_utf8(bytes).map_err(|_| Mistake::damaged("it is not valid UTF-8"));
        if element != Element::Decimal && self.out.len() + bytes.len() > self.max_bytes {
            return Err(Mistake::TooLarge);
        }
        match element {
            Element::Base64 => self.out.extend_from_slice(format!("\"{}\"", STANDARD.encode(bytes)).as_bytes()),
            Element::ByteList => self.json(bytes),
            Element::Decimal if bytes.is_empty() => self.out.push(b'0'),
            Element::Decimal => match (text()?.parse::<i128>(), text()?.parse::<u128>()) {
                (Ok(number), _) => self.json(&number),
                (_, Ok(number)) => self.json(&number),
                _ => return Err(Mistake::invalid("it is not a decimal integer of 128 bits")),
            },
            Element::Json if bytes.is_empty() => self.out.extend_from_slice(b"null"),
            Element::Json => {
                let json = serde_json::from_str::<&RawValue>(text()?);
                self.json(json.map_err(|error| Mistake::invalid(format_args!("it is not JSON: {error}")))?);
            }
            _ => self.json(text()?),
        }
        Ok(())
    }

    /// Writes an element that has at most 64 bits.
    fn number(&mut self, element: Element, bits: u64) -> Written {
        let real = if element == Element::Float { f32::from_bits(bits as u32).into() } else { f64::from_bits(bits) };
        match element {
            Element::Bool => self.json(&(bits != 0)),
            Element::Integer(integer) => self.integer(integer, bits),
            Element::Quoted(integer) => {
                self.out.push(b'"');
                self.integer(integer, bits);
                self.out.push(b'"');
            }
            Element::Enum(at) => self.enum_value(&self.types[at], bits as i32)?,
            Element::Null => self.out.extend_from_slice(b"null"),
            _ if !real.is_finite() => return Err(Mistake::invalid(format_args!("{real} is not a finite number"))),
            Element::Float => self.json(&(real as f32)),
            Element::Number if (real as i64 as f64).to_bits() == bits && real.abs() < i64::MAX as f64 => {
                self.json(&(real as i64));
            }
            _ => self.json(&real),
        }
        Ok(())
    }

    fn integer(&mut self, integer: Integer, bits: u64) {
        let unfolded = |bits: u64| (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed();
        match integer {
            Integer::Uint64 | Integer::Fixed64 => self.json(&bits),
            Integer::Uint32 | Integer::Fixed32 => self.json(&(bits as u32)),
            Integer::Int64 | Integer::Sfixed64 => self.json(&bits.cast_signed()),
            Integer::Int32 | Integer::Sfixed32 => self.json(&(bits as i32)),
            Integer::Sint64 => self.json(&unfolded(bits)),
            Integer::Sint32 => self.json(&unfolded((bits as u32).into())),
        }
    }

    fn enum_value(&mut self, it: &Type, number: i32) -> Written {
        match u32::try_from(number).ok().and_then(|number| find(it, number)) {
            Some(place) => self.out.extend_from_slice(it.fields[place].quoted_key.as_bytes()),
            None if it.form == (Form::Enum { is_open: true }) => self.json(&number.to_string()),
            None if number == 0 => return Err(Mistake::invalid(format_args!("it needs a value of `{}`", it.name))),
            None => return Err(Mistake::invalid(format_args!("{number} is not a value of `{}`", it.name))),
        }
        Ok(())
    }
}

/// The place of the field with this number.
fn find(it: &Type, number: u32) -> Option<usize> {
    let usual = (number as usize).wrapping_sub(1);
    if it.fields.get(usual).is_some_and(|field| field.number == number) {
        return Some(usual);
    }
    it.fields.binary_search_by_key(&number, |field| field.number).ok()
}

fn name(field: &Field) -> &str {
    if field.name.is_empty() { &field.key } else { &field.name }
}

/// Takes a value that is not delimited by its length.
fn next_bits(wire_type: WireType, bytes: &mut &[u8]) -> Result<u64, Mistake> {
    let width = match wire_type {
        WireType::ThirtyTwoBit => 4,
        WireType::SixtyFourBit => 8,
        _ => return decode_varint(bytes).map_err(malformed),
    };
    let mut bits = [0; 8];
    bits[..width].copy_from_slice(bytes.split_off(..width).ok_or_else(|| Mistake::damaged("a number is cut off"))?);
    Ok(u64::from_le_bytes(bits))
}
