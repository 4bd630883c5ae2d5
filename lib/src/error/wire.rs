//! The JSON of an [`RpcError`], which is that of the Connect protocol, and its schema.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::origin::{Author, Origin};
use super::{Cause, Code, Executed, Inner, RpcError, TYPED_ERROR, Uncompared, embedded, is_rounded};

/// The prefix of the types of our own details: the entry about execution, a typed error, or anything else.
const DETAIL_TYPE_PREFIX: &str = "traitwire.";

/// The object that an error is on the wire.
#[derive(Serialize, Deserialize)]
struct WireError<'a, Detail> {
    code: Code,
    #[serde(default)]
    message: Cow<'a, str>,
    #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    details: Vec<Detail>,
}

/// A detail as it is sent.
#[derive(Serialize)]
#[serde(untagged)]
enum SentDetail<'a> {
    Plain(Value),
    /// A typed error with integers that a [`Value`] cannot hold.
    Exact {
        error: &'a RawValue,
        r#type: String,
        value: String,
    },
}

/// The content of a detail with a typed error.
#[derive(Deserialize)]
struct TypedDetail {
    error: Box<RawValue>,
}

impl RpcError {
    /// The error in JSON as documents show it: without what is there for clients of the Connect protocol alone.
    pub(crate) fn to_example(&self) -> Value {
        let executed = self.inner.executed.map(|executed| json!({ "executed": executed }));
        let details: Vec<_> = executed.iter().chain(&self.inner.details).collect();
        let mut example = json!({ "code": self.inner.code, "message": self.wire_message() });
        if !details.is_empty() {
            example["details"] = json!(details);
        }
        example
    }
}

impl Serialize for RpcError {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Inside a typed error, `on_serialize` adapts the error to the method and its caller, and notes it, because the
        // error around it may adopt its code and message.
        embedded::on_serialize(self).write(serializer)
    }
}

