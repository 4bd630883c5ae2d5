//! Whether a value is valid against a schema, explained to the person who wrote the value: which field is wrong, why,
//! and what was probably meant.

mod alternatives;
pub(crate) mod path;
mod values;

use std::collections::{BTreeSet, HashMap};
use std::fmt;

use serde_json::{Map, Value};

use self::alternatives::Matches;
use self::path::Path;
use crate::nearest;
use crate::schema::{Alternatives, Definitions, ROOT, Schema};

/// How many pairs of a schema and a value are checked: far more than messages need, and few enough for schemas that
/// refer to each other in every possible way.
const STEPS_MAX: usize = 1_000_000;
/// How deep schemas are followed into each other.
const DEPTH_MAX: usize = 256;
/// How many names a message lists.
const NAMES_SHOWN_MAX: usize = 12;

/// One place where a value violates a schema, or probably holds a mistake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaViolation {
    /// The place, such as `args.entries[0].term`; empty for the value as a whole.
    pub path: String,
    /// Whether the schema forbids it.
    pub kind: ViolationKind,
    /// What is wrong, to be read after the path.
    pub message: String,
}

/// How severe a violation is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ViolationKind {
    /// The schema does not allow the value.
    Invalid,
    /// The schema does not name the field, but does not forbid it either. A receiver ignores it, so the name is
    /// probably misspelt.
    UnknownField,
}

/// The schema is too deep or too large to check a value against it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaTooComplex;

/// Checks `value` against the schema `document`, which holds all definitions that it refers to. Returns what is wrong;
/// nothing if the value is valid.
///
/// It supports what schemas of Rust types consist of. A number without a fraction is an integer, however it is written,
/// and formats such as `uint64` have bounds. Keywords that it does not support, such as `if`, count as fulfilled.
///
/// ```
/// use serde_json::json;
///
/// let schema = json!({ "type": "object", "properties": { "version": { "type": "integer" } } });
/// let violations = traitwire_schema::check(&schema, &json!({ "vresion": 1 }))?;
/// assert_eq!(violations[0].to_string(), "`vresion` is an unknown field; did you mean `version`?");
/// # Ok::<(), traitwire_schema::SchemaTooComplex>(())
/// ```
///
/// # Errors
/// Fails if the schema is too deep or too large.
pub fn check(document: &Value, value: &Value) -> Result<Vec<SchemaViolation>, SchemaTooComplex> {
    check_definition(ROOT, &Schema::parse_document(document), value)
}

/// Checks `value` against the definition `name`.
pub(crate) fn check_definition(
    name: &str,
    definitions: &Definitions,
    value: &Value,
) -> Result<Vec<SchemaViolation>, SchemaTooComplex> {
    Ok(Checker::new(definitions, &|_, _| None).run(Report::All, &definitions[name], value)?.violations)
}

/// A further rule for values. It returns what is wrong with one.
pub(crate) type ExtraRule<'a> = &'a dyn Fn(&Schema, &Value) -> Option<String>;

/// The first place at which `value` breaks the schema, or one of its parts `extra_rule`. A server asks this about what
/// callers send, so the time grows only with the size of the value, and a valid one costs no message.
pub(crate) fn first_invalid(
    schema: &Schema,
    definitions: &Definitions,
    value: &Value,
    extra_rule: ExtraRule<'_>,
) -> Result<Option<SchemaViolation>, SchemaTooComplex> {
    let mut checker = Checker::new(definitions, extra_rule);
    if checker.run(Report::Nothing, schema, value)?.is_valid() {
        return Ok(None);
    }
    Ok(checker.run(Report::FirstInvalid, schema, value)?.violations.into_iter().next())
}

impl fmt::Display for SchemaViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path.as_str() {
            "" => write!(f, "the value {}", self.message),
            path => write!(f, "`{path}` {}", self.message),
        }
    }
}

impl fmt::Display for SchemaTooComplex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the schema is too complex to be checked")
    }
}

impl std::error::Error for SchemaTooComplex {}

/// Which violations a walk puts into words.
#[derive(Clone, Copy, PartialEq)]
enum Report {
    /// None: it only finds out whether the value is valid.
    Nothing,
    FirstInvalid,
    /// All of them, including unknown fields.
    All,
}

/// Walks a schema and a value together.
struct Checker<'a> {
    definitions: &'a Definitions,
    extra_rule: ExtraRule<'a>,
    report: Report,
    /// How many pairs of a schema and a value have been checked.
    steps: usize,
    /// How many schemas enclose the current one.
    depth: usize,
    /// Whether [`STEPS_MAX`] or [`DEPTH_MAX`] was reached. The violations are incomplete then.
    is_exhausted: bool,
    /// Which alternatives a part of the value matches, where that took long to find out.
    known_matches: HashMap<(*const Alternatives, *const Value), Matches<'a>>,
}

