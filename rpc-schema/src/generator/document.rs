//! A schema that is parsed once, to make and to judge many values.

use std::collections::BTreeSet;

use serde_json::Value;

use super::numbers::fits_float_type;
use super::pattern::Matchers;
use super::texts::resembles_format;
use crate::example::{Heights, height, heights};
use crate::schema::{Definitions, ROOT, Schema};
use crate::validate::{ExtraRule, first_invalid};

/// A schema with all that it refers to.
#[derive(Debug)]
pub struct Document {
    definitions: Definitions,
    heights: Heights,
    matchers: Matchers,
}

impl Document {
    /// Parses a schema whose references lead into itself.
    pub fn new(schema: &Value) -> Self {
        let definitions = Schema::parse_document(schema);
        Self { heights: heights(&definitions), definitions, matchers: Matchers::default() }
    }

    /// The first rule that a value is known to break. Unlike [`check`](crate::check()), this knows patterns.
    pub fn violation(&self, value: &Value) -> Option<String> {
        self.violation_of(self.root(), value)
    }

    /// Whether a value fits without doubt: its texts and numbers have their formats, and all patterns could be checked.
    pub fn surely_fits(&self, value: &Value) -> bool {
        self.surely_allows(self.root(), value)
    }

    /// Sorts all sets and maps in a value, so that equal values have the same JSON.
    pub fn sort(&self, value: &mut Value) {
        value.sort_all_objects();
        self.sort_sets(vec![self.root()], value);
    }

    /// The names of the variants of all enums in a value. Of a list, only the first item counts.
    pub fn variants_in(&self, value: &Value) -> BTreeSet<String> {
        let mut variants = BTreeSet::new();
        self.add_variants(vec![self.root()], value, &mut variants);
        variants
    }

    fn add_variants(&self, schemas: Vec<&Schema>, value: &Value, variants: &mut BTreeSet<String>) {
        if value.is_number() || value.is_boolean() || value.is_null() {
            return;
        }
        let schemas = self.with_alternatives(schemas);
        match value {
            Value::String(text) if schemas.iter().any(|schema| schema.values.contains(value)) => {
                variants.insert(text.clone());
            }
            Value::Array(items) if !items.is_empty() => {
                let of_item = schemas.iter().filter_map(|schema| schema.array.items.as_deref());
                self.add_variants(of_item.collect(), &items[0], variants);
            }
            Value::Object(fields) => {
                let is_enum = schemas.iter().any(|schema| !schema.alternatives.is_empty());
                for (name, field) in fields {
                    let of_field: Vec<_> = schemas.iter().filter_map(|schema| schema.object.property(name)).collect();
                    // A variant with content is an object with its name as the only field.
                    if is_enum && fields.len() == 1 && !of_field.is_empty() {
                        variants.insert(name.clone());
                    }
                    self.add_variants(of_field, field, variants);
                }
            }
            _ => {}
        }
    }

    pub(super) fn root(&self) -> &Schema {
        &self.definitions[ROOT]
    }

    pub(super) fn definitions(&self) -> &Definitions {
        &self.definitions
    }

    /// How many references deep the smallest value of a schema is. `None` if it has no value.
    pub(super) fn height(&self, schema: &Schema) -> Option<usize> {
        height(schema, &self.heights)
    }

    /// [`Document::violation`] for a part of the document.
    pub(super) fn violation_of(&self, schema: &Schema, value: &Value) -> Option<String> {
        self.first_violation(schema, value, &|schema, part| {
            let pattern = schema.string.pattern.as_ref()?;
            let text = part.as_str()?;
            if self.matchers.is_match(pattern, text)? { None } else { Some(format!("must match `{pattern}`")) }
        })
    }

    /// [`Document::surely_fits`] for a part of the document.
    pub(super) fn surely_allows(&self, schema: &Schema, value: &Value) -> bool {
        let doubt = self.first_violation(schema, value, &|schema, part| {
            let is_sure = match (part, &schema.string.pattern) {
                (Value::String(text), Some(pattern)) => self.matchers.is_match(pattern, text) == Some(true),
                (Value::String(text), None) => resembles_format(schema, text),
                (Value::Number(number), _) => fits_float_type(schema, number),
                _ => true,
            };
            let is_example = schema.examples.contains(part);
            if is_sure || is_example { None } else { Some("may have the wrong form".to_owned()) }
        });
        doubt.is_none()
    }

    fn first_violation(&self, schema: &Schema, value: &Value, extra_rule: ExtraRule<'_>) -> Option<String> {
        // A value that is too large to be checked is not known to be wrong.
        let first = first_invalid(schema, &self.definitions, value, extra_rule).ok()?;
        first.as_ref().map(ToString::to_string)
    }

    /// Sorts each list in `value` that is a set by any of the schemas that may apply to it.
    fn sort_sets(&self, schemas: Vec<&Schema>, value: &mut Value) {
        match value {
            Value::Array(items) => {
                let schemas = self.with_alternatives(schemas);
                for (index, item) in items.iter_mut().enumerate() {
                    let lists = schemas.iter().map(|schema| &schema.array);
                    let of_item = lists.filter_map(|list| list.prefix_items.get(index).or(list.items.as_deref()));
                    self.sort_sets(of_item.collect(), item);
                }
                if schemas.iter().any(|schema| schema.array.has_unique_items) {
                    items.sort_by_cached_key(Value::to_string);
                }
            }
            Value::Object(fields) => {
                let schemas = self.with_alternatives(schemas);
                for (name, field) in fields {
                    let mut of_field = Vec::new();
                    for Schema { object, .. } in &schemas {
                        of_field.extend(object.property(name).or(object.others()));
                        of_field.extend(object.pattern_properties.iter().map(|(_, schema)| schema));
                    }
                    self.sort_sets(of_field, field);
                }
            }
            _ => {}
        }
    }

    /// These schemas, and all that they refer to, combine or offer as alternatives.
    fn with_alternatives<'a>(&'a self, mut pending: Vec<&'a Schema>) -> Vec<&'a Schema> {
        let mut found: Vec<&Schema> = Vec::new();
        while let Some(schema) = pending.pop() {
            for part in schema.parts(&self.definitions) {
                if !found.iter().any(|known| std::ptr::eq(*known, part)) {
                    found.push(part);
                    pending.extend(part.alternatives.iter().flat_map(|alternatives| &alternatives.schemas));
                }
            }
        }
        found
    }
}