impl RpcError {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // The statement about execution is the first detail.
        let executed = self.inner.executed.map(|executed| match self.inner.cause.0 {
            Cause::Outcome => json!({ "executed": executed, "settled": true }),
            _ => json!({ "executed": executed }),
        });
        // This is the original text of a typed error whose integers a `Value` would round.
        let mut exact = self.inner.exact.as_deref().and_then(|exact| serde_json::from_str::<&RawValue>(exact).ok());
        let mut details = Vec::new();
        for detail in executed.iter().chain(&self.inner.details) {
            // The exact JSON is that of the first typed error, so it is used once.
            let exact_of_detail = if detail.get(TYPED_ERROR).is_some() { exact.take() } else { None };
            details.push(match exact_of_detail {
                Some(error) => {
                    // Clients of the Connect protocol read a detail from `value`, the base64 of its JSON.
                    let value = STANDARD_NO_PAD.encode(format!(r#"{{"{TYPED_ERROR}":{error}}}"#));
                    SentDetail::Exact { error, r#type: format!("{DETAIL_TYPE_PREFIX}Error"), value }
                }
                None => SentDetail::Plain(encode_detail(detail)),
            });
        }
        WireError { code: self.inner.code, message: self.wire_message(), details }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for RpcError {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let wire = WireError::<Value>::deserialize(deserializer)?;
        // The original text of a typed error, if a `Value` may have rounded its integers.
        let exact = exact_typed_error(&wire.details);
        let mut details: Vec<Value> = wire.details.into_iter().map(decode_detail).collect();
        // The statement about execution travels as the first detail. It is not one of the error's own details.
        let executed = details
            .first()
            .and_then(|first| first.get("executed"))
            .and_then(|executed| Executed::deserialize(executed).ok());
        let mut cause = Cause::Other;
        if executed.is_some() && details.remove(0)["settled"] == true {
            cause = Cause::Outcome;
        }
        // Inside a typed error, the error around this one may weaken the statement, and says which call it is about.
        let (executed, subject) = embedded::on_deserialize(executed);
        let inner = Inner {
            code: wire.code,
            message: wire.message.into_owned(),
            executed,
            details,
            exact,
            cause: Uncompared(cause),
            origin: Uncompared(Origin { subject, author: Author::Server }),
            foreign: Uncompared::default(),
        };
        Ok(Self { inner: Box::new(inner) })
    }
}

/// The JSON of the first typed error in `entries`, if parsing its entry may have rounded an integer. The base64 in the
/// entry's `value` still has all digits.
fn exact_typed_error(entries: &[Value]) -> Option<String> {
    let entry = entries.iter().find(|entry| entry.get(TYPED_ERROR).is_some())?;
    if !is_rounded(entry) {
        return None;
    }
    let detail: TypedDetail = serde_json::from_slice(&content(entry)?).ok()?;
    Some(detail.error.get().to_owned())
}

/// A detail as an entry of the list `details` on the wire.
///
/// Clients of the Connect protocol recognize a detail by its `type` and read its content from `value`, the base64 of a
/// message. Ours is the JSON of the detail. The detail's own keys are sent as well, for people and simple clients.
fn encode_detail(detail: &Value) -> Value {
    let kind = match detail {
        Value::Object(keys) if keys.contains_key("executed") => "Executed",
        Value::Object(keys) if keys.contains_key(TYPED_ERROR) => "Error",
        _ => "Detail",
    };
    let mut entry = match detail {
        Value::Object(keys) => keys.clone(),
        _ => serde_json::Map::new(),
    };
    entry.insert("type".to_owned(), format!("{DETAIL_TYPE_PREFIX}{kind}").into());
    entry.insert("value".to_owned(), STANDARD_NO_PAD.encode(detail.to_string()).into());
    Value::Object(entry)
}

/// The detail in an entry that [`encode_detail`] made. Any other entry is a detail itself: other servers make such
/// entries.
fn decode_detail(entry: Value) -> Value {
    content(&entry).and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or(entry)
}

/// The JSON of a detail, decoded from the base64 in the `value` of its entry. `None` if Traitwire has not made it.
fn content(entry: &Value) -> Option<Vec<u8>> {
    let kind = entry.get("type")?.as_str()?;
    if !kind.starts_with(DETAIL_TYPE_PREFIX) {
        return None;
    }
    let value = entry.get("value")?.as_str()?;
    STANDARD_NO_PAD.decode(value.trim_end_matches('=')).or_else(|_| STANDARD.decode(value)).ok()
}

impl JsonSchema for RpcError {
    fn schema_name() -> Cow<'static, str> {
        "RpcError".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "object",
            "description": "Why a call failed, in the JSON of the Connect protocol.",
            "properties": {
                "code": generator.subschema_for::<Code>(),
                "message": { "type": "string", "description": "What went wrong, for a person." },
                "details": {
                    "type": "array",
                    "description":
                        "If the method may change state, the first entry says whether the request was executed.",
                    "items": true
                }
            },
            "required": ["code", "message"]
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_json_is_that_of_connect_and_decodes_to_the_same_error() {
        let error = RpcError::unavailable("no leader").with_detail(json!({"hint": 2}));
        let text = serde_json::to_string(&error).unwrap();
        let executed = r#"{"executed":"unknown","type":"traitwire.Executed","value":"eyJleGVjdXRlZCI6InVua25vd24ifQ"}"#;
        let hint = r#"{"hint":2,"type":"traitwire.Detail","value":"eyJoaW50IjoyfQ"}"#;
        let wire = r#"{"code":"unavailable","message":"no leader","details":["#;
        assert_eq!(text, format!("{wire}{executed},{hint}]}}"));
        assert_eq!(serde_json::from_str::<RpcError>(&text).unwrap(), error);
        let before = format!(r#"{wire}{{"executed":"unknown"}},{{"hint":2}}]}}"#);
        assert_eq!(serde_json::from_str::<RpcError>(&before).unwrap(), error);
    }

    #[test]
    fn any_value_can_be_a_detail() {
        for detail in [
            json!(null),
            json!(3),
            json!(["a"]),
            json!("é"),
            json!({}),
            json!({"type": 1, "value": [2]}),
            json!({"type": "google.rpc.RetryInfo", "value": "CgIIPA"}),
            json!({"type": "traitwire.Detail", "value": "%"}),
            json!({"executed": "no", "error": {"x": 1}}),
        ] {
            for executed in [None, Some(Executed::No)] {
                let error = RpcError::internal("x").with_detail(json!(0)).with_detail(detail.clone());
                let error = error.with_executed(executed);
                let text = serde_json::to_value(&error).unwrap();
                for entry in text["details"].as_array().unwrap() {
                    assert!(entry["type"].is_string() && entry["value"].is_string(), "{entry}");
                }
                let back: RpcError = serde_json::from_value(text).unwrap();
                assert_eq!(back.details(), error.details());
            }
        }
    }

    #[test]
    fn long_messages_are_shortened() {
        let error = RpcError::invalid_argument("x".repeat(1 << 20));
        assert!(serde_json::to_string(&error).unwrap().len() < 1_000);
        assert!(crate::jsonrpc::ErrorObject::from(error).message.len() < 1_000);
    }

    #[test]
    fn an_error_of_a_read_only_method_says_nothing_about_execution() {
        let error = RpcError::internal("broken").with_executed(None);
        assert_eq!(serde_json::to_string(&error).unwrap(), r#"{"code":"internal","message":"broken"}"#);
        assert_eq!(error.executed(), Executed::No);
        // For a method that may change state, saying nothing is not a promise.
        assert_eq!(error.for_method(None).executed(), Executed::Unknown);
    }

    #[test]
    fn a_foreign_error_without_details_promises_nothing() {
        let error: RpcError = serde_json::from_str(r#"{"code":"aborted"}"#).unwrap();
        assert_eq!((error.code(), error.message()), (Code::Aborted, ""));
        assert_eq!(error.executed(), Executed::Unknown);
    }

    #[test]
    fn codes_have_one_spelling() {
        for code in [Code::Canceled, Code::InvalidArgument, Code::DataLoss, Code::Unauthenticated] {
            assert_eq!(serde_json::to_value(code).unwrap(), code.as_str());
        }
    }
}
