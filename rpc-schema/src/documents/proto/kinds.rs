//! What a schema is in Protobuf. A type is only chosen if its JSON, as Protobuf defines it, is the JSON of the schema.
//!
//! | JSON Schema | Protobuf |
//! |---|---|
//! | object with named fields | message |
//! | enum whose variants all have a key | message with a `oneof` |
//! | map, list | `map<string, T>`, `repeated T` |
//! | integer, number, string, boolean | the scalar of that size; `string` for enums of texts |
//! | any other object, list or value | `Struct`, `ListValue` or `Value`, whose JSON is the value itself |

use std::collections::BTreeSet;

use serde_json::Value;

use super::names::is_json_name;
use crate::schema::shape::{Number, Shape, flatten};
use crate::schema::{Definitions, Schema, Type};

/// The term for an object whose fields vary from value to value, as with flattened maps and most enums.
const VARYING: &str = "object whose fields vary";

/// What a schema is in Protobuf, and what must be known about it to use that.
pub(super) struct Described {
    pub(super) kind: Kind,
    /// Whether a value may also be `null`.
    pub(super) is_nullable: bool,
    /// The name of the type, if it has one.
    pub(super) name: Option<String>,
    /// What the type, not the place where it is used, says about itself.
    pub(super) description: String,
    /// The texts that an enum allows.
    pub(super) texts: Vec<String>,
}

pub(super) enum Kind {
    Scalar(&'static str),
    /// An object with these fields, or with one of them if they are variants.
    Message(Vec<(String, Schema, Place)>),
    List(Schema),
    Map(Schema),
    Any(StandIn),
}

/// Whether a field must be present in its message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// It is always there.
    Required,
    /// It may be absent.
    Optional,
    /// It is one of several alternatives, and its presence may be its only information.
    Variant,
}

/// A type for JSON that Protobuf has no exact type for.
pub(super) struct StandIn {
    pub(super) json: Json,
    /// What the schema allows, in a few words, if it says more than the stand-in.
    pub(super) lost: Option<String>,
}

/// The types of JSON in `google/protobuf/struct.proto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::documents) enum Json {
    Value,
    Struct,
    ListValue,
}

impl Json {
    pub(in crate::documents) fn as_str(self) -> &'static str {
        match self {
            Self::Value => "google.protobuf.Value",
            Self::Struct => "google.protobuf.Struct",
            Self::ListValue => "google.protobuf.ListValue",
        }
    }
}

impl Described {
    /// Chooses the Protobuf type for `schema`, by the table above.
    pub(super) fn new(schema: &Schema, definitions: &Definitions) -> Self {
        // Three views of the schema: `core` is what remains behind references and `Option`, `flat` has its `allOf`
        // merged in, and `shape` lists the kinds of values that it allows.
        let core = Core::new(schema, definitions);
        let flat = flatten(core.schema, definitions);
        let shape = Shape::from_flat(flat.clone(), definitions);
        // This stands for any JSON, until a more exact kind is found.
        let described = Self {
            kind: Kind::Any(StandIn { json: Json::Value, lost: None }),
            is_nullable: core.is_nullable || shape.null || shape.any,
            name: core.name.map(str::to_owned),
            description: core.schema.description.clone(),
            texts: Vec::new(),
        };
        let kinds: Vec<Type> = shape.kinds().into_iter().filter(|kind| *kind != Type::Null).collect();
        let kind = match kinds[..] {
            // A reference that cannot be followed. `any` makes a stand-in, and notes what that loses of the shape.
            _ if shape.unsupported.contains_key("$ref") => any(Json::Value, &shape),
            // A schema that allows at most null, or everything, keeps the kind for any JSON.
            [] => return described,
            _ if shape.any => return described,
            [Type::Boolean] => Kind::Scalar("bool"),
            [Type::String] => {
                // `shape.texts` has the rules for free strings. Without any, only the listed values are allowed.
                let texts = if shape.texts.is_empty() { texts(core.schema) } else { Vec::new() };
                return Self { kind: Kind::Scalar("string"), texts, ..described };
            }
            [Type::Number] => number(&shape).map_or_else(|| any(Json::Value, &shape), Kind::Scalar),
            [Type::Array] => list(flat).map_or_else(|| any(Json::ListValue, &shape), Kind::List),
            [Type::Object] => variants(core.schema, definitions)
                .or_else(|| object(flat))
                .unwrap_or_else(|| Kind::Any(StandIn { json: Json::Struct, lost: Some(VARYING.to_owned()) })),
            _ => any(Json::Value, &shape),
        };
        Self { kind, ..described }
    }
}

/// A schema without the names that lead to it, and without the `null` beside it.
pub(in crate::documents) struct Core<'a> {
    pub(in crate::documents) schema: &'a Schema,
    pub(in crate::documents) name: Option<&'a str>,
    pub(in crate::documents) is_nullable: bool,
}

impl<'a> Core<'a> {
    /// Follows references and unwraps `Option`s as far as possible. For `Option<Entry>`, the result has the schema of
    /// `Entry`, the name `Entry`, and `is_nullable`.
    pub(in crate::documents) fn new(schema: &'a Schema, definitions: &'a Definitions) -> Self {
        let mut core = Self { schema, name: None, is_nullable: false };
        // A type may be an alias of itself.
        let mut seen = BTreeSet::new();
        while seen.insert(std::ptr::from_ref(core.schema)) {
            if has_structure(core.schema) {
                break;
            }
            let Schema { reference, alternatives, .. } = core.schema;
            match (reference, &alternatives[..]) {
                (Some(name), []) => {
                    let Some(definition) = definitions.get(name) else { break };
                    core.name = Some(name);
                    core.schema = definition;
                }
                (None, [group]) => {
                    let Some(inner) = optional_content(&group.schemas) else { break };
                    core.is_nullable = true;
                    core.schema = inner;
                }
                _ => break,
            }
        }
        core
    }
}

