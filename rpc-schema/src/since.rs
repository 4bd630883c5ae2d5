//! Finds the variants in a value that need a later version of their replicated service.
//!
//! An author marks such a variant with `#[schemars(extend("x-since" = 2))]`. Older nodes cannot read it, so no call
//! with it may enter the log before that version is in force.

use serde_json::Value;

use crate::schema::{Alternatives, Definitions, Schema};
use crate::validate::path::Path;

/// How many pairs of a schema and a value are visited, and how deep. Beyond that, a value counts as too new.
const STEPS_MAX: usize = 1_000_000;
const DEPTH_MAX: usize = 256;

/// A value that only a later version may have.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TooNew {
    /// The place, such as `lines[0].warehouse`; empty for the value as a whole.
    pub path: String,
    /// The version that it needs at least.
    pub since: u32,
}

/// The first place in `value` that needs a version above `version`. The value must be one that serde has accepted.
pub(crate) fn too_new(schema: &Schema, definitions: &Definitions, value: &Value, version: u32) -> Option<TooNew> {
    Search { definitions, version, steps: 0 }.value(schema, value, &Path::Root, 0)
}

struct Search<'a> {
    definitions: &'a Definitions,
    version: u32,
    steps: usize,
}

impl<'a> Search<'a> {
    fn value(&mut self, schema: &'a Schema, value: &Value, path: &Path<'_>, depth: usize) -> Option<TooNew> {
        self.steps += 1;
        if self.steps > STEPS_MAX || depth > DEPTH_MAX {
            return Some(TooNew { path: path.to_string(), since: self.version.saturating_add(1) });
        }
        schema.parts(self.definitions).into_iter().find_map(|part| {
            let in_variant = part.alternatives.iter().find_map(|group| self.variant(group, value, path, depth + 1));
            in_variant.or_else(|| self.contents(part, value, path, depth + 1))
        })
    }

    /// Looks into the fields of an object, or the items of a list.
    fn contents(&mut self, schema: &'a Schema, value: &Value, path: &Path<'_>, depth: usize) -> Option<TooNew> {
        match value {
            Value::Object(fields) => fields.iter().find_map(|(name, field)| {
                let rules = &schema.object;
                let has_alias = |(_, known): &&(String, Schema)| known.aliases.contains(name);
                let by_alias = || rules.properties.iter().find(has_alias).map(|(_, known)| known);
                let of_map = || rules.pattern_properties.first().map(|(_, values)| values);
                let others = rules.additional_properties.as_deref();
                let known = rules.property(name).or_else(by_alias).or_else(of_map).or(others)?;
                self.value(known, field, &Path::Field(path, name), depth)
            }),
            Value::Array(items) => items.iter().enumerate().find_map(|(number, item)| {
                let known = schema.array.prefix_items.get(number).or(schema.array.items.as_deref())?;
                self.value(known, item, &Path::Item(path, number), depth)
            }),
            _ => None,
        }
    }

    /// A value passes if it is one of the variants that are in force. So a new variant under another name, such as an
    /// alias of serde, does not slip through.
    fn variant(&mut self, group: &'a Alternatives, value: &Value, path: &Path<'_>, depth: usize) -> Option<TooNew> {
        let mut in_content = None;
        let mut of_this_variant = None;
        let mut of_any_variant = None;
        for variant in &group.schemas {
            let is_meant = self.is_meant(variant, value);
            if let Some(since) = variant.since.filter(|since| *since > self.version) {
                of_any_variant = of_any_variant.or(Some(since));
                if is_meant {
                    of_this_variant = of_this_variant.or(Some(since));
                }
            } else if is_meant {
                in_content = Some(self.value(variant, value, path, depth)?);
            }
        }
        let here = |since| TooNew { path: path.to_string(), since };
        in_content.or(of_this_variant.or(of_any_variant).map(here))
    }

    /// Whether a value has the JSON type, the name and the required fields of a variant. Bounds do not count, since
    /// serde ignores them.
    fn is_meant(&self, variant: &Schema, value: &Value) -> bool {
        variant.parts(self.definitions).into_iter().all(|part| {
            let has_type = part.types.is_empty() || part.types.iter().any(|name| name.allows(value));
            let is_listed = part.values.is_empty() || part.values.contains(value);
            let has_field = |name: &String| {
                let tag = part.object.property(name).map_or(&[][..], |known| &known.values);
                value.get(name).is_some_and(|field| tag.len() != 1 || tag.contains(field))
            };
            has_type && is_listed && part.object.required.iter().all(has_field)
        })
    }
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
        #[schemars(extend("x-since" = 2))]
        South,
        #[schemars(extend("x-since" = 3))]
        Ship {
            number: u8,
        },
    }

    #[derive(JsonSchema)]
    #[serde(tag = "kind")]
    enum Payment {
        Cash {
            #[schemars(range(max = 9))]
            coins: u8,
            at: Option<Site>,
        },
        #[schemars(extend("x-since" = 2))]
        Card,
    }

    #[derive(JsonSchema)]
    struct Order {
        site: Option<Site>,
        by_name: BTreeMap<String, Vec<Site>>,
        by_number: BTreeMap<u8, (u8, Site)>,
        #[serde(flatten)]
        payment: Payment,
    }

    #[test]
    fn a_marked_variant_is_found_wherever_it_is() {
        let definitions = Schema::parse_document(schemars::schema_for!(Order).as_value());
        for (fields, version, expected) in [
            (json!({ "site": null }), 1, None),
            (json!({ "site": "North", "unknown": "South" }), 1, None),
            (json!({ "site": "South" }), 1, Some(("site", 2))),
            (json!({ "site": "South" }), 2, None),
            (json!({ "site": { "Ship": { "number": 1 } } }), 1, Some(("site", 3))),
            (json!({ "site": { "Via": { "Via": "South" } } }), 1, Some(("site.Via.Via", 2))),
            (json!({ "site": "an alias of South" }), 1, Some(("site", 2))),
            (json!({ "site": { "South": null } }), 1, Some(("site", 2))),
            (json!({ "by_name": { "a": ["North", "South"] } }), 1, Some(("by_name.a[1]", 2))),
            (json!({ "by_number": { "7": [1, "South"] } }), 1, Some(("by_number.7[1]", 2))),
            (json!({ "kind": "Card" }), 1, Some(("", 2))),
            (json!({ "coins": 200 }), 1, None),
            (json!({ "coins": 200, "at": "South" }), 1, Some(("at", 2))),
        ] {
            let mut order = json!({ "kind": "Cash", "coins": 1, "by_name": {}, "by_number": {} });
            order.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            let found = too_new(&definitions[ROOT], &definitions, &order, version);
            assert_eq!(found.as_ref().map(|found| (found.path.as_str(), found.since)), expected, "{fields}");
        }
    }
}
