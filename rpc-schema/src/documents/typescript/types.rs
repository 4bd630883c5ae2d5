//! From JSON Schema to TypeScript types.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::schema::{ArrayValidation, Edge, Exact, ObjectValidation, Schema, Type, dedup};

/// Lists of fixed length are tuples up to this number of elements.
const TUPLE_MAX: usize = 8;

/// The longest type on a single line. Types with documentation inside always have several.
const LINE_MAX: usize = 90;

/// The widest integer that a `number` holds exactly.
const SAFE_MAX: u64 = (1 << 53) - 1;

/// Writes types. `names` are the TypeScript names of the type documents.
pub(super) struct Types<'a> {
    pub(super) names: &'a BTreeMap<&'a str, String>,
}

/// A type as text, and whether it needs no parentheses inside another one.
struct Text {
    text: String,
    is_atomic: bool,
}

/// A field of an object type, or its index signature.
struct Member {
    /// Whole lines, or nothing.
    comment: String,
    /// Such as `name?: string`.
    declaration: String,
}

impl Text {
    fn atomic(text: impl Into<String>) -> Self {
        Self { text: text.into(), is_atomic: true }
    }

    /// The text as a part of another type, in parentheses if it needs them.
    fn inside(self) -> String {
        if self.is_atomic { self.text } else { format!("({})", self.text) }
    }
}

