//! Gives the fields of a value the names that its schema has for them, so that each rule holds under every name.
//!
//! Serde also reads a field under an alias, which the schema names only if its author has added `x-aliases`. The
//! others are found by experiment: serde refuses an object that has a field twice, and ignores a repeated member that
//! is not a field. That also works where serde buffers an object first, as for a flattened struct.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::schema::{Definitions, Schema};

/// Says whether serde decodes a text as the type of the value.
pub(crate) type Decodes<'a> = &'a dyn Fn(&str) -> bool;

/// An object within the value.
type Object = Map<String, Value>;

/// The name of a member, and the addresses of the schemas that its object may have. Equal ones mean the same field.
type Spelling = (String, Vec<usize>);

/// Renames the members of `value` that serde reads as a field with another name.
///
/// Returns `false` if that cannot be found out, because the value has unknown members and does not decode. The number
/// of experiments grows with the aliases of the type, and only with the logarithm of the number of unknown members.
pub(crate) fn rename(schema: &Schema, definitions: &Definitions, value: &mut Value, decodes: Decodes<'_>) -> bool {
    let mut learned = BTreeMap::new();
    // Each round learns one alias. The next one then also sees the members inside of that field.
    loop {
        let mut survey = Survey { definitions, learned: &learned, aliases: BTreeMap::new(), unknown: BTreeMap::new() };
        survey.visit(vec![schema], value);
        let Survey { aliases, unknown, .. } = survey;
        let unknown = Vec::from_iter(unknown);
        let experiment = Experiment { value, decodes };
        let is_known = unknown.is_empty() || experiment.decodes_with(&BTreeMap::new());
        let read = if is_known { experiment.first_read(&unknown) } else { None };
        let Some((spelling, member)) = read else {
            if !aliases.is_empty() {
                apply(&aliases, value);
            }
            return is_known;
        };
        let field = experiment.field_of(&spelling.0, member);
        learned.insert(spelling.clone(), field);
    }
}

/// A member that no schema of its object names.
struct Unknown<'s> {
    /// The address of its object.
    object: usize,
    /// The fields that this object lacks.
    absent: Vec<&'s str>,
}

/// One walk over a value.
struct Survey<'s, 'a> {
    definitions: &'s Definitions,
    /// The members that serde reads, each with its field. `None` if the schema does not describe that.
    learned: &'a BTreeMap<Spelling, Option<&'s str>>,
    /// The members to rename, each with its field, by the address of their object.
    aliases: BTreeMap<usize, Vec<(String, &'s str)>>,
    /// One example of each spelling that is not known yet.
    unknown: BTreeMap<Spelling, Unknown<'s>>,
}

impl<'s> Survey<'s, '_> {
    fn visit(&mut self, schemas: Vec<&'s Schema>, value: &Value) {
        match value {
            Value::Object(object) => self.visit_object(&options(schemas, self.definitions, value), object),
            Value::Array(items) => {
                let options = options(schemas, self.definitions, value);
                for (index, item) in items.iter().enumerate().filter(|(_, item)| has_parts(item)) {
                    let lists = options.iter().map(|option| &option.array);
                    let schemas = lists.filter_map(|list| list.prefix_items.get(index).or(list.items.as_deref()));
                    self.visit(schemas.collect(), item);
                }
            }
            _ => {}
        }
    }

