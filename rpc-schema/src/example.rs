//! A small valid value of a schema, for documents and command lines.

use std::collections::BTreeMap;

use serde_json::{Map, Number, Value, json};

use crate::schema::{Alternatives, Definitions, Edge, Exact, ROOT, Schema, Type};

/// Optional fields are shown up to this depth of nested references.
const REFERENCES_MAX: usize = 4;

/// Names of fields that say why a request was refused, and are null if it was not.
const ERROR_FIELDS: [&str; 3] = ["err", "error", "refusal"];

/// A small value that `schema` allows. References lead into `schema`, as `#` or `#/$defs/Name`.
///
/// The schema's own proposals come first: `const`, the first of `examples`, a `default` other than null, the first of
/// `enum`. Otherwise the value is made from types, bounds, lengths and formats.
///
/// - Optional fields are shown, except where a type contains itself or the nesting is deep, or their
///   example is null.
/// - A field for errors, such as `err`, is null if it may be: the example of a reply is one that succeeds.
/// - A schema that allows nothing, or everything, gives null.
/// - A `pattern` is ignored. Give such a type an example of its own, `#[schemars(example = &"...")]`.
///
/// ```
/// let schema = serde_json::json!({ "type": "object", "properties": { "port": { "type": "integer", "minimum": 1 } } });
/// assert_eq!(traitwire_schema::example(&schema), serde_json::json!({ "port": 1 }));
/// ```
pub fn example(schema: &Value) -> Value {
    let definitions = Schema::parse_document(schema);
    example_of(ROOT, &definitions, &heights(&definitions))
}

/// A small value of the definition `name`, given the heights of all `definitions`.
pub(crate) fn example_of(name: &str, definitions: &Definitions, heights: &Heights) -> Value {
    Examples { definitions, heights, path: vec![name] }.value(&definitions[name])
}

/// Examples of the definition `name`: a small value for each alternative, such as each variant of an enum. An
/// alternative that lists its values gives all of them, and one that has no finite value gives none.
///
/// The definition counts as a single alternative unless it is just one `anyOf` or `oneOf`, with no rules beside it.
pub(crate) fn examples_of(name: &str, definitions: &Definitions, heights: &Heights) -> Vec<Value> {
    let schema = definitions[name].resolved(definitions);
    let branches = match &schema.alternatives[..] {
        [alternatives] if !schema.has_own_rules() && schema.all_of.is_empty() => &alternatives.schemas[..],
        _ => std::slice::from_ref(schema),
    };
    let possible = branches.iter().filter(|branch| height(branch, heights).is_some());
    let examples = possible.flat_map(|branch| match &branch.values[..] {
        [] => vec![Examples { definitions, heights, path: vec![name] }.value(branch)],
        values => values.to_vec(),
    });
    examples.collect()
}

/// The name of the field in which a reply says why the request was refused, although the call itself succeeded. That is
/// a nullable field with a name such as `err`, or else `Err` if the reply is a serialized `Result`.
pub(crate) fn error_field<'a>(schema: &'a Schema, definitions: &'a Definitions) -> Option<&'a str> {
    let whole = schema.resolved(definitions);
    let own = whole.object.properties.iter().find(|(name, schema)| is_error_field(name, schema));
    let branches = || whole.alternatives.iter().flat_map(|alternatives| &alternatives.schemas);
    let of_result = || branches().flat_map(|branch| &branch.object.properties).find(|(name, _)| name == "Err");
    own.or_else(of_result).map(|(name, _)| name.as_str())
}

/// Whether a field says why a request was refused, and may be null.
fn is_error_field(name: &str, schema: &Schema) -> bool {
    let allows_null = |schema: &Schema| schema.types.contains(&Type::Null);
    let mut branches = schema.alternatives.iter().flat_map(|alternatives| &alternatives.schemas);
    ERROR_FIELDS.contains(&name) && (allows_null(schema) || branches.any(allows_null))
}

/// For each definition, how many references deep its smallest values are. One that is missing has no finite value.
pub(crate) type Heights = BTreeMap<String, usize>;

