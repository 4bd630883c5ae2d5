//! Compares objects: which fields are new or gone, and whether they must be there.
//!
//! A change breaks `backward` if old clients fail with a new server, and `forward` if new clients fail with an old one.

use std::collections::BTreeSet;

use serde_json::Value;

use super::message::{Change, Detail, MessageDiff, NARROWED, Nulls, Role, WIDENED};
use super::{Breaks, Effect, Rule};
use crate::schema::shape::{More, Object, Shape, flatten};
use crate::schema::{Definitions, Schema};

/// A field of the old or of the new object.
pub(super) struct Field {
    pub(super) schema: Schema,
    shape: Shape,
    pub(super) required: bool,
    pub(super) default: Option<Value>,
    pub(super) aliases: Vec<String>,
}

impl Field {
    pub(super) fn new(object: &Object, name: &str, definitions: &Definitions) -> Self {
        let schema = object.properties[name].clone();
        let mut flat = flatten(&schema, definitions);
        // A default of null says no more than that the field may be absent.
        let default = flat.default.take().filter(|default| !default.is_null());
        let aliases = std::mem::take(&mut flat.aliases);
        let shape = Shape::from_flat(flat, definitions);
        Self { schema, shape, required: object.required.contains(name), default, aliases }
    }

    /// Whether the defaults of both fields only look different.
    fn has_default_like(&self, other: &Self) -> bool {
        match (&self.default, &other.default) {
            // The default of a struct shows every field, so it changes whenever the struct gains one.
            (Some(own), Some(other)) => {
                let is_struct = self.shape.objects.iter().any(|object| !object.properties.is_empty());
                is_struct && agree(own, other)
            }
            // A schema omits a default that `skip_serializing_if` skips, which is usually an empty value.
            (Some(shown), None) | (None, Some(shown)) => {
                ["0", "0.0", "false", "\"\"", "[]", "{}"].contains(&shown.to_string().as_str())
            }
            (None, None) => true,
        }
    }
}

/// Whether two values are equal, apart from fields that only one of them has.
fn agree(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Object(one), Value::Object(other)) => {
            one.iter().all(|(name, one)| other.get(name).is_none_or(|other| agree(one, other)))
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| agree(one, other))
        }
        _ => one == other,
    }
}

