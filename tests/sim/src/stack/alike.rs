//! Whether two programs have given the same reply, if they may differ in what needs no new version.

use serde_json::Value;
use traitwire::RpcResult;

/// Errors are alike if they have the same code. Nodes compare more of them, and stop if that differs.
pub(super) fn outcomes(one: &RpcResult<String>, other: &RpcResult<String>) -> bool {
    match (one, other) {
        (Ok(one), Ok(other)) => replies(one, other),
        (Err(one), Err(other)) => one.code() == other.code(),
        (Ok(_), Err(_)) | (Err(_), Ok(_)) => false,
    }
}

/// An object may have fields that the other lacks.
pub(super) fn replies(one: &str, other: &str) -> bool {
    let parsed = || serde_json::from_str(one).ok().zip(serde_json::from_str(other).ok());
    one == other || (one.contains('{') && parsed().is_some_and(|(one, other)| values(&one, &other)))
}

fn values(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Object(one), Value::Object(other)) => {
            let (less, more) = if one.len() <= other.len() { (one, other) } else { (other, one) };
            less.iter().all(|(name, value)| more.get(name).is_some_and(|other| values(value, other)))
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| values(one, other))
        }
        _ => one == other,
    }
}
