//! JSON to binary messages. serde_json reads the text, and drives the seeds here, which write as they go.

mod direct;
mod scalar;

use std::fmt;

use prost::encoding::{WireType, encode_varint, encoded_len_varint};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use traitwire_schema::grpc::{Element, Field, Form, Label, Type};

use self::scalar::Scalar;
use super::{DEPTH_MAX, Mistake, Role, wire_type};
use crate::json::decode::unknown::{FieldNames, UnknownFields};
use crate::log::Excerpt;

struct Writer<'a> {
    types: &'a [Type],
    out: &'a mut Vec<u8>,
    role: Role,
    depth: usize,
    /// The innermost open field, for errors.
    key: &'a str,
    /// How many unknown fields were compared with the known ones.
    compared: usize,
    /// The places of the fields that the open objects of a request have had.
    seen: Vec<usize>,
}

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
    if role == Role::Reply && direct::transcode(&mut writer, &types[message], text).is_some() {
        return Ok(());
    }
    writer.out.truncate(begin);
    (writer.depth, writer.key) = (0, "");
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let written = Message(&mut writer, &types[message]).deserialize(&mut deserializer);
    let ended = written.and_then(|()| deserializer.end());
    ended.map_err(|error| Mistake::Invalid { path: writer.key.to_owned(), why: error.to_string(), is_damaged: false })
}

/// prost's function writes to any buffer, and takes longer.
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
    /// Writes a field whose length is only known after `write`. It is left out if `write` returns `false`.
    fn delimited<E>(&mut self, number: u32, write: impl FnOnce(&mut Self) -> Result<bool, E>) -> Result<bool, E> {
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
        let more = encoded_len_varint((end - start) as u64) - 1;
        if more == 0 {
            self.out[start - 1] = (end - start) as u8;
            return Ok(true);
        }
        self.out.resize(end + more, 0);
        self.out.copy_within(start..end, start + more);
        encode_varint((end - start) as u64, &mut &mut self.out[start - 1..start + more]);
        Ok(true)
    }

    /// Writes the remaining members of an object.
    fn members<'de, A: MapAccess<'de>>(&mut self, it: &'a Type, mut map: A) -> Result<(), A::Error> {
        let (mut next, mut has_variant, outer) = (0, false, self.seen.len());
        let denies_unknown = it.form == Form::Keyed || (it.denies_unknown && self.role == Role::Request);
        let is_screened = it.refuses_typos && self.role == Role::Request;
        let known: Option<Vec<_>> = is_screened.then(|| it.fields.iter().map(|field| &*field.key).collect());
        let mut names = known.as_deref().map(FieldNames::new);
        while let Some(found) = self.next_field(&mut map, Key { it, next, denies_unknown }, names.as_mut())? {
            let Some(place) = found else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            if self.role == Role::Request {
                if self.seen[outer..].contains(&place) {
                    return Err(A::Error::custom(format_args!("duplicate field `{}`", it.fields[place].key)));
                }
                self.seen.push(place);
            }
            let before = self.out.len();
            map.next_value_seed(Whole(self, &it.fields[place]))?;
            if it.is_oneof && self.out.len() > before && std::mem::replace(&mut has_variant, true) {
                return Err(A::Error::custom(format_args!("`{}` has only one of its variants at a time", it.name)));
            }
            next = place + 1;
        }
        self.seen.truncate(outer);
        let items_have = |list: &str, name: &str| {
            let has_name = |at: usize| self.types[at].fields.iter().any(|field| field.key == name);
            let mut lists = it.fields.iter().filter(|field| field.key == list && field.label == Label::Repeated);
            lists.any(|field| matches!(field.element, Element::Message(at) if has_name(at)))
        };
        let refusal = names.and_then(|names| names.refusal(UnknownFields::Typos, items_have));
        refusal.map_or(Ok(()), |refusal| Err(A::Error::custom(refusal)))
    }

    /// Reads the name of the next member, and notes it in `names`.
    fn next_field<'de, A: MapAccess<'de>>(
        &mut self,
        map: &mut A,
        key: Key<'a>,
        names: Option<&mut FieldNames<'_>>,
    ) -> Result<Option<Option<usize>>, A::Error> {
        let Some(names) = names else { return map.next_key_seed(key) };
        let Some(name) = map.next_key::<String>()? else { return Ok(None) };
        let (fields, found) = (&key.it.fields, key.visit_str::<A::Error>(&name)?);
        names.note(found.map_or(name.as_str(), |place| &fields[place].key), &mut self.compared);
        Ok(Some(found))
    }

    /// Writes an object in which the member `tag` names the variant.
    fn tagged<'de, A: MapAccess<'de>>(&mut self, it: &'a Type, tag: &str, mut map: A) -> Result<(), A::Error> {
        let no_tag = || A::Error::custom(format_args!("`{tag}` is missing"));
        let first: String = map.next_key()?.ok_or_else(no_tag)?;
        if first != tag {
            // serde writes the tag first, but a layer may have sorted the keys.
            let mut sorted = Map::from_iter([(tag.to_owned(), Value::Null), (first, map.next_value()?)]);
            while let Some((key, value)) = map.next_entry()? {
                sorted.insert(key, value);
            }
            let text = Value::Object(sorted).to_string();
            let mut deserializer = serde_json::Deserializer::from_str(&text);
            return deserializer.deserialize_map(Message(self, it)).map_err(A::Error::custom);
        }
        let place = map.next_value_seed(Key { it, next: 0, denies_unknown: true })?.ok_or_else(no_tag)?;
        let Field { element: Element::Message(content), number, .. } = it.fields[place] else { return Err(no_tag()) };
        self.delimited(number, |writer| writer.members(&writer.types[content], map).map(|()| true)).map(drop)
    }

    fn items<'de, A: SeqAccess<'de>>(&mut self, field: &Field, mut items: A) -> Result<(), A::Error> {
        let is_packed = wire_type(field.element) != WireType::LengthDelimited;
        let number = (!is_packed).then_some(field.number);
        let mut write = |writer: &mut Self| {
            let before = writer.out.len();
            while items.next_element_seed(One { writer, element: field.element, number, skips_zero: false })?.is_some()
            {
            }
            Ok(writer.out.len() > before)
        };
        if is_packed { self.delimited(field.number, write) } else { write(self) }.map(drop)
    }

    fn pairs<'de, A: MapAccess<'de>>(&mut self, field: &Field, mut map: A) -> Result<(), A::Error> {
        let Label::Map(key) = field.label else { return Err(A::Error::custom("it is an object instead of a list")) };
        let mut pair = |writer: &mut Self| {
            if map.next_key_seed(One { writer, element: key, number: Some(1), skips_zero: false })?.is_none() {
                return Ok(false);
            }
            map.next_value_seed(One { writer, element: field.element, number: Some(2), skips_zero: false })?;
            Ok(true)
        };
        while self.delimited(field.number, &mut pair)? {}
        Ok(())
    }
}