/// The height of each definition: how many references deep its smallest value is, counting the reference to the
/// definition itself. A definition without a finite value, such as a struct that requires itself, is left out.
pub(crate) fn heights(definitions: &Definitions) -> Heights {
    let mut heights = Heights::new();
    // A height is known once those below it are, so each round but the last finds one more.
    loop {
        let known = heights.clone();
        for (name, schema) in definitions {
            if let Some(height) = height(schema, &known) {
                heights.insert(name.clone(), height + 1);
            }
        }
        if heights == known {
            return heights;
        }
    }
}

/// How many references deep the smallest values of `schema` are. `None` if it has no finite value, as far as `heights`
/// shows.
pub(crate) fn height(schema: &Schema, heights: &Heights) -> Option<usize> {
    if schema.is_false {
        return None;
    }
    if proposed(schema).is_some() {
        return Some(0);
    }
    // A value needs all of these parts, so it is as high as the highest one, and impossible if one of them is.
    let mut highest = 0;
    if let Some(name) = &schema.reference {
        highest = *heights.get(name)?;
    }
    for part in &schema.all_of {
        highest = highest.max(height(part, heights)?);
    }
    for alternatives in &schema.alternatives {
        let lowest = alternatives.schemas.iter().filter_map(|branch| height(branch, heights)).min()?;
        highest = highest.max(lowest);
    }
    // An example has the first type other than null, and needs all of its required fields or items.
    match schema.implied_types().into_iter().find(|name| *name != Type::Null) {
        Some(Type::Object) => {
            for required in schema.object.required.iter().filter_map(|name| schema.object.property(name)) {
                highest = highest.max(height(required, heights)?);
            }
        }
        Some(Type::Array) => {
            let items = schema.array.prefix_items.iter().chain(schema.array.items.as_deref());
            for required in items.take(saturating_usize(schema.array.count.min)) {
                highest = highest.max(height(required, heights)?);
            }
        }
        _ => {}
    }
    Some(highest)
}

fn saturating_usize(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

/// What the schema itself proposes as a value.
fn proposed(schema: &Schema) -> Option<&Value> {
    let default = schema.default.as_ref().filter(|default| !default.is_null());
    match &schema.values[..] {
        [constant] => Some(constant),
        values => schema.examples.first().or(default).or(values.first()),
    }
}

/// Builds one example.
struct Examples<'a> {
    definitions: &'a Definitions,
    heights: &'a Heights,
    /// The references that are being followed, from the document itself on.
    path: Vec<&'a str>,
}

impl<'a> Examples<'a> {
    /// Whether only required fields are shown, because the nesting is deep or the current type contains itself.
    fn is_minimal(&self) -> bool {
        let Some((last, before)) = self.path.split_last() else { return false };
        self.path.len() > REFERENCES_MAX || before.contains(last)
    }

    fn has_value(&self, schema: &Schema) -> bool {
        height(schema, self.heights).is_some()
    }

    /// An example of `schema`: the value that it proposes itself, or else one made from its rules.
    fn value(&mut self, schema: &Schema) -> Value {
        if let Some(value) = proposed(schema) {
            return value.clone();
        }
        let depth = self.path.len();
        let value = match self.only_part(schema) {
            Some(part) => self.value(part),
            None => {
                let merged = self.merged(schema);
                self.make(&merged)
            }
        };
        // Leaves the definitions that `only_part` and `merged` have entered.
        self.path.truncate(depth);
        value
    }

