//! The conjunction of schemas: one schema that allows what several allow together.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde_json::{Number, Value, json};

use super::{ArrayValidation, Count, Exact, NumberValidation, ObjectValidation, Schema, Type};

/// The values of keywords that are not understood or cannot be merged.
type Unsupported = BTreeMap<String, Value>;

impl Schema {
    /// Adds the constraints of `other`. Its `$ref` and its `allOf` are ignored: callers merge the parts one by one.
    pub(crate) fn merge(&mut self, other: Self) {
        // Of two defaults, the own one stays, unless it is null.
        if self.default.as_ref().is_none_or(Value::is_null) {
            self.default = other.default;
        }
        self.aliases.extend(other.aliases);
        self.is_open_enum |= other.is_open_enum;
        self.since = self.since.max(other.since);
        self.key_kind = self.key_kind.take().or(other.key_kind);
        self.protobuf.denies_unknown |= other.protobuf.denies_unknown;
        self.is_false |= other.is_false;
        for alternatives in other.alternatives {
            if !self.alternatives.contains(&alternatives) {
                self.alternatives.push(alternatives);
            }
        }
        self.not = self.not.take().or(other.not);
        let types = intersection(&self.types, other.types, common_type);
        let values = intersection(&self.values, other.values, |one, other| (one == other).then(|| one.clone()));
        // Without a type or a listed value in common, the schema allows nothing, like the schema `false`.
        self.is_false |= types.is_none() || values.is_none();
        self.types = types.unwrap_or_default();
        self.values = values.unwrap_or_default();

        let unsupported = &mut self.unsupported;
        for (keyword, value) in other.unsupported {
            // Two different values cannot be combined, so both are kept.
            let merged = match unsupported.remove(&keyword) {
                Some(own) if own != value => json!([own, value]),
                _ => value,
            };
            unsupported.insert(keyword, merged);
        }
        merge_identical(&mut self.format, other.format, "format", unsupported);
        self.number.merge(other.number, unsupported);
        let own = &mut self.string;
        let string = other.string;
        own.length.merge(string.length);
        own.counts_bytes |= string.counts_bytes;
        merge_identical(&mut own.pattern, string.pattern, "pattern", unsupported);
        merge_identical(&mut own.content_encoding, string.content_encoding, "contentEncoding", unsupported);
        merge_identical(&mut own.content_media_type, string.content_media_type, "contentMediaType", unsupported);
        self.array.merge(other.array);
        self.object.merge(other.object);
    }

    /// A schema that allows what both allow.
    fn all_of(one: Self, other: Self) -> Self {
        if one.is_anything() {
            other
        } else if other.is_anything() || one == other {
            one
        } else if one.is_false || other.is_false {
            Self { is_false: true, ..Self::default() }
        } else {
            Self { all_of: vec![one, other], ..Self::default() }
        }
    }
}

impl NumberValidation {
    fn merge(&mut self, other: Self, unsupported: &mut Unsupported) {
        tighten(&mut self.minimum, other.minimum, Ordering::is_gt);
        tighten(&mut self.exclusive_minimum, other.exclusive_minimum, Ordering::is_gt);
        tighten(&mut self.maximum, other.maximum, Ordering::is_lt);
        tighten(&mut self.exclusive_maximum, other.exclusive_maximum, Ordering::is_lt);
        merge_identical(&mut self.multiple_of, other.multiple_of, "multipleOf", unsupported);
    }
}

impl ArrayValidation {
    fn merge(&mut self, other: Self) {
        for (index, item) in other.prefix_items.into_iter().enumerate() {
            match self.prefix_items.get_mut(index) {
                Some(own) => *own = Schema::all_of(std::mem::take(own), item),
                None => self.prefix_items.push(item),
            }
        }
        merge_schemas(&mut self.items, other.items);
        self.count.merge(other.count);
        self.has_unique_items |= other.has_unique_items;
    }
}

impl ObjectValidation {
    fn merge(&mut self, other: Self) {
        merge_named(&mut self.properties, other.properties);
        merge_named(&mut self.pattern_properties, other.pattern_properties);
        for name in other.required {
            if !self.required.contains(&name) {
                self.required.push(name);
            }
        }
        // If either side refuses unknown fields, the result refuses those that neither side names. Strictly, that side
        // would refuse the other's fields too, but this is how schemars writes a flattened `deny_unknown_fields`
        // struct.
        merge_schemas(&mut self.additional_properties, other.additional_properties);
        merge_schemas(&mut self.unevaluated_properties, other.unevaluated_properties);
        self.count.merge(other.count);
    }
}

impl Count {
    fn merge(&mut self, other: Self) {
        self.min = self.min.max(other.min);
        self.max = self.max.into_iter().chain(other.max).min();
    }
}

/// The intersection of two sets, where an empty set allows everything. `None` if they have nothing in common.
fn intersection<T: Clone + PartialEq>(
    own: &[T],
    other: Vec<T>,
    common: impl Fn(&T, &T) -> Option<T>,
) -> Option<Vec<T>> {
    if own.is_empty() {
        return Some(other);
    }
    if other.is_empty() {
        return Some(own.to_vec());
    }
    let both: Vec<T> = own.iter().filter_map(|own| other.iter().find_map(|other| common(own, other))).collect();
    if both.is_empty() { None } else { Some(both) }
}

fn common_type(one: &Type, other: &Type) -> Option<Type> {
    match (one, other) {
        _ if one == other => Some(*one),
        (Type::Integer, Type::Number) | (Type::Number, Type::Integer) => Some(Type::Integer),
        _ => None,
    }
}

/// Replaces the bound `own` by `other`, if there is none yet or `other` is tighter.
///
/// `is_tighter` gets the result of comparing `other` with `own`: `Ordering::is_gt` for a minimum, `is_lt` for a
/// maximum.
fn tighten(own: &mut Option<Number>, other: Option<Number>, is_tighter: fn(Ordering) -> bool) {
    let Some(other) = other else { return };
    let replaces = match own {
        Some(current) => is_tighter(Exact::new(&other).compare(Exact::new(current))),
        None => true,
    };
    if replaces {
        *own = Some(other);
    }
}

/// Merges constraints that must be identical: two different patterns, for example, cannot be combined. They are
/// recorded in `unsupported` instead.
fn merge_identical<T: PartialEq + Into<Value> + Clone>(
    own: &mut Option<T>,
    other: Option<T>,
    keyword: &str,
    unsupported: &mut Unsupported,
) {
    match (own.as_ref(), other) {
        (Some(own), Some(other)) if *own != other => {
            let both = Value::from_iter([own.clone().into(), other.into()]);
            unsupported.insert(keyword.to_owned(), both);
        }
        (None, Some(other)) => *own = Some(other),
        _ => {}
    }
}

fn merge_schemas(own: &mut Option<Box<Schema>>, other: Option<Box<Schema>>) {
    *own = match (own.take(), other) {
        (Some(own), Some(other)) => Some(Box::new(Schema::all_of(*own, *other))),
        (own, other) => own.or(other),
    };
}

/// Adds the fields of `other` to `own`. A field that both have must satisfy both schemas.
fn merge_named(own: &mut Vec<(String, Schema)>, other: Vec<(String, Schema)>) {
    for (name, schema) in other {
        match own.iter_mut().find(|(known, _)| *known == name) {
            Some((_, own)) => *own = Schema::all_of(std::mem::take(own), schema),
            None => own.push((name, schema)),
        }
    }
}