/// Finds the field that a text names. `next` is the place where it usually is.
struct Key<'a> {
    it: &'a Type,
    next: usize,
    denies_unknown: bool,
}

impl<'de> DeserializeSeed<'de> for Key<'_> {
    type Value = Option<usize>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<usize>, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for Key<'_> {
    type Value = Option<usize>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a name in `{}`", self.it.name)
    }

    fn visit_str<E: Error>(self, key: &str) -> Result<Option<usize>, E> {
        let fields = &self.it.fields;
        if fields.get(self.next).is_some_and(|field| field.key == key) {
            return Ok(Some(self.next));
        }
        let by_alias = || fields.iter().position(|field| field.aliases.iter().any(|alias| alias == key));
        match fields.iter().position(|field| field.key == key).or_else(by_alias) {
            None if self.denies_unknown => Err(E::custom(format_args!("`{}` has no `{}`", self.it.name, Excerpt(key)))),
            found => Ok(found),
        }
    }
}

/// Writes the fields of a message.
struct Message<'w, 'a>(&'w mut Writer<'a>, &'a Type);

impl<'de> DeserializeSeed<'de> for Message<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        let Self(writer, it) = self;
        if writer.depth == DEPTH_MAX {
            return Err(D::Error::custom(format_args!("messages are nested more than {DEPTH_MAX} deep")));
        }
        writer.depth += 1;
        match it.form {
            Form::Value => Whole(writer, &it.fields[0]).deserialize(deserializer)?,
            _ => deserializer.deserialize_any(Message(writer, it))?,
        }
        writer.depth -= 1;
        Ok(())
    }
}

