//! Our validator beside another implementation of JSON Schema.

use serde_json::{Value, json};
use traitwire_schema::{ViolationKind, check};

use crate::common::hard::{hard_schema, samples};

/// Every value inside of `value` in turn, put in the place of another, or taken out.
fn variants(value: &Value) -> Vec<Value> {
    let strange = [json!(null), json!(-1), json!(1.5), json!(u64::MAX), json!("x"), json!([]), json!({}), json!(true)];
    let mut variants = strange.to_vec();
    match value {
        Value::Object(object) => {
            for (name, field) in object {
                let mut without = object.clone();
                without.remove(name);
                variants.push(Value::Object(without));
                for variant in self::variants(field) {
                    let mut with = object.clone();
                    with.insert(name.clone(), variant);
                    variants.push(Value::Object(with));
                }
            }
            let mut more = object.clone();
            more.insert("more".to_owned(), json!(1));
            variants.push(Value::Object(more));
        }
        Value::Array(array) => {
            for (index, element) in array.iter().enumerate() {
                for variant in self::variants(element) {
                    let mut with = array.clone();
                    with[index] = variant;
                    variants.push(Value::Array(with));
                }
            }
            variants.push(Value::Array([array.as_slice(), array.as_slice()].concat()));
        }
        _ => {}
    }
    variants
}

/// Another implementation of JSON Schema judges the same values. It knows nothing of the bounds of formats.
#[test]
fn another_implementation_agrees() {
    let mut judged = 0;
    for sample in samples() {
        let schema = hard_schema(sample.method);
        let validator = jsonschema::draft202012::new(&schema).unwrap();
        for value in sample.values.iter().flat_map(variants) {
            let violations = check(&schema, &value).unwrap();
            let refusal = violations.iter().find(|violation| violation.kind == ViolationKind::Invalid);
            let is_of_format = refusal.is_some_and(|violation| violation.message.contains(" from "));
            assert!(
                refusal.is_none() == validator.is_valid(&value) || is_of_format,
                "{}: {value}: {refusal:?}",
                sample.method
            );
            judged += 1;
        }
    }
    assert!(judged > 1_000, "only {judged} values");
}