impl MessageDiff<'_> {
    /// Compares two objects, and reports each difference below `path`.
    pub(super) fn compare_objects(&mut self, path: &str, old: &Object, new: &Object) {
        let old_names: BTreeSet<&String> = old.properties.keys().collect();
        let new_names: BTreeSet<&String> = new.properties.keys().collect();
        let mut removed: Vec<&String> = old_names.difference(&new_names).copied().collect();
        let mut added: Vec<&String> = new_names.difference(&old_names).copied().collect();
        // Renames come first, so that a renamed field is not also reported as removed and as added.
        self.report_renames_by_name(path, (&mut removed, old), (&mut added, new));
        self.report_renames_by_type(path, (&mut removed, old), (&mut added, new));
        for name in removed {
            self.report_removed(path, name, old, new);
        }
        for name in added {
            self.report_added(path, name, old, new);
        }
        for name in old_names.intersection(&new_names) {
            let before = Field::new(old, name, self.old);
            let after = Field::new(new, name, self.new);
            self.compare_field(&format!("{path}.{name}"), name, before, after);
        }
        self.compare_unknown_fields(path, old, new);
        self.compare_counts(path, "fields", old.count, new.count);
        // Enums with `#[serde(flatten)]` have no field name, so they are paired by position.
        if old.flattened.len() == new.flattened.len() {
            for (before, after) in old.flattened.iter().zip(&new.flattened) {
                self.compare_schemas(path, before, after);
            }
        } else {
            self.report_undecided(path, "the number of flattened enums has changed");
        }
    }

    /// Reports a new field. An old writer fails if it is required, and an old reader if it refuses unknown fields.
    fn report_added(&mut self, path: &str, name: &str, old: &Object, new: &Object) {
        let required = new.required.contains(name);
        let breaks = match self.role {
            Role::Request => Breaks { backward: required, forward: old.is_closed() },
            Role::Response => Breaks { backward: old.is_closed(), forward: required },
        };
        let (rule, what) = if required {
            (Rule::RequiredFieldAdded, format!("the required field `{name}` is new"))
        } else {
            (Rule::OptionalFieldAdded, format!("the optional field `{name}` is new"))
        };
        let shape = Shape::new(&new.properties[name], self.new);
        self.report(Change::new(rule, breaks, &format!("{path}.{name}"), what).became(shape));
    }

    /// Reports a removed field. An old reader fails if it requires the field, and a new one if it refuses unknown ones.
    fn report_removed(&mut self, path: &str, name: &str, old: &Object, new: &Object) {
        let required = old.required.contains(name);
        let breaks = match self.role {
            Role::Request => Breaks { backward: new.is_closed(), forward: required },
            Role::Response => Breaks { backward: required, forward: new.is_closed() },
        };
        // Nothing fails, but the reader ignores what the writer still sends.
        let effect = if breaks == Breaks::default() { Effect::Warns } else { breaks.into() };
        let shape = Shape::new(&old.properties[name], self.old);
        let what = format!("the {} field `{name}` is gone", if required { "required" } else { "optional" });
        self.report(Change::new(Rule::FieldRemoved, effect, &format!("{path}.{name}"), what).was(shape));
    }

    /// Compares a field that is on both sides: whether it may be absent or null, its default, and then its type.
    pub(super) fn compare_field(&mut self, path: &str, name: &str, mut old: Field, mut new: Field) {
        // Where anything is allowed, null is nothing special.
        let are_typed = !old.shape.any && !new.shape.any;
        let null_lost = are_typed && old.shape.null && !new.shape.null;
        let null_gained = are_typed && !old.shape.null && new.shape.null;
        let stays_required = old.required && new.required;
        let stays_optional = !old.required && !new.required;
        // `Presence` tells the rules for replicated services that a value which is there keeps its form.
        let detail = if null_lost || null_gained { Detail::None } else { Detail::Presence };
        let mut report = |rule, moved, what: String| {
            let describe = |field: &Field| format!("{}{}", if field.required { "" } else { "optional " }, field.shape);
            let change = Change::new(rule, self.role.breaks(moved), path, what).with_detail(detail);
            self.report(change.was(describe(&old)).became(describe(&new)));
        };
        // An `Option` may be absent and null: both at once are one change.
        if !old.required && new.required {
            report(Rule::MadeRequired, NARROWED, format!("`{name}` must be there"));
        } else if null_lost {
            let rule = if stays_required { Rule::MadeRequired } else { Rule::TypeNarrowed };
            report(rule, NARROWED, format!("`{name}` may not be null"));
        }
        if old.required && !new.required {
            report(Rule::MadeOptional, WIDENED, format!("`{name}` may be absent"));
        } else if null_gained {
            let rule = if stays_required { Rule::MadeOptional } else { Rule::TypeWidened };
            report(rule, WIDENED, format!("`{name}` may be null"));
        }
        // Only the reader of a message fills in defaults, and only the schema of a request describes the reader.
        if self.role == Role::Request && stays_optional && old.default != new.default {
            let what = format!("the absent field `{name}` means something else");
            let detail = if old.has_default_like(&new) { Detail::Presence } else { Detail::None };
            let mut change = Change::new(Rule::DefaultChanged, Effect::Warns, path, what).with_detail(detail);
            change.old = old.default.as_ref().map(ToString::to_string);
            change.new = new.default.as_ref().map(ToString::to_string);
            self.report(change);
        }
        self.compare_aliases(path, name, &old, &new);
        self.compare_zeros(path, (&old.schema, old.required), (&new.schema, new.required));
        // Null is compared above, and must not be reported a second time.
        if are_typed {
            old.shape.null = false;
            new.shape.null = false;
        }
        // `Settled` keeps this apart from a use of the same schemas where null is still to be compared, as in a list.
        self.once_per_pair(&old.schema, &new.schema, Nulls::Settled, |diff| {
            diff.compare_shapes(path, &old.shape, &new.shape);
        });
    }

    /// Compares what happens to keys that an object does not name: they are ignored, refused, or the keys of a map.
    fn compare_unknown_fields(&mut self, path: &str, old: &Object, new: &Object) {
        let nothing = Breaks::default();
        let (rule, breaks, what) = match (&old.more, &new.more) {
            (More::Ignored, More::Ignored) | (More::Refused, More::Refused) => return,
            (More::Map { keys, values }, More::Map { keys: new_keys, values: new_values }) => {
                self.compare_key_patterns(path, keys.as_deref(), new_keys.as_deref());
                return self.compare_schemas(&format!("{path}{{}}"), values, new_values);
            }
            // Old clients may send fields that a new server refuses. In a reply, a stricter writer harms no reader.
            (More::Ignored, More::Refused) => (
                Rule::Closed,
                if self.role == Role::Request { Breaks::BACKWARD } else { nothing },
                "fields that it does not name are refused",
            ),
            // The old reader still refuses unknown fields: the server for a request, the client for a reply.
            (More::Refused, More::Ignored) => (
                Rule::Opened,
                if self.role == Role::Request { Breaks::FORWARD } else { Breaks::BACKWARD },
                "fields that it does not name are ignored, no longer refused",
            ),
            (More::Map { .. }, More::Refused) => {
                (Rule::Closed, self.role.breaks(NARROWED), "it has no further keys any more")
            }
            (More::Refused, More::Map { .. }) => (Rule::Opened, self.role.breaks(WIDENED), "it has further keys"),
            (More::Ignored, More::Map { .. }) => {
                (Rule::TypeNarrowed, self.role.breaks(NARROWED), "its further keys must have values of one type")
            }
            (More::Map { .. }, More::Ignored) => {
                (Rule::TypeWidened, self.role.breaks(WIDENED), "its further keys may have any value")
            }
        };
        let is_map = matches!(old.more, More::Map { .. }) || matches!(new.more, More::Map { .. });
        // The keys of a map are data. Without one, the change only concerns which fields may be present.
        let detail = if is_map { Detail::None } else { Detail::Presence };
        self.report(Change::new(rule, breaks, path, what).with_detail(detail));
    }

    /// Compares the patterns that the keys of two maps must match. `None` allows any key.
    fn compare_key_patterns(&mut self, path: &str, old: Option<&str>, new: Option<&str>) {
        /// The pattern that schemars derives for keys that are unsigned integers.
        const UNSIGNED: &str = r"^\d+$";
        /// The pattern for signed integers, which allows more.
        const SIGNED: &str = r"^-?\d+$";
        if old == new {
            return;
        }
        let (rule, moved) = match (old, new) {
            (None, _) | (Some(SIGNED), Some(UNSIGNED)) => (Rule::TypeNarrowed, NARROWED),
            (_, None) | (Some(UNSIGNED), Some(SIGNED)) => (Rule::TypeWidened, WIDENED),
            _ => return self.report_undecided(path, "its keys must match another pattern"),
        };
        let what = format!("{} keys are allowed", if moved.narrowed { "fewer" } else { "more" });
        let are_integers = |keys: Option<&str>| matches!(keys, Some(SIGNED | UNSIGNED));
        let detail = match (are_integers(old), are_integers(new)) {
            (true, true) => Detail::Range,
            (false, false) => Detail::None,
            (true, false) | (false, true) => Detail::MapKey,
        };
        let change = Change::new(rule, self.role.breaks(moved), path, what).with_detail(detail);
        self.report(change.was(old.unwrap_or("any key")).became(new.unwrap_or("any key")));
    }
}
