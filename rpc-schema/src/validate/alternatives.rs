//! Values that must match one of several schemas: which one was meant, so that the messages are about that one.

use std::ptr;

use serde_json::{Map, Value};

use super::path::Path;
use super::values::short;
use super::{Checker, Outcome, Report, ViolationKind};
use crate::nearest;
use crate::schema::{Alternatives, Schema, Type, type_text};

/// Matches that took more steps are remembered. The variants of a recursive enum often share a field, and each would
/// walk it again: a tree of depth 20 with `And` and `Or` would take a million steps.
const FORGOTTEN_STEPS_MAX: usize = 64;

/// The alternatives that a value matches.
#[derive(Clone, Default)]
pub(super) struct Matches<'a> {
    schemas: Vec<&'a Schema>,
    /// What they say about fields. A field is known if any of them names it.
    merged: Outcome<'a>,
}

impl<'a> Checker<'a> {
    /// Checks `value` against the schemas of an `anyOf`, of which at least one must match, or of a `oneOf`, of which
    /// exactly one must.
    pub(super) fn alternatives(
        &mut self,
        alternatives: &'a Alternatives,
        value: &Value,
        path: &Path<'_>,
    ) -> Outcome<'a> {
        let schemas = &alternatives.schemas;
        let Matches { schemas: matching, mut merged } = self.matches(alternatives, value);
        if matching.is_empty() {
            return self.refused(schemas, value, path);
        }
        if self.report == Report::All {
            // Their only violations are unknown fields further down. The one that knows the most was probably meant.
            let lists = matching.iter().map(|schema| self.part(schema, value, path).violations);
            merged.violations = lists.min_by_key(Vec::len).unwrap_or_default();
        }
        // `oneOf` is exclusive, and `anyOf` is not.
        let count = matching.len();
        if alternatives.is_exclusive && count > 1 {
            let message = || format!("matches {count} alternatives but must match only one: {}", words(schemas));
            self.refuse(&mut merged, path, message);
        }
        merged
    }

    fn matches(&mut self, alternatives: &'a Alternatives, value: &Value) -> Matches<'a> {
        let pair = (ptr::from_ref(alternatives), ptr::from_ref(value));
        if let Some(known) = self.known_matches.get(&pair) {
            return known.clone();
        }
        let steps_before = self.steps;
        let mut matches = Matches::default();
        for schema in &alternatives.schemas {
            let outcome = self.probe(schema, value);
            if outcome.is_valid() {
                matches.schemas.push(schema);
                matches.merged.add(outcome);
            }
        }
        if self.steps - steps_before > FORGOTTEN_STEPS_MAX {
            self.known_matches.insert(pair, matches.clone());
        }
        matches
    }

    /// The outcome if no alternative matches: the errors of the one that was probably meant, or else one error that
    /// lists them all.
    fn refused(&mut self, schemas: &'a [Schema], value: &Value, path: &Path<'_>) -> Outcome<'a> {
        // As long as the alternative is not certain, neither are the fields.
        let mut outcome = Outcome::open();
        if self.report != Report::Nothing
            && let Some(index) = self.meant(schemas, value)
        {
            outcome.add(self.part(&schemas[index], value, path));
            outcome.violations.retain(|violation| violation.kind == ViolationKind::Invalid);
        } else {
            let message = || format!("must be {}, not {}{}", words(schemas), short(value), self.hint(schemas, value));
            self.refuse(&mut outcome, path, message);
        }
        outcome
    }

    /// Guesses which of `schemas` the writer of `value` meant, and returns its index. The first of these tests that
    /// exactly one schema passes decides:
    ///
    /// 1. The value has the schema's tag, as in `{"type": "circle", ..}`.
    /// 2. The value has the schema's only field, as in `{"Circle": ..}`.
    /// 3. The schema has the JSON type of the value, and no `enum` or `const`.
    /// 4. Neither the value nor the schema's type is null, as for the `T` of an `Option<T>`.
    fn meant(&self, schemas: &'a [Schema], value: &Value) -> Option<usize> {
        // The index of the schema that passes a test, unless none or several do.
        let only = |is_meant: &dyn Fn(&'a Schema) -> bool| {
            let mut meant = schemas.iter().enumerate().filter(|(_, schema)| is_meant(self.resolved(schema)));
            let (index, _) = meant.next()?;
            let is_ambiguous = meant.next().is_some();
            if is_ambiguous { None } else { Some(index) }
        };
        // A tag is a required field with one possible value, such as `"type": "circle"`.
        let has_its_tags = |schema: &'a Schema| {
            let mut tags = tags(schema).peekable();
            tags.peek().is_some() && tags.all(|(name, tag)| value.get(name) == Some(tag))
        };
        let has_its_field = |schema: &'a Schema| only_field(schema).is_some_and(|name| value.get(name).is_some());
        let is_of_its_type = |schema: &'a Schema| {
            schema.values.is_empty() && schema.types.iter().any(|name| *name == Type::from_value(value))
        };
        let may_be_more_than_null = |schema: &'a Schema| !value.is_null() && schema.types != [Type::Null];
        only(&has_its_tags)
            .or_else(|| only(&has_its_field))
            .or_else(|| only(&is_of_its_type))
            .or_else(|| only(&may_be_more_than_null))
    }

    /// The end of a message, `; did you mean ..?`, if `value` looks like a misspelt variant. Otherwise empty.
    fn hint(&self, schemas: &'a [Schema], value: &Value) -> String {
        let resolved = || schemas.iter().map(|schema| self.resolved(schema));
        let near = match value {
            Value::String(text) => {
                let named = resolved().flat_map(|schema| &schema.values).filter_map(Value::as_str);
                nearest(text, named).map(|near| format!("\"{near}\""))
            }
            Value::Object(object) => near_tag(resolved(), object).or_else(|| near_field(resolved(), object)),
            _ => None,
        };
        near.map(|near| format!("; did you mean {near}?")).unwrap_or_default()
    }

    /// `schema`, or the definition that it refers to if it has no fields of its own.
    fn resolved(&self, mut schema: &'a Schema) -> &'a Schema {
        // The limit ends a cycle of references.
        for _ in 0..super::DEPTH_MAX {
            if !schema.object.properties.is_empty() {
                break;
            }
            let Some(target) = schema.reference.as_ref().and_then(|name| self.definitions.get(name)) else { break };
            schema = target;
        }
        schema
    }
}