/// The result of one schema for a value. Which fields are unknown is only decided once the results of all schemas that
/// apply to the value are together.
#[derive(Clone, Default)]
struct Outcome<'a> {
    is_invalid: bool,
    violations: Vec<SchemaViolation>,
    /// The fields that the schema names.
    names: BTreeSet<&'a str>,
    /// Whether the schema allows fields of any name.
    is_open: bool,
    /// Whether fields that no schema names are forbidden.
    is_closed: bool,
}

impl Outcome<'_> {
    /// A result without violations, which makes no field unknown.
    fn open() -> Self {
        Self { is_open: true, ..Self::default() }
    }

    fn is_valid(&self) -> bool {
        !self.is_invalid
    }

    /// Adds the result of another schema for the same value.
    fn add(&mut self, other: Self) {
        self.is_invalid |= other.is_invalid;
        self.violations.extend(other.violations);
        self.names.extend(other.names);
        self.is_open |= other.is_open;
        self.is_closed |= other.is_closed;
    }

    /// Adds the result for a field or an item.
    fn add_inner(&mut self, inner: Self) {
        self.is_invalid |= inner.is_invalid;
        self.violations.extend(inner.violations);
    }
}

impl<'a> Checker<'a> {
    fn new(definitions: &'a Definitions, extra_rule: ExtraRule<'a>) -> Self {
        let known_matches = HashMap::new();
        Self { definitions, extra_rule, report: Report::All, steps: 0, depth: 0, is_exhausted: false, known_matches }
    }

    /// Walks the value as a whole. All runs of a checker must be about the same value.
    fn run(&mut self, report: Report, schema: &'a Schema, value: &Value) -> Result<Outcome<'a>, SchemaTooComplex> {
        self.report = report;
        self.steps = 0;
        let outcome = self.whole(schema, value, &Path::Root);
        if self.is_exhausted { Err(SchemaTooComplex) } else { Ok(outcome) }
    }

    /// Whether the rest of a value can add nothing that is asked for.
    fn is_settled(&self, outcome: &Outcome<'a>) -> bool {
        self.is_exhausted || (outcome.is_invalid && self.report != Report::All)
    }

    fn refuse(&self, outcome: &mut Outcome<'a>, path: &Path<'_>, message: impl FnOnce() -> String) {
        if self.report != Report::Nothing && !self.is_settled(outcome) {
            let kind = ViolationKind::Invalid;
            outcome.violations.push(SchemaViolation { path: path.to_string(), kind, message: message() });
        }
        outcome.is_invalid = true;
    }

    /// The outcome of [`Checker::part`], without any message.
    fn probe(&mut self, schema: &'a Schema, value: &Value) -> Outcome<'a> {
        let report = std::mem::replace(&mut self.report, Report::Nothing);
        let outcome = self.part(schema, value, &Path::Root);
        self.report = report;
        outcome
    }

    /// What is wrong with `value`, including the fields that neither `schema` nor a schema that it combines names.
    /// Such a field is `Invalid` if a schema forbids other fields (`is_closed`), and otherwise only an `UnknownField`.
    /// It is not reported here if a schema accepts any name (`is_open`), as that of a map does.
    fn whole(&mut self, schema: &'a Schema, value: &Value, path: &Path<'_>) -> Outcome<'a> {
        let mut outcome = self.part(schema, value, path);
        let names = std::mem::take(&mut outcome.names);
        // If the schemas neither name nor forbid any field, they say nothing about fields, and none is unknown.
        let reports_unknown = self.report == Report::All && !names.is_empty();
        let judges_fields = !outcome.is_open && (outcome.is_closed || reports_unknown);
        if judges_fields && let Some(object) = value.as_object() {
            for name in object.keys().filter(|name| !names.contains(name.as_str())) {
                let here = Path::Field(path, name);
                let message = || unknown_field(name, object, names.iter().copied());
                if outcome.is_closed {
                    self.refuse(&mut outcome, &here, message);
                } else {
                    let kind = ViolationKind::UnknownField;
                    outcome.violations.push(SchemaViolation { path: here.to_string(), kind, message: message() });
                }
            }
        }
        outcome
    }

    /// Checks `value` against one of the schemas that apply to it. Fields that this schema does not name may be known
    /// to another, so `whole` judges those. At the limits of steps and depth, it sets `is_exhausted` and finds nothing.
    fn part(&mut self, schema: &'a Schema, value: &Value, path: &Path<'_>) -> Outcome<'a> {
        self.steps += 1;
        if self.steps > STEPS_MAX || self.depth >= DEPTH_MAX {
            self.is_exhausted = true;
            return Outcome::open();
        }
        // `refusal` checks type, bounds and lengths, but not fields or items.
        let broken_rule = || (self.extra_rule)(schema, value).map(values::Refusal::Other);
        if let Some(refusal) = values::refusal(schema, value).or_else(broken_rule) {
            // The value is wrong as a whole, so its fields are not reported too.
            let mut outcome = Outcome::open();
            self.refuse(&mut outcome, path, || refusal.message(schema, value));
            return outcome;
        }
        self.depth += 1;
        let mut outcome = self.combined(schema, value, path);
        match value {
            Value::Object(object) => self.object(schema, object, path, &mut outcome),
            Value::Array(array) => self.array(schema, array, path, &mut outcome),
            _ => {}
        }
        self.depth -= 1;
        outcome
    }

