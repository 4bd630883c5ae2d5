//! Examples as source code.

use std::collections::BTreeMap;

use serde_json::{Number, Value};

/// A list or an object whose parts are longer than this has each on a line of its own.
const FLAT_LENGTH_MAX: usize = 36;

/// The largest integer that JavaScript holds exactly in a `number`.
const SAFE_INTEGER_MAX: u128 = (1 << 53) - 1;

/// The expression that calls each method on a generated client, by the method's wire name.
pub(super) type ExampleCalls = BTreeMap<&'static str, String>;

/// How a language writes values.
pub(super) struct Syntax {
    /// The words for null, false and true.
    words: [&'static str; 3],
    text: fn(&str) -> String,
    key: fn(&str) -> String,
    number: fn(&Number) -> String,
    indent: &'static str,
    /// What stands within the braces of an object on one line.
    padding: &'static str,
}

/// Within `serde_json::json!`.
pub(super) const RUST: Syntax = Syntax {
    words: ["null", "false", "true"],
    text: |text| format!("{text:?}"),
    key: |key| format!("{key:?}"),
    // An integer without a suffix is an `i32`.
    number: |number| match number.as_i128() {
        Some(integer) if integer > i32::MAX.into() => format!("{integer}_u64"),
        Some(integer) if integer < i32::MIN.into() => format!("{integer}_i64"),
        Some(_) | None => number.to_string(),
    },
    indent: "    ",
    padding: " ",
};

/// Python, given its function for the literal of a text.
pub(super) const fn python(text: fn(&str) -> String) -> Syntax {
    Syntax { words: ["None", "False", "True"], text, key: text, number: Number::to_string, indent: "    ", padding: "" }
}

pub(super) const TYPESCRIPT: Syntax = Syntax {
    words: ["null", "false", "true"],
    text: |text| Value::from(text).to_string(),
    key: |key| {
        let is_word = key.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
        let begins_with_letter = key.starts_with(|letter: char| letter.is_ascii_alphabetic());
        if is_word && begins_with_letter { key.to_owned() } else { Value::from(key).to_string() }
    },
    number: |number| match number.as_i128() {
        Some(integer) if integer.unsigned_abs() > SAFE_INTEGER_MAX => format!("{integer}n"),
        Some(_) | None => number.to_string(),
    },
    indent: "  ",
    padding: " ",
};

pub(super) fn literal(value: &Value, syntax: &Syntax) -> String {
    let [null, no, yes] = syntax.words;
    match value {
        Value::Null => null.to_owned(),
        Value::Bool(false) => no.to_owned(),
        Value::Bool(true) => yes.to_owned(),
        Value::Number(number) => (syntax.number)(number),
        Value::String(text) => (syntax.text)(text),
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(|item| literal(item, syntax)).collect();
            format!("[{}]", wrapped(&items, syntax))
        }
        Value::Object(fields) => {
            let field = |(key, value): (&String, &Value)| format!("{}: {}", (syntax.key)(key), literal(value, syntax));
            let fields = wrapped(&fields.iter().map(field).collect::<Vec<_>>(), syntax);
            let padding = if fields.is_empty() || fields.contains('\n') { "" } else { syntax.padding };
            format!("{{{padding}{fields}{padding}}}")
        }
    }
}

/// What stands between the brackets of a list of `parts`: one line, or else one for each.
pub(super) fn wrapped(parts: &[String], syntax: &Syntax) -> String {
    let flat = parts.join(", ");
    if flat.len() <= FLAT_LENGTH_MAX && !flat.contains('\n') {
        return flat;
    }
    let line_start = format!("\n{}", syntax.indent);
    let lines: String = parts.iter().map(|part| format!("{line_start}{},", part.replace('\n', &line_start))).collect();
    lines + "\n"
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const PYTHON: Syntax = python(|text| Value::from(text).to_string());

    #[test]
    fn each_language_gets_its_own_words_numbers_and_texts() {
        for (value, rust, python, typescript) in [
            (json!([null, true]), "[null, true]", "[None, True]", "[null, true]"),
            (json!(1_u64 << 53), "9007199254740992_u64", "9007199254740992", "9007199254740992n"),
            (json!(-3_000_000_000_i64), "-3000000000_i64", "-3000000000", "-3000000000"),
            (json!("\"\u{1}"), r#""\"\u{1}""#, r#""\"\u0001""#, r#""\"\u0001""#),
            (
                json!({ "a": {}, "b-c": 1 }),
                r#"{ "a": {}, "b-c": 1 }"#,
                r#"{"a": {}, "b-c": 1}"#,
                r#"{ a: {}, "b-c": 1 }"#,
            ),
        ] {
            assert_eq!([&RUST, &PYTHON, &TYPESCRIPT].map(|syntax| literal(&value, syntax)), [rust, python, typescript]);
        }
    }

    #[test]
    fn a_long_value_has_a_line_for_each_part() {
        let long = "x".repeat(FLAT_LENGTH_MAX);
        let expected = format!("{{\n  a: [\n    \"{long}\",\n  ],\n  b: 1,\n}}");
        assert_eq!(literal(&json!({ "a": [long], "b": 1 }), &TYPESCRIPT), expected);
    }
}
