//! Writes results and errors. What a model can act on is a result with `isError`; the rest is a protocol error.

use std::borrow::Cow;

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use traitwire_schema::{Idempotency, Tool};

use crate::error::{Code, Executed, RpcError};
use crate::jsonrpc::{INTERNAL_ERROR, INVALID_REQUEST, write_json};
use crate::server::response::{Rejection, json};

/// Room for all of a usual reply but its content.
const ENVELOPE_BYTES: usize = 320;

const REPLAYED: &str = "This is the reply to an earlier call with the same `idempotency_key`. Nothing ran again.";

const REPLAYED_ERROR: &str = "This is the error of an earlier call with the same `idempotency_key`, and may no longer \
                              apply. Nothing ran again. With a new key, the tool would run again.";

/// What an idempotency key has meant for a tool call.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum KeyUse {
    None,
    /// The model has chosen one, with which it can safely repeat the call.
    InArguments,
    /// The result is the stored one of an earlier call.
    Replayed,
}

/// The reply to one request.
#[derive(Clone, Copy)]
pub(super) struct Reply<'a> {
    pub(super) id: &'a str,
    /// The name and version of the server, which each result has in the stateless revision.
    pub(super) server: Option<&'a RawValue>,
}

impl Reply<'_> {
    /// The reply with this `result`, which must be an object. In MCP's stateless revision it must not be empty,
    /// because its members follow those that describe the server, and a comma.
    pub(super) fn result(self, result: &Value) -> Bytes {
        let result = result.to_string();
        let mut out = self.begin(result.len());
        // `out` is now `{…,"result":{`, perhaps with the server's members. So the result goes in without its own `{`,
        // and a last `}` closes the JSON-RPC reply.
        append(&mut out, [&result[1..], "}"]);
        out.into()
    }

    /// The reply to a tool call whose method has returned the JSON `value`. If it is replayed, a second text tells
    /// the model that this is the stored reply of an earlier call with the same idempotency key.
    pub(super) fn success(self, tool: &Tool, value: &[u8], key: KeyUse) -> Bytes {
        // For valid text, `from_utf8` is several times as fast as `from_utf8_lossy`.
        let mut value = match str::from_utf8(value) {
            Ok(text) => Cow::Borrowed(text),
            Err(_) => String::from_utf8_lossy(value),
        };
        // `structuredContent` must be an object, so a tool may wrap its reply in the field `result` of one.
        if tool.wraps_reply {
            value = [r#"{"result":"#, &value, "}"].concat().into();
        }
        // The value is sent twice, as JSON and as text, and a quarter more is left for the escapes in the text.
        let mut out = self.begin(value.len() * 9 / 4);
        append(&mut out, [r#""structuredContent":"#, &value, r#","content":[{"type":"text","text":"#]);
        write_json(&mut out, &value);
        if key == KeyUse::Replayed {
            append(&mut out, [r#"},{"type":"text","text":""#, REPLAYED, "\""]);
        }
        // This closes the last text and `content`, and then the result and the reply, which `begin` has opened.
        append(&mut out, ["}]}}"]);
        out.into()
    }

    /// The reply to a tool call that has failed, with advice on repeating it. It has no `structuredContent`, which
    /// clients would check against the output schema.
    pub(super) fn error(self, tool: &Tool, error: &RpcError, key: KeyUse) -> Bytes {
        let outcome = match (tool.method.idempotency, error.executed()) {
            _ if key == KeyUse::Replayed => REPLAYED_ERROR,
            (Idempotency::ReadOnly, _) | (_, Executed::No) => "This call had no effect.",
            (Idempotency::Idempotent, _) => "This call may have run. It is safe to repeat.",
            _ if key == KeyUse::InArguments => {
                "This call may have run. It is safe to repeat with the same `idempotency_key`."
            }
            _ => "This call may have run. Check its effect before you repeat it.",
        };
        let typed = error.typed_json().map(|typed| format!("\nError: {typed}")).unwrap_or_default();
        let text = format!("{}: {}{typed}\n{outcome}", error.code(), error.wire_message());
        self.result(&json!({ "isError": true, "content": [{ "type": "text", "text": text }] }))
    }

    /// Everything up to the result's own members.
    fn begin(self, content_bytes: usize) -> Vec<u8> {
        let mut out = Vec::with_capacity(ENVELOPE_BYTES + content_bytes);
        append(&mut out, [r#"{"jsonrpc":"2.0","id":"#, self.id, r#","result":{"#]);
        if let Some(server) = self.server {
            let meta = r#""resultType":"complete","_meta":{"io.modelcontextprotocol/serverInfo":"#;
            append(&mut out, [meta, server.get(), "},"]);
        }
        out
    }
}

fn append<const N: usize>(out: &mut Vec<u8>, parts: [&str; N]) {
    for part in parts {
        out.extend_from_slice(part.as_bytes());
    }
}

/// Why a request gets no result.
pub(super) enum Failure {
    /// It breaks the protocol, as this error object says.
    Protocol(StatusCode, Value),
    /// The server would reject it in any protocol.
    Rejected(Rejection),
}

impl<R: Into<Rejection>> From<R> for Failure {
    fn from(rejection: R) -> Self {
        Self::Rejected(rejection.into())
    }
}

impl Failure {
    pub(super) fn new(status: StatusCode, code: i32, message: impl Into<String>) -> Self {
        Self::Protocol(status, json!({ "code": code, "message": message.into() }))
    }

    /// The response with a JSON-RPC error. `id` is the raw JSON of the request's id, if that is known.
    pub(super) fn into_response(self, id: Option<&str>) -> Response<Body> {
        let id = id.map(|id| format!(r#""id":{id},"#)).unwrap_or_default();
        let body = |error: Value| format!(r#"{{"jsonrpc":"2.0",{id}"error":{error}}}"#).into_bytes();
        let mut response = match self {
            Self::Protocol(status, error) => json(status, body(error)),
            Self::Rejected(rejection) => rejection.into_response_with(|error| {
                // Whether the server is at fault, and not the request.
                let is_ours = matches!(error.code(), Code::Internal | Code::Unavailable);
                let code = if is_ours { INTERNAL_ERROR } else { INVALID_REQUEST };
                body(json!({ "code": code, "message": error.wire_message(), "data": { "code": error.code() } }))
            }),
        };
        if response.status() == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}
