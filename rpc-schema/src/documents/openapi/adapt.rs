//! From JSON Schema 2020-12 to the part of it that common client generators understand.
//!
//! | 2020-12 | in an OpenAPI document |
//! |---|---|
//! | strings in a `oneOf`, each with a description | one `enum`: openapi-python-client only reads the first otherwise |
//! | `patternProperties` with one pattern, and nothing else | `additionalProperties` and `propertyNames` |
//!
//! See `components.rs` for the rest.

use serde_json::{Map, Value, json};

use crate::documents::components::component;

/// `schema` as a component of an OpenAPI document.
pub(super) fn adapted(schema: &Value) -> Value {
    component(schema, |keywords| {
        join_strings(keywords);
        open_pattern(keywords);
    })
}

/// Turns the only pattern for names of fields into a rule for all names. Generators ignore patterns, and would take a
/// map whose keys are numbers for an object without fields.
fn open_pattern(keywords: &mut Map<String, Value>) {
    let Some(patterns) = keywords.get("patternProperties").and_then(Value::as_object) else { return };
    if patterns.len() != 1 || keywords.contains_key("properties") || keywords.contains_key("propertyNames") {
        return;
    }
    if keywords.get("additionalProperties") != Some(&json!(false)) {
        return;
    }
    // This runs once, for the only pattern.
    for (pattern, schema) in patterns.clone() {
        keywords.shift_remove("patternProperties");
        keywords.insert("additionalProperties".to_owned(), schema);
        keywords.insert("propertyNames".to_owned(), json!({ "pattern": pattern }));
    }
}

/// Joins the strings in a `oneOf` into one `enum`, which replaces the `oneOf` if there is nothing else in it. The
/// descriptions of the strings move into that of the `enum`.
fn join_strings(keywords: &mut Map<String, Value>) {
    let Some(branches) = keywords.get("oneOf").and_then(Value::as_array) else { return };
    let mut texts = Vec::new();
    let mut descriptions = Vec::new();
    let mut others = Vec::new();
    for branch in branches {
        let Some(values) = strings(branch) else {
            others.push(branch.clone());
            continue;
        };
        if let Some(docs) = branch.get("description").and_then(Value::as_str) {
            let names: Vec<&str> = values.iter().filter_map(Value::as_str).collect();
            descriptions.push(format!("- `{}`: {docs}", names.join("`, `")));
        }
        texts.extend(values);
    }
    if texts.is_empty() {
        return;
    }
    let mut joined = Map::from_iter([("type".to_owned(), json!("string")), ("enum".to_owned(), Value::Array(texts))]);
    if others.is_empty() {
        keywords.shift_remove("oneOf");
        if let Some(own) = keywords.get("description").and_then(Value::as_str) {
            descriptions.insert(0, own.to_owned());
        }
    }
    if !descriptions.is_empty() {
        joined.insert("description".to_owned(), json!(descriptions.join("\n")));
    }
    if others.is_empty() {
        keywords.extend(joined);
    } else {
        others.insert(0, Value::Object(joined));
        keywords.insert("oneOf".to_owned(), Value::Array(others));
    }
}

/// The strings that `schema` allows, if it is only a list of strings.
fn strings(schema: &Value) -> Option<Vec<Value>> {
    let schema = schema.as_object().filter(|schema| schema.get("type") == Some(&json!("string")))?;
    let is_known = |keyword: &String| matches!(keyword.as_str(), "type" | "const" | "enum" | "description" | "title");
    let several = schema.get("enum").and_then(Value::as_array).into_iter().flatten();
    let values: Vec<Value> = schema.get("const").into_iter().chain(several).cloned().collect();
    if values.is_empty() || !schema.keys().all(is_known) {
        return None;
    }
    Some(values)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::adapted;
    use crate::schema::DEFINITIONS;

    #[track_caller]
    fn check(schema: serde_json::Value, expected: serde_json::Value) {
        assert_eq!(adapted(&schema), expected);
    }

    #[test]
    fn integers_get_the_bounds_of_their_formats_and_keep_their_own() {
        check(
            json!({ "anyOf": [
                { "type": "integer", "format": "uint64", "minimum": 1 },
                { "$ref": format!("{DEFINITIONS}A") },
            ] }),
            json!({ "anyOf": [
                { "type": "integer", "format": "uint64", "minimum": 1, "maximum": u64::MAX },
                { "$ref": "#/components/schemas/A" },
            ] }),
        );
    }

    #[test]
    fn a_reference_has_no_siblings() {
        check(
            json!({ "properties": { "a": { "$ref": format!("{DEFINITIONS}A"), "description": "An A." } } }),
            json!({ "properties": {
                "a": { "description": "An A.", "allOf": [{ "$ref": "#/components/schemas/A" }] },
            } }),
        );
        check(
            json!({ "$ref": format!("{DEFINITIONS}A"), "allOf": [{ "type": "object" }] }),
            json!({ "allOf": [{ "$ref": "#/components/schemas/A" }, { "type": "object" }] }),
        );
    }

    #[test]
    fn no_schema_is_a_boolean() {
        check(
            json!({
                "properties": { "any": true, "none": false },
                "items": true,
                "anyOf": [false, { "not": true }],
                "additionalProperties": false,
            }),
            json!({
                "properties": { "any": {}, "none": { "not": {} } },
                "items": {},
                "anyOf": [{ "not": {} }, { "not": {} }],
                "additionalProperties": false,
            }),
        );
        check(json!({ "additionalProperties": true, "type": "object" }), json!({ "type": "object" }));
        check(json!(true), json!({}));
        check(
            json!({ "prefixItems": [true, { "type": "null" }], "items": false }),
            json!({ "prefixItems": [{}, { "type": "null" }], "maxItems": 2 }),
        );
    }

    #[test]
    fn a_map_whose_keys_have_a_pattern_stays_a_map() {
        let map = |rest: serde_json::Value| json!({ "patternProperties": { "^a": {} }, "additionalProperties": rest });
        check(map(json!(false)), json!({ "additionalProperties": {}, "propertyNames": { "pattern": "^a" } }));
        check(map(json!({ "type": "string" })), map(json!({ "type": "string" })));
    }

    #[test]
    fn strings_with_descriptions_become_one_enum() {
        let text = |value: &str| json!({ "type": "string", "const": value, "description": "D." });
        check(
            json!({ "description": "Why.", "oneOf": [text("a"), { "type": "string", "enum": ["b", "c"] }] }),
            json!({ "description": "Why.\n- `a`: D.", "type": "string", "enum": ["a", "b", "c"] }),
        );
        check(
            json!({ "description": "Why.", "oneOf": [text("a"), { "type": "object" }, text("b")] }),
            json!({ "description": "Why.", "oneOf": [
                { "type": "string", "enum": ["a", "b"], "description": "- `a`: D.\n- `b`: D." },
                { "type": "object" },
            ] }),
        );
    }

    #[test]
    fn data_with_a_key_ref_is_dropped_but_a_field_of_that_name_stays() {
        check(
            json!({
                "properties": { "$ref": { "type": "string" } },
                "default": { "$ref": "#/nowhere" },
                "examples": [[{ "$ref": "x" }]],
                "const": { "$ref": 1 },
            }),
            json!({ "properties": { "$ref": { "type": "string" } }, "const": { "$ref": 1 } }),
        );
    }
}
