//! Schemas as JSON, for code that must keep every keyword: which values inside a schema are schemas themselves, and
//! which definitions they refer to.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::doc_comment::description;
use crate::schema::DEFINITIONS;

/// Schemas as JSON, by name. References to them read `#/$defs/Name`.
pub(crate) type JsonDefinitions = BTreeMap<String, Value>;

/// Whether the value of `keyword` is a schema. Data such as that of `default` may look like one.
#[rustfmt::skip]
fn holds_one(keyword: &str) -> bool {
    matches!(
        keyword,
        "additionalItems" | "additionalProperties" | "contains" | "contentSchema" | "else" | "if" | "items" | "not"
            | "propertyNames" | "then" | "unevaluatedItems" | "unevaluatedProperties"
    )
}

/// Whether the value of `keyword` is a list of schemas, or an object whose fields are schemas.
#[rustfmt::skip]
fn holds_several(keyword: &str) -> bool {
    matches!(
        keyword,
        "$defs" | "allOf" | "anyOf" | "dependencies" | "dependentSchemas" | "oneOf" | "patternProperties"
            | "prefixItems" | "properties"
    )
}

/// Whether the value of `keyword` is data.
pub(crate) fn is_data(keyword: &str) -> bool {
    keyword != "$ref" && !holds_one(keyword) && !holds_several(keyword)
}

/// The schemas directly inside `schema`.
pub(crate) fn subschemas(schema: &Value) -> Vec<&Value> {
    let mut schemas = Vec::new();
    for (keyword, value) in schema.as_object().into_iter().flatten() {
        match value {
            _ if holds_one(keyword) => schemas.push(value),
            Value::Array(list) if holds_several(keyword) => schemas.extend(list),
            Value::Object(map) if holds_several(keyword) => schemas.extend(map.values()),
            _ => {}
        }
    }
    schemas
}

/// The schemas directly inside `schema`, to be changed.
pub(crate) fn subschemas_mut(schema: &mut Value) -> Vec<&mut Value> {
    let mut schemas = Vec::new();
    for (keyword, value) in schema.as_object_mut().into_iter().flatten() {
        match value {
            _ if holds_one(keyword) => schemas.push(value),
            Value::Array(list) if holds_several(keyword) => schemas.extend(list),
            Value::Object(map) if holds_several(keyword) => schemas.extend(map.values_mut()),
            _ => {}
        }
    }
    schemas
}

/// The name of the definition that `schema` is, if it is a reference and nothing else.
pub(crate) fn alias(schema: &Value) -> Option<&str> {
    if schema.as_object()?.len() == 1 { target(schema) } else { None }
}

/// The name of the definition that `schema` itself refers to, whatever other keywords it has.
pub(crate) fn target(schema: &Value) -> Option<&str> {
    schema.get("$ref")?.as_str()?.strip_prefix(DEFINITIONS)
}

/// The names of the definitions that `schema` refers to, at any depth.
pub(crate) fn references(schema: &Value) -> Vec<&str> {
    target(schema).into_iter().chain(subschemas(schema).into_iter().flat_map(references)).collect()
}

/// `schema` with every reference to a definition replaced by the result of `rewrite` for the definition's name.
pub(crate) fn with_references(mut schema: Value, rewrite: &dyn Fn(&str) -> String) -> Value {
    if let Some(reference) = target(&schema).map(rewrite) {
        schema["$ref"] = Value::String(reference);
    }
    for part in subschemas_mut(&mut schema) {
        *part = with_references(part.take(), rewrite);
    }
    schema
}

/// Removes rustdoc's own syntax from the titles and descriptions in `schema`, which schemars copies from doc comments.
pub(crate) fn rewrite_docs(schema: &mut Value) {
    for keyword in ["title", "description"] {
        if let Some(Value::String(docs)) = schema.get_mut(keyword) {
            *docs = description(docs);
        }
    }
    subschemas_mut(schema).into_iter().for_each(rewrite_docs);
}

/// The names of the definitions that `schemas` need, directly or through others.
pub(crate) fn reachable<'a>(
    schemas: impl IntoIterator<Item = &'a Value>,
    definitions: &'a JsonDefinitions,
) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::new();
    let mut open: Vec<&Value> = schemas.into_iter().collect();
    while let Some(schema) = open.pop() {
        for name in references(schema) {
            let is_new = names.insert(name);
            if is_new && let Some(definition) = definitions.get(name) {
                open.push(definition);
            }
        }
    }
    names
}

/// Whether an object in `value`, at any depth, has a key `$ref` with a text. Tools follow it even in data.
pub(crate) fn has_reference(value: &Value) -> bool {
    match value {
        Value::Object(object) => object.get("$ref").is_some_and(Value::is_string) || object.values().any(has_reference),
        Value::Array(values) => values.iter().any(has_reference),
        _ => false,
    }
}
