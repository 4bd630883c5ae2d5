//! Changes one part of a value, and keeps the rest.

use fastrand::Rng;
use serde_json::Value;

/// Replaces one part of `value` by the same part of `other`, or repeats an item of a list.
pub(super) fn change_one_part(value: &mut Value, other: Value, random: &mut Rng) {
    match (value, other) {
        (Value::Object(fields), Value::Object(mut others)) if others.keys().any(|name| fields.contains_key(name)) => {
            let names: Vec<String> = fields.keys().chain(others.keys()).cloned().collect();
            let Some(name) = random.choice(names) else { return };
            match (fields.get_mut(&name), others.remove(&name)) {
                (Some(field), Some(other)) => change_one_part(field, other, random),
                (None, Some(other)) => drop(fields.insert(name, other)),
                (_, None) => drop(fields.remove(&name)),
            }
        }
        (Value::Array(items), Value::Array(mut others)) if !items.is_empty() && random.u8(..4) > 0 => {
            let position = random.usize(..items.len());
            match others.pop() {
                Some(other) if random.bool() => change_one_part(&mut items[position], other, random),
                // A further item may fail after the earlier ones have had their effect.
                Some(other) if random.bool() => items.push(other),
                Some(_) | None => items.push(items[position].clone()),
            }
        }
        (value, other) => *value = other,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;

    use super::*;

    #[test]
    fn one_part_changes() {
        let mut random = Rng::with_seed(1);
        let mut results = BTreeSet::new();
        for _ in 0..500 {
            let mut value = json!({ "id": 1, "lines": [2], "note": "a" });
            change_one_part(&mut value, json!({ "id": 7, "lines": [8, 9] }), &mut random);
            results.insert(value.to_string());
        }
        let expected = [
            json!({ "id": 7, "lines": [2], "note": "a" }),
            json!({ "id": 1, "lines": [9], "note": "a" }),
            json!({ "id": 1, "lines": [2, 9], "note": "a" }),
            json!({ "id": 1, "lines": [2, 2], "note": "a" }),
            json!({ "id": 1, "lines": [8, 9], "note": "a" }),
            json!({ "id": 1, "lines": [2] }),
        ];
        assert_eq!(results, expected.iter().map(Value::to_string).collect());
    }
}