    /// The schema that `schema` merely forwards to: its reference, its only `allOf` part, or the chosen alternative.
    /// `None` if it has rules of its own, or several of these. A reference is added to `path`.
    fn only_part<'s>(&mut self, schema: &'s Schema) -> Option<&'s Schema>
    where
        'a: 's,
    {
        if schema.has_own_rules() {
            return None;
        }
        match (&schema.reference, &schema.all_of[..], &schema.alternatives[..]) {
            (Some(name), [], []) => self.follow(name),
            (None, [part], []) => Some(part),
            (None, [], [alternatives]) => self.choose(alternatives),
            _ => None,
        }
    }

    /// Enters the definition `name`, unless it has no finite value. [`Self::value`] leaves it again.
    fn follow(&mut self, name: &str) -> Option<&'a Schema> {
        let (name, _) = self.heights.get_key_value(name)?;
        self.path.push(name);
        self.definitions.get(name)
    }

    /// The alternative to show, among those that have a finite value: the first that is not just null. If there is no
    /// such one, or the example must be minimal, it is the one that is the fewest references deep.
    fn choose<'s>(&self, alternatives: &'s Alternatives) -> Option<&'s Schema> {
        let possible =
            || alternatives.schemas.iter().filter_map(|schema| Some((height(schema, self.heights)?, schema)));
        let not_null = || possible().find(|(_, schema)| schema.types != [Type::Null]);
        let smallest = || possible().min_by_key(|(height, _)| *height);
        let chosen = if self.is_minimal() { smallest() } else { not_null().or_else(smallest) };
        chosen.map(|(_, schema)| schema)
    }

    /// `schema` with all that it refers to and combines, and with the alternatives that are chosen.
    fn merged(&mut self, schema: &Schema) -> Schema {
        let mut merged = Schema { alternatives: Vec::new(), ..schema.clone() };
        if let Some(target) = schema.reference.as_ref().and_then(|name| self.follow(name)) {
            merged.merge(self.merged(target));
        }
        for part in &schema.all_of {
            merged.merge(self.merged(part));
        }
        for alternatives in &schema.alternatives {
            if let Some(chosen) = self.choose(alternatives) {
                merged.merge(self.merged(chosen));
            }
        }
        merged
    }

    /// A value made from the rules of a merged schema.
    fn make(&mut self, schema: &Schema) -> Value {
        match schema.implied_types().into_iter().find(|name| *name != Type::Null) {
            Some(Type::Object) => self.object(schema),
            Some(Type::Array) => self.array(schema),
            Some(Type::String) => Value::String(text(schema)),
            Some(Type::Integer) => integer(schema),
            Some(Type::Number) => number(schema),
            Some(Type::Boolean) => Value::Bool(false),
            Some(Type::Null) | None => Value::Null,
        }
    }

    /// An example of an object. A field for errors, such as `err`, is null unless its schema proposes a value.
    fn object(&mut self, schema: &Schema) -> Value {
        let mut object = Map::new();
        for (name, property) in &schema.object.properties {
            // An optional field is left out of a minimal example, and if its own example is null.
            let is_left_out = self.is_minimal() || property.examples.first().is_some_and(Value::is_null);
            let is_shown = schema.object.is_required(name) || !is_left_out;
            if is_shown && is_error_field(name, property) {
                object.insert(name.clone(), proposed(property).cloned().unwrap_or_default());
            } else if is_shown && self.has_value(property) {
                object.insert(name.clone(), self.value(property));
            }
        }
        // A map shows one entry.
        if schema.object.properties.is_empty()
            && !self.is_minimal()
            && let Some((key, values)) = map_entry(schema)
            && self.has_value(values)
        {
            object.insert(key.to_owned(), self.value(values));
        }
        Value::Object(object)
    }

    fn array(&mut self, schema: &Schema) -> Value {
        let rules = &schema.array;
        let min = saturating_usize(rules.count.min);
        let max = rules.count.max.map_or(usize::MAX, saturating_usize);
        // A tuple shows all its items and a list shows one, unless the bounds demand more or fewer.
        let shown = if self.is_minimal() { 0 } else { rules.prefix_items.len().max(1) };
        let wanted = shown.max(min).min(max);
        let rest = rules.items.as_deref().into_iter().cycle();
        let items = rules.prefix_items.iter().chain(rest).take(wanted);
        let possible: Vec<&Schema> = items.take_while(|item| self.has_value(item)).collect();
        possible.into_iter().map(|item| self.value(item)).collect()
    }
}

