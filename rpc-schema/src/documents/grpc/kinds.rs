//! What a schema is in Protobuf. `docs/grpc.md` has the table.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::table::{Element, Form, Integer};
use super::unwrap::Core;
use crate::schema::shape::{Number, Shape, flatten};
use crate::schema::{Definitions, Schema, Type};

/// A schema in Protobuf.
pub(super) struct Mapped {
    pub(super) kind: Kind,
    /// Whether `null` is a value besides those of the kind.
    pub(super) is_nullable: bool,
    /// The name of the type, if it has one.
    pub(super) name: Option<String>,
    pub(super) docs: String,
}

pub(super) enum Kind {
    Scalar(Element),
    Unit,
    /// An object with named fields.
    Object(Box<Schema>),
    /// An enum, or a message with a `oneof`.
    Variants(Form, Vec<Variant>),
    Tuple(Vec<Schema>),
    List(Box<Schema>),
    Map(Element, Box<Schema>),
    /// A stand-in, and what the schema allows if that says more.
    Any(Json, Option<String>),
}

/// The types of JSON in `google/protobuf/struct.proto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Json {
    Value,
    Struct,
    ListValue,
}

impl Json {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Value => "google.protobuf.Value",
            Self::Struct => "google.protobuf.Struct",
            Self::ListValue => "google.protobuf.ListValue",
        }
    }
}

pub(super) struct Variant {
    pub(super) key: String,
    /// `None` if the JSON is the key alone.
    pub(super) content: Option<Schema>,
    /// The schema with its documentation, its aliases and its number.
    pub(super) declared: Schema,
}

impl Mapped {
    /// Chooses the Protobuf form of `schema`. Without an exact one, it is `Kind::Any`, a message for arbitrary JSON.
    pub(super) fn new(schema: &Schema, definitions: &Definitions) -> Self {
        // Three views of the schema: `core` is what remains behind references and `Option`, `flat` has its `allOf`
        // merged in, and `shape` lists the kinds of values that it allows.
        let core = Core::new(schema, definitions);
        let flat = flatten(core.schema, definitions);
        let shape = Shape::from_flat(flat.clone(), definitions);
        // The fallback notes what the schema allows, unless that is any JSON and so nothing is lost.
        let any = |json| Kind::Any(json, (!shape.any).then(|| shape.to_string()));
        let kinds: Vec<Type> = shape.kinds().into_iter().filter(|kind| *kind != Type::Null).collect();
        let kind = match kinds[..] {
            // An unsupported `$ref` is a reference that leads nowhere.
            _ if shape.any || shape.unsupported.contains_key("$ref") => any(Json::Value),
            [] => Kind::Unit,
            _ if let Some(variants) = variants(core.schema, shape.open, definitions) => variants,
            [Type::Boolean] => Kind::Scalar(Element::Bool),
            [Type::String] if flat.string.content_encoding.as_deref() == Some("base64") => {
                Kind::Scalar(Element::Base64)
            }
            [Type::String] => Kind::Scalar(Element::String),
            [Type::Number] => number(&shape).map_or_else(|| any(Json::Value), Kind::Scalar),
            [Type::Array] => list(flat).unwrap_or_else(|| any(Json::ListValue)),
            [Type::Object] => object(flat).unwrap_or_else(|| any(Json::Struct)),
            _ => any(Json::Value),
        };
        // These kinds have `null` among their own values.
        let holds_null = matches!(kind, Kind::Unit | Kind::Any(Json::Value, _));
        Self {
            is_nullable: (core.is_nullable || shape.null) && !holds_null,
            kind,
            name: core.name.map(str::to_owned),
            docs: core.name.map(|_| core.schema.description.clone()).unwrap_or_default(),
        }
    }

    /// Whether an absent field of this type can stand for its empty value, such as `0`, `""` or `[]`.
    pub(super) fn absent_is_empty(&self, default: Option<&Value>) -> bool {
        !self.is_nullable && default.is_none_or(is_empty)
    }

    /// Whether a field of this type needs no label `optional`.
    pub(super) fn always_has_value(&self, default: Option<&Value>, is_required: bool) -> bool {
        self.absent_is_empty(default) && (is_required || default.is_some())
    }
}

