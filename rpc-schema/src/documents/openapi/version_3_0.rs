//! From OpenAPI 3.1 to 3.0, for tools that do not read 3.1. Its schemas are an older dialect of JSON Schema.
//!
//! | 3.1 | 3.0 |
//! |---|---|
//! | `null` among the types or the alternatives | `nullable` |
//! | other lists of types | `anyOf` |
//! | `const` | `enum` |
//! | `exclusiveMinimum` and `exclusiveMaximum` as numbers | as booleans, beside `minimum` and `maximum` |
//! | `prefixItems` | `items` that allow the types of all positions |
//! | `examples` | `example` |
//! | bounds beyond 64 bits with a sign | dropped: some readers store them in such integers |
//! | every other keyword that 3.0 does not have | dropped |
//!
//! Dropping a keyword only makes a schema accept more.

use serde_json::{Map, Value, json};

use super::public::drop_unused_components;
use crate::Catalogue;
use crate::references::subschemas_mut;
use crate::schema::dedup;

/// The version of the OpenAPI specification that the document follows.
const OPENAPI: &str = "3.0.4";

/// The keywords of 3.0.
#[rustfmt::skip]
const KEYWORDS: [&str; 32] = [
    "$ref", "additionalProperties", "allOf", "anyOf", "default", "deprecated", "description", "enum", "example",
    "exclusiveMaximum", "exclusiveMinimum", "format", "items", "maxItems", "maxLength", "maxProperties", "maximum",
    "minItems", "minLength", "minProperties", "minimum", "multipleOf", "not", "nullable", "oneOf", "pattern",
    "properties", "readOnly", "required", "title", "type", "uniqueItems",
];

impl Catalogue {
    /// The OpenAPI document in version 3.0, for tools that do not read 3.1. It says the same as [`Catalogue::openapi`],
    /// as far as 3.0 can express it: tuples, for example, are lists.
    pub fn openapi_3_0(&self) -> Value {
        let mut document = self.openapi_3_1();
        document["openapi"] = json!(OPENAPI);
        if let Some(schemas) = document["components"]["schemas"].as_object_mut() {
            for schema in schemas.values_mut() {
                convert(schema);
            }
        }
        // A tuple that has become a list may have lost a reference.
        if self.is_public {
            drop_unused_components(&mut document);
        }
        document
    }
}

/// Converts a schema with everything in it, inner schemas first.
fn convert(schema: &mut Value) {
    for subschema in subschemas_mut(schema) {
        convert(subschema);
    }
    let Some(keywords) = schema.as_object_mut() else { return };
    if let Some(value) = keywords.shift_remove("const") {
        keywords.insert("enum".to_owned(), json!([value]));
    }
    convert_types(keywords);
    convert_alternatives(keywords);
    convert_items(keywords);
    convert_bound(keywords, "minimum", "exclusiveMinimum");
    convert_bound(keywords, "maximum", "exclusiveMaximum");
    if let Some(Value::Array(examples)) = keywords.shift_remove("examples")
        && let Some(example) = examples.into_iter().next()
    {
        keywords.insert("example".to_owned(), example);
    }
    keywords.retain(|keyword, _| KEYWORDS.contains(&keyword.as_str()) || keyword.starts_with("x-"));
}

/// Turns `null` among the types into `nullable`, and several other types into `anyOf`.
fn convert_types(keywords: &mut Map<String, Value>) {
    let mut types = match keywords.get("type") {
        Some(Value::Array(types)) => types.clone(),
        Some(only) if only == "null" => {
            // 3.0 has no type without values. The `enum` allows only `null`.
            keywords.insert("enum".to_owned(), json!([null]));
            vec![json!("object"), json!("null")]
        }
        _ => return,
    };
    if let Some(null) = types.iter().position(|kind| kind == "null") {
        types.remove(null);
        keywords.insert("nullable".to_owned(), json!(true));
    }
    if let [only] = &types[..] {
        keywords.insert("type".to_owned(), only.clone());
    } else {
        keywords.shift_remove("type");
        let types: Vec<Value> = types.into_iter().map(|kind| json!({ "type": kind })).collect();
        keywords.entry("anyOf").or_insert(Value::Array(types));
    }
}

/// Replaces the alternative `null` with `nullable`. If a single alternative is left, it moves into `allOf`.
fn convert_alternatives(keywords: &mut Map<String, Value>) {
    for keyword in ["anyOf", "oneOf"] {
        let Some(Value::Array(schemas)) = keywords.get_mut(keyword) else { continue };
        let count = schemas.len();
        // Inner schemas are converted already, so the type `null` has become this `enum`.
        schemas.retain(|schema| schema.get("enum") != Some(&json!([null])));
        if schemas.len() == count {
            continue;
        }
        if let [_] = &schemas[..]
            && let Some(only) = keywords.shift_remove(keyword)
        {
            keywords.insert("allOf".to_owned(), only);
        }
        keywords.insert("nullable".to_owned(), json!(true));
    }
}

