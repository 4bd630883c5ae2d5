//! Makes random values of a schema, for tests.
//!
//! Uniformly random arguments would get no further than "no such account". So most values are small, or repeat one that
//! the generator was asked to remember. The others are *edges*: empty, zero, largest or odd.

mod document;
mod memory;
mod numbers;
mod pattern;
mod texts;
mod vary;
mod words;

use std::fmt;

use fastrand::Rng;
use serde_json::{Map, Value, json};

pub use self::document::Document;
pub use self::memory::Origin;
use self::memory::{Memory, Wanted, weight};
use self::words::Words;
use crate::schema::shape::flatten;
use crate::schema::{Alternatives, Count, Schema, Type};

/// How often a value is made again because it breaks a rule that its parts could not see, such as `not`.
const ATTEMPTS_MAX: usize = 100;
const VARY_ATTEMPTS_MAX: usize = 8;

/// Below this depth, or after this many parts, a value takes its smallest forms. So a recursive type ends.
const DEPTH_MAX: usize = 6;
const PARTS_MAX: usize = 64;

/// The most items that a schema can demand of a list or a map.
const REQUIRED_ITEMS_MAX: u64 = 10_000;

/// The most items beyond the required ones, in an ordinary collection and in one that is an edge.
const FEW_ITEMS: u64 = 3;
const MANY_ITEMS: u64 = 24;

/// A seeded source of values.
#[derive(Debug)]
pub struct Generator {
    random: Rng,
    memory: Memory,
    edge_percent: u8,
    long_text_chars: usize,
}

/// A part of a schema for which no value could be made.
#[derive(Debug)]
pub struct Unmet {
    path: String,
    reason: String,
}

impl fmt::Display for Unmet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.path.is_empty() { f.write_str(&self.reason) } else { write!(f, "`{}`: {}", self.path, self.reason) }
    }
}

impl Generator {
    /// Of its new values, `edge_percent` in a hundred are edges. A long text has `long_text_chars` characters.
    pub fn new(seed: u64, edge_percent: u8, long_text_chars: usize) -> Self {
        Self { random: Rng::with_seed(seed), memory: Memory::default(), edge_percent, long_text_chars }
    }

    /// Lets later values repeat this one and its parts.
    pub fn remember(&mut self, value: &Value, origin: Origin) {
        self.remember_from("", value, origin);
    }

    /// The same for a message of a method, whose name says what a bare id in it stands for.
    pub fn remember_from(&mut self, method: &str, value: &Value, origin: Origin) {
        self.memory.add(&Words::of(method), "", value, origin);
    }

    /// A value that fits the document.
    ///
    /// # Errors
    /// If a part of the schema, even an optional one, has rules that the generator cannot meet, and no example.
    pub fn value(&mut self, document: &Document) -> Result<Value, Unmet> {
        self.build(document, None)
    }

    /// Arguments with which a call of `method` probably succeeds: they have no edges, and their ids are those of
    /// earlier messages that fit by type and name.
    ///
    /// # Errors
    /// As for [`Generator::value`].
    pub fn plausible_value(&mut self, document: &Document, method: &str) -> Result<Value, Unmet> {
        self.build(document, Some(method))
    }

    /// A value that fits the document, and differs from `value` in one part. `value` itself if none is found.
    pub fn vary(&mut self, document: &Document, value: &Value) -> Value {
        for _ in 0..VARY_ATTEMPTS_MAX {
            let Ok(other) = self.value(document) else { break };
            let mut varied = value.clone();
            vary::change_one_part(&mut varied, other, &mut self.random);
            if varied != *value && document.violation(&varied).is_none() {
                return varied;
            }
        }
        value.clone()
    }

    fn build(&mut self, document: &Document, plausible_for: Option<&str>) -> Result<Value, Unmet> {
        let mut reason = String::new();
        for _ in 0..ATTEMPTS_MAX {
            let mut builder =
                Builder { generator: self, document, plausible_for, path: Vec::new(), type_name: None, parts: 0 };
            let value = builder.value(document.root())?;
            match document.violation(&value) {
                Some(violation) => reason = violation,
                None => return Ok(value),
            }
        }
        Err(Unmet { path: String::new(), reason })
    }

