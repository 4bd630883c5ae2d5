//! Compares the old and the new schema of one message side by side, and collects what changed.

use std::collections::{BTreeSet, HashSet};
use std::rc::Rc;

use serde_json::Value;

use super::{Breaks, Effect, Rule};
use crate::key_kind;
use crate::references::{JsonDefinitions, reachable};
use crate::schema::bounds::Moved;
use crate::schema::shape::Shape;
use crate::schema::{Definitions, Schema, Type};

/// How deep schemas are compared. Recursion through references ends by itself.
const DEPTH_MAX: usize = 96;

/// How many pairs of schemas are compared for one message, including trial comparisons of possible matches.
const STEPS_MAX: usize = 100_000;

/// The direction of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// Written by a client, read by a server.
    Request,
    /// Written by a server, read by a client.
    Response,
}

/// The forms in which a message travels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wire {
    Json,
    JsonAndProtobuf,
}

/// Something that changed in a service or a message.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) rule: Rule,
    pub(super) effect: Effect,
    pub(super) detail: Detail,
    pub(super) path: String,
    pub(super) old: Option<String>,
    pub(super) new: Option<String>,
    /// What happened. The consequence follows from the effect.
    pub(super) what: String,
}

/// What the rule of a change does not say, and the rules for replicated services need to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Detail {
    /// Nothing further.
    None,
    /// Other values are allowed, but each keeps its form, as in an integer of another width.
    Range,
    /// Only the presence of fields differs, in a value or in a default. Each value keeps its form.
    Presence,
    /// A number has another form: integer, or floating point of some width.
    NumberForm,
    /// A string has another format.
    TextFormat,
    /// The keys of a map were integers and are strings, or the reverse. JSON writes both alike, and CBOR does not.
    MapKey,
    /// The keys of a table are stored in another way.
    TableKey,
    /// Only callers by gRPC notice it. Nodes log and compare JSON.
    Protobuf,
    /// A new variant is marked as needing this version of its service.
    Since(u32),
}

impl Change {
    pub(super) fn new(rule: Rule, effect: impl Into<Effect>, path: &str, what: impl Into<String>) -> Self {
        let effect = effect.into();
        Self { rule, effect, detail: Detail::None, path: path.to_owned(), old: None, new: None, what: what.into() }
    }

    pub(super) fn with_detail(self, detail: Detail) -> Self {
        Self { detail, ..self }
    }

    /// Says what was there before.
    pub(super) fn was(self, old: impl ToString) -> Self {
        Self { old: Some(old.to_string()), ..self }
    }

    /// Says what is there now.
    pub(super) fn became(self, new: impl ToString) -> Self {
        Self { new: Some(new.to_string()), ..self }
    }
}

/// The types of one contract.
pub(super) struct Types<'a> {
    json: &'a JsonDefinitions,
    definitions: Definitions,
}

/// The comparison of one message.
pub(super) struct MessageDiff<'a> {
    pub(super) role: Role,
    pub(super) wire: Wire,
    pub(super) old: &'a Definitions,
    pub(super) new: &'a Definitions,
    old_json: &'a JsonDefinitions,
    new_json: &'a JsonDefinitions,
    changes: Vec<Change>,
    /// The pairs of schemas whose comparison has begun. Each is compared once, so recursion ends.
    seen: HashSet<Rc<Pair>>,
    /// The same in the order in which they came.
    order: Vec<Rc<Pair>>,
    /// How many comparisons enclose the current one.
    depth: usize,
    /// How many comparisons the message has taken so far.
    steps: usize,
    /// Whether [`DEPTH_MAX`] or [`STEPS_MAX`] has ended the comparison.
    gave_up: bool,
}

/// Two schemas, and which part of them is compared.
type Pair = (Schema, Schema, Nulls);

/// Whether null is compared like other values, or has been compared before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Nulls {
    Compared,
    Settled,
}

impl<'a> Types<'a> {
    pub(super) fn new(json: &'a JsonDefinitions) -> Self {
        let definitions = json.iter().map(|(name, schema)| (name.clone(), Schema::parse(schema))).collect();
        Self { json, definitions }
    }
}

impl Role {
    /// Which programs break when a message allows more, or fewer, values than before.
    pub(super) fn breaks(self, moved: Moved) -> Breaks {
        match self {
            Self::Request => Breaks { backward: moved.narrowed, forward: moved.widened },
            Self::Response => Breaks { backward: moved.widened, forward: moved.narrowed },
        }
    }
}

