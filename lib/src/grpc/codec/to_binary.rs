//! JSON to binary messages. serde_json reads the text, and drives the seeds here, which write as they go. A *seed* is
//! serde's `DeserializeSeed`: a deserializer of one value that carries state, here the output and the expected type.

mod direct;
mod message;
mod scalar;

use std::fmt;

use prost::encoding::{WireType, encode_varint, encoded_len_varint};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use traitwire_schema::grpc::{Element, Field, Form, Label, Type};

use self::message::MessageSeed;
use self::scalar::Scalar;
use super::{DEPTH_MAX, Mistake, Role, wire_type};
use crate::json::decode::unknown::{FieldNames, UnknownFields};
use crate::log::Excerpt;

/// The field numbers in the message that stands for one pair of a map.
const MAP_KEY: u32 = 1;
const MAP_VALUE: u32 = 2;

/// The output, and the position in the message. All seeds share it.
struct Writer<'a> {
    types: &'a [Type],
    out: &'a mut Vec<u8>,
    role: Role,
    depth: usize,
    /// The innermost open field, for errors.
    key: &'a str,
    /// How many unknown fields were compared with the known ones.
    compared: usize,
    /// The indexes of the fields that the open objects of a request have had, outermost first, to find duplicates.
    seen: Vec<usize>,
}

/// Appends the binary form of `json`, a message of the type `types[message]`, to `out`. After an error, `out` may have
/// a part of it.
pub(super) fn transcode(
    types: &[Type],
    message: usize,
    json: &[u8],
    role: Role,
    out: &mut Vec<u8>,
) -> Result<(), Mistake> {
    let text = std::str::from_utf8(json).map_err(Mistake::invalid)?;
    let begin = out.len();
    let mut writer = Writer { types, out, role, depth: 0, key: "", compared: 0, seen: Vec::new() };
    // Replies try a faster parser first. It lacks the checks for duplicate and unknown fields that requests need.
    // It returns `None` if it gives up.
    if role == Role::Reply && direct::transcode(&mut writer, &types[message], text).is_some() {
        return Ok(());
    }
    // The shortcut may have given up midway.
    writer.out.truncate(begin);
    writer.depth = 0;
    writer.key = "";
    let mut deserializer = serde_json::Deserializer::from_str(text);
    // The seed writes the binary form while it reads the JSON.
    let written = MessageSeed { writer: &mut writer, message_type: &types[message] }.deserialize(&mut deserializer);
    let ended = written.and_then(|()| deserializer.end());
    ended.map_err(|error| Mistake::Invalid { path: writer.key.to_owned(), why: error.to_string(), is_damaged: false })
}

/// Appends seven bits a byte, lowest first; the top bit says that more follow. prost's function writes to any buffer,
/// and takes longer.
fn push_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn push_key(out: &mut Vec<u8>, number: u32, wire_type: WireType) {
    push_varint(out, u64::from(number) << 3 | wire_type as u64);
}

impl<'a> Writer<'a> {
    /// Writes a field whose length is only known after `write` has written its content.
    #[inline]
    fn delimited<E>(&mut self, number: u32, write: impl FnOnce(&mut Self) -> Result<(), E>) -> Result<(), E> {
        self.delimited_or_undo(number, |writer| write(writer).map(|()| true))?;
        Ok(())
    }

    /// Writes the field `number`: its key, its length, and the content that `write` appends. If `write` returns
    /// `false`, all of that is removed again. Returns whether the field was kept.
    fn delimited_or_undo<E>(
        &mut self,
        number: u32,
        write: impl FnOnce(&mut Self) -> Result<bool, E>,
    ) -> Result<bool, E> {
        let before = self.out.len();
        push_key(self.out, number, WireType::LengthDelimited);
        // Most lengths take one byte.
        self.out.push(0);
        let start = self.out.len();
        if !write(self)? {
            self.out.truncate(before);
            return Ok(false);
        }
        let end = self.out.len();
        let length = (end - start) as u64;
        let extra_bytes = encoded_len_varint(length) - 1;
        if extra_bytes == 0 {
            self.out[start - 1] = length as u8;
            return Ok(true);
        }
        // From 128 bytes on, the content moves back to make room for its length.
        self.out.resize(end + extra_bytes, 0);
        self.out.copy_within(start..end, start + extra_bytes);
        let mut room = &mut self.out[start - 1..start + extra_bytes];
        encode_varint(length, &mut room);
        Ok(true)
    }

