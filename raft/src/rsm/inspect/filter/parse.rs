//! Reads a condition as a person has typed it: `FIELD OPERATOR VALUE`.
//!
//! Each error continues the sentence "the condition …".

use serde_json::value::RawValue;

use super::{Condition, Operand, Operator, Subject};

/// An operator stands before those with which it begins.
const OPERATORS: [(&str, Operator); 8] = [
    ("==", Operator::Equal),
    ("=", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<=", Operator::LessOrEqual),
    ("<", Operator::Less),
    (">=", Operator::GreaterOrEqual),
    (">", Operator::Greater),
    ("contains ", Operator::Contains),
];

const NO_FIELD: &str = "must begin with a field, as in `attempts > 2`";

pub(super) fn condition(text: &str) -> Result<Condition, &'static str> {
    let mut rest = text.trim_start();
    let is_special = rest.starts_with('$');
    let mut path = vec![take_segment(&mut rest)?];
    while let Some(after_dot) = rest.strip_prefix('.') {
        rest = after_dot;
        path.push(take_segment(&mut rest)?);
    }
    let subject = if is_special { subject_named(&path.remove(0))? } else { Subject::Value };
    let operator = take_operator(&mut rest)?;
    Ok(Condition { subject, path, operator, operand: operand(rest.trim())? })
}

fn subject_named(name: &str) -> Result<Subject, &'static str> {
    match name {
        "$key" => Ok(Subject::Key),
        "$value" => Ok(Subject::Value),
        _ => Err("has a field with `$`: only `$key` and `$value` have one, unless it stands in double quotes"),
    }
}

/// Takes a name, which stands in quotes if it has a dot, a space or an operator.
fn take_segment(rest: &mut &str) -> Result<String, &'static str> {
    if rest.starts_with('"') {
        let mut texts = serde_json::Deserializer::from_str(rest).into_iter::<String>();
        let Some(Ok(name)) = texts.next() else { return Err(NO_FIELD) };
        *rest = &rest[texts.byte_offset()..];
        return Ok(name);
    }
    let ends_name = |character: char| character.is_whitespace() || ".=!<>".contains(character);
    let length = rest.find(ends_name).unwrap_or(rest.len());
    if length == 0 {
        return Err(NO_FIELD);
    }
    let name = rest[..length].to_owned();
    *rest = &rest[length..];
    Ok(name)
}

fn take_operator(rest: &mut &str) -> Result<Operator, &'static str> {
    for (written, operator) in OPERATORS {
        if let Some(after) = rest.trim_start().strip_prefix(written) {
            *rest = after;
            return Ok(operator);
        }
    }
    Err("needs one of `=`, `!=`, `<`, `<=`, `>`, `>=` and `contains` after its field, and then a value")
}

fn operand(typed: &str) -> Result<Operand, &'static str> {
    if typed.is_empty() {
        return Err(r#"has no value: an empty text is written `""`"#);
    }
    if let Ok(text) = serde_json::from_str::<String>(typed) {
        return Ok(Operand { text, json: None });
    }
    if serde_json::from_str::<&RawValue>(typed).is_ok() {
        return Ok(Operand { text: typed.to_owned(), json: Some(typed.to_owned()) });
    }
    // As texts, these slips would match no row, and nothing would say why.
    if typed.contains(['=', '<', '>']) {
        return Err("may have only one comparison: give each its own condition, or put the value in double quotes");
    }
    if typed.starts_with(['\'', '"']) {
        return Err("has a stray quote: a text stands in double quotes, or in none");
    }
    Ok(Operand { text: typed.to_owned(), json: None })
}