/// The tag that was probably meant by an object such as `{"type": "cirlce"}`.
fn near_tag<'a>(schemas: impl Iterator<Item = &'a Schema> + Clone, object: &Map<String, Value>) -> Option<String> {
    let is_text_field = |name: &str| object.get(name).is_some_and(Value::is_string);
    // Of each alternative, the name and the value of a tag that `object` has as a text. The first gives the name.
    let candidates = schemas.filter_map(|schema| tags(schema).find(|(name, _)| is_text_field(name)));
    let (name, _) = candidates.clone().next()?;
    let near = nearest(object[name].as_str()?, candidates.filter_map(|(_, tag)| tag.as_str()))?;
    Some(format!("\"{near}\" as its `{name}`"))
}

/// The variant that was probably meant by an object with a single field, such as `{"Cirlce": 1}`.
fn near_field<'a>(schemas: impl Iterator<Item = &'a Schema>, object: &Map<String, Value>) -> Option<String> {
    if object.len() != 1 {
        return None;
    }
    let name = object.keys().next()?;
    let near = nearest(name, schemas.filter_map(only_field))?;
    Some(format!("`{near}`"))
}

/// The fields that must have one certain value.
fn tags(schema: &Schema) -> impl Iterator<Item = (&str, &Value)> + Clone {
    schema.object.required.iter().filter_map(|name| match &schema.object.property(name)?.values[..] {
        [value] => Some((name.as_str(), value)),
        _ => None,
    })
}

/// The name of an object's only field, as in the variant `{"Circle": 1}`. `None` if the field is optional or a tag.
fn only_field(schema: &Schema) -> Option<&str> {
    let [name] = &schema.object.required[..] else { return None };
    if schema.object.properties.len() == 1 && tags(schema).next().is_none() { Some(name) } else { None }
}

/// The alternatives as a message shows them: `string | null`.
fn words(schemas: &[Schema]) -> String {
    schemas.iter().map(type_text).collect::<Vec<_>>().join(" | ")
}
