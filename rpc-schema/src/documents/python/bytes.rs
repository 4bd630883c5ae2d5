//! How the `bytes` of Python are written in a message. JSON has none, and Rust types differ in what they read.

use serde_json::Value;

/// The value of the runtime's `bytes_as` for a schema with its definitions. `None` if it has no bytes, or both forms.
pub(super) fn form_in(document: &Value) -> Option<&'static str> {
    let has_base64 = has_part(document, &|schema| schema["contentEncoding"] == "base64");
    let has_numbers = has_part(document, &|schema| schema["items"]["format"] == "uint8");
    if has_base64 == has_numbers {
        return None;
    }
    Some(if has_base64 { "base64" } else { "numbers" })
}

fn has_part(value: &Value, is_wanted: &dyn Fn(&Value) -> bool) -> bool {
    match value {
        Value::Object(members) => is_wanted(value) || members.values().any(|member| has_part(member, is_wanted)),
        Value::Array(items) => items.iter().any(|item| has_part(item, is_wanted)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn bytes_have_a_form_only_if_all_fields_agree() {
        let base64 = json!({"type": "string", "contentEncoding": "base64"});
        let numbers = json!({"type": "array", "items": {"type": "integer", "format": "uint8"}});
        for (document, form) in [
            (json!({"properties": {"age": {"type": "integer", "format": "uint8"}}}), None),
            (json!({"properties": {"photo": base64}}), Some("base64")),
            (json!({"$defs": {"Photo": {"anyOf": [numbers]}}}), Some("numbers")),
            (json!({"properties": {"photo": base64, "hash": numbers}}), None),
        ] {
            assert_eq!(form_in(&document), form, "{document}");
        }
    }
}