impl Types<'_> {
    /// The declaration of the type `name` with its comment: a union with a line for each alternative, an `interface`
    /// for a plain object, or else a `type` alias.
    pub(super) fn declaration(&self, name: &str, schema: &Schema) -> String {
        let docs = comment(schema, "");
        if let Some(alternatives) = only_alternatives(schema) {
            let alternative =
                |schema: &Schema| format!("{}  | {}", comment(schema, "  "), self.text(schema, "  ").text);
            let alternatives: Vec<String> = alternatives.iter().map(alternative).collect();
            return format!("{docs}export type {name} =\n{};\n", alternatives.join("\n"));
        }
        if is_plain_object(schema) {
            let fields = self.fields(&schema.object, "  ");
            let lines = fields.iter().map(|Member { comment, declaration }| format!("{comment}  {declaration};\n"));
            return format!("{docs}export interface {name} {{\n{}}}\n", lines.collect::<String>());
        }
        format!("{docs}export type {name} = {};\n", self.text(schema, "").text)
    }

    /// The type for `schema`. `indent` is that of the line on which it begins.
    fn text(&self, schema: &Schema, indent: &str) -> Text {
        if schema.is_false {
            return Text::atomic("never");
        }
        if !schema.values.is_empty() {
            return union(schema.values.iter().map(|value| Text::atomic(literal(value))).collect());
        }
        // A value must match all of these parts and the schema's own keywords, so the type is their intersection.
        let mut parts = Vec::new();
        if let Some(name) = &schema.reference {
            parts.push(Text::atomic(self.names.get(name.as_str()).map_or("unknown", String::as_str)));
        }
        for alternatives in &schema.alternatives {
            parts.push(union(alternatives.schemas.iter().map(|schema| self.text(schema, indent)).collect()));
        }
        parts.extend(schema.all_of.iter().map(|part| self.text(part, indent)));
        let own = self.own(schema, indent, parts.is_empty());
        intersection(own.into_iter().chain(parts).collect())
    }

    /// The TypeScript type for `type` and the keywords of objects and arrays in `schema`. The caller intersects it with
    /// the types for `$ref`, `allOf`, `anyOf` and `oneOf`; `is_alone` says that `schema` has none of these four.
    ///
    /// Returns `None` if `schema` has neither a `type` nor fields. Unless `is_alone`, a bare `"type": "object"` gives
    /// `None` too: it would become `Record<string, never>`, and so forbid the fields that a `$ref` beside it brings.
    fn own(&self, schema: &Schema, indent: &str, is_alone: bool) -> Option<Text> {
        let has_fields = !schema.object.properties.is_empty() || schema.object.is_open();
        let one = |name: &Type| match name {
            Type::Object if has_fields || is_alone => Some(self.object(&schema.object, indent)),
            Type::Object => None,
            Type::Array => Some(self.array(&schema.array, indent)),
            Type::Integer => Some(Text::atomic(integer(schema))),
            Type::String | Type::Number | Type::Boolean | Type::Null => Some(Text::atomic(name.as_str())),
        };
        match &schema.types[..] {
            [] if has_fields => one(&Type::Object),
            [] => None,
            [name] => one(name),
            names => Some(union(names.iter().filter_map(one).collect())),
        }
    }

    /// An object type in braces, or `IntegerKeyed<T>` for a map whose keys are integers.
    fn object(&self, object: &ObjectValidation, indent: &str) -> Text {
        let inner = format!("{indent}  ");
        let is_integer = |(pattern, _): &(String, Schema)| matches!(pattern.as_str(), r"^\d+$" | r"^-?\d+$");
        let patterns = &object.pattern_properties;
        if object.properties.is_empty() && !patterns.is_empty() && patterns.iter().all(is_integer) {
            return Text::atomic(format!("IntegerKeyed<{}>", union(self.other_keys(object, &inner)).text));
        }
        Text::atomic(block(&self.fields(object, &inner), indent))
    }

    /// The fields of an object, each with its comment, and the index signature for other keys.
    fn fields(&self, object: &ObjectValidation, indent: &str) -> Vec<Member> {
        let mut fields = Vec::new();
        let mut types = Vec::new();
        for (name, schema) in &object.properties {
            let is_required = object.is_required(name);
            let mark = if is_required { "" } else { "?" };
            let text = self.text(schema, indent).text;
            let declaration = format!("{}{mark}: {text}", key(name));
            fields.push(Member { comment: comment(schema, indent), declaration });
            types.push(Text { text, is_atomic: false });
            if !is_required {
                types.push(Text::atomic("undefined"));
            }
        }
        if object.is_open() {
            let mut all = self.other_keys(object, indent);
            // An index signature holds for all keys, so it needs the types of the named ones too. `unknown` covers
            // them.
            if all.iter().all(|value| value.text != "unknown") {
                all.extend(types);
            }
            fields.push(Member { comment: String::new(), declaration: format!("[key: string]: {}", union(all).text) });
        }
        fields
    }

    /// The types of the values whose keys are not named.
    fn other_keys(&self, object: &ObjectValidation, indent: &str) -> Vec<Text> {
        if !object.pattern_properties.is_empty() {
            return object.pattern_properties.iter().map(|(_, schema)| self.text(schema, indent)).collect();
        }
        // What `unevaluatedProperties` applies to depends on the value, so its schema says nothing certain.
        match &object.additional_properties {
            Some(values) if object.unevaluated_properties.as_ref().is_none_or(|rest| rest.is_false) => {
                vec![self.text(values, indent)]
            }
            _ => vec![Text::atomic("unknown")],
        }
    }

    /// `T[]` for a list, and `[A, B?, ...T[]]` for a tuple. A short list of fixed length is a tuple too.
    fn array(&self, array: &ArrayValidation, indent: &str) -> Text {
        let size = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        let min = size(array.count.min);
        let max = array.count.max.map_or(usize::MAX, size);
        let rest = || array.items.as_ref().map_or_else(|| Text::atomic("unknown"), |items| self.text(items, indent));
        let list = |element: Text| format!("{}[]", element.inside());
        if array.prefix_items.is_empty() {
            if min == max && (1..=TUPLE_MAX).contains(&max) {
                return Text::atomic(format!("[{}]", vec![rest().text; max].join(", ")));
            }
            return Text::atomic(list(rest()));
        }
        // The elements beyond the least length are optional.
        let element = |(index, schema): (usize, &Schema)| {
            let text = self.text(schema, indent);
            if index < min { text.text } else { format!("{}?", text.inside()) }
        };
        let mut elements: Vec<String> = array.prefix_items.iter().enumerate().map(element).collect();
        // More elements may follow, unless the greatest length or `items: false` forbids them.
        if max > elements.len() && array.items.as_ref().is_none_or(|items| !items.is_false) {
            elements.push(format!("...{}", list(rest())));
        }
        Text::atomic(format!("[{}]", elements.join(", ")))
    }
}

/// The alternatives, if the type is one of several and nothing else.
fn only_alternatives(schema: &Schema) -> Option<&[Schema]> {
    let combines = schema.reference.is_some() || !schema.all_of.is_empty() || schema.has_own_rules();
    match &schema.alternatives[..] {
        [alternatives] if !combines && alternatives.schemas.len() > 1 => Some(&alternatives.schemas),
        _ => None,
    }
}

/// Whether the type is an object with fields and nothing else, so that it can be an interface.
fn is_plain_object(schema: &Schema) -> bool {
    let is_combined = schema.reference.is_some() || !schema.all_of.is_empty() || !schema.alternatives.is_empty();
    let has_only_named_fields = !schema.object.properties.is_empty() && schema.object.pattern_properties.is_empty();
    let is_object = schema.types == [Type::Object] && schema.values.is_empty();
    is_object && has_only_named_fields && !is_combined
}