/// Whether a binary message leaves out a field with this schema if it is `0`, `false`, or has no bytes.
pub(crate) fn omits_zero(schema: &Schema, definitions: &Definitions, is_required: bool) -> bool {
    let mapped = Mapped::new(schema, definitions);
    // A wide integer travels as its digits, and `"0"` is not an empty string.
    let has_zero = matches!(mapped.kind, Kind::Scalar(element) if element != Element::Decimal);
    has_zero && mapped.always_has_value(schema.default.as_ref(), is_required)
}

/// Whether a default is what Protobuf takes for an absent field too.
pub(super) fn is_empty(default: &Value) -> bool {
    [json!(null), json!(false), json!(0), json!(""), json!([]), json!({})].contains(default)
}

/// The type for a shape that allows only numbers. `None` if it mixes several sorts of them.
fn number(shape: &Shape) -> Option<Element> {
    // `numbers` are whole ranges, such as all `u32`, and `values` are listed ones, as in an enum of integers.
    let (format, is_integer) = match &shape.numbers[..] {
        [] if shape.values.values().all(Value::is_i64) => (None, true),
        [Number { format, is_integer, .. }] if shape.values.is_empty() => (format.as_deref(), *is_integer),
        _ => return None,
    };
    Some(match format {
        Some("float") if !is_integer => Element::Float,
        _ if !is_integer => Element::Double,
        Some("int8" | "int16" | "int32") => Element::Integer(Integer::Int32),
        Some("uint8" | "uint16" | "uint32") => Element::Integer(Integer::Uint32),
        Some("uint64" | "uint") => Element::Integer(Integer::Uint64),
        Some("int128" | "uint128") => Element::Decimal,
        _ => Element::Integer(Integer::Int64),
    })
}

/// A tuple, bytes or a list. `None` if the schema has alternatives, or is a tuple whose length can vary.
fn list(flat: Schema) -> Option<Kind> {
    if !flat.alternatives.is_empty() {
        return None;
    }
    let array = flat.array;
    if !array.prefix_items.is_empty() {
        let is_fixed = array.count.max == Some(array.count.min) && array.count.min == array.prefix_items.len() as u64;
        return if is_fixed { Some(Kind::Tuple(array.prefix_items)) } else { None };
    }
    let items = array.items.unwrap_or_default();
    Some(if items.is_byte() { Kind::Scalar(Element::ByteList) } else { Kind::List(items) })
}

/// An object with named fields, or a map. `None` if it is both, or has alternatives.
fn object(flat: Schema) -> Option<Kind> {
    if !flat.alternatives.is_empty() {
        return None;
    }
    let object = &flat.object;
    // An open object has a schema for keys that it does not name, as a map does.
    if !object.is_open() {
        return Some(Kind::Object(Box::new(flat)));
    }
    if !object.properties.is_empty() {
        return None;
    }
    let others = [&object.additional_properties, &object.unevaluated_properties].into_iter().flatten();
    let others: Vec<&Schema> = others.map(Box::as_ref).filter(|schema| !schema.is_false).collect();
    let (key, values) = match (&object.pattern_properties[..], &others[..]) {
        ([], [values]) if values.is_anything() => return Some(Kind::Any(Json::Struct, None)),
        ([], [values]) => (Element::String, *values),
        // This is how schemars describes keys that are integers.
        ([(keys, values)], []) if keys == r"^\d+$" => (Element::Integer(Integer::Uint64), values),
        ([(keys, values)], []) if keys == r"^-?\d+$" => (Element::Integer(Integer::Int64), values),
        ([(_, values)], []) => (Element::String, values),
        _ => return None,
    };
    Some(Kind::Map(key, Box::new(values.clone())))
}

