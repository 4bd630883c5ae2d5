//! Reads a request, and checks its revision and its headers against its body.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::json;
use serde_json::value::RawValue;

use super::reply::Failure;
use crate::json::decode::present;
use crate::jsonrpc::{INVALID_PARAMS, INVALID_REQUEST, PARSE_ERROR, StructAsMap};
use crate::log::{Excerpt, brief};

/// The revisions of the protocol, the newest first. Only the first is stateless.
pub(super) const REVISIONS: [&str; 4] = ["2026-07-28", "2025-11-25", "2025-06-18", BATCH_REVISION];
/// Those whose clients begin with `initialize`.
pub(super) const HANDSHAKE_REVISIONS: [&str; 3] = [REVISIONS[1], REVISIONS[2], REVISIONS[3]];
/// The only one that has batches.
const BATCH_REVISION: &str = "2025-03-26";

const HEADER_MISMATCH: i32 = -32020;
const UNSUPPORTED_REVISION: i32 = -32022;

/// Every reply repeats the id, even an error that no budget counts.
const ID_BYTES_MAX: usize = 1 << 10;

static REVISION: HeaderName = HeaderName::from_static("mcp-protocol-version");
static METHOD: HeaderName = HeaderName::from_static("mcp-method");
static NAME: HeaderName = HeaderName::from_static("mcp-name");

/// A request, or without an id a notification.
#[derive(Deserialize)]
#[serde(expecting = "one request, as an object", bound = "P: Deserialize<'de> + Default")]
pub(super) struct Request<'a, P = Params<'a>> {
    #[serde(borrow, default)]
    jsonrpc: Cow<'a, str>,
    #[serde(borrow, default, deserialize_with = "present")]
    pub(super) id: Option<&'a str>,
    #[serde(borrow, default)]
    pub(super) method: Cow<'a, str>,
    #[serde(default, deserialize_with = "object")]
    pub(super) params: P,
}

/// The parameters of all methods that the server has.
#[derive(Default, Deserialize)]
#[serde(expecting = "an object", rename_all = "camelCase")]
pub(super) struct Params<'a> {
    pub(super) name: Option<String>,
    #[serde(borrow)]
    pub(super) arguments: Option<&'a RawValue>,
    pub(super) protocol_version: Option<String>,
    pub(super) cursor: Option<String>,
    #[serde(borrow, default, rename = "_meta", deserialize_with = "object")]
    pub(super) meta: Meta<'a>,
}

#[derive(Default, Deserialize)]
#[serde(expecting = "an object")]
pub(super) struct Meta<'a> {
    #[serde(rename = "io.modelcontextprotocol/protocolVersion")]
    revision: Option<String>,
    #[serde(borrow, rename = "io.modelcontextprotocol/clientCapabilities")]
    capabilities: Option<&'a RawValue>,
    pub(super) traceparent: Option<String>,
}

/// A struct that cannot be written as an array.
struct Object<T>(T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(StructAsMap(deserializer)).map(Self)
    }
}

/// Some clients send null for an object that they leave out.
fn object<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(deserializer: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.map(|Object(object)| object).unwrap_or_default())
}

/// A failure, with the id of the request if that is valid.
type Unreadable<'a> = (Option<&'a str>, Failure);

