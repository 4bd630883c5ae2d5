//! Binary messages to JSON.
//!
//! Fields can come in any order and several times. So each message is first scanned for the places of its fields, and
//! then written in the order of its type. A scan skips nested messages, so each byte is visited twice at most.

mod scalar;

use std::ops::Range;

use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use serde::Serialize;
use traitwire_schema::grpc::{Element, Field, Form, Label, Type};

use super::{DEPTH_MAX, Mistake, Role, accepts, wire_type};

/// A field of two bytes takes an entry of twelve. So a message may have only one field for this many bytes that its
/// JSON may have, which is about what the shortest elements of a list take there.
const JSON_BYTES_PER_ENTRY: usize = 4;

/// This many fields are allowed however small the JSON must be.
const ENTRIES_MIN: usize = 4_096;

/// One occurrence of a field.
#[derive(Clone, Copy)]
struct Entry {
    /// The index of the field in its type.
    field: u16,
    wire_type: WireType,
    /// The bytes of its value in the whole input.
    start: u32,
    end: u32,
}

struct Reader<'a> {
    types: &'a [Type],
    input: &'a [u8],
    /// A stack: the entries of the current message follow those of the messages around it. The ranges that the methods
    /// pass to each other are indexes into it.
    entries: Vec<Entry>,
    out: Vec<u8>,
    role: Role,
    max_bytes: usize,
    depth: usize,
}

/// What a scan does about a field that the type does not have.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnUnknown {
    Skip,
    Refuse,
}

type Written = Result<(), Mistake>;

/// The JSON of `input`, a binary message of the type `types[message]`. Fails if the input is invalid, or if the JSON
/// has more than `max_bytes`.
pub(super) fn transcode(
    types: &[Type],
    message: usize,
    input: &[u8],
    role: Role,
    max_bytes: usize,
) -> Result<Vec<u8>, Mistake> {
    let end = u32::try_from(input.len()).map_err(|_| Mistake::TooLarge)?;
    let mut entries = Vec::with_capacity(16);
    // An entry says where one occurrence of a field is in the input. The first one covers the whole input, as if that
    // were a field of another message.
    entries.push(Entry { field: 0, wire_type: WireType::LengthDelimited, start: 0, end });
    // A guess, since JSON adds names and punctuation.
    let out = Vec::with_capacity((input.len() + input.len() / 4 + 64).min(max_bytes));
    let mut reader = Reader { types, input, entries, out, role, max_bytes, depth: 0 };
    // The range selects that one entry.
    reader.message(&types[message], 0..1)?;
    reader.check_size()?;
    Ok(reader.out)
}

