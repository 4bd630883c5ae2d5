//! Arguments in the only forms that some MCP clients can send: every value as a string, and null for an absent one.

use std::borrow::Cow;

use serde::de::IgnoredAny;
use serde_json::Value;

/// The JSON that the argument `name` stands for, by the tool's `input` schema. `None` if it is meant to be absent. A
/// value of a type that the schema allows is never changed.
pub(super) fn meant<'a>(input: &Value, name: &str, json: &'a str) -> Option<Cow<'a, str>> {
    let properties = member(input, "properties");
    let schema = member(properties, name);
    if allows_type_of(schema, json) {
        return Some(json.into());
    }
    let is_required = input["required"].as_array().is_some_and(|names| names.iter().any(|required| required == name));
    if !is_required && matches!(json, "null" | r#""""#) {
        return None;
    }
    if let Ok(inner) = serde_json::from_str::<String>(json)
        && serde_json::from_str::<IgnoredAny>(&inner).is_ok()
        && allows_type_of(schema, inner.trim_ascii())
    {
        return Some(inner.into());
    }
    // The method refuses it, and says why.
    Some(json.into())
}

/// Whether a schema allows the type of a value. In doubt, it does.
fn allows_type_of(schema: &Value, json: &str) -> bool {
    if let Some(alternatives) = member(schema, "anyOf").as_array().or(member(schema, "oneOf").as_array()) {
        return alternatives.iter().any(|alternative| allows_type_of(alternative, json));
    }
    match member(schema, "type").as_str() {
        Some("null") => json == "null",
        Some("boolean") => matches!(json, "true" | "false"),
        Some("integer" | "number") => json.starts_with(|first: char| first == '-' || first.is_ascii_digit()),
        Some("string") => json.starts_with('"'),
        Some("array") => json.starts_with('['),
        Some("object") => json.starts_with('{'),
        Some(_) | None => true,
    }
}

/// The same as `schema[name]`. Each argument takes five such lookups, and comparing a schema's few names costs less
/// than hashing one.
fn member<'a>(schema: &'a Value, name: &str) -> &'a Value {
    let Some(members) = schema.as_object() else { return &Value::Null };
    members.iter().find(|(found, _)| *found == name).map_or(&Value::Null, |(_, value)| value)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_values_of_a_wrong_type_are_changed() {
        let integer = json!({ "type": "integer" });
        let note = json!({ "anyOf": [{ "type": "string" }, { "type": "null" }] });
        let fields = json!({ "seconds": integer, "limit": integer, "note": note, "tags": { "type": "array" } });
        let input = json!({ "properties": fields, "required": ["seconds"] });
        for (name, sent, expected) in [
            ("seconds", r#""60""#, Some("60")),
            ("seconds", r#""60,\"limit\":1""#, Some(r#""60,\"limit\":1""#)),
            ("seconds", r#""true""#, Some(r#""true""#)),
            ("seconds", "null", Some("null")),
            ("limit", "null", None),
            ("limit", r#""""#, None),
            ("note", r#""null""#, Some(r#""null""#)),
            ("note", "null", Some("null")),
            ("tags", r#""[1]""#, Some("[1]")),
            ("unknown", r#""1""#, Some(r#""1""#)),
        ] {
            assert_eq!(meant(&input, name, sent).as_deref(), expected, "{name}: {sent}");
        }
    }
}