/// Reads `schema` as an enum whose JSON names each variant: by a tag field, as the only key, or as a string. `None` for
/// anything else, such as an untagged enum. `reads_unknown` is whether the enum also accepts unknown variants.
fn variants(schema: &Schema, reads_unknown: bool, definitions: &Definitions) -> Option<Kind> {
    // The schemas of the variants: one list of values, or the branches of the only `oneOf` or `anyOf`, if the schema
    // says nothing else about its values. A `oneOf` is exclusive, which tells an enum with names from an untagged one.
    let (declared, is_exclusive) = match &schema.alternatives[..] {
        [] if !schema.values.is_empty() => (std::slice::from_ref(schema), true),
        [group] if !schema.has_own_rules() => (&group.schemas[..], group.is_exclusive),
        _ => return None,
    };
    let flat: Vec<Schema> = declared.iter().map(|variant| flatten(variant, definitions)).collect();
    // A variant with alternatives of its own, or with the keys of a map, has no fixed fields.
    if flat.iter().any(|variant| !variant.alternatives.is_empty() || variant.object.is_open()) {
        return None;
    }
    let both = || declared.iter().zip(&flat);
    // The tag is a field that has one fixed string in each variant.
    let mut keys = flat[0].object.properties.iter().map(|(key, _)| key);
    let tag_key = keys.find(|key| flat.iter().all(|variant| tag(variant, key).is_some()));
    let (form, variants) = match tag_key {
        Some(key) => {
            let variants = both().map(|(declared, flat)| tagged(key, declared, flat));
            (Form::Tagged(key.clone()), variants.collect::<Option<Vec<_>>>()?)
        }
        None => {
            let mut variants = Vec::new();
            for (declared, flat) in both() {
                // A branch that lists several strings is several variants.
                variants.extend(keyed(declared, flat, is_exclusive)?);
            }
            let has_content = variants.iter().any(|variant| variant.content.is_some());
            let form = if has_content { Form::Keyed } else { Form::Enum { is_open: reads_unknown } };
            (form, variants)
        }
    };
    let keys: BTreeSet<&String> = variants.iter().map(|variant| &variant.key).collect();
    let are_unique = keys.len() == variants.len();
    if are_unique { Some(Kind::Variants(form, variants)) } else { None }
}

/// The only text that the field `key` of a variant can have.
fn tag<'a>(variant: &'a Schema, key: &str) -> Option<&'a str> {
    let [Value::String(name)] = &variant.object.property(key)?.values[..] else { return None };
    variant.object.is_required(key).then_some(name)
}

/// A variant of an enum whose tag is the field `key`. Its content is its other fields. `declared` is its schema as
/// written, and `flat` the same with its references merged in. `None` if `key` has no fixed text.
fn tagged(key: &str, declared: &Schema, flat: &Schema) -> Option<Variant> {
    let mut content = flat.clone();
    content.object.properties.retain(|(other, _)| other != key);
    // A newtype variant, `A(Inner)`, is written as a reference to `Inner` with only the tag beside it. Its content is
    // that reference, so that it uses the message of `Inner` instead of a copy.
    if declared.reference.is_some() && matches!(&declared.object.properties[..], [(only, _)] if only == key) {
        content = Schema { reference: declared.reference.clone(), ..Schema::default() };
    }
    Some(Variant { key: tag(flat, key)?.to_owned(), content: Some(content), declared: declared.clone() })
}

/// The variants in one alternative of an externally tagged enum: `"Name"` or `{"Name": content}`. There can be several,
/// because schemars describes all unit variants without attributes in one schema. `declared` is the alternative as
/// written, `flat` the same with its references merged in, and `is_exclusive` whether it is in a `oneOf`. `None` if it
/// has another form.
fn keyed(declared: &Schema, flat: &Schema, is_exclusive: bool) -> Option<Vec<Variant>> {
    if !flat.values.is_empty() {
        // The documentation and the number of a schema only belong to a variant that has the schema to itself.
        let declared = if flat.values.len() == 1 { declared.clone() } else { Schema::default() };
        let unit = |key: &Value| Some(Variant { key: key.as_str()?.into(), content: None, declared: declared.clone() });
        return flat.values.iter().filter(|value| !value.is_null()).map(unit).collect();
    }
    let [(key, content)] = &flat.object.properties[..] else { return None };
    // An untagged enum has objects with one field too, but they are neither exclusive nor closed.
    let is_variant = flat.object.is_required(key) && (is_exclusive || flat.object.additional_properties.is_some());
    if !is_variant {
        return None;
    }
    Some(vec![Variant { key: key.clone(), content: Some(content.clone()), declared: declared.clone() }])
}
