//! A key or a prefix as a person has typed it.
//!
//! A shell or a form cannot tell the number 17 from the text "17", so each text has several *readings* as JSON. The
//! type of the table's keys decides between them.

use serde_json::Value;
use serde_json::value::RawValue;
use traitwire::RpcError;
use traitwire::codegen::tree_bytes;
use traitwire::log::Excerpt;

use crate::reflect::json::quoted;

/// The most memory that a key may take as parsed JSON. A larger one is read as plain text.
const TREE_BYTES_MAX: usize = 8 << 20;

/// The JSON that a typed key may stand for: itself if it is JSON, and then itself as a text.
///
/// A text in quotes has one reading only. Else the JSON of the key `q` would also name the key `"q"`.
pub(super) fn readings(typed: &str) -> Vec<String> {
    let mut readings = Vec::new();
    if tree_bytes(typed) <= TREE_BYTES_MAX
        && let Ok(json) = serde_json::from_str::<&RawValue>(typed)
    {
        readings.push(without_spaces(json.get()));
        if json.get().starts_with('"') {
            return readings;
        }
    }
    readings.push(quoted(typed));
    readings
}

/// JSON as a serializer writes it. A number stays as it is, because `Value` would round one of over 64 bits.
fn without_spaces(json: &str) -> String {
    match serde_json::from_str::<Value>(json) {
        Ok(value) if !value.is_number() => value.to_string(),
        Ok(_) | Err(_) => json.to_owned(),
    }
}

/// The text that a typed key or prefix stands for, if the keys are texts.
pub(super) fn as_text(typed: &str) -> String {
    serde_json::from_str(typed).unwrap_or_else(|_| typed.to_owned())
}

/// A key that begins with a typed prefix, and has its other parts from an example.
#[derive(Debug, PartialEq)]
pub(super) struct Completed {
    pub(super) key: Value,
    /// How many of its parts the prefix has given.
    pub(super) given_parts: usize,
}

/// The ways to put a typed prefix in place of the first parts of `example`, which is a tuple or a struct. For the
/// example `["bob",7]`, both `ada` and `["ada"]` give `["ada",7]`.
pub(super) fn completions(typed: &str, example: &Value) -> Vec<Completed> {
    let mut completions = Vec::new();
    for reading in readings(typed) {
        let Ok(given) = serde_json::from_str::<Value>(&reading) else { continue };
        if let Some(parts) = leading_parts(&given, example) {
            completions.extend(complete(&parts, example));
        }
        // The prefix may also be the first part alone, even if that is a list itself.
        completions.extend(complete(&[given], example));
    }
    completions
}

/// The parts in a list, or in an object whose fields are the first ones of `example`.
fn leading_parts(given: &Value, example: &Value) -> Option<Vec<Value>> {
    match (given, example) {
        (Value::Array(parts), _) => Some(parts.clone()),
        (Value::Object(given), Value::Object(example)) if given.len() <= example.len() => {
            example.keys().take(given.len()).map(|name| given.get(name).cloned()).collect()
        }
        _ => None,
    }
}

fn complete(given: &[Value], example: &Value) -> Option<Completed> {
    let mut key = example.clone();
    let parts: Vec<&mut Value> = match &mut key {
        Value::Array(parts) => parts.iter_mut().collect(),
        Value::Object(fields) => fields.values_mut().collect(),
        _ => return None,
    };
    if given.len() > parts.len() {
        return None;
    }
    for (part, given) in parts.into_iter().zip(given) {
        part.clone_from(given);
    }
    Some(Completed { key, given_parts: given.len() })
}

/// The number of parts of a tuple or a struct.
pub(super) fn part_count(key: &Value) -> usize {
    match key {
        Value::Array(parts) => parts.len(),
        Value::Object(fields) => fields.len(),
        _ => 1,
    }
}

/// Whether a key, which is JSON, begins with a typed prefix.
pub(super) fn has_prefix(key: &str, typed: &str) -> bool {
    match serde_json::from_str(key) {
        Ok(Value::String(text)) => text.starts_with(&as_text(typed)),
        Ok(key) => completions(typed, &key).iter().any(|completed| completed.key == key),
        Err(_) => false,
    }
}

/// Whether a key, which is JSON, is a number or a truth value. Those have no prefixes.
pub(super) fn is_indivisible(key: &str) -> bool {
    matches!(serde_json::from_str(key), Ok(Value::Number(_) | Value::Bool(_)))
}

/// The error for a prefix that does not fit the keys of the field `name`, of which `example` is one.
pub(super) fn no_such_prefix(name: &str, typed: &str, example: &str) -> RpcError {
    let [name, typed, example] = [name, typed, example].map(Excerpt);
    RpcError::invalid_argument(format!(
        "`{name}` cannot be listed by the prefix `{typed}`: that takes the start of a `String`, or the first parts of \
         a tuple or a struct. List it from a whole key instead, such as {example}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_read_as_json_first() {
        let large = u128::MAX.to_string();
        for (typed, expected) in [
            ("ada", vec![r#""ada""#.to_owned()]),
            (r#""ada""#, vec![r#""ada""#.to_owned()]),
            ("17", vec!["17".to_owned(), r#""17""#.to_owned()]),
            ("[1, 2]", vec!["[1,2]".to_owned(), r#""[1, 2]""#.to_owned()]),
            (&large, vec![large.clone(), quoted(&large)]),
        ] {
            assert_eq!(readings(typed), expected);
        }
    }

    #[test]
    fn a_prefix_is_the_start_of_a_text_or_the_first_parts() {
        for (key, typed, expected) in [
            (r#""adam""#, "ada", true),
            (r#""adam""#, r#""ada""#, true),
            (r#""17x""#, "17", true),
            (r#"["adam",7]"#, "ada", false),
            (r#"["ada",7]"#, "ada", true),
            (r#"["17",7]"#, "17", true),
            (r#"["ada",7]"#, r#"["ada", 7]"#, true),
            (r#"["ada",7]"#, r#"["ada",7,1]"#, false),
            (r#"{"shop":"a","id":7}"#, "a", true),
            (r#"{"shop":"a","id":7}"#, r#"{"shop":"a"}"#, true),
            (r#"{"shop":"a","id":7}"#, r#"{"id":7}"#, false),
            ("17", "1", false),
        ] {
            assert_eq!(has_prefix(key, typed), expected, "{key} and {typed}");
        }
    }
}
