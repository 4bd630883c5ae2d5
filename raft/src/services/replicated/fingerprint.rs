//! A hash of a call that does not depend on how its JSON was written. Snapshots hold it, so it never changes.
//!
//! `{"a":1,"b":"x"}` and `{ "b": "x", "a": 1.0, "tags": [] }` have the same hash if `tags` is optional. The node that
//! receives a call computes it, so that a repeated idempotency key can be compared with its first call.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use schemars::SchemaGenerator;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Value, json};
use traitwire::MethodDescriptor;
use xxhash_rust::xxh3::xxh3_64_with_seed as hash;

/// Hashes the calls of one method.
#[derive(Default)]
pub(super) struct Fingerprinter {
    /// The hashes of members that only state a default. Protocols differ in whether they send those.
    defaults: BTreeSet<u64>,
}

/// Keeps values of different types apart.
enum Kind {
    Null = 0,
    Bool = 1,
    Integer = 2,
    Float = 3,
    Text = 4,
    Array = 5,
    Object = 6,
}

impl Fingerprinter {
    pub(super) fn new(method: &MethodDescriptor) -> Self {
        let mut generator = SchemaGenerator::default();
        let root = (method.arguments)(&mut generator);
        Self::for_schemas(generator.definitions().values().chain([root.as_value()]).collect())
    }

    /// Collects the defaults of all optional fields in these schemas, at any depth.
    fn for_schemas(mut schemas: Vec<&Value>) -> Self {
        // A fingerprinter that knows no defaults, and so leaves no member out of a hash.
        let without_defaults = Self::default();
        // The hash of each field's name, with the hashes of the defaults that fields of this name have.
        let mut defaults_by_name = BTreeMap::<u64, BTreeSet<u64>>::new();
        while let Some(schema) = schemas.pop() {
            for (name, field) in schema["properties"].as_object().into_iter().flatten() {
                if is_required(schema, name) {
                    continue;
                }
                let name = hash(name.as_bytes(), Kind::Text as u64);
                let default = without_defaults.hash_json(&default_value(field).to_string());
                defaults_by_name.entry(name).or_default().insert(default);
            }
            match schema {
                Value::Object(members) => schemas.extend(members.values()),
                Value::Array(items) => schemas.extend(items),
                Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
            }
        }
        let mut defaults = BTreeSet::new();
        for (name, values) in defaults_by_name {
            // A member is recognized by its name alone. So if fields of one name have different defaults in different
            // types, none of them counts as a default.
            if values.len() == 1
                && let Some(value) = values.first()
            {
                // This is the hash that the member `"name": default` has in a call.
                defaults.insert(pair(name, *value));
            }
        }
        Self { defaults }
    }

    pub(super) fn hash_call(&self, method: &str, arguments: &str) -> u64 {
        hash(method.as_bytes(), self.hash_json(arguments))
    }

    /// Hashes the value that a JSON text stands for, through the `Visitor` below. JSON that is too deep for the parser
    /// counts by its text.
    fn hash_json(&self, json: &str) -> u64 {
        let mut parser = serde_json::Deserializer::from_str(json);
        self.deserialize(&mut parser).unwrap_or_else(|_| hash(json.as_bytes(), 0))
    }
}

fn is_required(schema: &Value, name: &str) -> bool {
    schema["required"].as_array().is_some_and(|names| names.iter().any(|required| required == name))
}

/// The value that an absent field stands for: the `default` in its schema, or else the empty value of its type. The
/// schema has no `default` if serde would skip that value when writing, as is common for an empty list.
fn default_value(field: &Value) -> Value {
    field.get("default").cloned().unwrap_or_else(|| match field["type"].as_str() {
        Some("array") => json!([]),
        Some("object") => json!({}),
        Some("boolean") => json!(false),
        Some("integer" | "number") => json!(0),
        Some("string") => json!(""),
        _ => Value::Null,
    })
}

/// Combines two hashes. Their order matters.
fn pair(first: u64, second: u64) -> u64 {
    hash(&(u128::from(first) << 64 | u128::from(second)).to_le_bytes(), 0)
}

impl<'de> DeserializeSeed<'de> for &Fingerprinter {
    type Value = u64;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<u64, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &Fingerprinter {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E: Error>(self) -> Result<u64, E> {
        Ok(pair(Kind::Null as u64, 0))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<u64, E> {
        Ok(pair(Kind::Bool as u64, value.into()))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<u64, E> {
        self.visit_i128(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<u64, E> {
        self.visit_i128(value.into())
    }

    fn visit_i128<E: Error>(self, value: i128) -> Result<u64, E> {
        Ok(hash(&value.to_le_bytes(), Kind::Integer as u64))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<u64, E> {
        // `1.0` must have the hash of `1`.
        let is_integer = value as i128 as f64 == value;
        if is_integer { self.visit_i128(value as i128) } else { Ok(pair(Kind::Float as u64, value.to_bits())) }
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<u64, E> {
        Ok(hash(value.as_bytes(), Kind::Text as u64))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<u64, A::Error> {
        // With `self` as the seed, each item is read as its hash. Chaining them makes their order count.
        let mut chain = 0;
        while let Some(item) = items.next_element_seed(self)? {
            chain = pair(chain, item);
        }
        Ok(pair(Kind::Array as u64, chain))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<u64, A::Error> {
        // A sum does not depend on the order of the members.
        let mut sum = 0_u64;
        // With `self` as the seed, the name and the value are read as their hashes.
        while let Some((name, value)) = members.next_entry_seed(self, self)? {
            let member = pair(name, value);
            if !self.defaults.contains(&member) {
                sum = sum.wrapping_add(member);
            }
        }
        Ok(pair(Kind::Object as u64, sum))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_meaning_of_arguments_counts() {
        let inner = json!({ "properties": { "size": { "default": 2 } } });
        let fields = json!({ "a": {}, "note": {}, "tags": { "type": "array" }, "size": { "default": 1 }, "in": inner });
        let hasher = Fingerprinter::for_schemas(vec![&json!({ "required": ["a"], "properties": fields })]);
        let meanings: &[&[&str]] = &[
            &[r#"{"a":1,"b":"x"}"#, r#"{ "b": "\u0078", "a": 1.0 }"#, r#"{"tags":[],"a":1,"note":null,"b":"x"}"#],
            &[r#"{"a":"x","b":1}"#],
            &["{}", r#"{"note":null}"#],
            &[r#"{"a":null}"#],
            &[r#"{"note":0}"#],
            &[r#"{"size":1}"#],
            &[r#"{"size":2}"#],
            &["[1,2]"],
            &["[2,1]"],
            &["[[1],2]"],
            &["[]"],
            &["1.5"],
            &["-1"],
            &["18446744073709551615"],
            &["18446744073709551614"],
        ];
        let mut seen = BTreeSet::from([hasher.hash_call("other", "{}")]);
        for forms in meanings {
            let hashes: BTreeSet<_> = forms.iter().map(|json| hasher.hash_call("add", json)).collect();
            assert!(hashes.len() == 1 && hashes.is_disjoint(&seen), "{forms:?}");
            seen.extend(hashes);
        }
    }

    #[test]
    fn stored_fingerprints_stay_valid() {
        let hash = Fingerprinter::default().hash_call("add", r#"{"a":[null,true,-1,0.5,"x"]}"#);
        assert_eq!(hash, 16_645_427_750_678_191_495);
    }
}