impl<'a, P> Request<'a, P> {
    /// Checks all but the parameters.
    fn check_envelope(self) -> Result<Self, Unreadable<'a>> {
        // `id` is raw JSON, so a string still has its quotes.
        let is_id = |id: &str| id.len() <= ID_BYTES_MAX && (id.starts_with('"') || id.parse::<i128>().is_ok());
        if self.id.is_some_and(|id| !is_id(id)) {
            let message = format!("`id` must be an integer, or a string of at most {ID_BYTES_MAX} bytes");
            return Err((None, malformed(INVALID_REQUEST, message)));
        }
        if self.jsonrpc != "2.0" || self.method.is_empty() {
            return Err((self.id, malformed(INVALID_REQUEST, r#"a request needs `"jsonrpc": "2.0"` and a `method`"#)));
        }
        Ok(self)
    }
}

impl<'a> Request<'a> {
    /// Parses a request. The error comes with the id of the request, if that is valid, so that the reply can repeat it.
    pub(super) fn parse(body: &'a [u8]) -> Result<Self, Unreadable<'a>> {
        let text = str::from_utf8(body).map_err(|_| (None, malformed(PARSE_ERROR, "the body is not UTF-8")))?;
        let error = match serde_json::from_str::<Object<Self>>(text) {
            Ok(Object(request)) => return request.check_envelope(),
            Err(error) => error,
        };
        // The error's code depends on what is wrong: the JSON, the request around the parameters, or else those.
        let invalid = |code, what, error| malformed(code, format!("invalid {what}: {}", brief(error)));
        serde_json::from_str::<IgnoredAny>(text).map_err(|error| (None, invalid(PARSE_ERROR, "JSON", error)))?;
        let envelope = serde_json::from_str::<Object<Request<'a, IgnoredAny>>>(text);
        let Object(envelope) = envelope.map_err(|error| (None, invalid(INVALID_REQUEST, "request", error)))?;
        let id = envelope.check_envelope()?.id;
        Err((id, invalid(INVALID_PARAMS, "`params`", error)))
    }

    /// Checks that the revision of MCP is supported, and that the headers agree with the body.
    ///
    /// Returns whether the rules of the stateless revision, `REVISIONS[0]`, apply. They require `params._meta`, and
    /// headers that repeat the method and the tool's name. A notification is exempt, so for it the result is `false`.
    pub(super) fn check_revision(&self, headers: &HeaderMap) -> Result<bool, Failure> {
        let Meta { revision: in_body, capabilities, .. } = &self.params.meta;
        if let Some(revision) = in_body {
            // A request must repeat the revision in the header. A notification, which has no id, may leave it out.
            check_header(headers, &REVISION, revision, self.id.is_some())?;
        }
        let revision = match in_body {
            Some(revision) => Some(revision.as_str()),
            // The handshake has yet to agree on a revision, so its header is ignored.
            None if self.method == "initialize" => None,
            None => headers.get(&REVISION).map(|header| header.to_str().unwrap_or_default()),
        };
        if let Some(other) = revision.filter(|revision| !REVISIONS.contains(revision)).map(Excerpt) {
            let message = format!("the protocol version `{other}` is not supported: use {}", REVISIONS.join(" or "));
            let data = json!({ "supported": REVISIONS, "requested": other.to_string() });
            let error = json!({ "code": UNSUPPORTED_REVISION, "message": message, "data": data });
            return Err(Failure::Protocol(StatusCode::BAD_REQUEST, error));
        }
        let has_stateless_revision = match revision {
            Some(revision) => revision == REVISIONS[0],
            // Only the stateless revision has this method.
            None => self.method == "server/discover",
        };
        let is_stateless = self.id.is_some() && has_stateless_revision;
        let has_capabilities = capabilities.is_some_and(|capabilities| capabilities.get().starts_with('{'));
        let has_required_meta = in_body.is_some() && has_capabilities;
        if is_stateless && !has_required_meta {
            let message = "`params._meta` needs `io.modelcontextprotocol/protocolVersion` and the object \
                           `io.modelcontextprotocol/clientCapabilities`";
            return Err(malformed(INVALID_PARAMS, message));
        }
        // A proxy may route or authorize by these, whatever the revision.
        check_header(headers, &METHOD, &self.method, is_stateless)?;
        if self.method == "tools/call"
            && let Some(name) = &self.params.name
        {
            check_header(headers, &NAME, name, is_stateless)?;
        }
        Ok(is_stateless)
    }
}

/// Whether the client may send batches. Their revision is the only one whose clients need not name it in a header.
pub(super) fn allows_batches(headers: &HeaderMap) -> bool {
    headers.get(&REVISION).is_none_or(|revision| revision == BATCH_REVISION)
}

/// Checks that each header `name` says what the body says. It may be missing unless it `is_required`.
fn check_header(headers: &HeaderMap, name: &HeaderName, in_body: &str, is_required: bool) -> Result<(), Failure> {
    // The name of a tool may also be written as `=?base64?...?=`.
    let decode = |value: &[u8]| STANDARD.decode(value.strip_prefix(b"=?base64?")?.strip_suffix(b"?=")?).ok();
    let agrees_in_base64 = |value: &HeaderValue| decode(value.as_bytes()).as_deref() == Some(in_body.as_bytes());
    let agrees = |value: &HeaderValue| value == in_body || (name == NAME && agrees_in_base64(value));
    let values = headers.get_all(name);
    let is_missing = is_required && values.iter().next().is_none();
    if !is_missing && values.iter().all(agrees) {
        return Ok(());
    }
    Err(malformed(HEADER_MISMATCH, format!("the header `{name}` must be `{}`, as in the body", Excerpt(in_body))))
}

pub(super) fn malformed(code: i32, message: impl Into<String>) -> Failure {
    Failure::new(StatusCode::BAD_REQUEST, code, message)
}
