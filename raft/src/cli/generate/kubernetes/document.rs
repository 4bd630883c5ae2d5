//! A JSON object as people write it, with comments and a trailing comma. An edit keeps all the rest of its text.

use std::fmt;
use std::ops::Range;

use serde::Deserializer;
use serde::de::{MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;
use traitwire::log::Excerpt;
use traitwire_schema::text::json_syntax_hint;

const EXPECTED: &str = r#"write a JSON object, such as { "image": "shop:1", "nodes": 3 }"#;

pub(super) struct Document {
    text: String,
    /// The text with spaces in place of its comments, so that both have the same offsets.
    code: String,
    members: Vec<Member>,
}

/// A key with its value. A key that is written twice gives two members.
pub(super) struct Member {
    pub(super) key: String,
    pub(super) line: usize,
    /// Where the value stands in the text.
    span: Range<usize>,
}

impl Document {
    /// The error is a message for the user.
    pub(super) fn parse(text: String) -> Result<Self, String> {
        let code = without_comments(&text);
        if !code.trim_start().starts_with('{') {
            return Err(format!("{}: {EXPECTED}", other_format(&code)));
        }
        let mut json = code.clone();
        if let Some(comma) = trailing_comma(&code) {
            json.replace_range(comma..=comma, " ");
        }
        let mut reader = serde_json::Deserializer::from_str(&json);
        let members = reader.deserialize_map(Members { json: &json });
        let members = members.and_then(|members| reader.end().map(|()| members));
        let members = members.map_err(|error| syntax_error(&text, &error))?;
        Ok(Self { text, code, members })
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn members(&self) -> &[Member] {
        &self.members
    }

    /// The JSON of a member's value, as it is written.
    pub(super) fn json_of(&self, member: &Member) -> &str {
        &self.code[member.span.clone()]
    }

    /// The text with another value for a member.
    pub(super) fn replaced(&self, member: &Member, value: &Value) -> String {
        let mut text = self.text.clone();
        text.replace_range(member.span.clone(), &value.to_string());
        text
    }

    /// The text with a further member at its end, in the layout of the others.
    pub(super) fn appended(&self, key: &str, value: &Value) -> String {
        let open = self.code.len() - self.code.trim_start().len();
        let close = self.code.trim_end().len() - 1;
        let newline = if self.text.contains("\r\n") { "\r\n" } else { "\n" };
        let is_one_line = !self.text[open..close].contains(['\r', '\n']);
        let member = format!("{}: {value}", Value::from(key));
        // A comment behind the last member stays with that member.
        let end = self.text[..close].trim_end().len();
        let mut text = self.text.clone();
        let Some(last) = self.members.last() else {
            text.replace_range(end..close, &format!("{newline}  {member}{newline}"));
            return text;
        };
        let mut separator = " ".to_owned();
        if !is_one_line {
            let line = self.text.lines().nth(last.line - 1).unwrap_or_default();
            let indentation = &line[..line.len() - line.trim_start().len()];
            separator = format!("{newline}{indentation}");
        }
        if trailing_comma(&self.code).is_some() {
            text.insert_str(end, &format!("{separator}{member},"));
        } else {
            text.insert_str(end, &format!("{separator}{member}"));
            text.insert(last.span.end, ',');
        }
        text
    }
}

/// Collects the members of an object. A map would hide that a key is written twice.
struct Members<'a> {
    json: &'a str,
}

impl<'a> Visitor<'a> for Members<'a> {
    type Value = Vec<Member>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Vec<Member>, A::Error> {
        let mut members = Vec::new();
        while let Some((key, value)) = map.next_entry::<String, &'a RawValue>()? {
            // The raw value is a slice of the whole JSON.
            let start = value.get().as_ptr().addr() - self.json.as_ptr().addr();
            let line = self.json[..start].split('\n').count();
            members.push(Member { key, line, span: start..start + value.get().len() });
        }
        Ok(members)
    }
}

/// Replaces each byte of a comment by a space, apart from line breaks. The same goes for the no-break spaces of a text
/// that was copied from a web page.
fn without_comments(text: &str) -> String {
    let mut code = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let ignored = if rest.starts_with("//") || first == '#' {
            Some(rest.find(['\r', '\n']).unwrap_or(rest.len()))
        } else if let Some(comment) = rest.strip_prefix("/*") {
            comment.find("*/").map(|length| length + "/**/".len())
        } else if first == '\u{a0}' {
            Some(first.len_utf8())
        } else {
            None
        };
        let kept = if first == '"' { string_length(rest) } else { first.len_utf8() };
        let (part, after) = rest.split_at(ignored.unwrap_or(kept));
        if ignored.is_some() {
            code.extend(part.bytes().map(|byte| if byte == b'\n' { '\n' } else { ' ' }));
        } else {
            code.push_str(part);
        }
        rest = after;
    }
    code
}