/// The mistake for an error of prost, of whose text only the reason at the end is kept.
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

    /// Adds an entry for each field inside the entries `parts`, which together are one message. Returns the range of
    /// the new entries. `find` gives the index of the field with a number and a wire type, if the type has one.
    fn scan(
        &mut self,
        parts: Range<usize>,
        on_unknown: OnUnknown,
        find: impl Fn(u32, WireType) -> Option<usize>,
    ) -> Result<Range<usize>, Mistake> {
        let first = self.entries.len();
        for part_index in parts {
            let part = self.entries[part_index];
            let mut rest = self.bytes(part);
            // Where the unread bytes of this part begin in the whole input.
            let offset_of = |rest: &[u8]| part.end - rest.len() as u32;
            while !rest.is_empty() {
                let (number, wire_type) = decode_key(&mut rest).map_err(malformed)?;
                let mut start = offset_of(rest);
                if wire_type == WireType::LengthDelimited {
                    let length = decode_varint(&mut rest).map_err(malformed)?;
                    start = offset_of(rest);
                    let after = usize::try_from(length).ok().and_then(|length| rest.get(length..));
                    rest = after.ok_or_else(|| Mistake::damaged(format_args!("field {number} is cut off")))?;
                } else {
                    skip_field(wire_type, number, &mut rest, DecodeContext::default()).map_err(malformed)?;
                }
                if self.entries.len() >= ENTRIES_MIN.max(self.max_bytes / JSON_BYTES_PER_ENTRY) {
                    return Err(Mistake::TooLarge);
                }
                match find(number, wire_type).and_then(|field| u16::try_from(field).ok()) {
                    Some(field) => self.entries.push(Entry { field, wire_type, start, end: offset_of(rest) }),
                    None if on_unknown == OnUnknown::Refuse => {
                        return Err(Mistake::invalid(format_args!("field {number} is unknown, and cannot be skipped")));
                    }
                    None => {}
                }
            }
        }
        Ok(first..self.entries.len())
    }

    /// Writes a message. It may occur several times, once for each entry in `parts`; Protobuf then merges the fields.
    fn message(&mut self, message_type: &'a Type, parts: Range<usize>) -> Written {
        if self.depth == DEPTH_MAX {
            return Err(Mistake::invalid(format_args!("messages are nested more than {DEPTH_MAX} deep")));
        }
        self.depth += 1;
        // A field with the wrong wire type counts as unknown, as in Protobuf.
        let find_field =
            |number, found| find(message_type, number).filter(|index| accepts(&message_type.fields[*index], found));
        let refuses_unknown = message_type.denies_unknown && self.role == Role::Request;
        let on_unknown = if refuses_unknown { OnUnknown::Refuse } else { OnUnknown::Skip };
        // The entries of this message's fields stay on the stack only while it is written.
        let own = self.scan(parts, on_unknown, find_field)?;
        if message_type.is_oneof {
            self.variant(message_type, own.clone())?;
        } else {
            self.fields(message_type, own.clone())?;
        }
        self.entries.truncate(own.start);
        self.depth -= 1;
        Ok(())
    }

    /// Writes a message without a `oneof`, whose entries are `own`.
    fn fields(&mut self, message_type: &'a Type, mut own: Range<usize>) -> Written {
        let entries = &mut self.entries[own.clone()];
        // The sort is stable, so the elements of a list keep their order.
        if !entries.is_sorted_by_key(|entry| entry.field) {
            entries.sort_by_key(|entry| entry.field);
        }
        let (open, close): (&[u8], &[u8]) = match message_type.form {
            Form::Object => (b"{", b"}"),
            Form::Tuple => (b"[", b"]"),
            Form::Unit => (b"null", b""),
            // The JSON of a `Form::Value` is its only field, with nothing around it.
            _ => (b"", b""),
        };
        self.out.extend_from_slice(open);
        let begin = self.out.len();
        for (index, field) in message_type.fields.iter().enumerate() {
            // `own` shrinks from the front, so it begins with the entries of this field, if there are any.
            let count = self.entries[own.clone()].iter().take_while(|entry| usize::from(entry.field) == index).count();
            // A required field is in the JSON even if the binary message lacks it, as it does for a zero.
            if count == 0 && !field.is_required {
                continue;
            }
            if self.out.len() > begin {
                self.out.push(b',');
            }
            if message_type.form == Form::Object {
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

    /// Writes a message with a `oneof`, whose entries are `own`. As in Protobuf, the last variant wins: of the entries
    /// `a, b, a, a`, the last two are merged, and the others are ignored.
    fn variant(&mut self, message_type: &'a Type, own: Range<usize>) -> Written {
        let entries = &self.entries[own.clone()];
        let Some(last) = entries.last() else {
            // No variant is set. Only an object and JSON of any form can express that.
            self.out.extend_from_slice(match message_type.form {
                Form::Object => b"{}",
                Form::Untagged => b"null",
                _ => return Err(Mistake::invalid(format_args!("no known variant of `{}` is set", message_type.name))),
            });
            return Ok(());
        };
        let field = &message_type.fields[usize::from(last.field)];
        let occurrences = entries.iter().rev().take_while(|entry| entry.field == last.field).count();
        let parts = own.end - occurrences..own.end;
        let write_content =
            |reader: &mut Self| reader.field(field, parts.clone()).map_err(|mistake| mistake.within(name(field)));
        let begin = self.out.len();
        match &message_type.form {
            // A `google.protobuf.Value` holds any JSON. That is written as it is, without the name of the variant.
            Form::Untagged => write_content(self)?,
            Form::Keyed if field.is_bare => {
                // A unit variant is only its name in JSON. Its content is read to check it, and then discarded.
                write_content(self)?;
                self.out.truncate(begin);
                self.out.extend_from_slice(field.quoted_key.as_bytes());
            }
            Form::Tagged(tag) => {
                self.out.push(b'{');
                self.json(tag);
                self.out.push(b':');
                self.out.extend_from_slice(field.quoted_key.as_bytes());
                let content_start = self.out.len();
                write_content(self)?;
                // The fields of the content join the tag: `{"type":"a"` and `{"x":1}` become `{"type":"a","x":1}`.
                // Content without fields leaves only the brace to write.
                if let [first @ b'{', _, _, ..] = &mut self.out[content_start..] {
                    *first = b',';
                } else {
                    self.out.truncate(content_start);
                    self.out.push(b'}');
                }
            }
            _ => {
                // The variant is the only key of an object: `{"name":content}`.
                self.out.push(b'{');
                self.key(field);
                write_content(self)?;
                self.out.push(b'}');
            }
        }
        Ok(())
    }

    /// Writes the value of a field from its occurrences `entries`, which may be none.
    fn field(&mut self, field: &'a Field, entries: Range<usize>) -> Written {
        match (field.label, field.element) {
            (Label::Repeated, element) => self.list(element, entries)?,
            (Label::Map(key), element) => self.map(key, element, entries)?,
            (_, element) if !entries.is_empty() => self.element(element, entries)?,
            (Label::Optional, _) => self.out.extend_from_slice(b"null"),
            // A missing scalar is zero, but a missing message has no default, except for a unit and JSON of any form
            // (the types imported from `google/protobuf/struct.proto`).
            (Label::Single, Element::Message(type_index))
                if self.types[type_index].form != Form::Unit && !self.types[type_index].is_imported() =>
            {
                return Err(Mistake::invalid("it is missing"));
            }
            (Label::Single, element) => self.element(element, entries)?,
        }
        self.check_size()
    }

    /// Writes one element. Without any entry, it is zero or empty.
    fn element(&mut self, element: Element, entries: Range<usize>) -> Written {
        if let Element::Message(type_index) = element {
            return self.message(&self.types[type_index], entries);
        }
        let expected = wire_type(element);
        // Of several occurrences of a scalar, the last one wins.
        let last = entries.last().map(|last| self.bytes(self.entries[last]));
        // `text` writes strings and bytes; `number` writes all other scalars from their raw bits.
        match (expected, last) {
            (WireType::LengthDelimited, bytes) => self.text(element, bytes.unwrap_or_default()),
            (_, None) => self.number(element, 0),
            (_, Some(mut bytes)) => self.number(element, next_bits(expected, &mut bytes)?),
        }
    }

    /// Writes a list. Each entry is one element, or many packed numbers. `separate` puts a comma after every element,
    /// and `close` removes the last one.
    fn list(&mut self, element: Element, entries: Range<usize>) -> Written {
        let expected = wire_type(element);
        self.out.push(b'[');
        for index in entries {
            let entry = self.entries[index];
            if entry.wire_type == expected {
                self.element(element, index..index + 1)?;
                self.separate()?;
                continue;
            }
            // The only other wire type that the scan accepts is that of packed numbers.
            let mut packed = self.bytes(entry);
            while !packed.is_empty() {
                self.number(element, next_bits(expected, &mut packed)?)?;
                self.separate()?;
            }
        }
        self.close(b']');
        Ok(())
    }

    /// Writes a map as an object, with one member for each entry. Duplicate keys stay: readers of JSON take the last
    /// one, as Protobuf does.
    fn map(&mut self, key: Element, element: Element, entries: Range<usize>) -> Written {
        // Keys are strings in JSON.
        let key = if let Element::Integer(integer) = key { Element::Quoted(integer) } else { key };
        // A pair is a message with the key as field 1 and the value as field 2. They get the indexes 0 and 1.
        let pair_fields = [(1, wire_type(key)), (2, wire_type(element))];
        let find_in_pair = |number, found| pair_fields.iter().position(|field| *field == (number, found));
        self.out.push(b'{');
        for index in entries {
            // The entries of the key and the value go onto the stack. Either may be missing or repeated, in any order.
            let pair = self.scan(index..index + 1, OnUnknown::Skip, find_in_pair)?;
            self.entries[pair.clone()].sort_by_key(|entry| entry.field);
            let value_start = pair.start + self.entries[pair.clone()].partition_point(|entry| entry.field == 0);
            self.element(key, pair.start..value_start)?;
            self.out.push(b':');
            self.element(element, value_start..pair.end)?;
            self.entries.truncate(pair.start);
            self.separate()?;
        }
        self.close(b'}');
        Ok(())
    }

    /// Writes the comma after an element. [`Self::close`] removes the last one.
    fn separate(&mut self) -> Written {
        self.out.push(b',');
        self.check_size()
    }

    fn close(&mut self, bracket: u8) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
    }
}

/// The index of the field with this number.
fn find(message_type: &Type, number: u32) -> Option<usize> {
    // Fields are sorted by their numbers, which usually count up from 1 without gaps.
    let usual = (number as usize).wrapping_sub(1);
    if message_type.fields.get(usual).is_some_and(|field| field.number == number) {
        return Some(usual);
    }
    message_type.fields.binary_search_by_key(&number, |field| field.number).ok()
}

/// How a mistake names a field: by its name in Protobuf, or else by its key in JSON.
fn name(field: &Field) -> &str {
    if field.name.is_empty() { &field.key } else { &field.name }
}

/// Reads a varint or a number of fixed width, and advances `bytes` past it. Returns its raw bits.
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
