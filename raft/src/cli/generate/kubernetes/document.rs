//! A JSON object as people write it, with comments and a trailing comma. An edit keeps its comments and line ends.

use jsonc_parser::common::Ranged;
use jsonc_parser::cst::{CstInputValue, CstRootNode};
use jsonc_parser::{CollectOptions, ParseOptions, ast, parse_to_ast};
use serde_json::Value;
use traitwire_schema::text;

const EXPECTED: &str = r#"write a JSON object, such as { "image": "shop:1", "nodes": 3 }"#;

/// What editors accept in a `.jsonc` file. By default, the parser accepts most of JSON5 too.
const SYNTAX: ParseOptions = ParseOptions {
    allow_comments: true,
    allow_trailing_commas: true,
    allow_loose_object_property_names: false,
    allow_missing_commas: false,
    allow_single_quoted_strings: false,
    allow_hexadecimal_numbers: false,
    allow_unary_plus_numbers: false,
    allow_bare_decimal_point_numbers: false,
    allow_non_finite_numbers: false,
    allow_extended_string_escapes: false,
};

/// A key with its value. A key that is written twice gives two members.
pub(super) struct Member<'a> {
    pub(super) key: String,
    pub(super) line: usize,
    /// The value, as it is written.
    pub(super) json: &'a str,
}

/// The members of the object in a text. The error is a message for the user.
pub(super) fn members(text: &str) -> Result<Vec<Member<'_>>, String> {
    let parsed = parse_to_ast(text, &CollectOptions::default(), &SYNTAX);
    let Some(ast::Value::Object(object)) = parsed.map_err(|error| format!("{error}: {EXPECTED}"))?.value else {
        return Err(format!("the file has no object: {EXPECTED}"));
    };
    let members = object.properties.into_iter().map(|property| Member {
        line: text::lines(&text[..property.name.end()]).count(),
        json: property.value.text(text),
        key: property.name.into_string(),
    });
    Ok(members.collect())
}

/// The text with a string or a number as the value of `key`. A new key goes to the end of the object.
pub(super) fn with_value(text: &str, key: &str, value: &Value) -> Result<String, String> {
    let root = CstRootNode::parse(text, &SYNTAX).map_err(|error| error.to_string())?;
    let object = root.object_value().ok_or(EXPECTED)?;
    let value = match value.as_str() {
        Some(string) => CstInputValue::String(string.to_owned()),
        None => CstInputValue::Number(value.to_string()),
    };
    if let Some(property) = object.get(key) {
        property.set_value(value);
    } else {
        object.append(key, value);
    }
    Ok(root.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_are_skipped_only_outside_of_strings() {
        let text = "// grün\n{ // \"x\": 1,\n\u{a0}\"a\": \"//#/*\\\"\\\\\", /* \"\n */ \"a\": 2, }\n// end";
        for line_end in ["\n", "\r\n", "\r"] {
            let text = text.replace('\n', line_end);
            let members = members(&text).unwrap();
            let found: Vec<_> = members.iter().map(|member| (member.line, &*member.key, member.json)).collect();
            assert_eq!(found, [(3, "a", r#""//#/*\"\\""#), (4, "a", "2")]);
        }
    }

    #[test]
    fn an_edit_keeps_the_comments_and_the_line_ends() {
        for (before, after) in [
            ("{}\n", "{\n  \"b\": 2\n}\n"),
            ("{ // none\n}", "{ // none\n  \"b\": 2\n}"),
            (r#"{ "a": 1 }"#, "{\n  \"a\": 1,\n  \"b\": 2\n}"),
            ("{\r\n\t\"a\": 1 // one\r\n}\r\n", "{\r\n\t\"a\": 1, // one\r\n\t\"b\": 2\r\n}\r\n"),
            ("{\n  \"a\": 1,\n} // }\n", "{\n  \"a\": 1,\n  \"b\": 2,\n} // }\n"),
            ("/* ü */ { \"b\": 1 /* one */ }", "/* ü */ { \"b\": 2 /* one */ }"),
        ] {
            assert_eq!(with_value(before, "b", &2.into()).as_deref(), Ok(after));
        }
        assert_eq!(with_value(r#"{"b":1}"#, "b", &"\"\\".into()).as_deref(), Ok(r#"{"b":"\"\\"}"#));
    }

    #[test]
    fn a_text_that_is_not_an_object_is_refused_with_its_cause() {
        for (text, expected) in [
            (" \r\n", "the file has no object"),
            ("[{}]", "the file has no object"),
            ("# Production\n{}", "Unexpected token on line 1 column 1"),
            ("nodes: 5", "on line 1 column 1"),
            ("{\n\"nodes\": 5\n", "Unterminated object"),
            ("{\n\"nodes\": 5\n\"machines\": 5 }", "Expected comma"),
            ("{ \"name\": 'shop' }", "Single-quoted strings are not allowed"),
            ("{ nodes: 5 }", "Expected string for object property"),
            ("{\n\"storage\": 20Gi\n}", "on line 2"),
            ("{}\n{}", "more than one JSON value on line 2"),
        ] {
            let error = members(text).err().unwrap();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
