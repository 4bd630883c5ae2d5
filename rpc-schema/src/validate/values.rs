//! What a schema says of a value without looking into it: its type, its bounds and lengths, and the values it may have.

use std::collections::HashSet;

use serde_json::{Number, Value};

use crate::nearest;
use crate::schema::{Count, Exact, Range, Schema, StringValidation, Type};

/// How many characters of a value a message shows.
const SHOWN_MAX: usize = 60;

/// What is wrong with a value. A variant of an enum meets the first two at all the others, so those have no text yet.
pub(super) enum Refusal {
    Type,
    /// It is not among those of `enum` or `const`.
    NotListed,
    Other(String),
}

impl Refusal {
    pub(super) fn message(self, schema: &Schema, value: &Value) -> String {
        match self {
            Self::Type => {
                let types: Vec<String> = schema.types.iter().map(|name| type_with_bounds(*name, schema)).collect();
                format!("must be {}, not {}", types.join(" or "), short(value))
            }
            Self::NotListed => {
                let allowed: Vec<String> = schema.values.iter().map(short).collect();
                let one_of = if allowed.len() > 1 { "one of " } else { "" };
                let names = schema.values.iter().filter_map(Value::as_str);
                let near = value.as_str().and_then(|text| nearest(text, names));
                let hint = near.map(|near| format!("; did you mean \"{near}\"?")).unwrap_or_default();
                format!("must be {one_of}{}, not {}{hint}", allowed.join(", "), short(value))
            }
            Self::Other(message) => message,
        }
    }
}

/// What is wrong with `value`, if anything.
pub(super) fn refusal(schema: &Schema, value: &Value) -> Option<Refusal> {
    // The schema `false` allows no value.
    if schema.is_false {
        return Some(Refusal::Other("must be absent".to_owned()));
    }
    if !schema.types.is_empty() && !schema.types.iter().any(|name| name.allows(value)) {
        return Some(Refusal::Type);
    }
    // `values` has those of `enum` or `const`. Without them, any value is allowed.
    if !schema.values.is_empty() && !schema.values.contains(value) {
        return Some(Refusal::NotListed);
    }
    let message = match value {
        Value::Number(number) => number_refusal(schema, number),
        Value::String(text) => string_refusal(&schema.string, text),
        Value::Array(array) => array_refusal(schema, array),
        Value::Object(object) => count_refusal(schema.object.count, object.len(), "fields"),
        Value::Null | Value::Bool(_) => None,
    };
    message.map(Refusal::Other)
}

/// The count comes first, so that a bound on it also bounds the search for duplicates.
fn array_refusal(schema: &Schema, array: &[Value]) -> Option<String> {
    if let Some(message) = count_refusal(schema.array.count, array.len(), "elements") {
        return Some(message);
    }
    if schema.array.has_unique_items && array.len() > 1 {
        // The hasher has a random key, so a caller cannot choose items that collide.
        let mut seen = HashSet::new();
        if !array.iter().all(|item| seen.insert(item)) {
            return Some("must not contain duplicates".to_owned());
        }
    }
    None
}

/// Whether a key matches a pattern. Only the patterns of maps with integer keys are supported; others match every key.
pub(super) fn matches(pattern: &str, key: &str) -> bool {
    let is_unsigned = |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    match pattern {
        r"^\d+$" => is_unsigned(key),
        r"^-?\d+$" => is_unsigned(key.strip_prefix('-').unwrap_or(key)),
        _ => true,
    }
}

/// `value` as an error message shows it: just "an object" or "a list" for one that is not empty, and otherwise its
/// JSON, cut after `SHOWN_MAX` characters.
pub(super) fn short(value: &Value) -> String {
    match value {
        Value::Object(object) if !object.is_empty() => "an object".to_owned(),
        Value::Array(array) if !array.is_empty() => "a list".to_owned(),
        _ => {
            let text = value.to_string();
            match text.char_indices().nth(SHOWN_MAX) {
                Some((at, _)) => format!("{}…", &text[..at]),
                None => text,
            }
        }
    }
}