    /// The outcome of the schemas that `schema` refers to or combines.
    fn combined(&mut self, schema: &'a Schema, value: &Value, path: &Path<'_>) -> Outcome<'a> {
        let mut outcome = Outcome::default();
        if let Some(name) = &schema.reference {
            match self.definitions.get(name) {
                Some(target) => outcome = self.part(target, value, path),
                // Nothing is known of a missing definition, so it may have any field.
                None => outcome.is_open = true,
            }
        }
        for part in &schema.all_of {
            outcome.add(self.part(part, value, path));
        }
        for alternatives in &schema.alternatives {
            outcome.add(self.alternatives(alternatives, value, path));
        }
        if let Some(not) = &schema.not
            && self.probe(not, value).is_valid()
        {
            self.refuse(&mut outcome, path, || format!("must not be {}", values::short(value)));
        }
        // A schema that allows everything allows every field. Unsupported keywords may name further fields, except
        // `not`, which is checked above.
        outcome.is_open |= schema.is_anything() || schema.unsupported.keys().any(|keyword| keyword != "not");
        outcome
    }

    /// Checks the fields of an object, and records which names `schema` knows.
    fn object(&mut self, schema: &'a Schema, object: &Map<String, Value>, path: &Path<'_>, outcome: &mut Outcome<'a>) {
        let rules = &schema.object;
        let known = || rules.properties.iter().map(|(name, _)| name.as_str());
        // The schema for fields that this schema neither names nor matches by a pattern.
        let others = rules.additional_properties.as_deref();
        for (name, value) in object {
            if self.is_settled(outcome) {
                return;
            }
            let here = Path::Field(path, name);
            let by_pattern = || rules.pattern_properties.iter().find(|(pattern, _)| values::matches(pattern, name));
            let own_schema = rules.property(name).or_else(|| by_pattern().map(|(_, schema)| schema));
            match own_schema.or(others) {
                Some(field_schema) if !field_schema.is_false => {
                    outcome.add_inner(self.whole(field_schema, value, &here));
                }
                // The field is forbidden. In a map the key is at fault, and in a struct the name is unknown.
                Some(_) => self.refuse(outcome, &here, || match &rules.pattern_properties[..] {
                    [(pattern, _), ..] if rules.properties.is_empty() => {
                        format!("has an invalid key: keys must match `{pattern}`")
                    }
                    _ => unknown_field(name, object, known()),
                }),
                None => {}
            }
        }
        for name in rules.required.iter().filter(|name| !object.contains_key(*name)) {
            self.refuse(outcome, &Path::Field(path, name), || "is missing".to_owned());
        }
        outcome.names.extend(known());
        // The schema for fields that none of the combined schemas names. If it is `false`, `whole` refuses them.
        let rest = rules.unevaluated_properties.as_deref();
        outcome.is_closed |= rest.is_some_and(|schema| schema.is_false);
        // With `others` or patterns, the loop above has judged the unnamed fields, so `whole` must not report them
        // again. A `rest` other than `false` allows them.
        outcome.is_open |=
            others.is_some() || rest.is_some_and(|schema| !schema.is_false) || !rules.pattern_properties.is_empty();
    }

    /// Checks each item of a list against the schema for its position, and adds the violations to `outcome`.
    fn array(&mut self, schema: &'a Schema, array: &[Value], path: &Path<'_>, outcome: &mut Outcome<'a>) {
        let rules = &schema.array;
        for (index, value) in array.iter().enumerate() {
            let Some(schema) = rules.prefix_items.get(index).or(rules.items.as_deref()) else { return };
            if self.is_settled(outcome) {
                return;
            }
            outcome.add_inner(self.whole(schema, value, &Path::Item(path, index)));
        }
    }
}

/// What is wrong with the field `name`, which is not among the `known` ones. Of those, one that `object` lacks is
/// probably meant.
fn unknown_field<'a>(name: &str, object: &Map<String, Value>, known: impl Iterator<Item = &'a str> + Clone) -> String {
    let missing = known.clone().filter(|known| !object.contains_key(*known));
    if let Some(near) = nearest(name, missing) {
        return format!("is an unknown field; did you mean `{near}`?");
    }
    let mut names: Vec<String> = known.map(|name| format!("`{name}`")).collect();
    let more = names.len().saturating_sub(NAMES_SHOWN_MAX);
    names.truncate(NAMES_SHOWN_MAX);
    match (names.as_slice(), more) {
        ([], _) => "is an unknown field; there must be no fields".to_owned(),
        (_, 0) => format!("is an unknown field; known fields are {}", names.join(", ")),
        (_, more) => format!("is an unknown field; known fields are {} and {more} more", names.join(", ")),
    }
}