/// Turns a tuple into a list whose items can have the type of any position.
fn convert_items(keywords: &mut Map<String, Value>) {
    if let Some(Value::Array(first)) = keywords.shift_remove("prefixItems") {
        let is_closed = keywords.get("maxItems").and_then(Value::as_u64) == Some(first.len() as u64);
        let mut items = first;
        match keywords.shift_remove("items") {
            Some(rest) => items.push(rest),
            None if is_closed => {}
            // Anything can follow the positions.
            None => items.push(json!({})),
        }
        dedup(&mut items);
        let allows_all = items.contains(&json!({}));
        let items = match &items[..] {
            _ if allows_all => json!({}),
            [only] => only.clone(),
            _ => json!({ "anyOf": items }),
        };
        keywords.insert("items".to_owned(), items);
    }
    // 3.0 requires `items` in every list.
    if keywords.get("type") == Some(&json!("array")) {
        keywords.entry("items").or_insert_with(|| json!({}));
    }
}

/// Turns an exclusive bound into a bound with a flag, and drops a bound that does not fit an `i64`.
fn convert_bound(keywords: &mut Map<String, Value>, inclusive: &str, exclusive: &str) {
    if let Some(bound) = keywords.shift_remove(exclusive) {
        keywords.insert(inclusive.to_owned(), bound);
        keywords.insert(exclusive.to_owned(), json!(true));
    }
    let is_of_128_bits = keywords.get("format").is_some_and(|format| format == "int128" || format == "uint128");
    let is_too_wide = |bound: &Value| !bound.is_i64() && (bound.is_u64() || is_of_128_bits);
    if keywords.get(inclusive).is_some_and(is_too_wide) {
        keywords.shift_remove(inclusive);
        keywords.shift_remove(exclusive);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::convert;

    #[track_caller]
    fn check(mut schema: Value, expected: Value) {
        convert(&mut schema);
        assert_eq!(schema, expected);
    }

    #[test]
    fn null_is_a_keyword() {
        check(json!({ "type": ["string", "null"] }), json!({ "type": "string", "nullable": true }));
        check(
            json!({ "anyOf": [{ "$ref": "#/components/schemas/A" }, { "type": "null" }] }),
            json!({ "allOf": [{ "$ref": "#/components/schemas/A" }], "nullable": true }),
        );
        check(
            json!({ "anyOf": [{ "type": "null" }, { "type": "string" }, { "type": "integer" }] }),
            json!({ "anyOf": [{ "type": "string" }, { "type": "integer" }], "nullable": true }),
        );
        check(json!({ "type": "null" }), json!({ "type": "object", "enum": [null], "nullable": true }));
    }

    #[test]
    fn several_types_are_alternatives() {
        check(
            json!({ "type": ["string", "integer", "null"] }),
            json!({ "nullable": true, "anyOf": [{ "type": "string" }, { "type": "integer" }] }),
        );
    }

    #[test]
    fn a_constant_is_an_enum_with_one_value() {
        check(json!({ "type": "string", "const": "a" }), json!({ "type": "string", "enum": ["a"] }));
    }

    #[test]
    fn a_tuple_is_a_list_of_all_its_types() {
        let number = || json!({ "type": "integer" });
        check(
            json!({ "type": "array", "prefixItems": [number(), { "type": "string" }, number()], "maxItems": 3 }),
            json!({ "type": "array", "maxItems": 3, "items": { "anyOf": [number(), { "type": "string" }] } }),
        );
        check(
            json!({ "type": "array", "prefixItems": [number(), number()], "minItems": 2, "maxItems": 2 }),
            json!({ "type": "array", "minItems": 2, "maxItems": 2, "items": number() }),
        );
        check(json!({ "type": "array", "prefixItems": [number()] }), json!({ "type": "array", "items": {} }));
    }

    #[test]
    fn bounds_that_exclude_are_flags_and_very_large_ones_are_dropped() {
        check(
            json!({ "exclusiveMinimum": 0, "exclusiveMaximum": 10 }),
            json!({ "minimum": 0, "exclusiveMinimum": true, "maximum": 10, "exclusiveMaximum": true }),
        );
        check(json!({ "minimum": 0, "maximum": u64::MAX }), json!({ "minimum": 0 }));
    }

    #[test]
    fn what_3_0_does_not_know_is_dropped_and_fields_of_such_names_stay() {
        check(
            json!({
                "examples": [1, 2],
                "propertyNames": { "pattern": "a" },
                "x-kept": 1,
                "properties": { "const": { "type": "null" }, "contains": {} },
            }),
            json!({
                "x-kept": 1,
                "properties": {
                    "const": { "type": "object", "enum": [null], "nullable": true },
                    "contains": {},
                },
                "example": 1,
            }),
        );
    }
}