    /// Writes the remaining members of a JSON object as fields of a message. Unknown members are skipped, unless the
    /// type refuses them. Fails for a duplicate field in a request, and for a second variant of a `oneof`.
    fn members<'de, A: MapAccess<'de>>(&mut self, message_type: &'a Type, mut map: A) -> Result<(), A::Error> {
        let is_request = self.role == Role::Request;
        // In a keyed enum, such as `{"circle":{"radius":1}}`, the key is the variant. Not even a reply can skip it.
        let denies_unknown = message_type.form == Form::Keyed || (message_type.denies_unknown && is_request);
        // The names of the members are collected only if they must be checked for typos at the end.
        let mut known_keys = Vec::new();
        let mut names = None;
        if message_type.refuses_typos && is_request {
            known_keys.extend(message_type.fields.iter().map(|field| &*field.key));
            names = Some(FieldNames::new(&known_keys));
        }
        // The entries of `seen` before this index belong to the objects around this one.
        let own_start = self.seen.len();
        // Keys usually come in the order of the fields, so the field after the previous one is tried first.
        let mut next = 0;
        let mut has_variant = false;
        loop {
            let key = KeySeed { owner: message_type, next, denies_unknown };
            let Some(found) = self.next_field(&mut map, key, names.as_mut())? else { break };
            let Some(index) = found else {
                // The member is unknown, so its value is skipped.
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            if is_request {
                if self.seen[own_start..].contains(&index) {
                    return Err(A::Error::custom(format_args!("duplicate field `{}`", message_type.fields[index].key)));
                }
                self.seen.push(index);
            }
            let before = self.out.len();
            map.next_value_seed(FieldSeed { writer: self, field: &message_type.fields[index] })?;
            // A null writes nothing, and so does not count as a variant.
            if message_type.is_oneof && self.out.len() > before {
                if has_variant {
                    return Err(A::Error::custom(format_args!(
                        "`{}` has only one of its variants at a time",
                        message_type.name
                    )));
                }
                has_variant = true;
            }
            next = index + 1;
        }
        self.seen.truncate(own_start);
        // An unknown member is refused if it is probably a mistake: a typo, say, or a field of the items of a list.
        if let Some(names) = names
            && let Some(refusal) =
                names.refusal(UnknownFields::Typos, |list, name| self.items_have(message_type, list, name))
        {
            return Err(A::Error::custom(refusal));
        }
        Ok(())
    }

    /// Whether the field `list` of a message is a list whose items have a field `name`.
    fn items_have(&self, message_type: &Type, list: &str, name: &str) -> bool {
        let has_name = |item_type: &Type| item_type.fields.iter().any(|field| field.key == name);
        let mut lists = message_type.fields.iter().filter(|field| field.key == list && field.label == Label::Repeated);
        lists.any(|field| matches!(field.element, Element::Message(type_index) if has_name(&self.types[type_index])))
    }

    /// Reads the name of the next member. If the object is checked for typos, the name is noted in `names`, and
    /// `self.compared` limits how many unknown ones a message can add.
    ///
    /// Returns `None` at the end of the object, `Some(None)` for an unknown field, and otherwise the field's index.
    fn next_field<'de, A: MapAccess<'de>>(
        &mut self,
        map: &mut A,
        key: KeySeed<'a>,
        names: Option<&mut FieldNames<'_>>,
    ) -> Result<Option<Option<usize>>, A::Error> {
        let Some(names) = names else { return map.next_key_seed(key) };
        let Some(name) = map.next_key::<String>()? else { return Ok(None) };
        let fields = &key.owner.fields;
        // The name has been read already, so the seed only looks up its index.
        let found = key.visit_str::<A::Error>(&name)?;
        // An alias counts as the name of its field.
        names.note(found.map_or(name.as_str(), |index| &fields[index].key), &mut self.compared);
        Ok(Some(found))
    }

    /// Writes an object in which the member `tag` names the variant: `{"type":"circle","radius":1}` becomes the field
    /// for `circle`, with a nested message of the other members.
    fn tagged<'de, A: MapAccess<'de>>(
        &mut self,
        message_type: &'a Type,
        tag: &str,
        mut map: A,
    ) -> Result<(), A::Error> {
        let no_tag = || A::Error::custom(format_args!("`{tag}` is missing"));
        let first: String = map.next_key()?.ok_or_else(no_tag)?;
        if first != tag {
            // serde writes the tag first, but a layer may have sorted the keys. The object is then written out again,
            // with a placeholder that keeps the first position for the tag.
            let mut tag_first = Map::from_iter([(tag.to_owned(), Value::Null), (first, map.next_value()?)]);
            while let Some((key, value)) = map.next_entry()? {
                tag_first.insert(key, value);
            }
            let text = Value::Object(tag_first).to_string();
            let mut deserializer = serde_json::Deserializer::from_str(&text);
            let seed = MessageSeed { writer: self, message_type };
            return deserializer.deserialize_map(seed).map_err(A::Error::custom);
        }
        // Each variant is a field of the message, and the value of the tag is the key of that field.
        let variant_name = KeySeed { owner: message_type, next: 0, denies_unknown: true };
        let index = map.next_value_seed(variant_name)?.ok_or_else(no_tag)?;
        let Field { element: Element::Message(content), number, .. } = message_type.fields[index] else {
            return Err(no_tag());
        };
        self.delimited(number, |writer| writer.members(&writer.types[content], map))
    }

    /// Writes a list. Numbers are packed into one field, and any other element is a field of its own.
    fn items<'de, A: SeqAccess<'de>>(&mut self, field: &Field, items: A) -> Result<(), A::Error> {
        if wire_type(field.element) == WireType::LengthDelimited {
            return self.elements(field.element, Some(field.number), items);
        }
        self.delimited_or_undo(field.number, |writer| -> Result<bool, A::Error> {
            let before = writer.out.len();
            writer.elements(field.element, None, items)?;
            // An empty list is left out.
            Ok(writer.out.len() > before)
        })?;
        Ok(())
    }

    /// Writes all elements of a list, each after the key of the field `number`. Without a `number`, they are packed:
    /// they follow each other with no keys.
    fn elements<'de, A: SeqAccess<'de>>(
        &mut self,
        element: Element,
        number: Option<u32>,
        mut items: A,
    ) -> Result<(), A::Error> {
        loop {
            let seed = ElementSeed { writer: self, element, number, skips_zero: false };
            if items.next_element_seed(seed)?.is_none() {
                return Ok(());
            }
        }
    }

    /// Writes a JSON object as a Protobuf map: `field` occurs once for each pair, as a nested message with the key and
    /// the value. Fails if `field` is not a map.
    fn pairs<'de, A: MapAccess<'de>>(&mut self, field: &Field, mut map: A) -> Result<(), A::Error> {
        let Label::Map(key_type) = field.label else {
            return Err(A::Error::custom("it is an object instead of a list"));
        };
        // Reads the next pair, and returns whether there was one. Each seed writes what it reads, even a zero.
        let mut write_pair = |writer: &mut Self| -> Result<bool, A::Error> {
            let key_seed = ElementSeed { writer, element: key_type, number: Some(MAP_KEY), skips_zero: false };
            if map.next_key_seed(key_seed)?.is_none() {
                return Ok(false);
            }
            let value_seed = ElementSeed { writer, element: field.element, number: Some(MAP_VALUE), skips_zero: false };
            map.next_value_seed(value_seed)?;
            Ok(true)
        };
        loop {
            // The nested message must be begun before its key is read, and only that read finds the end of the object.
            // So the last round begins one message too many, which is removed when `write_pair` returns `false`.
            let had_pair = self.delimited_or_undo(field.number, &mut write_pair)?;
            if !had_pair {
                return Ok(());
            }
        }
    }
}

/// Finds the index of the field or the value of an enum that a string names; `None` if the name is unknown.
struct KeySeed<'a> {
    owner: &'a Type,
    /// The index to try first: keys usually come in the order of the fields.
    next: usize,
    /// Whether an unknown name is an error.
    denies_unknown: bool,
}

