//! The unusual arguments with which calls have succeeded.
//!
//! A name that is not ASCII may pass the first step of a workflow, and break the third. A random one would seldom get
//! that far, since most are refused at once.

use std::collections::BTreeMap;

use fastrand::Rng;
use serde_json::Value;

use super::target::Request;

/// How many values are kept of each argument.
const VALUES_MAX: usize = 12;

/// A number from here on is unusual.
const LARGE_NUMBER: f64 = 1_001.0;

/// The values by the names of their method and their argument.
#[derive(Default)]
pub(super) struct AcceptedValues(BTreeMap<(&'static str, String), Vec<Value>>);

impl AcceptedValues {
    /// Notes the arguments of a call that has succeeded. `returned` has all that the service has said before it.
    pub(super) fn add<'a>(
        &mut self,
        request: &Request,
        returned: impl Iterator<Item = &'a Value> + Clone,
        random: &mut Rng,
    ) {
        let Value::Object(arguments) = &request.arguments else { return };
        for (name, value) in arguments {
            // An id means nothing in another run.
            if !is_unusual(value) || returned.clone().any(|message| contains(message, value)) {
                continue;
            }
            let values = self.0.entry((request.method.name, name.clone())).or_default();
            if values.contains(value) {
                continue;
            }
            if values.len() == VALUES_MAX {
                values.swap_remove(random.usize(..VALUES_MAX));
            }
            values.push(value.clone());
        }
    }

    /// Puts such values into some arguments of a call.
    pub(super) fn put_into(&self, request: &mut Request, random: &mut Rng) {
        let Value::Object(arguments) = &mut request.arguments else { return };
        for (name, value) in arguments {
            // Later calls often depend on an amount, and seldom on a text.
            let odds = if value.is_string() { 2 } else { 5 };
            if random.u8(..odds) == 0
                && let Some(values) = self.0.get(&(request.method.name, name.clone()))
                && let Some(unusual) = random.choice(values)
            {
                value.clone_from(unusual);
            }
        }
    }
}

fn is_unusual(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(_) => false,
        Value::Number(number) => number.as_f64().is_some_and(|number| !(1.0..LARGE_NUMBER).contains(&number)),
        Value::String(text) => text.is_empty() || text.len() > 40 || !text.bytes().all(|byte| byte.is_ascii_graphic()),
        Value::Array(items) => items.len() != 1 || items.iter().any(is_unusual),
        Value::Object(fields) => fields.values().any(is_unusual),
    }
}

pub(super) fn contains(message: &Value, part: &Value) -> bool {
    match message {
        _ if message == part => true,
        Value::Array(items) => items.iter().any(|item| contains(item, part)),
        Value::Object(fields) => fields.values().any(|field| contains(field, part)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn edges_are_unusual() {
        for value in [json!(0), json!(-1), json!(u64::MAX), json!(""), json!("é"), json!([]), json!([{ "a": 0 }])] {
            assert!(is_unusual(&value), "{value}");
        }
        for value in [json!(1), json!(1_000), json!("INV-7"), json!([2]), json!({ "a": null })] {
            assert!(!is_unusual(&value), "{value}");
        }
    }
}
