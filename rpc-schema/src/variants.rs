//! Names the variants of enums that a schema allows, and those that a value has.
//!
//! A name such as `warehouse:South` has the nearest field and the variant, as JSON spells them. So it stays the same
//! when a type is renamed, and a recursive type has only a few.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::schema::{Definitions, Schema};

/// The names of all variants in a schema.
pub(crate) fn in_schema(schema: &Schema, definitions: &Definitions) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut visited = BTreeSet::new();
    let mut waiting = vec![("", schema)];
    while let Some((field, schema)) = waiting.pop() {
        for option in options([schema], definitions) {
            if !visited.insert((field, std::ptr::from_ref(option))) {
                continue;
            }
            names.extend(texts(option).chain(tags(option)).map(|variant| format!("{field}:{variant}")));
            for (name, property) in &option.object.properties {
                let spellings = property.aliases.iter().chain([name]);
                waiting.extend(spellings.map(|spelling| (spelling.as_str(), property)));
            }
            waiting.extend(items(option).chain(option.object.map_values()).map(|inner| (field, inner)));
        }
    }
    names
}

/// The names of the variants in a value. All are among those of its schema.
pub(crate) fn in_value(schema: &Schema, definitions: &Definitions, value: &Value) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    // Each part of the value is visited once, with all schemas that it may have.
    let mut waiting = vec![("", value, vec![schema])];
    while let Some((field, value, schemas)) = waiting.pop() {
        let options = options(schemas, definitions);
        match value {
            Value::String(text) if options.iter().flat_map(|option| texts(option)).any(|known| known == text) => {
                names.insert(format!("{field}:{text}"));
            }
            Value::Array(values) => {
                let schemas: Vec<&Schema> = options.iter().flat_map(|option| items(option)).collect();
                waiting.extend(values.iter().map(|value| (field, value, schemas.clone())));
            }
            Value::Object(members) => {
                let used = options.iter().flat_map(|option| tags(option)).filter(|tag| members.contains_key(*tag));
                names.extend(used.map(|tag| format!("{field}:{tag}")));
                for (key, value) in members {
                    let named: Vec<&Schema> = options.iter().filter_map(|option| property(option, key)).collect();
                    if named.is_empty() {
                        let unnamed = options.iter().flat_map(|option| option.object.map_values());
                        waiting.push((field, value, unnamed.collect()));
                    } else {
                        waiting.push((key, value, named));
                    }
                }
            }
            _ => {}
        }
    }
    names
}

/// These schemas, and all that they refer to or offer as alternatives, each once.
fn options<'a>(schemas: impl IntoIterator<Item = &'a Schema>, definitions: &'a Definitions) -> Vec<&'a Schema> {
    let mut options = Vec::new();
    let mut visited = BTreeSet::new();
    let mut waiting = Vec::from_iter(schemas);
    while let Some(schema) = waiting.pop() {
        for part in schema.parts(definitions) {
            if visited.insert(std::ptr::from_ref(part)) {
                options.push(part);
                waiting.extend(alternatives(part));
            }
        }
    }
    options
}

fn alternatives(schema: &Schema) -> impl Iterator<Item = &Schema> {
    schema.alternatives.iter().flat_map(|group| &group.schemas)
}

/// The variants that are a text: those without data, and the values of a tag such as `"kind": "Card"`.
fn texts(schema: &Schema) -> impl Iterator<Item = &str> {
    schema.values.iter().filter_map(Value::as_str)
}

/// The variants that are the only key of an object, such as `{"Ship": 7}`.
fn tags(schema: &Schema) -> impl Iterator<Item = &str> {
    alternatives(schema).filter_map(|variant| match &variant.object.properties[..] {
        // A field with listed values is a tag such as `kind`, which the other variants have too.
        [(name, content)] if variant.object.required.contains(name) && content.values.is_empty() => Some(name.as_str()),
        _ => None,
    })
}

fn property<'a>(schema: &'a Schema, key: &str) -> Option<&'a Schema> {
    let mut properties = schema.object.properties.iter();
    let found = properties.find(|(name, known)| name == key || known.aliases.iter().any(|alias| alias == key));
    found.map(|(_, known)| known)
}

fn items(schema: &Schema) -> impl Iterator<Item = &Schema> {
    schema.array.prefix_items.iter().chain(schema.array.items.as_deref())
}

#[cfg(test)]
mod tests {
    #![expect(dead_code, reason = "only the schemas of these types are used")]
    use std::collections::BTreeMap;

    use schemars::JsonSchema;
    use serde_json::json;

    use super::*;
    use crate::schema::ROOT;

    #[derive(JsonSchema)]
    enum Site {
        North,
        Via(Box<Site>),
    }

    #[derive(JsonSchema)]
    #[serde(tag = "kind")]
    enum Payment {
        Cash { at: Option<Site> },
        Card,
    }

    #[derive(JsonSchema)]
    struct Order {
        note: String,
        stops: BTreeMap<String, Vec<(u8, Site)>>,
        #[serde(flatten)]
        payment: Payment,
    }

    fn joined(names: BTreeSet<String>) -> String {
        Vec::from_iter(names).join(" ")
    }

    #[test]
    fn a_value_names_the_variants_that_it_has_of_those_in_its_schema() {
        let definitions = Schema::parse_document(schemars::schema_for!(Order).as_value());
        let all = in_schema(&definitions[ROOT], &definitions);
        assert_eq!(joined(all), "Via:North Via:Via at:North at:Via kind:Card kind:Cash stops:North stops:Via");
        for (order, expected) in [
            (json!({ "kind": "Card", "note": "North", "unknown": "North" }), "kind:Card"),
            (json!({ "kind": "Cash", "at": null }), "kind:Cash"),
            (json!({ "kind": "Cash", "at": { "Via": { "Via": "North" } } }), "Via:North Via:Via at:Via kind:Cash"),
            (json!({ "stops": { "Via": [[1, "North"]] } }), "stops:North"),
        ] {
            assert_eq!(joined(in_value(&definitions[ROOT], &definitions, &order)), expected, "{order}");
        }
    }
}