impl<'de> DeserializeSeed<'de> for KeySeed<'_> {
    type Value = Option<usize>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<usize>, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for KeySeed<'_> {
    type Value = Option<usize>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a name in `{}`", self.owner.name)
    }

    /// The index of the field that has `key` as its name or as an alias. The likeliest one, `next`, is tried first. An
    /// unknown key gives `None`, or an error if `denies_unknown` is set.
    fn visit_str<E: Error>(self, key: &str) -> Result<Option<usize>, E> {
        let fields = &self.owner.fields;
        if fields.get(self.next).is_some_and(|field| field.key == key) {
            return Ok(Some(self.next));
        }
        let by_alias = || fields.iter().position(|field| field.aliases.iter().any(|alias| alias == key));
        match fields.iter().position(|field| field.key == key).or_else(by_alias) {
            None if self.denies_unknown => {
                Err(E::custom(format_args!("`{}` has no `{}`", self.owner.name, Excerpt(key))))
            }
            found => Ok(found),
        }
    }
}

/// Writes a field with all its elements.
struct FieldSeed<'w, 'a> {
    writer: &'w mut Writer<'a>,
    field: &'a Field,
}

impl<'de> DeserializeSeed<'de> for FieldSeed<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        let Self { writer, field } = self;
        // After an error, the key stays in the writer, which names it in the mistake.
        let outer_key = std::mem::replace(&mut writer.key, &field.key);
        let visitor = FieldSeed { writer, field };
        if field.is_nullable {
            deserializer.deserialize_option(visitor)?;
        } else {
            visitor.visit_some(deserializer)?;
        }
        writer.key = outer_key;
        Ok(())
    }
}

