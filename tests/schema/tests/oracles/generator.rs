//! Generated values fit their schemas by an independent validator, reach the edges, and follow from the seed.

use serde_json::{Value, json};
use traitwire_schema::generator::{Document, Generator, Origin};

use crate::common::hard;

fn values(schema: &Value, seed: u64) -> Vec<Value> {
    let document = Document::new(schema);
    let mut generator = Generator::new(seed, 40, 300);
    (0..150).map(|_| generator.value(&document).unwrap_or_else(|unmet| panic!("{unmet}: {schema}"))).collect()
}

fn assert_values_fit(schema: &Value) {
    let validator = jsonschema::options().should_validate_formats(true).build(schema).unwrap();
    for value in values(schema, 1) {
        assert!(validator.is_valid(&value), "{value} does not fit {schema}");
    }
}

#[test]
fn values_of_all_shapes_fit() {
    let catalogue = hard::hard();
    for name in catalogue.document_names() {
        assert_values_fit(&catalogue.type_document(name).unwrap());
    }
}

#[test]
fn values_keep_narrow_rules() {
    for schema in [
        json!({ "type": "integer", "minimum": -23, "maximum": -7, "multipleOf": 5 }),
        json!({ "type": "integer", "format": "int8", "not": { "const": 0 } }),
        json!({ "type": "number", "exclusiveMinimum": 0.001, "exclusiveMaximum": 0.002 }),
        json!({ "type": "string", "pattern": r"^[A-Z]{2}\d{2}( \w{4})+$" }),
        json!({ "type": "string", "pattern": "^[0-9a-f]+$", "minLength": 64, "maxLength": 64 }),
        json!({ "type": "array", "items": { "type": "boolean" }, "minItems": 2, "uniqueItems": true }),
        json!({ "type": "array", "items": { "$ref": "#" } }),
        json!({ "type": "object", "additionalProperties": { "$ref": "#" } }),
    ] {
        assert_values_fit(&schema);
    }
    for format in ["date-time", "date", "time", "duration", "email", "hostname", "ipv4", "ipv6", "uri", "uuid"] {
        assert_values_fit(&json!({ "type": "string", "format": format }));
    }
}

#[test]
fn edges_are_reached_and_a_seed_repeats_its_values() {
    for (schema, edges) in [
        (json!({ "type": "integer", "format": "int64" }), json!([0, -1, i64::MIN, i64::MAX])),
        (json!({ "type": ["string", "null"], "maxLength": 3 }), json!([null, "", "xxx"])),
        (json!({ "properties": { "tags": { "type": "array" } } }), json!([{}, { "tags": [] }])),
    ] {
        let made = values(&schema, 1);
        assert!(edges.as_array().unwrap().iter().all(|edge| made.contains(edge)), "{schema}");
        assert!(made == values(&schema, 1) && made != values(&schema, 2));
    }
}

#[test]
fn a_rule_that_cannot_be_met_is_named() {
    for (field, reason) in [
        (json!({ "pattern": r"(a)\1" }), "backreference"),
        (json!({ "pattern": "^a$", "minLength": 2 }), "at least 2 characters"),
        (json!({ "type": "integer", "minimum": 2, "maximum": 1 }), "from 2 to 1"),
        (json!({ "minItems": 1_000_000_000 }), "over 10000 items"),
    ] {
        let document = Document::new(&json!({ "properties": { "code": field }, "required": ["code"] }));
        let unmet = Generator::new(1, 10, 300).value(&document).unwrap_err().to_string();
        assert!(unmet.starts_with("`code`: ") && unmet.contains(reason), "{unmet}");
    }
}

#[test]
fn only_sets_and_maps_are_sorted() {
    let set = json!({ "anyOf": [{ "uniqueItems": true }, { "type": "null" }] });
    let document = Document::new(&json!({ "properties": { "set": set, "list": { "type": "array" } } }));
    let mut value = json!({ "set": [2, 1], "list": [2, 1] });
    document.sort(&mut value);
    assert_eq!(value.to_string(), r#"{"list":[2,1],"set":[1,2]}"#);
}

#[test]
fn values_that_repeat_each_other_stay_small() {
    let document = Document::new(&json!({ "type": "object", "additionalProperties": true }));
    let mut generator = Generator::new(1, 40, 1_100);
    for _ in 0..200 {
        let value = generator.value(&document).unwrap();
        assert!(value.to_string().len() < 20_000);
        generator.remember(&value, Origin::Service);
    }
}

#[test]
fn the_ends_of_128_bits_are_integers() {
    for (format, text) in [("uint128", u128::MAX.to_string()), ("int128", i128::MIN.to_string())] {
        let document = Document::new(&json!({ "type": "integer", "format": format }));
        assert_eq!(document.violation(&serde_json::from_str(&text).unwrap()), None);
        assert!(document.violation(&json!(1e39)).is_some());
    }
}