/// A type as it reads after "must be": `a string`, or `an integer from 0 to 255`.
fn type_with_bounds(name: Type, schema: &Schema) -> String {
    match name {
        Type::Null => "null".to_owned(),
        Type::Boolean => "true or false".to_owned(),
        // `range(true)` rounds the ends to the integers inside the range, and `range(false)` leaves them as they are.
        Type::Integer => format!("an integer{}", bounds_text(schema.range(true))),
        Type::Number => format!("a number{}", bounds_text(schema.range(false))),
        Type::String => "a string".to_owned(),
        Type::Array => "a list".to_owned(),
        Type::Object => "an object".to_owned(),
    }
}

/// The bounds as they read after "a number": ` from 0 to 9`, ` of at least 1`, or nothing.
fn bounds_text(range: Range) -> String {
    if let Range { low: Some(low), high: Some(high) } = range
        && !low.is_excluded
        && !high.is_excluded
    {
        return format!(" from {} to {}", low.value, high.value);
    }
    let mut ends = Vec::new();
    if let Some(low) = range.low {
        let relation = if low.is_excluded { "more than" } else { "at least" };
        ends.push(format!("{relation} {}", low.value));
    }
    if let Some(high) = range.high {
        let relation = if high.is_excluded { "less than" } else { "at most" };
        ends.push(format!("{relation} {}", high.value));
    }
    if ends.is_empty() { String::new() } else { format!(" of {}", ends.join(" and ")) }
}

/// What is wrong with `number`, if anything, such as `must be an integer from 0 to 255, not 500`.
///
/// `multipleOf` is checked only if both the number and that step are integers.
fn number_refusal(schema: &Schema, number: &Number) -> Option<String> {
    let is_integer = schema.types.contains(&Type::Integer);
    // `Exact` keeps an integer as an integer, where `f64` would round a large one.
    let exact = Exact::new(number);
    // For an integer type, the ends of the range are rounded to the integers inside it.
    if !schema.range(is_integer).contains(exact) {
        let name = if is_integer { Type::Integer } else { Type::Number };
        return Some(format!("must be {}, not {number}", type_with_bounds(name, schema)));
    }
    let step = Exact::new(schema.number.multiple_of.as_ref()?);
    match (exact, step) {
        (Exact::Integer(number), Exact::Integer(step)) if step != 0 && number % step != 0 => {
            Some(format!("must be a multiple of {step}, not {number}"))
        }
        _ => None,
    }
}

/// What is wrong with the encoding or the length of `text`, if anything. Patterns are not checked.
fn string_refusal(rules: &StringValidation, text: &str) -> Option<String> {
    match rules.content_encoding.as_deref() {
        Some("base64") if !is_base64(text) => return Some("must be base64 with padding".to_owned()),
        Some("base16") if !is_base16(text) => return Some("must be pairs of hexadecimal digits".to_owned()),
        Some(_) | None => {}
    }
    if rules.counts_bytes {
        count_refusal(rules.length, text.len(), "bytes")
    } else {
        count_refusal(rules.length, text.chars().count(), "characters")
    }
}

/// Whether a text has the letters and the length of base64 (RFC 4648, section 4).
fn is_base64(text: &str) -> bool {
    let digits = text.strip_suffix("==").or_else(|| text.strip_suffix('=')).unwrap_or(text);
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'+' || byte == b'/';
    text.len().is_multiple_of(4) && digits.bytes().all(is_digit)
}

/// Whether a text is base16 (RFC 4648, section 8), in either case.
fn is_base16(text: &str) -> bool {
    text.len().is_multiple_of(2) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn count_refusal(allowed: Count, count: usize, unit: &str) -> Option<String> {
    let is_allowed = count as u64 >= allowed.min && allowed.max.is_none_or(|max| count as u64 <= max);
    if is_allowed { None } else { Some(format!("must have {allowed} {unit}, not {count}")) }
}