/// A key that a map allows, and the schema of its values.
fn map_entry(schema: &Schema) -> Option<(&'static str, &Schema)> {
    let patterns = &schema.object.pattern_properties;
    if patterns.is_empty() {
        return schema.object.others().map(|values| ("key", values));
    }
    // The patterns of integer keys. Keys for other patterns are not known.
    let integers = patterns.iter().find(|(pattern, _)| matches!(pattern.as_str(), r"^\d+$" | r"^-?\d+$"));
    integers.map(|(_, values)| ("0", values))
}

/// An example of a string: zero bytes if the schema names base64 or base16, or else a sample of its format, such as a
/// date. The sample is repeated or cut to an allowed length.
fn text(schema: &Schema) -> String {
    let length = schema.string.length;
    let min = saturating_usize(length.min);
    match schema.string.content_encoding.as_deref() {
        // Bytes that are zero: three in base64, and one in hexadecimal unless a least length is given.
        Some("base64") => return "AAAA".to_owned(),
        Some("base16") => return "0".repeat(if min == 0 { 2 } else { min }),
        Some(_) | None => {}
    }
    let text = schema.format.as_deref().and_then(format_sample).unwrap_or("string");
    let max = length.max.map_or(usize::MAX, saturating_usize);
    text.chars().cycle().take(text.len().max(min).min(max)).collect()
}

/// A text of a format, if that is known.
pub(crate) fn format_sample(format: &str) -> Option<&'static str> {
    Some(match format {
        "date-time" => "2024-02-29T12:30:00Z",
        "partial-date-time" => "2024-02-29T12:30:00",
        "date" => "2024-02-29",
        "time" => "12:30:00Z",
        "partial-time" => "12:30:00",
        "duration" => "PT1S",
        "email" => "someone@example.com",
        "hostname" => "example.com",
        "ip" | "ipv4" => "192.0.2.1",
        "ipv6" => "2001:db8::1",
        "uri" | "url" => "https://example.com/",
        "uuid" => "67e55044-10b1-426f-9247-bb680e5fe0c8",
        _ => return None,
    })
}

/// The integer nearest to zero that is allowed.
fn integer(schema: &Schema) -> Value {
    // With `true`, the ends of the range are integers, and included.
    let range = schema.range(true);
    let end = |edge: Option<Edge>| match edge?.value {
        Exact::Integer(end) => Some(end),
        Exact::Real(_) => None,
    };
    let step = match schema.number.multiple_of.as_ref().map(Exact::new) {
        Some(Exact::Integer(step)) if step > 0 => step,
        _ => 1,
    };
    let low = end(range.low).unwrap_or(0);
    let high = end(range.high).unwrap_or(i128::MAX);
    let nearest = low.max(0).min(high);
    // Rounding away from zero leads into the range: with a step of 5, a minimum of 7 gives 10 and a maximum of -7
    // gives -10.
    let start = if nearest < 0 { nearest.div_euclid(step) * step } else { (nearest + step - 1) / step * step };
    let value = |number: i128| Number::from_i128(number).map_or(Value::Null, Value::Number);
    // `not` can exclude single values, such as the 0 of a `NonZeroI32`.
    let is_forbidden = schema.not.as_ref().is_some_and(|not| not.values.contains(&value(start)));
    value(if is_forbidden { start + step } else { start })
}

/// A simple number that the schema allows: zero if possible, or else one at or near an end of its range.
fn number(schema: &Schema) -> Value {
    // With `false`, the ends of the range are not rounded to integers.
    let range = schema.range(false);
    let low = range.low.map(|edge| edge.value.real());
    let high = range.high.map(|edge| edge.value.real());
    // The ends may be excluded. Then a step of 1 inwards is tried, and for a range too narrow for that, its middle.
    let above_low = low.map(|low| low + 1.0);
    let below_high = high.map(|high| high - 1.0);
    let middle = low.zip(high).map(|(low, high)| (low + high) / 2.0);
    let candidates = [Some(0.0), low, high, above_low, below_high, middle];
    let allowed = candidates.into_iter().flatten().find(|number| range.contains(Exact::Real(*number)));
    json!(allowed.unwrap_or(0.0))
}