/// Some old values are no longer allowed.
pub(super) const NARROWED: Moved = Moved { narrowed: true, widened: false };
/// Some values are newly allowed.
pub(super) const WIDENED: Moved = Moved { narrowed: false, widened: true };

impl<'a> MessageDiff<'a> {
    /// What changed between two schemas of a message.
    pub(super) fn compare(
        role: Role,
        wire: Wire,
        path: &str,
        (old_schema, old): (&Value, &'a Types<'a>),
        (new_schema, new): (&Value, &'a Types<'a>),
    ) -> Vec<Change> {
        let mut diff = Self {
            role,
            wire,
            old: &old.definitions,
            new: &new.definitions,
            old_json: old.json,
            new_json: new.json,
            changes: Vec::new(),
            seen: HashSet::new(),
            order: Vec::new(),
            depth: 0,
            steps: 0,
            gave_up: false,
        };
        let old_schema = Schema::parse(old_schema);
        let new_schema = Schema::parse(new_schema);
        // In Protobuf, a bare value is the only field of a message.
        diff.compare_zeros(path, (&old_schema, true), (&new_schema, true));
        diff.compare_schemas(path, &old_schema, &new_schema);
        if diff.gave_up {
            diff.report_undecided(path, "the schemas are too deep or too large to be compared");
        }
        diff.changes
    }

    /// Compares two schemas, once.
    pub(super) fn compare_schemas(&mut self, path: &str, old: &Schema, new: &Schema) {
        self.once_per_pair(old, new, Nulls::Compared, |diff| {
            let old = Shape::new(old, diff.old);
            let new = Shape::new(new, diff.new);
            diff.compare_shapes(path, &old, &new);
        });
    }

    /// Runs `compare` unless it has begun for this pair of schemas before, which ends the recursion through recursive
    /// types. At `DEPTH_MAX` or `STEPS_MAX` it sets `gave_up` instead, and nothing more is compared.
    ///
    /// `nulls` says whether `compare` covers null, and a pair is compared once in each way. Pairs are also added to
    /// `order`, so that a failed trial can forget those that it has visited.
    pub(super) fn once_per_pair(&mut self, old: &Schema, new: &Schema, nulls: Nulls, compare: impl FnOnce(&mut Self)) {
        let pair = Rc::new((old.clone(), new.clone(), nulls));
        if self.gave_up || self.seen.contains(&pair) {
            return;
        }
        self.gave_up = self.depth == DEPTH_MAX;
        self.count_steps(1);
        if self.gave_up {
            return;
        }
        self.order.push(Rc::clone(&pair));
        self.seen.insert(pair);
        self.depth += 1;
        compare(self);
        self.depth -= 1;
    }

    /// Runs `compare` as a trial, and returns whether it finds no change. What it does find is not reported. False if
    /// the comparison has given up.
    pub(super) fn finds_nothing(&mut self, compare: impl FnOnce(&mut Self)) -> bool {
        let earlier_changes = std::mem::take(&mut self.changes);
        let earlier_pairs = self.order.len();
        compare(self);
        let found = std::mem::replace(&mut self.changes, earlier_changes);
        if !found.is_empty() {
            // The changes are discarded. If their pairs stayed in `seen`, later comparisons would skip them as equal.
            for pair in self.order.drain(earlier_pairs..) {
                self.seen.remove(&pair);
            }
        }
        found.is_empty() && !self.gave_up
    }

    /// Counts what has been compared. Past the bound all comparison ends, and the message is undecided.
    pub(super) fn count_steps(&mut self, steps: usize) {
        self.steps += steps;
        self.gave_up |= self.steps > STEPS_MAX;
    }

    /// Whether the message is too deep or too large to be compared.
    pub(super) fn has_given_up(&self) -> bool {
        self.gave_up
    }

