//! Writes a message from whichever kind of JSON value its form allows.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use traitwire_schema::grpc::{Element, Field, Form, Type};

use super::{DEPTH_MAX, FieldSeed, Scalar, Writer};

/// The variants of `google.protobuf.Value`, in the order of its fields. It is the only message with [`Form::Untagged`].
#[derive(Clone, Copy)]
enum ValueKind {
    Null,
    Number,
    String,
    Bool,
    Object,
    List,
}

/// Writes the fields of a message, without a key or a length before them.
pub(super) struct MessageSeed<'w, 'a> {
    pub(super) writer: &'w mut Writer<'a>,
    pub(super) message_type: &'a Type,
}

impl<'de> DeserializeSeed<'de> for MessageSeed<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        let Self { writer, message_type } = self;
        if writer.depth == DEPTH_MAX {
            return Err(too_deep());
        }
        writer.depth += 1;
        match message_type.form {
            // The JSON is the value of the only field.
            Form::Value => FieldSeed { writer, field: &message_type.fields[0] }.deserialize(deserializer)?,
            _ => deserializer.deserialize_any(MessageSeed { writer, message_type })?,
        }
        writer.depth -= 1;
        Ok(())
    }
}

impl<'w, 'a> MessageSeed<'w, 'a> {
    /// The writer for a JSON null, number, string or boolean in place of a message. Fails unless the message is
    /// `google.protobuf.Value`, the only `Untagged` one. That holds any JSON, and its field at index `kind` is the one
    /// for this kind of value.
    fn scalar_variant<E: Error>(self, kind: ValueKind) -> Result<Scalar<'w>, E> {
        if self.message_type.form != Form::Untagged {
            return Err(self.wrong_kind());
        }
        let Self { writer, message_type } = self;
        let Field { element, number, .. } = message_type.fields[kind as usize];
        Ok(Scalar { types: writer.types, out: writer.out, element, number: Some(number), skips_zero: false })
    }

    /// Writes a JSON list or object into a `google.protobuf.Value`. Its field for this `kind` holds a wrapper message,
    /// `ListValue` or `Struct`. `write` fills the wrapper's only field, which is a list or a map of further `Value`s.
    fn collection_variant<E: Error>(
        self,
        kind: ValueKind,
        write: impl FnOnce(&mut Writer<'a>, &Field) -> Result<(), E>,
    ) -> Result<(), E> {
        let Self { writer, message_type } = self;
        // The fields for both kinds are messages, so this always matches.
        let Field { element: Element::Message(type_index), number, .. } = message_type.fields[kind as usize] else {
            return Ok(());
        };
        // The wrapper is a level of nesting in Protobuf, although JSON does not show it.
        writer.depth += 1;
        if writer.depth >= DEPTH_MAX {
            return Err(too_deep());
        }
        writer.delimited(number, |writer| write(writer, &writer.types[type_index].fields[0]))?;
        writer.depth -= 1;
        Ok(())
    }

    /// The error for a kind of JSON value that the form of this message does not allow.
    fn wrong_kind<E: Error>(&self) -> E {
        E::custom(format_args!("it is not a `{}`", self.message_type.name))
    }
}

impl<'de> Visitor<'de> for MessageSeed<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a `{}`", self.message_type.name)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        match &self.message_type.form {
            // Each member becomes a field. A keyed enum has one member, which is its variant.
            Form::Object | Form::Keyed => self.writer.members(self.message_type, map),
            // The member `tag` names the variant, and the other members are its content.
            Form::Tagged(tag) => self.writer.tagged(self.message_type, tag, map),
            // The message is a `google.protobuf.Value`, which holds any JSON. It keeps an object in a nested `Struct`,
            // whose only `field` is a map. Each member becomes one pair of that map.
            Form::Untagged => self.collection_variant(ValueKind::Object, |writer, field| writer.pairs(field, map)),
            _ => Err(self.wrong_kind()),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        match self.message_type.form {
            Form::Tuple => {
                for field in &self.message_type.fields {
                    let written = items.next_element_seed(FieldSeed { writer: self.writer, field })?;
                    if written.is_none() {
                        return Err(A::Error::custom(format_args!("`{}` is missing", field.key)));
                    }
                }
                Ok(())
            }
            // The message is a `google.protobuf.Value`, which holds any JSON. It keeps a list in a nested `ListValue`,
            // whose only `field` is repeated once for each item.
            Form::Untagged => self.collection_variant(ValueKind::List, |writer, field| writer.items(field, items)),
            _ => Err(self.wrong_kind()),
        }
    }

    /// Writes a string: the name of a unit variant (a field with `is_bare`), or else a `google.protobuf.Value`.
    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        match self.message_type.fields.iter().find(|field| field.is_bare && field.key == text) {
            // A unit variant is its name in JSON, and an empty message in Protobuf.
            Some(unit_variant) => self.writer.delimited(unit_variant.number, |_| Ok(())),
            None => self.scalar_variant(ValueKind::String)?.visit_str(text),
        }
    }

    /// Writes `null`: a unit, which is a message without fields, or else a `google.protobuf.Value`.
    fn visit_unit<E: Error>(self) -> Result<(), E> {
        if self.message_type.form == Form::Unit {
            return Ok(());
        }
        self.scalar_variant(ValueKind::Null)?.visit_unit()
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.scalar_variant(ValueKind::Bool)?.visit_bool(value)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.scalar_variant(ValueKind::Number)?.visit_u64(value)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.scalar_variant(ValueKind::Number)?.visit_i64(value)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.scalar_variant(ValueKind::Number)?.visit_f64(value)
    }
}

fn too_deep<E: Error>() -> E {
    E::custom(format_args!("messages are nested more than {DEPTH_MAX} deep"))
}