    fn visit_object(&mut self, options: &[&'s Schema], object: &Object) {
        for (key, member) in object {
            let is_named = options.iter().any(|option| option.object.property(key).is_some());
            let name = if is_named { key } else { self.field_for(options, object, key).unwrap_or(key) };
            if !has_parts(member) {
                continue;
            }
            let mut schemas: Vec<_> = options.iter().filter_map(|option| option.object.property(name)).collect();
            if schemas.is_empty() {
                schemas = options.iter().flat_map(|option| option.object.map_values()).collect();
            }
            self.visit(schemas, member);
        }
    }

    /// The field for which `key` is an alias, if that is known. Notes the member either way.
    fn field_for(&mut self, options: &[&'s Schema], object: &Object, key: &str) -> Option<&'s str> {
        let fields = options.iter().flat_map(|option| &option.object.properties);
        // A field that is there under two names stays so, and serde refuses it.
        let absent: Vec<_> = fields.filter(|(name, _)| !object.contains_key(name)).collect();
        if absent.is_empty() {
            return None;
        }
        let declared = absent.iter().find(|(_, field)| field.aliases.iter().any(|alias| alias == key));
        let spelling = (key.to_owned(), options.iter().map(|option| address(*option)).collect());
        let field = if let Some((name, _)) = declared {
            name.as_str()
        } else if let Some(learned) = self.learned.get(&spelling) {
            (*learned)?
        } else {
            let absent = absent.into_iter().map(|(name, _)| name.as_str()).collect();
            self.unknown.entry(spelling).or_insert(Unknown { object: address(object), absent });
            return None;
        };
        self.aliases.entry(address(object)).or_default().push((key.to_owned(), field));
        Some(field)
    }
}

/// All schemas that may apply to `value`: these, their parts, and their variants except those with another tag.
fn options<'s>(mut waiting: Vec<&'s Schema>, definitions: &'s Definitions, value: &Value) -> Vec<&'s Schema> {
    let mut options: Vec<&Schema> = Vec::new();
    while let Some(schema) = waiting.pop() {
        for part in schema.parts(definitions) {
            if options.iter().any(|known| std::ptr::eq(*known, part)) {
                continue;
            }
            options.push(part);
            let variants = part.alternatives.iter().flat_map(|group| &group.schemas);
            waiting.extend(variants.filter(|variant| !has_other_tag(variant, value)));
        }
    }
    options
}

/// A tag is a field with one possible value, such as `"type": "circle"`.
fn has_other_tag(variant: &Schema, value: &Value) -> bool {
    variant.object.properties.iter().any(|(name, field)| match (&field.values[..], value.get(name)) {
        ([tag], Some(found)) => found != tag,
        _ => false,
    })
}

fn has_parts(value: &Value) -> bool {
    value.is_object() || value.is_array()
}

fn address<T>(item: &T) -> usize {
    std::ptr::from_ref(item).addr()
}

/// Decodes a value with some members changed.
struct Experiment<'a> {
    value: &'a Value,
    decodes: Decodes<'a>,
}

/// The names under which some members are written, by the address of their object and their own name.
type Changes<'a> = BTreeMap<(usize, &'a str), Vec<&'a str>>;

impl Experiment<'_> {
    /// The first of these members that serde reads as a field.
    fn first_read<'u, 's>(&self, mut members: &'u [(Spelling, Unknown<'s>)]) -> Option<&'u (Spelling, Unknown<'s>)> {
        if members.is_empty() || !self.reads_any(members) {
            return None;
        }
        while members.len() > 1 {
            let (first, second) = members.split_at(members.len() / 2);
            members = if self.reads_any(first) { first } else { second };
        }
        members.first()
    }

    fn reads_any(&self, members: &[(Spelling, Unknown<'_>)]) -> bool {
        let mut twice = Changes::new();
        for ((key, _), member) in members {
            twice.insert((member.object, key), vec![key, key]);
        }
        !self.decodes_with(&twice)
    }

    /// The one field that can take the place of a member, and cannot stand beside it.
    fn field_of<'s>(&self, key: &str, member: &Unknown<'s>) -> Option<&'s str> {
        let decodes_as = |names: Vec<&str>| self.decodes_with(&Changes::from([((member.object, key), names)]));
        let is_same = |field: &&str| decodes_as(vec![field]) && !decodes_as(vec![key, field]);
        let mut fields: BTreeSet<&str> = member.absent.iter().copied().filter(is_same).collect();
        if fields.len() == 1 { fields.pop_first() } else { None }
    }

    fn decodes_with(&self, changes: &Changes<'_>) -> bool {
        let mut text = String::new();
        write(self.value, changes, &mut text);
        (self.decodes)(&text)
    }
}