/// The bytes of the JSON string with which a text begins, with both quotes. A string without an end takes all.
fn string_length(text: &str) -> usize {
    let mut is_escaped = false;
    for (offset, byte) in text.bytes().enumerate().skip(1) {
        if byte == b'"' && !is_escaped {
            return offset + 1;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    text.len()
}

/// The offset of a comma before the last brace.
fn trailing_comma(code: &str) -> Option<usize> {
    let members = code.trim_end().strip_suffix('}')?;
    members.trim_end().strip_suffix(',').map(str::len)
}

/// Says what a text is that does not begin with a brace.
fn other_format(code: &str) -> String {
    let Some(line) = code.trim_start().lines().next().map(str::trim_end) else {
        return "the file is empty".to_owned();
    };
    let after_name = line.trim_start_matches(|letter: char| letter.is_alphanumeric() || "-_ ".contains(letter));
    let cause = match after_name.chars().next() {
        Some('`') => "the file has the fence of a Markdown block",
        Some('"') => "the braces around the keys are missing",
        Some(':') => "this looks like YAML",
        None if line == "---" => "this looks like YAML",
        Some('=') => "this looks like TOML or a file of variables",
        _ => "the file does not begin with `{`",
    };
    format!("{cause} (`{}`)", Excerpt(line))
}

fn syntax_error(text: &str, error: &serde_json::Error) -> String {
    if error.is_eof() {
        return "the file ends before the `}` of its object".to_owned();
    }
    let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default();
    // Columns count bytes, from 1.
    let found = line.get(error.column().saturating_sub(1)..).and_then(|rest| rest.chars().next());
    let message = error.to_string();
    let message = message.split(" at line ").next().unwrap_or_default();
    let cause = match (message, found) {
        ("expected `,` or `}`", Some('"')) => "a comma is missing before this key",
        ("expected `,` or `}`" | "expected value" | "expected ident" | "invalid number", _) => {
            "write a text in double quotes or a number, and a comma before the next key"
        }
        ("key must be a string", _) => "expected a key in double quotes",
        ("trailing characters", _) => "there is more text after the object",
        _ => message,
    };
    let cause = json_syntax_hint(text, error).unwrap_or(cause);
    format!("line {}: {cause}: `{}`", error.line(), Excerpt(line.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Document {
        Document::parse(text.to_owned()).unwrap()
    }

    #[test]
    fn comments_are_skipped_only_outside_of_strings() {
        let document = parse("# grün\n{ // \"x\": 1,\n\u{a0}\"a\": \"//#/*\\\"\\\\\", /* \"\n */ \"a\": 2, }\n// end");
        let members = document.members().iter();
        let found: Vec<_> = members.map(|member| (member.line, &*member.key, document.json_of(member))).collect();
        assert_eq!(found, [(3, "a", r#""//#/*\"\\""#), (4, "a", "2")]);
    }

    #[test]
    fn an_edit_keeps_the_comments_and_the_layout() {
        for (before, after) in [
            ("{}\n", "{\n  \"b\": 2\n}\n"),
            ("{ // none\n}", "{ // none\n  \"b\": 2\n}"),
            (r#"{ "a": 1 }"#, r#"{ "a": 1, "b": 2 }"#),
            (r#"{"a":1}"#, r#"{"a":1, "b": 2}"#),
            ("{\r\n\t\"a\": 1 // one\r\n}\r\n", "{\r\n\t\"a\": 1, // one\r\n\t\"b\": 2\r\n}\r\n"),
            ("{\n  \"a\": 1,\n} # }\n", "{\n  \"a\": 1,\n  \"b\": 2,\n} # }\n"),
        ] {
            assert_eq!(parse(before).appended("b", &2.into()), after);
        }
        let document = parse("/* ü */ { \"a\": 1 /* one */ }");
        assert_eq!(document.replaced(&document.members()[0], &"x".into()), "/* ü */ { \"a\": \"x\" /* one */ }");
    }

    #[test]
    fn a_text_that_is_not_an_object_is_refused_with_its_cause() {
        for (text, expected) in [
            (" \r\n", "the file is empty"),
            ("# Production\nbackup-keep: 5", "looks like YAML (`backup-keep: 5`)"),
            ("---\nnodes: 5", "looks like YAML"),
            ("nodes = 5", "looks like TOML"),
            ("```json\n{}\n```", "Markdown"),
            (r#""nodes": 5"#, "braces"),
            ("[{}]", "does not begin with `{`"),
            ("{\n\"nodes\": 5\n", "ends before the `}`"),
            ("{\n\"nodes\": 5\n\"machines\": 5 }", "line 3: a comma is missing"),
            ("{ “nodes”: 5 }", "straight double quotes"),
            ("{ \"name\": 'shop' }", "straight double quotes"),
            ("{ nodes: 5 }", "a key in double quotes"),
            ("{\n\"storage\": 20Gi\n}", "line 2: write a text in double quotes"),
            ("{}\n{}", "line 2: there is more text"),
        ] {
            let error = Document::parse(text.to_owned()).err().unwrap();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