impl<'w, 'a> Message<'w, 'a> {
    /// The variant of `google.protobuf.Value` at this place.
    fn untagged<E: Error>(self, place: usize) -> Result<Scalar<'w>, E> {
        if self.1.form != Form::Untagged {
            return Err(E::custom(format_args!("it is not a `{}`", self.1.name)));
        }
        let Field { element, number, .. } = self.1.fields[place];
        Ok(Scalar { types: self.0.types, out: self.0.out, element, number: Some(number), skips_zero: false })
    }

    /// The variant of `google.protobuf.Value` at this place, which is a list or a map.
    fn collection<E: Error>(
        self,
        place: usize,
        write: impl FnOnce(&mut Writer<'a>, &Field) -> Result<(), E>,
    ) -> Result<(), E> {
        let Field { element: Element::Message(at), number, .. } = self.1.fields[place] else { return Ok(()) };
        // The message between two values counts as a level too.
        self.0.depth += 1;
        if self.0.depth >= DEPTH_MAX {
            return Err(E::custom(format_args!("messages are nested more than {DEPTH_MAX} deep")));
        }
        self.0.delimited(number, |writer| write(writer, &writer.types[at].fields[0]).map(|()| true))?;
        self.0.depth -= 1;
        Ok(())
    }
}

impl<'de> Visitor<'de> for Message<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a `{}`", self.1.name)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        match &self.1.form {
            Form::Object | Form::Keyed => self.0.members(self.1, map),
            Form::Tagged(tag) => self.0.tagged(self.1, tag, map),
            Form::Untagged => self.collection(4, |writer, field| writer.pairs(field, map)),
            _ => self.untagged(0).map(drop),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        match self.1.form {
            Form::Tuple => self.1.fields.iter().try_for_each(|field| {
                let missing = || A::Error::custom(format_args!("`{}` is missing", field.key));
                items.next_element_seed(Whole(self.0, field))?.ok_or_else(missing)
            }),
            Form::Untagged => self.collection(5, |writer, field| writer.items(field, items)),
            _ => self.untagged(0).map(drop),
        }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        let Self(writer, it) = self;
        match it.fields.iter().find(|field| field.is_bare && field.key == text) {
            Some(field) => writer.delimited(field.number, |_| Ok(true)).map(drop),
            None => Message(writer, it).untagged(2)?.visit_str(text),
        }
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        if self.1.form == Form::Unit { Ok(()) } else { self.untagged(0)?.visit_unit() }
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.untagged(3)?.visit_bool(value)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.untagged(1)?.visit_u64(value)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.untagged(1)?.visit_i64(value)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.untagged(1)?.visit_f64(value)
    }
}

/// Writes a field with all its elements.
struct Whole<'w, 'a>(&'w mut Writer<'a>, &'a Field);

impl<'de> DeserializeSeed<'de> for Whole<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        let Self(writer, field) = self;
        let outer = std::mem::replace(&mut writer.key, &field.key);
        let whole = Whole(writer, field);
        if field.is_nullable { deserializer.deserialize_option(whole) } else { whole.visit_some(deserializer) }?;
        writer.key = outer;
        Ok(())
    }
}

impl<'de> Visitor<'de> for Whole<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.1.label == Label::Repeated { "a list" } else { "an object" })
    }

    fn visit_none<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        let Field { label, element, number, .. } = *self.1;
        match label {
            Label::Repeated => deserializer.deserialize_seq(self),
            Label::Map(_) => deserializer.deserialize_map(self),
            Label::Single | Label::Optional => {
                let skips_zero = label == Label::Single;
                One { writer: self.0, element, number: Some(number), skips_zero }.deserialize(deserializer)
            }
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<(), A::Error> {
        self.0.items(self.1, items)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        self.0.pairs(self.1, map)
    }
}

/// Writes one element. One in a packed list has no number.
struct One<'w, 'a> {
    writer: &'w mut Writer<'a>,
    element: Element,
    number: Option<u32>,
    skips_zero: bool,
}

impl<'de> DeserializeSeed<'de> for One<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        let Self { writer, element, number, skips_zero } = self;
        let types = writer.types;
        if let (Element::Message(at), Some(number)) = (element, number) {
            let write = |writer: &mut _| Message(writer, &types[at]).deserialize(deserializer).map(|()| true);
            return writer.delimited(number, write).map(drop);
        }
        Scalar { types, out: writer.out, element, number, skips_zero }.deserialize(deserializer)
    }
}
