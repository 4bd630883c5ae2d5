//! The variants of enums, in a form from which generators of clients make good types.
//!
//! - Each variant has a title, after which a generator names its type.
//! - The fields of a variant are a component of their own: openapi-python-client drops objects inside of variants.
//! - `anyOf` becomes `oneOf` if a value can only match one of its schemas: openapi-generator makes one struct with all
//!   fields from an `anyOf`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use crate::catalogue::pascal;
use crate::references::subschemas_mut;

/// What references to the schemas of a document begin with.
pub(super) const SCHEMAS: &str = "#/components/schemas/";

/// Prepares the variants of all enums in `schemas`, the components of a document.
pub(super) fn prepare_variants(schemas: &mut Map<String, Value>) {
    let types =
        schemas.iter().filter_map(|(name, schema)| Some((name.clone(), schema.get("type")?.as_str()?.to_owned())));
    let taken = schemas.keys().cloned().collect();
    let mut variants = Variants { types: types.collect(), taken, fields: Map::new() };
    for (name, schema) in schemas.iter_mut() {
        variants.prepare(schema, &pascal(name));
    }
    schemas.extend(variants.fields);
}

struct Variants {
    /// The types of the components that have a single one.
    types: BTreeMap<String, String>,
    /// The names of components and the titles so far, which are not used again.
    taken: BTreeSet<String>,
    /// The fields of variants, as new components.
    fields: Map<String, Value>,
}

impl Variants {
    /// Makes the three changes that the top of this file lists, in `schema` and all schemas inside it. Titles begin
    /// with `name`, that of the component.
    fn prepare(&mut self, schema: &mut Value, name: &str) {
        for keyword in ["oneOf", "anyOf"] {
            let Some(variants) = schema.get_mut(keyword).and_then(Value::as_array_mut) else { continue };
            for keywords in variants.iter_mut().filter_map(Value::as_object_mut) {
                if keywords.contains_key("title") {
                    continue;
                }
                let Some(variant) = variant_name(keywords) else { continue };
                let title = self.claim(format!("{name}{variant}"));
                self.move_fields(keywords, &title);
                keywords.insert("title".to_owned(), Value::String(title));
            }
        }
        if let Some(keywords) = schema.as_object_mut()
            && keywords.get("anyOf").and_then(Value::as_array).is_some_and(|schemas| self.are_exclusive(schemas))
            && !keywords.contains_key("oneOf")
            && let Some(schemas) = keywords.shift_remove("anyOf")
        {
            keywords.insert("oneOf".to_owned(), schemas);
        }
        for subschema in subschemas_mut(schema) {
            self.prepare(subschema, name);
        }
    }

    /// Moves each object with fields inside `variant` to a new component `{title}Fields`, and leaves a reference to it.
    fn move_fields(&mut self, variant: &mut Map<String, Value>, title: &str) {
        let Some(properties) = variant.get_mut("properties").and_then(Value::as_object_mut) else { return };
        for schema in properties.values_mut() {
            if schema.get("properties").is_some() {
                let name = self.claim(format!("{title}Fields"));
                let reference = json!({ "$ref": format!("{SCHEMAS}{name}") });
                self.fields.insert(name, std::mem::replace(schema, reference));
            }
        }
    }

    /// Whether no value matches two of `schemas`, because their types differ. False for one type beside `null`.
    fn are_exclusive(&self, schemas: &[Value]) -> bool {
        let kinds: Option<BTreeSet<&str>> = schemas.iter().map(|schema| self.kind(schema)).collect();
        let Some(kinds) = kinds else { return false };
        kinds.len() == schemas.len() && kinds.iter().filter(|kind| **kind != "null").count() > 1
    }

    /// The only JSON type of a schema, or of the component that it refers to.
    fn kind<'a>(&'a self, schema: &'a Value) -> Option<&'a str> {
        let reference = schema.get("$ref").and_then(Value::as_str);
        let kind = match reference.and_then(|reference| reference.strip_prefix(SCHEMAS)) {
            Some(component) => self.types.get(component)?.as_str(),
            None => schema.get("type")?.as_str()?,
        };
        // Every integer is also a number, so the two do not exclude each other.
        Some(if kind == "integer" { "number" } else { kind })
    }