    /// One of several values of all types, which are hard to handle.
    pub fn any_value(&mut self) -> Value {
        let values = [
            json!(null),
            json!(true),
            json!(0),
            json!(-1),
            json!(1.5),
            json!(1e300),
            json!(i64::MIN),
            json!(u64::MAX),
            // 2^64, which no integer of 64 bits holds.
            json!(18_446_744_073_709_551_616_f64),
            json!(""),
            json!("x".repeat(self.long_text_chars)),
            json!("\u{202e}\u{0}\u{10ffff}"),
            json!([]),
            json!([[], {}, null]),
            json!({}),
            json!({ "": { "\u{0}": [] } }),
        ];
        pick(&mut self.random, &values).clone()
    }

    fn chance(&mut self, percent: u8) -> bool {
        self.random.u8(..100) < percent
    }
}

/// One of `items`, which must not be empty.
fn pick<'a, T>(random: &mut Rng, items: &'a [T]) -> &'a T {
    &items[random.usize(..items.len())]
}

/// Builds one value.
struct Builder<'a> {
    generator: &'a mut Generator,
    document: &'a Document,
    /// The method, if its call should succeed.
    plausible_for: Option<&'a str>,
    /// The named type of the current field, such as `OrderId`.
    type_name: Option<String>,
    /// The names of the fields that lead to the current part.
    path: Vec<String>,
    parts: usize,
}

