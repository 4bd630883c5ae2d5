//! What a schema means, apart from how it is written: the kinds of values that it allows, and what must hold for each.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;

pub(crate) use super::bounds::Number;
use crate::schema::{ArrayValidation, Count, Definitions, ObjectValidation, Schema, StringValidation, Type, dedup};

/// How deep alternatives may be nested.
const ALTERNATIVES_DEPTH_MAX: usize = 16;

/// How many alternatives are distinguished.
const ALTERNATIVES_MAX: usize = 4_096;

/// What a schema allows: the union of what its parts name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shape {
    /// Whether everything is allowed.
    pub(crate) any: bool,
    pub(crate) null: bool,
    pub(crate) boolean: bool,
    pub(crate) numbers: Vec<Number>,
    pub(crate) texts: Vec<Text>,
    pub(crate) arrays: Vec<ArrayValidation>,
    pub(crate) objects: Vec<Object>,
    /// Single values other than null, by their JSON text.
    pub(crate) values: BTreeMap<String, Value>,
    /// The versions that some of those values need, by the same text.
    pub(crate) since: BTreeMap<String, u32>,
    /// Whether values that the enum does not list are read too.
    pub(crate) open: bool,
    /// The kinds of the keys, for those of its maps and lists that are tables.
    pub(crate) key_kinds: BTreeSet<String>,
    /// Keywords that are not supported.
    pub(crate) unsupported: BTreeMap<String, Value>,
}

/// Strings.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Text {
    pub(crate) format: Option<String>,
    pub(crate) rules: StringValidation,
}

/// Objects: structs, maps and variants of enums.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Object {
    pub(crate) properties: BTreeMap<String, Schema>,
    pub(crate) required: BTreeSet<String>,
    pub(crate) more: More,
    pub(crate) count: Count,
    /// Groups of alternatives that bring fields of their own, as a flattened enum does.
    pub(crate) flattened: Vec<Schema>,
    /// The version that it needs, if it is a marked variant.
    pub(crate) since: Option<u32>,
}

/// Keys that an object does not name.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum More {
    /// They are allowed and ignored.
    Ignored,
    /// They are refused.
    Refused,
    /// They are the keys of a map.
    Map {
        /// The pattern that the keys must match.
        keys: Option<String>,
        values: Box<Schema>,
    },
}

/// `schema` without indirection: what it refers to, its `allOf` and alternatives without a choice are merged into it.
pub(crate) fn flatten(schema: &Schema, definitions: &Definitions) -> Schema {
    let mut flat = Schema::default();
    // A queue of the schemas to merge. Each is added once, so cycles of references end.
    let mut parts = vec![schema];
    let mut next = 0;
    while let Some(part) = parts.get(next).copied() {
        let (single, several): (Vec<_>, Vec<_>) =
            part.alternatives.iter().partition(|alternatives| alternatives.schemas.len() == 1);
        let alternatives = several.into_iter().cloned().collect();
        flat.merge(Schema { reference: None, all_of: Vec::new(), alternatives, ..part.clone() });
        let mut target = None;
        if let Some(name) = &part.reference {
            target = definitions.get(name);
            if target.is_none() {
                flat.unsupported.insert("$ref".to_owned(), name.as_str().into());
            }
        }
        let single = single.into_iter().flat_map(|alternatives| &alternatives.schemas);
        for more in target.into_iter().chain(&part.all_of).chain(single) {
            if !parts.iter().any(|known| std::ptr::eq(*known, more)) {
                parts.push(more);
            }
        }
        next += 1;
    }
    flat
}

impl Shape {
    /// What `schema` allows.
    pub(crate) fn new(schema: &Schema, definitions: &Definitions) -> Self {
        Self::from_flat(flatten(schema, definitions), definitions)
    }

    /// The values that `flat` allows. It must come from `flatten`, and so have no `$ref` or `allOf` at its top.
    /// `definitions` resolves references inside its alternatives. With too many alternatives, any value is allowed.
    pub(crate) fn from_flat(flat: Schema, definitions: &Definitions) -> Self {
        let mut shape = Self::default();
        let mut budget = ALTERNATIVES_MAX;
        shape.add(flat, definitions, ALTERNATIVES_DEPTH_MAX, &mut budget);
        shape.simplify();
        shape
    }

