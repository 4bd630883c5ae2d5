//! Finds the schema behind references and `Option`s.

use std::collections::BTreeSet;

use crate::schema::{Definitions, Schema, Type};

/// A schema without the names that lead to it, and without the `null` beside it.
pub(super) struct Core<'a> {
    pub(super) schema: &'a Schema,
    pub(super) name: Option<&'a str>,
    pub(super) is_nullable: bool,
}

impl<'a> Core<'a> {
    /// Follows references and unwraps `Option`s as far as possible. For `Option<Entry>`, the result has the schema of
    /// `Entry`, the name `Entry`, and `is_nullable`.
    pub(super) fn new(schema: &'a Schema, definitions: &'a Definitions) -> Self {
        let mut core = Self { schema, name: None, is_nullable: false };
        // A type may be an alias of itself.
        let mut seen = BTreeSet::new();
        while seen.insert(std::ptr::from_ref(core.schema)) {
            if has_structure(core.schema) {
                break;
            }
            let Schema { reference, alternatives, .. } = core.schema;
            match (reference, &alternatives[..]) {
                (Some(name), []) => {
                    let Some(definition) = definitions.get(name) else { break };
                    core.name = Some(name);
                    core.schema = definition;
                }
                (None, [group]) => {
                    let Some(inner) = optional_content(&group.schemas) else { break };
                    core.is_nullable = true;
                    core.schema = inner;
                }
                _ => break,
            }
        }
        core
    }
}

/// The `T` of alternatives that are an `Option<T>`: one schema, and `null` beside it.
fn optional_content(alternatives: &[Schema]) -> Option<&Schema> {
    let mut others = alternatives.iter().filter(|schema| schema.types != [Type::Null]);
    let content = others.next()?;
    let is_optional = others.next().is_none() && alternatives.len() > 1;
    if is_optional { Some(content) } else { None }
}

/// Whether `schema` itself has fields, items, listed values, `allOf`, `not` or an unsupported keyword, or allows
/// nothing. Such a schema cannot be replaced by the type that it refers to.
///
/// Bounds such as `minProperties` do not count. A `$ref` with a bound beside it thus still uses the message of the
/// named type. Otherwise a recursive type would get a new message at each level of nesting.
fn has_structure(schema: &Schema) -> bool {
    let Schema { object, array, .. } = schema;
    let has_fields = !object.properties.is_empty() || object.is_open();
    let has_items = array.items.is_some() || !array.prefix_items.is_empty();
    let lists_values = schema.is_false || !schema.values.is_empty();
    let is_combined = !schema.all_of.is_empty() || schema.not.is_some() || !schema.unsupported.is_empty();
    has_fields || has_items || lists_values || is_combined
}