impl Builder<'_> {
    fn wants_edge(&mut self) -> bool {
        self.plausible_for.is_none() && self.generator.chance(self.generator.edge_percent)
    }

    /// A known number or text for the current field. `None` if it should get a new one.
    fn known_scalar(&mut self, name: &str, kind: Type) -> Option<Value> {
        let Generator { memory, random, .. } = self.generator;
        let Some(method) = self.plausible_for else { return memory.scalar(random, name, kind) };
        let mut words = Words::of(name).and(&Words::of(self.type_name.as_deref().unwrap_or_default()));
        if words.is_bare() {
            let around = self.path.iter().rev().nth(1).map_or(method, String::as_str);
            words = words.and(&Words::of(around));
        }
        memory.likely(random, &Wanted { name, words, kind })
    }

    fn is_minimal(&self) -> bool {
        self.path.len() > DEPTH_MAX || self.parts > PARTS_MAX
    }

    /// Whether a collection with this many items should end early, because the whole value has become large.
    fn is_full(&self, items: usize, allowed: Count) -> bool {
        self.is_minimal() && items as u64 >= allowed.min
    }

    fn unmet(&self, reason: impl Into<String>) -> Unmet {
        Unmet { path: self.path.join("."), reason: reason.into() }
    }

    fn field_name(&self) -> String {
        self.path.last().cloned().unwrap_or_default()
    }

    fn value(&mut self, schema: &Schema) -> Result<Value, Unmet> {
        self.parts += 1;
        // An example may be the only value that the service accepts, for a reason that the schema does not state.
        let example = self.generator.random.choice(&schema.examples);
        if let Some(example) = example
            && self.generator.chance(30)
        {
            return Ok(example.clone());
        }
        let parts_before = self.parts;
        let value = self.by_rules(schema).or_else(|unmet| {
            let fallback = example.or_else(|| self.generator.memory.latest(&self.field_name()));
            fallback.cloned().ok_or(unmet)
        })?;
        // Long texts and repeated values count too.
        self.parts = self.parts.max(parts_before + weight(&value) - 1);
        Ok(value)
    }

    fn by_rules(&mut self, schema: &Schema) -> Result<Value, Unmet> {
        if self.document.height(schema).is_none() {
            return Err(self.unmet("its type has no value"));
        }
        let definitions = self.document.definitions();
        let only_forwards = !schema.has_own_rules();
        match (&schema.reference, &schema.all_of[..], &schema.alternatives[..]) {
            (None, [], []) => self.simple(schema),
            (Some(name), [], []) if only_forwards => {
                self.type_name = Some(name.clone());
                self.value(&definitions[name])
            }
            (None, [], [alternatives]) if only_forwards => {
                let chosen = self.choose(alternatives)?;
                self.value(chosen)
            }
            // Several schemas hold at once, as for a struct with a flattened enum.
            _ => {
                let mut merged = flatten(schema, definitions);
                while let Some(alternatives) = merged.alternatives.pop() {
                    merged.merge(flatten(self.choose(&alternatives)?, definitions));
                }
                self.simple(&merged)
            }
        }
    }

    /// One of the alternatives that have a value.
    fn choose<'s>(&mut self, alternatives: &'s Alternatives) -> Result<&'s Schema, Unmet> {
        self.parts += 1;
        let height = |schema: &&Schema| self.document.height(schema);
        let possible: Vec<&Schema> = alternatives.schemas.iter().filter(|schema| height(schema).is_some()).collect();
        let chosen = if self.is_minimal() {
            possible.into_iter().min_by_key(height)
        } else {
            self.generator.random.choice(possible)
        };
        chosen.ok_or_else(|| self.unmet("its type has no value"))
    }

    /// A value of a schema that neither refers to others nor combines them.
    fn simple(&mut self, schema: &Schema) -> Result<Value, Unmet> {
        if let Some(listed) = self.generator.random.choice(&schema.values) {
            return Ok(listed.clone());
        }
        match self.generator.random.choice(schema.implied_types()) {
            Some(Type::Null) => Ok(Value::Null),
            Some(Type::Boolean) => Ok(self.generator.random.bool().into()),
            Some(Type::Array) => self.array(schema),
            Some(Type::Object) => self.object(schema),
            Some(kind) => self.scalar(schema, kind),
            None => {
                let Generator { memory, random, .. } = self.generator;
                match memory.any_message(random) {
                    Some(message) if random.bool() => Ok(message.clone()),
                    _ => Ok(self.generator.any_value()),
                }
            }
        }
    }

    /// A number or a text.
    fn scalar(&mut self, schema: &Schema, kind: Type) -> Result<Value, Unmet> {
        let name = self.field_name();
        let is_edge = self.wants_edge();
        if !is_edge
            && let Some(known) = self.known_scalar(&name, kind)
            && self.document.surely_allows(schema, &known)
        {
            return Ok(known);
        }
        let is_plausible = self.plausible_for.is_some();
        let Generator { random, long_text_chars, .. } = self.generator;
        let mut reason = String::new();
        for attempt in 0..ATTEMPTS_MAX {
            // The schema may allow only edges, or none.
            let is_edge = if attempt == 0 { is_edge } else { random.bool() };
            let made = match (kind, is_edge) {
                (Type::String, true) => texts::edge(schema, random, *long_text_chars).map(Value::from),
                (Type::String, false) => texts::ordinary(schema, random, &name).map(Value::from),
                (Type::Integer, true) => Ok(numbers::edge_integer(schema, random)),
                (Type::Integer, false) if is_plausible => Ok(numbers::plausible_integer(schema, random)),
                (Type::Integer, false) => Ok(numbers::small_integer(schema, random)),
                (_, true) => Ok(numbers::edge_float(schema, random)),
                (_, false) => Ok(numbers::small_float(schema, random)),
            };
            reason = match made {
                Ok(value) => match self.document.violation_of(schema, &value) {
                    Some(violation) => violation,
                    None => return Ok(value),
                },
                Err(reason) => reason,
            };
        }
        Err(self.unmet(reason))
    }

    /// How many items a list or a map gets.
    fn count(&mut self, allowed: Count) -> Result<usize, Unmet> {
        if allowed.min > REQUIRED_ITEMS_MAX {
            return Err(self.unmet(format!("it needs over {REQUIRED_ITEMS_MAX} items")));
        }
        let further = if self.is_minimal() {
            0
        } else if self.plausible_for.is_some() {
            // Each further item is one more that must be right.
            self.generator.random.u64(1..=2).saturating_sub(allowed.min)
        } else if self.wants_edge() {
            *pick(&mut self.generator.random, &[0, MANY_ITEMS])
        } else {
            self.generator.random.u64(..=FEW_ITEMS)
        };
        Ok((allowed.min + further).min(allowed.max.unwrap_or(u64::MAX)) as usize)
    }

    fn array(&mut self, schema: &Schema) -> Result<Value, Unmet> {
        let rules = &schema.array;
        let anything = Schema::default();
        let count = self.count(rules.count)?;
        let mut items = Vec::new();
        for _ in 0..count + ATTEMPTS_MAX {
            let item_schema = rules.prefix_items.get(items.len()).or(rules.items.as_deref()).unwrap_or(&anything);
            let has_enough = items.len() == count || self.is_full(items.len(), rules.count);
            if has_enough || self.document.height(item_schema).is_none() {
                break;
            }
            let item = self.value(item_schema)?;
            if !rules.has_unique_items || !items.contains(&item) {
                items.push(item);
            }
        }
        Ok(Value::Array(items))
    }

    fn object(&mut self, schema: &Schema) -> Result<Value, Unmet> {
        let rules = &schema.object;
        // Fields often belong together, such as the number of a job and its attempt. So they may come from one object.
        let mut model = Map::new();
        if !self.is_minimal() && self.generator.chance(if self.plausible_for.is_some() { 25 } else { 40 }) {
            model = self.generator.memory.fields_like(&mut self.generator.random, rules);
        }
        let mut object = Map::new();
        for (name, property) in &rules.properties {
            let may_be_present = !self.is_minimal() && self.document.height(property).is_some();
            let is_present = rules.is_required(name) || (may_be_present && self.generator.chance(65));
            if !is_present {
                continue;
            }
            let value = match model.remove(name) {
                Some(known) if self.generator.chance(80) && self.document.surely_allows(property, &known) => known,
                _ => self.field(name, property)?,
            };
            object.insert(name.clone(), value);
        }
        self.add_map_entries(schema, &mut object)?;
        Ok(Value::Object(object))
    }

    fn field(&mut self, name: &str, schema: &Schema) -> Result<Value, Unmet> {
        self.path.push(name.to_owned());
        self.type_name = None;
        let value = self.value(schema);
        self.path.pop();
        value
    }

    /// Adds entries if the object is a map, or has a flattened one.
    fn add_map_entries(&mut self, schema: &Schema, object: &mut Map<String, Value>) -> Result<(), Unmet> {
        let rules = &schema.object;
        let mut keys = Schema { types: vec![Type::String], ..Schema::default() };
        let mut values = rules.additional_properties.as_deref().or(rules.unevaluated_properties.as_deref());
        if let Some((pattern, of_pattern)) = self.generator.random.choice(&rules.pattern_properties) {
            keys.string.pattern = Some(pattern.clone());
            values = Some(of_pattern);
            // These are integers, which serde refuses with a leading zero, although the patterns allow one.
            if matches!(pattern.as_str(), r"^\d+$" | r"^-?\d+$") {
                keys = Schema { types: vec![Type::Integer], format: Some("uint64".to_owned()), ..Schema::default() };
            }
        }
        let Some(values) = values.filter(|values| self.document.height(values).is_some()) else { return Ok(()) };
        for _ in 0..self.count(rules.count)? {
            if self.is_full(object.len(), rules.count) {
                break;
            }
            let key = match self.value(&keys)? {
                Value::String(text) => text,
                number => number.to_string(),
            };
            if rules.property(&key).is_none() {
                object.insert(key, self.value(values)?);
            }
        }
        Ok(())
    }
}