/// The `T` of alternatives that are an `Option<T>`: one schema, and `null` beside it.
fn optional_content(alternatives: &[Schema]) -> Option<&Schema> {
    let mut others = alternatives.iter().filter(|schema| schema.types != [Type::Null]);
    let content = others.next()?;
    let is_optional = others.next().is_none() && alternatives.len() > 1;
    if is_optional { Some(content) } else { None }
}

/// Whether `schema` itself has fields, items, listed values, `allOf`, `not` or an unsupported keyword, or allows
/// nothing. Such a schema cannot be replaced by the type that it refers to.
///
/// Bounds such as `minProperties` do not count. A `$ref` with a bound beside it thus still uses the message of the
/// named type. Otherwise a recursive type would get a new message at each level of nesting.
fn has_structure(schema: &Schema) -> bool {
    let Schema { object, array, .. } = schema;
    let has_fields = !object.properties.is_empty() || object.is_open();
    let has_items = array.items.is_some() || !array.prefix_items.is_empty();
    let lists_values = schema.is_false || !schema.values.is_empty();
    let is_combined = !schema.all_of.is_empty() || schema.not.is_some() || !schema.unsupported.is_empty();
    has_fields || has_items || lists_values || is_combined
}

/// The stand-in `json`, with what it loses of `shape`.
fn any(json: Json, shape: &Shape) -> Kind {
    // `forms.rs` marks a type whose two forms cannot be united with an unsupported `$ref`.
    let is_unclear = shape.unsupported.contains_key("$ref");
    let lost =
        if is_unclear { "JSON that is read and written in different forms".to_owned() } else { shape.to_string() };
    Kind::Any(StandIn { json, lost: Some(lost) })
}

/// The texts of an enum, in the order of declaration.
fn texts(schema: &Schema) -> Vec<String> {
    let variants = schema.alternatives.iter().flat_map(|group| &group.schemas);
    let values = std::iter::once(schema).chain(variants).flat_map(|schema| &schema.values);
    values.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// The Protobuf scalar for a shape that allows only numbers. `None` if it mixes several sorts, or has 128 bits.
fn number(shape: &Shape) -> Option<&'static str> {
    match &shape.numbers[..] {
        // `numbers` has the ranges that are allowed, and `values` the single numbers that an `enum` lists.
        [] => shape.values.values().all(Value::is_i64).then_some("int64"),
        [Number { is_integer: false, .. }] if shape.values.is_empty() => Some("double"),
        [Number { format, .. }] if shape.values.is_empty() => match format.as_deref() {
            Some("int8" | "int16" | "int32") => Some("int32"),
            Some("uint8" | "uint16" | "uint32") => Some("uint32"),
            Some("uint64" | "uint") => Some("uint64"),
            Some("int128" | "uint128") => None,
            _ => Some("int64"),
        },
        _ => None,
    }
}

/// The schema of the items of a list whose items are all of one type.
fn list(flat: Schema) -> Option<Schema> {
    if !flat.alternatives.is_empty() || !flat.array.prefix_items.is_empty() {
        return None;
    }
    Some(*flat.array.items.unwrap_or_default())
}

/// The message with a `oneof` for an enum whose variants are all written `{"Name": content}`. `None` for any other
/// schema.
fn variants(schema: &Schema, definitions: &Definitions) -> Option<Kind> {
    let [group] = &schema.alternatives[..] else { return None };
    // A `oneof` cannot express rules beside the alternatives, such as fields that all variants share.
    if schema.has_own_rules() {
        return None;
    }
    let mut fields = Vec::new();
    for variant in &group.schemas {
        let flat = flatten(variant, definitions);
        let [(name, content)] = &flat.object.properties[..] else { return None };
        let is_closed = flat.object.additional_properties.as_ref().is_some_and(|others| others.is_false);
        let has_one_key = is_closed && flat.alternatives.is_empty() && flat.object.pattern_properties.is_empty();
        if !has_one_key || !flat.object.is_required(name) || !is_json_name(name) {
            return None;
        }
        // The variant becomes a field, which takes over its documentation.
        let mut content = content.clone();
        if !variant.description.is_empty() {
            content.description.clone_from(&variant.description);
        }
        content.is_deprecated |= variant.is_deprecated;
        fields.push((name.clone(), content, Place::Variant));
    }
    Some(Kind::Message(fields))
}

/// A message for an object with named fields, or a map. `None` if it is both, has alternatives, or has a key that
/// Protobuf does not accept.
fn object(flat: Schema) -> Option<Kind> {
    let object = flat.object;
    if !flat.alternatives.is_empty() || !object.properties.iter().all(|(name, _)| is_json_name(name)) {
        return None;
    }
    if !object.is_open() {
        let place = |name: &str| if object.is_required(name) { Place::Required } else { Place::Optional };
        let fields = object.properties.iter().map(|(name, schema)| (name.clone(), schema.clone(), place(name)));
        return Some(Kind::Message(fields.collect()));
    }
    // A map has one schema for all of its values.
    let others = [object.additional_properties, object.unevaluated_properties].into_iter().flatten();
    let patterns = object.pattern_properties.into_iter().map(|(_, schema)| schema);
    let mut values = patterns.chain(others.map(|schema| *schema).filter(|schema| !schema.is_false));
    match (values.next(), values.next()) {
        (Some(values), None) if object.properties.is_empty() => Some(Kind::Map(values)),
        _ => None,
    }
}