/// Appends the JSON of a value with these changes. A [`Value`] could not hold a member twice.
fn write(value: &Value, changes: &Changes<'_>, text: &mut String) {
    let close = |text: &mut String, bracket: char| {
        if text.ends_with(',') {
            text.pop();
        }
        text.push(bracket);
    };
    match value {
        Value::Object(object) => {
            text.push('{');
            for (key, member) in object {
                let unchanged = [key.as_str()];
                for name in changes.get(&(address(object), key)).map_or(&unchanged[..], Vec::as_slice) {
                    text.push_str(&Value::from(*name).to_string());
                    text.push(':');
                    write(member, changes, text);
                    text.push(',');
                }
            }
            close(text, '}');
        }
        Value::Array(items) => {
            text.push('[');
            for item in items {
                write(item, changes, text);
                text.push(',');
            }
            close(text, ']');
        }
        scalar => text.push_str(&scalar.to_string()),
    }
}

/// Renames members. Inner objects come first, because renaming a member moves its value to another address.
fn apply(aliases: &BTreeMap<usize, Vec<(String, &str)>>, value: &mut Value) {
    match value {
        Value::Object(object) => {
            for member in object.values_mut() {
                apply(aliases, member);
            }
            for (alias, field) in aliases.get(&address(object)).into_iter().flatten() {
                if let Some(member) = object.remove(alias) {
                    object.insert((*field).to_owned(), member);
                }
            }
        }
        Value::Array(items) => {
            for item in items {
                apply(aliases, item);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    #![expect(dead_code, reason = "these types are only decoded")]
    use std::cell::Cell;

    use schemars::JsonSchema;
    use serde::Deserialize;
    use serde_json::json;

    use super::*;
    use crate::schema::ROOT;

    #[derive(Deserialize, JsonSchema)]
    struct Tree {
        #[serde(default, alias = "id")]
        number: u8,
        #[serde(default, alias = "kids")]
        children: Vec<Tree>,
        step: Option<Step>,
        #[serde(flatten)]
        extra: Extra,
    }

    #[derive(Deserialize, JsonSchema)]
    struct Extra {
        #[serde(alias = "remark")]
        #[schemars(extend("x-aliases" = ["remark"]))]
        note: Option<String>,
        #[serde(alias = "level")]
        rank: Option<u8>,
    }

    #[derive(Deserialize, JsonSchema)]
    #[serde(tag = "kind")]
    enum Step {
        Pay {
            #[serde(alias = "amount", alias = "id")]
            cents: u8,
        },
        Refund {
            amount: u8,
        },
    }

    /// Returns the renamed value, and the number of experiments.
    fn renamed(mut value: Value) -> (Value, usize) {
        let definitions = Schema::parse_document(schemars::schema_for!(Tree).as_value());
        let experiments = Cell::new(0);
        let decodes = |text: &str| {
            experiments.set(experiments.get() + 1);
            serde_json::from_str::<Tree>(text).is_ok()
        };
        assert!(rename(&definitions[ROOT], &definitions, &mut value, &decodes));
        (value, experiments.get())
    }

    #[test]
    fn each_alias_becomes_the_name_of_its_field_and_nothing_else_changes() {
        for (sent, expected) in [
            (json!({ "id": 1, "trace": 2 }), json!({ "number": 1, "trace": 2 })),
            (json!({ "remark": "a", "level": 3 }), json!({ "note": "a", "rank": 3 })),
            (
                json!({ "kids": [{ "kids": [{ "id": 0 }] }] }),
                json!({ "children": [{ "children": [{ "number": 0 }] }] }),
            ),
            (json!({ "step": { "kind": "Pay", "amount": 1 } }), json!({ "step": { "kind": "Pay", "cents": 1 } })),
            (
                json!({ "step": { "kind": "Refund", "amount": 1 } }),
                json!({ "step": { "kind": "Refund", "amount": 1 } }),
            ),
            (
                json!({ "id": 1, "step": { "kind": "Pay", "id": 2 } }),
                json!({ "number": 1, "step": { "kind": "Pay", "cents": 2 } }),
            ),
        ] {
            assert_eq!(renamed(sent).0, expected);
        }
    }

    #[test]
    fn a_large_value_needs_few_experiments_and_a_usual_one_none() {
        assert_eq!(renamed(json!({ "number": 1, "remark": "a" })).1, 0);
        let children: Vec<_> = (0..1_000).map(|number| json!({ "id": 1, format!("unknown{number}"): 1 })).collect();
        let (tree, experiments) = renamed(json!({ "children": children }));
        assert_eq!(tree["children"][999], json!({ "number": 1, "unknown999": 1 }));
        assert!(experiments < 30, "{experiments}");
    }
}
