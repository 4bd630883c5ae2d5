//! Changes to the keywords of one schema that several kinds of documents need.

use serde_json::{Map, Number, Value, json};

use crate::references::subschemas_mut;
use crate::schema::format_range;

/// The formats that JSON Schema defines and common validators know. They warn of others such as `uint64`, or fail.
const STANDARD_FORMATS: [&str; 10] =
    ["date", "date-time", "duration", "email", "hostname", "ipv4", "ipv6", "time", "uri", "uuid"];

/// Calls `change` on a schema and on all schemas within it.
pub(super) fn for_each_schema(schema: &mut Value, change: fn(&mut Map<String, Value>)) {
    for part in subschemas_mut(schema) {
        for_each_schema(part, change);
    }
    if let Some(keywords) = schema.as_object_mut() {
        change(keywords);
    }
}

/// Removes the extensions, whose names begin with `x-`, and the formats that only Rust has.
pub(super) fn drop_nonstandard(keywords: &mut Map<String, Value>) {
    keywords.retain(|keyword, value| {
        let is_unknown_format = keyword == "format" && !STANDARD_FORMATS.iter().any(|format| value == format);
        !keyword.starts_with("x-") && !is_unknown_format
    });
}

/// Gives an integer the bounds of its format, unless its own are narrower. Validators ignore `uint32`, and would allow
/// what the server refuses.
pub(super) fn bound_integer(keywords: &mut Map<String, Value>) {
    let format = keywords.get("format").and_then(Value::as_str).unwrap_or_default().to_owned();
    if let (Some(least), Some(most)) = format_range(&format) {
        let own = |keyword: &str| keywords.get(keyword).and_then(Value::as_f64);
        let keeps_minimum = own("minimum").is_some_and(|minimum| minimum >= least as f64);
        let keeps_maximum = own("maximum").is_some_and(|maximum| maximum <= most as f64);
        if !keeps_minimum {
            keywords.insert("minimum".to_owned(), json!(Number::from_i128(least)));
        }
        if !keeps_maximum {
            keywords.insert("maximum".to_owned(), json!(Number::from_i128(most)));
        }
        return;
    }
    // A `Number` holds no integer of 128 bits. It holds the next one, a power of two, as a float.
    let end = match format.as_str() {
        "uint128" => 2_f64.powi(128),
        "int128" => 2_f64.powi(127),
        _ => return,
    };
    if !keywords.contains_key("minimum") {
        keywords.insert("minimum".to_owned(), json!(-end));
    }
    if !keywords.contains_key("maximum") {
        keywords.entry("exclusiveMaximum").or_insert(json!(end));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_integer_gets_the_narrower_of_its_own_bounds_and_those_of_its_format() {
        let two = 2_f64;
        for (own, expected) in [
            (json!({ "format": "uint32", "minimum": 0 }), json!({ "minimum": 0, "maximum": u32::MAX })),
            (json!({ "format": "int64" }), json!({ "minimum": i64::MIN, "maximum": i64::MAX })),
            (json!({ "format": "uint", "minimum": 1, "maximum": 9 }), json!({ "minimum": 1, "maximum": 9 })),
            (json!({ "format": "uint8", "minimum": -5, "maximum": 1e3 }), json!({ "minimum": 0, "maximum": 255 })),
            (json!({ "format": "uint128", "minimum": 0 }), json!({ "minimum": 0, "exclusiveMaximum": two.powi(128) })),
            (json!({ "format": "int128" }), json!({ "minimum": -two.powi(127), "exclusiveMaximum": two.powi(127) })),
            (json!({ "format": "double" }), json!({})),
        ] {
            let mut schema = own.clone();
            for_each_schema(&mut schema, bound_integer);
            for_each_schema(&mut schema, drop_nonstandard);
            assert_eq!(schema, expected, "{own}");
        }
    }
}