    /// Compares what two schemas allow, and reports the differences: first in the kinds of values (string, list and so
    /// on), then within each kind that both allow. `NARROWED` and `WIDENED` decide which programs a change breaks.
    pub(super) fn compare_shapes(&mut self, path: &str, old: &Shape, new: &Shape) {
        self.compare_unsupported(path, old, new);
        // These keywords mark a reference that leads nowhere, and a value that could not be parsed as a schema.
        let is_unreadable =
            |shape: &Shape| ["$ref", "schema"].iter().any(|keyword| shape.unsupported.contains_key(*keyword));
        if is_unreadable(old) || is_unreadable(new) {
            return;
        }
        // A shape with `any` allows every JSON value, so it has no kinds to compare.
        match (old.any, new.any) {
            (true, true) => return,
            (true, false) => return self.report_type_change(path, Rule::TypeNarrowed, NARROWED, old, new),
            (false, true) => return self.report_type_change(path, Rule::TypeWidened, WIDENED, old, new),
            (false, false) => {}
        }
        self.compare_table_keys(path, old, new);
        // True if both are enums with named variants. Their differences have then been reported.
        let is_enum = self.compare_if_enums(path, old, new);
        let old_kinds = old.kinds();
        let new_kinds = new.kinds();
        let is_disjoint = !old_kinds.is_empty() && !new_kinds.is_empty() && old_kinds.is_disjoint(&new_kinds);
        if is_disjoint && !is_enum {
            // No value fits both. A change to or from a list breaks as much as any other, but has a rule of its own.
            let only_list = |kinds: &BTreeSet<Type>| kinds.iter().eq([&Type::Array]);
            let is_list = only_list(&old_kinds) || only_list(&new_kinds);
            let rule = if is_list { Rule::StructureChanged } else { Rule::TypeChanged };
            return self.report_type_change(path, rule, Moved { narrowed: true, widened: true }, old, new);
        }
        // A kind that an enum gains or loses belongs to a variant, which is reported already. Only null is no variant:
        // it comes from an `Option` around the enum.
        let is_unreported = |kind: &Type| !is_enum || *kind == Type::Null;
        if old_kinds.difference(&new_kinds).any(is_unreported) {
            self.report_type_change(path, Rule::TypeNarrowed, NARROWED, old, new);
        }
        if new_kinds.difference(&old_kinds).any(is_unreported) {
            self.report_type_change(path, Rule::TypeWidened, WIDENED, old, new);
        }
        if is_enum {
            return;
        }
        for kind in old_kinds.intersection(&new_kinds) {
            self.compare_values_of_kind(path, *kind, old, new);
        }
    }

    /// Reports a table whose stored keys a node would refuse. Nothing is known about a side without kinds: it is not a
    /// table, or an earlier release has recorded it.
    fn compare_table_keys(&mut self, path: &str, old: &Shape, new: &Shape) {
        let Some(own) = new.key_kinds.first() else { return };
        // There are several kinds only if tables are the variants of an untagged enum.
        for stored in &old.key_kinds {
            if !new.key_kinds.iter().any(|own| key_kind::fits(stored, own)) {
                let what = "the keys of the table have another type, or their fields or variants another order";
                let change = Change::new(Rule::StructureChanged, Breaks::BOTH, path, what);
                self.report(change.with_detail(Detail::TableKey).was(stored).became(own));
            }
        }
    }

    /// Compares the JSON Schema keywords whose meaning `Shape` does not know. Reports each as undecided if its value,
    /// or a definition that it refers to, has changed.
    fn compare_unsupported(&mut self, path: &str, old: &Shape, new: &Shape) {
        let keywords: BTreeSet<&String> = old.unsupported.keys().chain(new.unsupported.keys()).collect();
        for keyword in keywords {
            let old_value = old.unsupported.get(keyword);
            let new_value = new.unsupported.get(keyword);
            // The keyword alone as a schema, to find the names of the definitions that it refers to, even indirectly.
            let schema = Value::from_iter([(keyword.clone(), old_value.cloned().unwrap_or_default())]);
            let mut needed = reachable([&schema], self.old_json).into_iter();
            let has_changed = |name: &str| self.old_json.get(name) != self.new_json.get(name);
            if old_value != new_value || needed.any(has_changed) {
                self.report_undecided(path, format!("what `{keyword}` says has changed"));
            }
        }
    }

    /// Reports a change of type.
    pub(super) fn report_type_change(&mut self, path: &str, rule: Rule, moved: Moved, old: &Shape, new: &Shape) {
        let how = match rule {
            Rule::TypeWidened => ", which is more",
            Rule::TypeNarrowed => ", which is less",
            _ => "",
        };
        let what = format!("{old} became {new}{how}");
        self.report(Change::new(rule, self.role.breaks(moved), path, what).was(old).became(new));
    }

    /// Reports a change whose meaning is not known.
    pub(super) fn report_undecided(&mut self, path: &str, what: impl Into<String>) {
        self.report(Change::new(Rule::Undecided, Effect::Undecided, path, what));
    }

    /// Gives `detail` to all that `compare` reports.
    pub(super) fn tag_changes_with(&mut self, detail: Detail, compare: impl FnOnce(&mut Self)) {
        let first = self.changes.len();
        compare(self);
        for change in &mut self.changes[first..] {
            change.detail = detail;
        }
    }

    pub(super) fn report(&mut self, change: Change) {
        self.changes.push(change);
    }
}