/// The type for an integer: `number` if that holds every value of the schema exactly, and otherwise `WideInteger`.
fn integer(schema: &Schema) -> &'static str {
    // With `true`, this is the range of integers, by the bounds and the format. A missing end is unbounded.
    let range = schema.range(true);
    let is_safe = |edge: Option<Edge>| {
        edge.is_some_and(|edge| matches!(edge.value, Exact::Integer(end) if end.unsigned_abs() <= u128::from(SAFE_MAX)))
    };
    if is_safe(range.low) && is_safe(range.high) { "number" } else { "WideInteger" }
}

/// The literal type of a value.
fn literal(value: &Value) -> String {
    match value {
        Value::Array(values) => {
            format!("[{}]", values.iter().map(literal).collect::<Vec<_>>().join(", "))
        }
        Value::Object(fields) => {
            let field = |(name, value): (&String, &Value)| format!("{}: {}", key(name), literal(value));
            format!("{{ {} }}", fields.iter().map(field).collect::<Vec<_>>().join("; "))
        }
        Value::Number(number) if is_wide_integer(number) => "bigint".to_owned(),
        value => value.to_string(),
    }
}

/// Whether `number` is an integer that a `number` of JavaScript does not hold exactly.
fn is_wide_integer(number: &serde_json::Number) -> bool {
    let is_safe = number.as_i64().is_some_and(|integer| integer.unsigned_abs() <= SAFE_MAX);
    !is_safe && !number.is_f64()
}

/// The name of a field, quoted if necessary.
pub(super) fn key(name: &str) -> String {
    let is_name = !name.starts_with(|letter: char| letter.is_ascii_digit())
        && !name.is_empty()
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    if is_name { name.to_owned() } else { Value::from(name).to_string() }
}

/// `A | B`, without duplicates.
fn union(mut members: Vec<Text>) -> Text {
    if members.len() <= 1 {
        return members.pop().unwrap_or_else(|| Text::atomic("never"));
    }
    let mut seen: Vec<String> = Vec::new();
    for member in &members {
        // Unions of simple types are flattened, to find duplicates.
        let is_flat = !member.text.contains(|letter: char| "{}[]()<>\"&".contains(letter));
        let parts = if is_flat { member.text.split(" | ").collect() } else { vec![member.text.as_str()] };
        seen.extend(parts.into_iter().map(str::to_owned));
    }
    dedup(&mut seen);
    let is_atomic = seen.len() == 1 && !seen[0].contains(' ');
    Text { text: seen.join(" | "), is_atomic }
}

/// `A & B`.
fn intersection(mut parts: Vec<Text>) -> Text {
    if parts.len() <= 1 {
        return parts.pop().unwrap_or_else(|| Text::atomic("unknown"));
    }
    let parts: Vec<String> = parts.into_iter().map(Text::inside).collect();
    Text { text: parts.join(" & "), is_atomic: false }
}

/// Fields in braces, each with its comment. They are on one line if they fit and have no comments. Without fields, the
/// type is `Record<string, never>`, because in TypeScript `{}` allows every value but `null` and `undefined`.
fn block(fields: &[Member], indent: &str) -> String {
    if fields.is_empty() {
        return "Record<string, never>".to_owned();
    }
    let line = fields.iter().map(|field| field.declaration.as_str()).collect::<Vec<_>>().join("; ");
    let is_short = fields.iter().all(|field| field.comment.is_empty() && !field.declaration.contains('\n'));
    if is_short && line.len() + indent.len() <= LINE_MAX {
        return format!("{{ {line} }}");
    }
    let lines = fields.iter().map(|Member { comment, declaration }| format!("{comment}{indent}  {declaration};\n"));
    format!("{{\n{}{indent}}}", lines.collect::<String>())
}

/// The documentation of a schema as a comment on lines of its own; empty if there is none.
fn comment(schema: &Schema, indent: &str) -> String {
    let mut lines: Vec<String> = schema.description.lines().map(str::to_owned).collect();
    if let Some(default) = &schema.default {
        lines.push(format!("@default {default}"));
    }
    if schema.is_deprecated {
        lines.push("@deprecated".to_owned());
    }
    comment_lines(&lines, indent)
}

/// `lines` as a comment; empty if there are none.
pub(super) fn comment_lines(lines: &[String], indent: &str) -> String {
    // A `*/` would end the comment.
    let safe = |line: &String| line.replace("*/", "*\\/");
    match lines {
        [] => String::new(),
        [line] => format!("{indent}/** {} */\n", safe(line)),
        lines => {
            let line = |line: &String| format!("{indent} * {}", safe(line)).trim_end().to_owned() + "\n";
            format!("{indent}/**\n{}{indent} */\n", lines.iter().map(line).collect::<String>())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_beyond_those_of_javascript_are_wide() {
        for (integer, is_wide) in [(0, false), (1 - (1 << 53), false), (1 << 53, true), (i64::MIN, true)] {
            assert_eq!(is_wide_integer(&integer.into()), is_wide, "{integer}");
        }
    }
}
