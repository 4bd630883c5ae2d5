//! Schemas as components of OpenAPI and OpenRPC documents: where both differ from JSON Schema 2020-12.
//!
//! | 2020-12 | in both |
//! |---|---|
//! | `#/$defs/Name` | `#/components/schemas/Name` |
//! | `$ref` with other keywords | `allOf` with the `$ref`: Draft-07 and some generators allow no siblings |
//! | data with a key `$ref`, as in `default` | dropped: tools follow it as a reference |
//! | the schemas `true` and `false` | `{}` and `{"not": {}}`: some generators reject boolean schemas |
//! | `additionalProperties` and `unevaluatedProperties` | `false` stays, `true` is dropped |
//! | `items: false` after `prefixItems` | `maxItems` |
//! | an integer with a format such as `uint32` | also the bounds of that format |
//!
//! Variants of enums need more than that: see `variants.rs`.

use serde_json::{Map, Value, json};

use super::keywords::bound_integer;
use super::variants::{SCHEMAS, prepare_variants};
use crate::Catalogue;
use crate::references::{has_reference, is_data, subschemas_mut, with_references};

impl Catalogue {
    /// All named types, for `components/schemas` of a document, and further schemas for the fields of enum variants.
    /// `convert` translates one schema into the dialect of the document, by way of [`component`].
    pub(super) fn component_schemas(&self, convert: fn(&Value) -> Value) -> Map<String, Value> {
        let mut schemas = self.types().iter().map(|(name, schema)| (name.clone(), convert(schema))).collect();
        prepare_variants(&mut schemas);
        schemas
    }
}

/// `schema` as a component. `adapt` changes every schema in it, inner ones first.
pub(super) fn component(schema: &Value, adapt: fn(&mut Map<String, Value>)) -> Value {
    let mut schema = with_references(schema.clone(), &|name| format!("{SCHEMAS}{name}"));
    convert(&mut schema, adapt);
    schema
}

/// Rewrites a schema and all schemas in it, inner ones first, by the table above and by `adapt`, which has the rules of
/// one kind of document. The caller has already changed the targets of references.
fn convert(schema: &mut Value, adapt: fn(&mut Map<String, Value>)) {
    for subschema in subschemas_mut(schema) {
        convert(subschema, adapt);
    }
    if let Value::Bool(allows) = schema {
        *schema = if *allows { json!({}) } else { nothing() };
    }
    let Some(keywords) = schema.as_object_mut() else { return };
    // Tools would follow a key `$ref` inside data, such as a `default`, as a reference.
    keywords.retain(|keyword, value| !(is_data(keyword) && has_reference(value)));
    close_tuple(keywords);
    restore_booleans(keywords);
    bound_integer(keywords);
    adapt(keywords);
    // A reference with siblings moves into `allOf`.
    if keywords.len() > 1 {
        let Some(reference) = keywords.shift_remove("$ref") else { return };
        if let Value::Array(parts) = keywords.entry("allOf").or_insert_with(|| json!([])) {
            parts.insert(0, json!({ "$ref": reference }));
        }
    }
}

/// The schema `false` without a boolean.
fn nothing() -> Value {
    json!({ "not": {} })
}

/// For `additionalProperties` and `unevaluatedProperties`, turns `{"not": {}}` back into `false`, which every generator
/// accepts there, and drops `{}`, which is the default.
fn restore_booleans(keywords: &mut Map<String, Value>) {
    for keyword in ["additionalProperties", "unevaluatedProperties"] {
        let Some(schema) = keywords.get_mut(keyword) else { continue };
        if *schema == nothing() {
            *schema = json!(false);
        } else if *schema == json!({}) {
            keywords.shift_remove(keyword);
        }
    }
}

/// Turns `items: false`, which allows no elements after those of `prefixItems`, into `maxItems`.
fn close_tuple(keywords: &mut Map<String, Value>) {
    let Some(first) = keywords.get("prefixItems").and_then(Value::as_array) else { return };
    if keywords.get("items") != Some(&nothing()) {
        return;
    }
    let length = first.len() as u64;
    let most = keywords.get("maxItems").and_then(Value::as_u64).map_or(length, |most| most.min(length));
    keywords.insert("maxItems".to_owned(), json!(most));
    keywords.shift_remove("items");
}