impl<'de> Visitor<'de> for FieldSeed<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.field.label == Label::Repeated { "a list" } else { "an object" })
    }

    fn visit_none<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    /// Writes a value that is present. Fields that cannot be null come here directly.
    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        let Field { label, element, number, .. } = *self.field;
        match label {
            Label::Repeated => deserializer.deserialize_seq(self),
            Label::Map(_) => deserializer.deserialize_map(self),
            Label::Single | Label::Optional => {
                // proto3 leaves out a zero, except in an optional field, where it differs from a missing value.
                let skips_zero = label == Label::Single;
                ElementSeed { writer: self.writer, element, number: Some(number), skips_zero }.deserialize(deserializer)
            }
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<(), A::Error> {
        self.writer.items(self.field, items)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        self.writer.pairs(self.field, map)
    }
}

/// Writes one element: a nested message or a scalar. [`Scalar`] explains `number` and `skips_zero`.
struct ElementSeed<'w, 'a> {
    writer: &'w mut Writer<'a>,
    element: Element,
    number: Option<u32>,
    skips_zero: bool,
}

impl<'de> DeserializeSeed<'de> for ElementSeed<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        let Self { writer, element, number, skips_zero } = self;
        let types = writer.types;
        // Only the elements of a packed list lack a field number, and messages are never packed.
        if let (Element::Message(type_index), Some(number)) = (element, number) {
            let message_type = &types[type_index];
            return writer.delimited(number, |writer| MessageSeed { writer, message_type }.deserialize(deserializer));
        }
        Scalar { types, out: writer.out, element, number, skips_zero }.deserialize(deserializer)
    }
}
