//! The fingerprint of all contracts of a program, by which two programs find out quickly whether they agree.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::Catalogue;
use crate::references::subschemas_mut;
use crate::schema::LENGTH_UNIT;

/// Keywords that only explain.
const EXPLANATIONS: [&str; 6] = ["$comment", "deprecated", "description", "examples", "title", LENGTH_UNIT];

/// Keywords whose values are sets, which JSON writes as lists.
const SETS: [&str; 3] = ["enum", "required", "type"];

impl Catalogue {
    /// The fingerprint, as hexadecimal digits. It depends on the contracts of all methods and on the extensions of
    /// services, but not on documentation or on the order of services, methods and aliases. It detects mistakes, not
    /// attacks.
    pub fn fingerprint(&self) -> String {
        format!("{:032x}", fnv1a_128(self.canonical().to_string().as_bytes()))
    }

    /// What the fingerprint hashes: the contracts of all methods, the named types and the extensions of services,
    /// without documentation and in a fixed order.
    fn canonical(&self) -> Value {
        let mut methods = BTreeMap::new();
        for service in self.services() {
            for method in service.methods {
                let messages = self.messages(method);
                let mut aliases = method.aliases.to_vec();
                aliases.sort_unstable();
                // Calls by position depend on the order of the fields.
                let fields = self.fields(&messages.arguments).map(|fields| fields.names());
                // The free function `canonical` removes the documentation of one schema and sorts it.
                let facts = json!({
                    "aliases": aliases,
                    "arguments": canonical(&messages.arguments.schema),
                    "compat": service.compat.as_str(),
                    "error": messages.error.as_ref().map(|error| canonical(&error.schema)),
                    "fields": fields,
                    "idempotency": method.idempotency.as_str(),
                    "reply": canonical(&messages.reply.schema),
                });
                methods.insert(method.name.to_owned(), sorted(facts));
            }
        }
        let types = self.types().iter().map(|(name, schema)| (name.clone(), canonical(schema)));
        let extensions = self.recorded_extensions().into_iter().map(|(key, extensions)| (key, sorted(extensions)));
        // As in a contract, the extensions are stored among the types, under keys such as `Kv.service`.
        let types: Map<_, _> = types.chain(extensions).collect();
        json!({ "methods": Value::Object(methods.into_iter().collect()), "types": types })
    }
}

/// `schema` without explanations, and with sorted keys and sets.
fn canonical(schema: &Value) -> Value {
    sorted(ordered(schema))
}

/// `schema` without explanations, and with sorted keywords and sets. Fields keep the order of their declaration.
pub(crate) fn ordered(schema: &Value) -> Value {
    let mut schema = schema.clone();
    simplify(&mut schema);
    schema
}

/// In `schema` and all its subschemas, removes the keywords that only explain, such as `title`, and sorts the others.
/// Also sorts the lists whose order has no meaning, such as `required`. A struct's field that is called `title` is not
/// a keyword, and stays.
fn simplify(schema: &mut Value) {
    for subschema in subschemas_mut(schema) {
        simplify(subschema);
    }
    let Some(keywords) = schema.as_object_mut() else { return };
    keywords.retain(|keyword, _| !EXPLANATIONS.contains(&keyword.as_str()));
    keywords.sort_keys();
    for keyword in SETS {
        if let Some(Value::Array(values)) = keywords.get_mut(keyword) {
            values.sort_by_cached_key(ToString::to_string);
        }
    }
}

/// `value` with the keys of all objects sorted.
fn sorted(mut value: Value) -> Value {
    value.sort_all_objects();
    value
}

/// FNV-1a with 128 bits (Fowler, Noll, Vo).
fn fnv1a_128(bytes: &[u8]) -> u128 {
    const OFFSET_BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;
    bytes.iter().fold(OFFSET_BASIS, |hash, &byte| (hash ^ u128::from(byte)).wrapping_mul(PRIME))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{canonical, fnv1a_128};

    #[test]
    fn the_hash_is_the_published_one() {
        assert_eq!(fnv1a_128(b""), 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d);
        assert_eq!(fnv1a_128(b"a"), 0xd228_cb69_6f1a_8caf_7891_2b70_4e4a_8964);
    }

    #[test]
    fn explanations_are_removed_but_fields_with_their_names_stay() {
        let schema = json!({
            "title": "Book",
            "type": ["object", "null"],
            "required": ["title", "description"],
            "properties": {
                "title": { "type": "string", "description": "As printed." },
                "description": { "default": { "title": 1 } }
            },
        });
        let expected = json!({
            "properties": { "description": { "default": { "title": 1 } }, "title": { "type": "string" } },
            "required": ["description", "title"],
            "type": ["null", "object"],
        });
        assert_eq!(canonical(&schema).to_string(), expected.to_string());
    }
}
