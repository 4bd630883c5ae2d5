//! The public form of an OpenAPI document: without unused components, without dots in the names of schemas, and with
//! the formats of integers that generators know.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::documents::keywords::for_each_schema;
use crate::documents::names::{Names, document_names};
use crate::documents::variants::SCHEMAS;

/// The kinds of components that a document uses by references.
const REFERRED_KINDS: [&str; 2] = ["schemas", "responses"];

const BOUNDS: [&str; 4] = ["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"];

pub(super) fn in_public_form(mut document: Value) -> Value {
    drop_unused_components(&mut document);
    rename_schemas(&mut document);
    for schema in document["components"]["schemas"].as_object_mut().into_iter().flat_map(Map::values_mut) {
        for_each_schema(schema, widen_integer);
    }
    document
}

/// OpenAPI has only `int32` and `int64`, and generators hold an integer of any other format in 32 bits.
fn widen_integer(keywords: &mut Map<String, Value>) {
    let format = keywords.get("format").and_then(Value::as_str);
    if !matches!(format, Some("uint32" | "uint64" | "uint" | "int" | "uint128" | "int128")) {
        return;
    }
    keywords.insert("format".to_owned(), "int64".into());
    // Generators write a bound as a literal of that type, which would not compile.
    let is_too_wide = |bound: &Value| bound.as_i64().is_none();
    keywords.retain(|keyword, bound| !(BOUNDS.contains(&keyword.as_str()) && is_too_wide(bound)));
}

/// Linters warn of them, and generators make types that nobody needs.
pub(super) fn drop_unused_components(document: &mut Value) {
    let mut used = BTreeSet::new();
    let mut open = references_in(&mut document["paths"]);
    while let Some(reference) = open.pop() {
        if used.insert(reference.clone())
            && let Some(component) = document.pointer_mut(reference.trim_start_matches('#'))
        {
            open.extend(references_in(component));
        }
    }
    for kind in REFERRED_KINDS {
        if let Some(components) = document["components"][kind].as_object_mut() {
            components.retain(|name, _| used.contains(&format!("#/components/{kind}/{name}")));
        }
    }
}

/// Generators for Python take a name with a dot for that of a module.
fn rename_schemas(document: &mut Value) {
    let Value::Object(schemas) = document["components"]["schemas"].take() else { return };
    let new_names = document_names(&schemas.keys().map(String::as_str).collect(), &mut Names::without(&[]));
    let renamed = schemas.iter().map(|(name, schema)| (new_names[name.as_str()].clone(), schema.clone()));
    document["components"]["schemas"] = renamed.collect();
    for_each_reference(document, &mut |reference| {
        if let Some(new_name) = reference.strip_prefix(SCHEMAS).and_then(|name| new_names.get(name)) {
            *reference = format!("{SCHEMAS}{new_name}");
        }
    });
}

fn references_in(value: &mut Value) -> Vec<String> {
    let mut references = Vec::new();
    for_each_reference(value, &mut |reference| references.push(reference.clone()));
    references
}

/// Every text under the key `$ref` is a reference, because the document has no data with such a key.
fn for_each_reference(value: &mut Value, visit: &mut dyn FnMut(&mut String)) {
    match value {
        Value::Object(members) => {
            for (key, member) in members {
                match member {
                    Value::String(reference) if key == "$ref" => visit(reference),
                    member => for_each_reference(member, visit),
                }
            }
        }
        Value::Array(items) => {
            for item in items {
                for_each_reference(item, visit);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