    /// Adds what `flat` allows, alternative by alternative. `depth` is how many more groups of alternatives may be
    /// nested, and `budget` is how many more alternatives may be expanded in all.
    fn add(&mut self, mut flat: Schema, definitions: &Definitions, depth: usize, budget: &mut usize) {
        self.unsupported.extend(std::mem::take(&mut flat.unsupported));
        self.open |= flat.is_open_enum;
        self.key_kinds.extend(flat.key_kind.take());
        if flat.is_false {
            return;
        }
        // Whether it has any rule for objects, apart from the number of their fields.
        let has_fields = flat.object != ObjectValidation { count: flat.object.count, ..Default::default() };
        match flat.alternatives.as_slice() {
            [] => self.add_simple(flat),
            // Beside fields, the alternatives are a flattened enum, which stays a part of the object.
            _ if has_fields => self.add_simple(flat),
            [group, rest @ ..] if depth > 0 && *budget >= group.schemas.len() => {
                *budget -= group.schemas.len();
                // Each alternative of the first group must hold together with the rest of the schema.
                let base = Schema { alternatives: rest.to_vec(), ..flat.clone() };
                for alternative in &group.schemas {
                    let mut whole = flatten(alternative, definitions);
                    whole.merge(base.clone());
                    self.add(whole, definitions, depth - 1, budget);
                }
            }
            groups => {
                // Too many to tell apart. They are kept as the text of an unsupported keyword, which a comparison of
                // contracts accepts only if it has not changed at all.
                self.any = true;
                self.unsupported.insert("anyOf".to_owned(), format!("{groups:?}").into());
            }
        }
    }

    /// Adds the values that a schema allows. Its alternatives, if any, only contribute fields.
    fn add_simple(&mut self, flat: Schema) {
        let types = flat.implied_types();
        if !flat.values.is_empty() {
            let allowed = |value: &Value| types.is_empty() || types.iter().any(|name| name.allows(value));
            for value in flat.values.into_iter().filter(allowed) {
                if value.is_null() {
                    self.null = true;
                } else {
                    self.since.extend(flat.since.map(|since| (value.to_string(), since)));
                    self.values.insert(value.to_string(), value);
                }
            }
            return;
        }
        // A schema that neither names nor implies a type allows every value.
        self.any |= types.is_empty();
        for name in types {
            match name {
                Type::Null => self.null = true,
                Type::Boolean => self.boolean = true,
                Type::Integer | Type::Number => self.numbers.push(Number::new(name, &flat)),
                Type::String => {
                    self.texts.push(Text { format: flat.format.clone(), rules: flat.string.clone() });
                }
                Type::Array => self.arrays.push(flat.array.clone()),
                Type::Object => self.objects.push(Object::new(&flat)),
            }
        }
    }

    /// Drops what another part of the union allows already.
    fn simplify(&mut self) {
        // `Number::any()` and `Text::default()` have no rules: they allow all numbers and all strings.
        if self.numbers.contains(&Number::any()) {
            self.numbers = vec![Number::any()];
        }
        if self.texts.contains(&Text::default()) {
            self.texts = vec![Text::default()];
        }
        dedup(&mut self.numbers);
        dedup(&mut self.texts);
        dedup(&mut self.arrays);
        dedup(&mut self.objects);
        self.boolean |= self.values.contains_key("true") && self.values.contains_key("false");
        let boolean = self.boolean;
        let texts = &self.texts;
        let numbers = &self.numbers;
        self.values.retain(|_, value| match value {
            Value::Bool(_) => !boolean,
            Value::String(_) => !texts.contains(&Text::default()),
            Value::Number(_) => !numbers.contains(&Number::any()),
            Value::Null | Value::Array(_) | Value::Object(_) => true,
        });
    }

    /// The kinds of values that are allowed. Integers are numbers.
    pub(crate) fn kinds(&self) -> BTreeSet<Type> {
        let whole = [
            (self.null, Type::Null),
            (self.boolean, Type::Boolean),
            (!self.numbers.is_empty(), Type::Number),
            (!self.texts.is_empty(), Type::String),
            (!self.arrays.is_empty(), Type::Array),
            (!self.objects.is_empty(), Type::Object),
        ];
        let whole = whole.into_iter().filter(|(is_allowed, _)| *is_allowed).map(|(_, kind)| kind);
        whole.chain(self.values.values().map(kind)).collect()
    }

