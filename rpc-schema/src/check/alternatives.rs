//! Values that must match one of several schemas: which one was meant, so that the messages are about that one.

use serde_json::Value;

use super::values::short;
use super::{Checker, Verdict, ViolationKind};
use crate::nearest;
use crate::schema::{Alternatives, Schema, Type, type_text};

impl<'a> Checker<'a> {
    /// What the schemas of `anyOf` or `oneOf` say of `value`.
    pub(super) fn alternatives(&mut self, alternatives: &'a Alternatives, value: &Value, path: &str) -> Verdict<'a> {
        let schemas = &alternatives.schemas;
        let verdicts: Vec<Verdict<'a>> = schemas.iter().map(|schema| self.part(schema, value, path)).collect();
        let matching = verdicts.iter().filter(|verdict| verdict.is_valid()).count();
        if matching == 0 {
            return self.refused(schemas, verdicts, value, path);
        }
        // A field that any matching schema names is known. Of their warnings, the shortest list counts.
        let mut valid = verdicts.into_iter().filter(Verdict::is_valid);
        let mut merged = valid.next().unwrap_or_default();
        for mut verdict in valid {
            if verdict.violations.len() < merged.violations.len() {
                merged.violations.clear();
            } else {
                verdict.violations.clear();
            }
            merged.add(verdict);
        }
        if alternatives.is_exclusive && matching > 1 {
            merged.refuse(path, format!("matches {matching} alternatives but must match only one: {}", words(schemas)));
        }
        merged
    }

    /// The verdict if no schema matches.
    fn refused(&self, schemas: &'a [Schema], verdicts: Vec<Verdict<'a>>, value: &Value, path: &str) -> Verdict<'a> {
        let mut verdict = match self.meant(schemas, value) {
            Some(index) => verdicts.into_iter().nth(index).unwrap_or_default(),
            None => {
                let mut verdict = Verdict::default();
                let message = format!("must be {}, not {}", words(schemas), short(value));
                verdict.refuse(path, message + &self.hint(schemas, value));
                verdict
            }
        };
        // As long as the alternative is not certain, neither are the fields.
        verdict.violations.retain(|violation| violation.kind == ViolationKind::Invalid);
        verdict.is_open = true;
        verdict
    }

    /// Which schema was meant: the one whose tag the value has, the one whose only field it has, the only one of its
    /// type that does not list its values, or the only one that allows more than null.
    fn meant(&self, schemas: &'a [Schema], value: &Value) -> Option<usize> {
        let only = |is_meant: &dyn Fn(&'a Schema) -> bool| {
            let mut meant = schemas.iter().enumerate().filter(|(_, schema)| is_meant(self.resolved(schema)));
            let (index, _) = meant.next()?;
            meant.next().is_none().then_some(index)
        };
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

    /// What was probably meant, as words to be added to a message.
    fn hint(&self, schemas: &'a [Schema], value: &Value) -> String {
        let schemas = || schemas.iter().map(|schema| self.resolved(schema));
        let near = match value {
            Value::String(text) => {
                let named = schemas().flat_map(|schema| &schema.values).filter_map(Value::as_str);
                nearest(text, named).map(|near| format!("\"{near}\""))
            }
            Value::Object(object) => {
                let tagged = schemas()
                    .flat_map(|schema| tags(schema).find(|(name, _)| value.get(name).is_some_and(Value::is_string)));
                let near_tag = tagged.clone().next().and_then(|(name, _)| {
                    let tags = tagged.filter_map(|(_, tag)| tag.as_str());
                    nearest(value[name].as_str()?, tags).map(|near| format!("\"{near}\" as its `{name}`"))
                });
                let name = object.keys().next().filter(|_| object.len() == 1);
                let near_field = || nearest(name?, schemas().filter_map(only_field)).map(|near| format!("`{near}`"));
                near_tag.or_else(near_field)
            }
            _ => None,
        };
        near.map(|near| format!("; did you mean {near}?")).unwrap_or_default()
    }

    /// `schema`, or the definition that it refers to if it has no fields of its own.
    fn resolved(&self, mut schema: &'a Schema) -> &'a Schema {
        for _ in 0..super::DEPTH_MAX {
            let name = schema.reference.as_ref().filter(|_| schema.object.properties.is_empty());
            let Some(target) = name.and_then(|name| self.definitions.get(name)) else { break };
            schema = target;
        }
        schema
    }
}

/// The fields that must have one certain value.
fn tags(schema: &Schema) -> impl Iterator<Item = (&str, &Value)> + Clone {
    schema.object.required.iter().filter_map(|name| match &schema.object.property(name)?.values[..] {
        [value] => Some((name.as_str(), value)),
        _ => None,
    })
}

/// The field of an object that has only this one, if the field may have several values.
fn only_field(schema: &Schema) -> Option<&str> {
    let [name] = &schema.object.required[..] else { return None };
    (schema.object.properties.len() == 1 && tags(schema).next().is_none()).then_some(name)
}

fn words(schemas: &[Schema]) -> String {
    schemas.iter().map(type_text).collect::<Vec<_>>().join(" | ")
}
