//! Idempotency keys in an OpenAPI document: two headers of requests, and one of responses.

use serde_json::{Value, json};

/// The parameters of a command. Their schemas are valid in all versions of OpenAPI.
pub(super) fn parameters(keep_seconds: u64) -> Value {
    json!([
        {
            "name": "Idempotency-Key",
            "in": "header",
            "description": "Makes retries safe: calls with the same key run once and get the same reply, also an \
                error. The same key with another method or other arguments is `invalid_argument`.",
            "schema": { "type": "string", "minLength": 1, "maxLength": 255 },
        },
        {
            "name": "Idempotency-Lifetime",
            "in": "header",
            "description": format!("Keeps the key for this many seconds instead of {keep_seconds}, if that is less."),
            "schema": { "type": "integer", "minimum": 1 },
        },
    ])
}

/// The headers of the reply to a command.
pub(super) fn reply_headers() -> Value {
    json!({ "Idempotent-Replayed": {
        "description": "`true` if an earlier call with the same key has run the command. A replayed error has it too.",
        "schema": { "type": "boolean" },
    } })
}