    /// Whether it allows only listed strings, numbers or booleans of this kind, as an enum does.
    pub(crate) fn is_listed(&self, of: Type) -> bool {
        match of {
            Type::Boolean => !self.boolean,
            Type::Integer | Type::Number => self.numbers.is_empty(),
            Type::String => self.texts.is_empty(),
            Type::Null | Type::Array | Type::Object => false,
        }
    }

    /// How many things a value may be, apart from null.
    pub(crate) fn alternatives(&self) -> usize {
        let whole = usize::from(self.boolean) + self.numbers.len() + self.texts.len();
        whole + self.arrays.len() + self.objects.len() + self.values.len()
    }
}

/// The kind of a value. Integers are numbers.
pub(crate) fn kind(value: &Value) -> Type {
    match Type::from_value(value) {
        Type::Integer => Type::Number,
        kind => kind,
    }
}

/// How many items a list has, if that is fixed.
pub(crate) fn fixed_count(array: &ArrayValidation) -> Option<u64> {
    array.count.max.filter(|max| *max == array.count.min)
}

impl Object {
    /// The fields of `flat`, a schema whose references are merged in, and what it does with other keys.
    fn new(flat: &Schema) -> Self {
        let object = &flat.object;
        let others = [&object.additional_properties, &object.unevaluated_properties];
        let others = || others.into_iter().flatten();
        let is_closed = others().any(|schema| schema.is_false);
        let mut properties: BTreeMap<String, Schema> = object.properties.iter().cloned().collect();
        let more = match (&object.pattern_properties[..], others().find(|schema| !schema.is_anything())) {
            // This is how maps with integer keys are written.
            ([(keys, values)], _) if is_closed => {
                More::Map { keys: Some(keys.clone()), values: Box::new(values.clone()) }
            }
            (patterns, values) => {
                // Fields that match a pattern are compared as one optional field.
                properties.extend(patterns.iter().map(|(keys, values)| (format!("/{keys}/"), values.clone())));
                match values {
                    _ if is_closed => More::Refused,
                    Some(values) => More::Map { keys: None, values: values.clone() },
                    None => More::Ignored,
                }
            }
        };
        let flattened = flat.alternatives.iter().cloned();
        Self {
            properties,
            required: object.required.iter().cloned().collect(),
            more,
            count: object.count,
            since: flat.since,
            flattened: flattened
                .map(|alternatives| Schema { alternatives: vec![alternatives], ..Schema::default() })
                .collect(),
        }
    }

    /// Whether keys that it does not name are refused.
    pub(crate) fn is_closed(&self) -> bool {
        self.more == More::Refused && self.flattened.is_empty()
    }
}

/// A few words for a reader of a report.
impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// How many alternatives are listed.
        const LISTED_MAX: usize = 6;
        let mut words = Vec::new();
        if self.any {
            words.push("anything".to_owned());
        }
        words.extend(self.values.keys().cloned());
        if self.boolean {
            words.push("boolean".to_owned());
        }
        words.extend(self.numbers.iter().map(ToString::to_string));
        for text in &self.texts {
            words.push(match &text.format {
                Some(format) => format!("string ({format})"),
                None => "string".to_owned(),
            });
        }
        for array in &self.arrays {
            let word = if array.prefix_items.is_empty() { "list" } else { "tuple" };
            words.push(word.to_owned());
        }
        for object in &self.objects {
            let is_map = object.properties.is_empty() && matches!(object.more, More::Map { .. });
            let word = if is_map { "map" } else { "object" };
            words.push(word.to_owned());
        }
        if self.null {
            words.push("null".to_owned());
        }
        dedup(&mut words);
        match words.len() {
            0 => f.write_str("nothing"),
            count if count > LISTED_MAX => {
                write!(f, "{} or {} more", words[..LISTED_MAX].join(", "), count - LISTED_MAX)
            }
            _ => f.write_str(&words.join(" or ")),
        }
    }
}
