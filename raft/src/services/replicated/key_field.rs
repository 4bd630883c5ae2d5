//! An idempotency key among the arguments of a call, where MCP tools and some other APIs have it.

use std::sync::LazyLock;

use memchr::memmem::Finder;
use schemars::SchemaGenerator;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use traitwire::{MethodDescriptor, Parameters, RpcError, RpcResult};

/// What all spellings of the field contain.
const STEM: &str = "dempotency";

#[derive(Deserialize)]
struct WithKey<'a> {
    #[serde(borrow, alias = "idempotencyKey", alias = "IdempotencyKey", alias = "_idempotency_key")]
    #[serde(alias = "idempotency-key", alias = "Idempotency-Key")]
    idempotency_key: Option<&'a RawValue>,
}

/// Whether the arguments may have a key. This spares nearly all calls the parsing.
pub(super) fn is_mentioned(arguments: &str) -> bool {
    static FINDER: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(STEM));
    FINDER.find(arguments.as_bytes()).is_some() && arguments.trim_ascii_start().starts_with('{')
}

/// The key in an object of arguments. Null and the empty string stand for none, and a number for its digits.
pub(super) fn read(arguments: &str) -> RpcResult<Option<String>> {
    let invalid = |_| RpcError::invalid_argument("`idempotency_key` must be one string").not_executed();
    let WithKey { idempotency_key } = serde_json::from_str(arguments).map_err(invalid)?;
    let Some(json) = idempotency_key.map(RawValue::get) else { return Ok(None) };
    if json.parse::<f64>().is_ok() {
        return Ok(Some(json.to_owned()));
    }
    let key: String = serde_json::from_str(json).map_err(invalid)?;
    Ok(if key.is_empty() { None } else { Some(key) })
}

/// Whether the method may read such a field itself. It is data then, and not a key.
pub(super) fn is_argument_of(method: &MethodDescriptor) -> bool {
    if let Parameters::Fields(names) = method.parameters {
        return names.iter().any(|name| name.contains(STEM));
    }
    let mut generator = SchemaGenerator::default();
    let root = (method.arguments)(&mut generator);
    // The schemas that describe the outermost object. Each is added once, so a cycle of references ends.
    let mut parts = vec![root.as_value()];
    let mut next = 0;
    while let Some(schema) = parts.get(next).copied() {
        let name = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next());
        let mut inner = Vec::from_iter(name.and_then(|name| generator.definitions().get(name)));
        for keyword in ["allOf", "anyOf", "oneOf"] {
            inner.extend(schema[keyword].as_array().into_iter().flatten());
        }
        let is_any_value = inner.is_empty() && schema.get("type").is_none();
        if is_any_value || may_have_field(schema) {
            return true;
        }
        inner.retain(|part| !parts.contains(part));
        parts.extend(inner);
        next += 1;
    }
    false
}

fn may_have_field(schema: &Value) -> bool {
    let allows = |keyword: &&str| schema.get(keyword).is_some_and(|values| values != false);
    let is_map = ["additionalProperties", "patternProperties", "unevaluatedProperties"].iter().any(allows);
    is_map || schema["properties"].as_object().is_some_and(|fields| fields.keys().any(|name| name.contains(STEM)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_a_field_of_the_outermost_object() {
        for (arguments, expected) in [
            (r#"{"a":1,"idempotency_key":"k"}"#, Ok(Some("k"))),
            (r#"{"idempotencyKey":17}"#, Ok(Some("17"))),
            (r#"{"_idempotency_key":""}"#, Ok(None)),
            (r#"{"idempotency_key":null}"#, Ok(None)),
            (r#"{"a":{"idempotency_key":"k"},"b":"idempotency_key"}"#, Ok(None)),
            (r#"{"idempotency_key":["k"]}"#, Err(())),
            (r#"{"idempotency_key":"k","idempotencyKey":"l"}"#, Err(())),
        ] {
            assert!(is_mentioned(arguments));
            assert_eq!(read(arguments).as_ref().map(Option::as_deref).map_err(drop), expected, "{arguments}");
        }
        assert!(!is_mentioned(r#"["idempotency_key"]"#));
    }
}