    /// `name`, with `Variant` appended until it is unused.
    fn claim(&mut self, mut name: String) -> String {
        while !self.taken.insert(name.clone()) {
            name.push_str("Variant");
        }
        name
    }
}

/// The name of a variant in Pascal case, from the `keywords` of its schema: the value of its tag (a field with a
/// constant string), or else the name of its only field. An `enum` of strings is named `Unit`. Otherwise `None`.
fn variant_name(keywords: &Map<String, Value>) -> Option<String> {
    // The one schema for all variants without fields, which Rust calls unit variants.
    if keywords.get("type").and_then(Value::as_str) == Some("string") && keywords.contains_key("enum") {
        return Some("Unit".to_owned());
    }
    let properties = keywords.get("properties")?.as_object()?;
    if let Some(tag) = properties.values().find_map(|schema| schema.get("const")?.as_str()) {
        return Some(pascal(tag));
    }
    if properties.len() != 1 {
        return None;
    }
    properties.keys().next().map(|only| pascal(only))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::prepare_variants;

    /// The components that a type `Shape` with this schema, a `Point` and a `ShapeTaken` become.
    fn prepared(shape: Value) -> Value {
        let point = json!({ "type": "object" });
        let mut schemas = json!({ "Point": point, "Shape": shape, "ShapeTaken": {} });
        prepare_variants(schemas.as_object_mut().expect("it is an object"));
        schemas
    }

    fn titles(variants: Value) -> Vec<Value> {
        let schemas = prepared(json!({ "oneOf": variants }));
        let variants = schemas["Shape"]["oneOf"].as_array().expect("it has variants");
        variants.iter().map(|variant| variant["title"].clone()).collect()
    }

    #[test]
    fn variants_are_called_by_their_tags_or_fields() {
        let tagged = |tag: &str| json!({ "properties": { "radius": {}, "kind": { "const": tag } } });
        let named = |name: &str| json!({ "properties": { name: { "type": "string" } } });
        let variants = json!([tagged("half_circle"), named("Line"), named("Taken")]);
        assert_eq!(titles(variants), ["ShapeHalfCircle", "ShapeLine", "ShapeTakenVariant"]);
    }

    #[test]
    fn variants_without_a_name_of_their_own_have_no_title() {
        let two_fields = json!({ "properties": { "x": {}, "y": {} } });
        let variants =
            json!([{ "$ref": "#/components/schemas/Point" }, { "type": "null" }, two_fields, { "title": "Own" }]);
        assert_eq!(titles(variants), [Value::Null, Value::Null, Value::Null, json!("Own")]);
    }

    #[test]
    fn the_fields_of_a_variant_are_a_component() {
        let fields = json!({ "type": "object", "properties": { "from": {}, "to": {} } });
        let schemas = prepared(json!({ "oneOf": [{ "properties": { "Line": fields } }] }));
        let reference = json!({ "$ref": "#/components/schemas/ShapeLineFields" });
        assert_eq!(schemas["Shape"]["oneOf"][0]["properties"]["Line"], reference);
        assert_eq!(schemas["ShapeLineFields"], fields);
    }

    #[test]
    fn only_schemas_that_exclude_each_other_are_one_of() {
        let point = || json!({ "$ref": "#/components/schemas/Point" });
        let keyword = |schemas: Value| {
            let schemas = prepared(json!({ "anyOf": schemas }));
            schemas["Shape"].as_object().and_then(|shape| shape.keys().next().cloned()).unwrap_or_default()
        };
        assert_eq!(keyword(json!([{ "type": "integer" }, { "type": "string" }, point()])), "oneOf");
        assert_eq!(keyword(json!([{ "type": "integer" }, { "type": "number" }])), "anyOf");
        assert_eq!(keyword(json!([{ "type": "object" }, point()])), "anyOf");
        assert_eq!(keyword(json!([{ "type": "string" }, {}])), "anyOf");
        assert_eq!(keyword(json!([point(), { "type": "null" }])), "anyOf");
    }
}
