//! An [`RpcError`] as the status of a gRPC call, and back.
//!
//! The details are messages that any client can unpack: the method's own error, and a `google.rpc.ErrorInfo` that says
//! whether the request was executed.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, STANDARD_PAD_INDIFFERENT};
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, utf8_percent_encode};
use prost::Message as _;
use prost_types::Any;
use serde_json::{Value, json};
use traitwire_schema::Idempotency;

use super::codec::Role;
use super::method::{self, GrpcMethod};
use crate::error::{Code, Executed, RpcError, RpcResult};

pub(crate) static STATUS: HeaderName = HeaderName::from_static("grpc-status");
static MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
static DETAILS: HeaderName = HeaderName::from_static("grpc-status-details-bin");
pub(crate) static RETRY_PUSHBACK: HeaderName = HeaderName::from_static("grpc-retry-pushback-ms");

/// The codes in the order of their numbers, from 1 on.
const CODES: [Code; 16] = [
    Code::Canceled,
    Code::Unknown,
    Code::InvalidArgument,
    Code::DeadlineExceeded,
    Code::NotFound,
    Code::AlreadyExists,
    Code::PermissionDenied,
    Code::ResourceExhausted,
    Code::FailedPrecondition,
    Code::Aborted,
    Code::OutOfRange,
    Code::Unimplemented,
    Code::Internal,
    Code::Unavailable,
    Code::DataLoss,
    Code::Unauthenticated,
];

/// The number of [`Code::Unknown`].
const UNKNOWN_NUMBER: i32 = 2;

/// Clients refuse trailers of more than 8 KiB. These two bounds stay below that: escapes can triple the message to
/// 2,304 bytes, and the status with the message and the details is 4/3 of 3,840 bytes in base64, which is 5,120.
const MESSAGE_BYTES_MAX: usize = 768;
const DETAILS_BYTES_MAX: usize = 3 << 10;

/// Room for the key and the length that precede each detail in a status.
const DETAIL_OVERHEAD_BYTES: usize = 4;

/// The characters that are percent-encoded in `grpc-message`, besides those outside ASCII.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

const TYPE_PREFIX: &str = "type.googleapis.com/";
const ERROR_INFO: &str = "google.rpc.ErrorInfo";
const DOMAIN: &str = "traitwire";
const NOT_EXECUTED: &str = "NOT_EXECUTED";
const MAYBE_EXECUTED: &str = "MAYBE_EXECUTED";
/// The key in an `ErrorInfo` for the JSON of the details that have no message.
const OTHER_DETAILS: &str = "details";

/// `google.rpc.Status`.
#[derive(prost::Message)]
struct Status {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

/// `google.rpc.ErrorInfo`.
#[derive(prost::Message)]
struct ErrorInfo {
    #[prost(string, tag = "1")]
    reason: String,
    #[prost(string, tag = "2")]
    domain: String,
    #[prost(btree_map = "string, string", tag = "3")]
    metadata: BTreeMap<String, String>,
}

fn any(name: &str, value: Vec<u8>) -> Any {
    Any { type_url: format!("{TYPE_PREFIX}{name}"), value }
}

fn type_name(detail: &Any) -> &str {
    detail.type_url.rsplit('/').next().unwrap_or_default()
}

/// A detail as the Connect protocol writes it. A handler can add one in the same form.
fn to_json(detail: &Any) -> Value {
    json!({ "type": type_name(detail), "value": STANDARD_NO_PAD.encode(&detail.value) })
}

/// The message in a detail that has the form of [`to_json`]; `None` for any other detail.
fn from_json(detail: &Value) -> Option<Any> {
    let name = detail.get("type")?.as_str().filter(|name| name.contains('.'))?;
    let value = STANDARD_PAD_INDIFFERENT.decode(detail.get("value")?.as_str()?).ok()?;
    Some(any(name, value))
}

/// The details that fit into `max_bytes`, the most important ones first: whether the request was executed, the method's
/// own error, and the messages that the handler has added.
fn details(error: &RpcError, method: Option<&GrpcMethod>, max_bytes: usize) -> Vec<Any> {
    // The method's own error becomes a binary message. Other details are Protobuf messages already, or are plain JSON,
    // which travels inside the `ErrorInfo`.
    let typed = method.and_then(|method| typed_detail(error, method));
    let mut messages = Vec::new();
    let mut json_details = Vec::new();
    for detail in error.details() {
        let is_sent_as_typed = typed.is_some() && detail.get("error") == error.typed_error();
        if is_sent_as_typed {
            continue;
        }
        match from_json(detail) {
            Some(message) => messages.push(message),
            None => json_details.push(detail),
        }
    }

    let mut candidates = Vec::new();
    // A read-only method has nothing to say about execution, so it needs an `ErrorInfo` only to carry JSON.
    let is_read_only = method.is_some_and(|method| method.descriptor().is_read_only());
    if !is_read_only || !json_details.is_empty() {
        candidates.push(info_detail(error, &json_details, max_bytes));
    }
    candidates.extend(typed);
    candidates.extend(messages);

    let mut fitting = Vec::new();
    let mut bytes_left = max_bytes;
    for detail in candidates {
        let bytes = detail.encoded_len() + DETAIL_OVERHEAD_BYTES;
        if bytes <= bytes_left {
            bytes_left -= bytes;
            fitting.push(detail);
        }
    }
    fitting
}

/// The method's own error as a binary message, if `error` holds one that fits its type.
fn typed_detail(error: &RpcError, method: &GrpcMethod) -> Option<Any> {
    let json = error.typed_json()?;
    // Only a method with an error type of its own has this index into the types of its service.
    let type_index = method.mapped.error?;
    let mut binary = Vec::new();
    method.write(method::Message::Error, json.as_bytes(), &mut binary).ok()?;
    let table = method.table();
    Some(any(&format!("{}.{}", table.package, table.types[type_index].name), binary))
}

/// The `ErrorInfo` that says whether the request was executed. It also carries the details that are only JSON, if they
/// take at most a third of `max_bytes`, so that room is left for the details after it.
fn info_detail(error: &RpcError, json_details: &[&Value], max_bytes: usize) -> Any {
    let mut metadata = BTreeMap::new();
    let text = json!(json_details).to_string();
    if !json_details.is_empty() && text.len() <= max_bytes / 3 {
        metadata.insert(OTHER_DETAILS.to_owned(), text);
    }
    let reason = if error.executed() == Executed::No { NOT_EXECUTED } else { MAYBE_EXECUTED };
    let info = ErrorInfo { reason: reason.to_owned(), domain: DOMAIN.to_owned(), metadata };
    any(ERROR_INFO, info.encode_to_vec())
}

/// A detail in Protobuf's JSON, for people who read an error. `None` unless it is an `ErrorInfo` or the method's own
/// error, since the types of other details are not known here.
fn content(detail: &Any, method: Option<&GrpcMethod>) -> Option<Value> {
    if let Some(ErrorInfo { reason, domain, metadata }) = error_info(detail) {
        return Some(json!({ "reason": reason, "domain": domain, "metadata": metadata }));
    }
    let method = method?;
    let type_index = own_error(detail, method)?;
    let json = method.proto_json().to_json(type_index, &detail.value, Role::Reply, usize::MAX).ok()?;
    serde_json::from_slice(&json).ok()
}

fn error_info(detail: &Any) -> Option<ErrorInfo> {
    if type_name(detail) != ERROR_INFO {
        return None;
    }
    ErrorInfo::decode(&detail.value[..]).ok()
}

/// The index of the type of a detail in the service's table, if that is the method's own error.
fn own_error(detail: &Any, method: &GrpcMethod) -> Option<usize> {
    let type_index = method.mapped.error?;
    let table = method.table();
    let between = type_name(detail).strip_prefix(&table.package)?.strip_suffix(&table.types[type_index].name)?;
    // The server may have put the name of the service before that of the message: `shop.v1.ShopOrderError` in place of
    // `shop.v1.OrderError`.
    let is_own = between == "." || between.strip_prefix('.') == Some(&table.name);
    if is_own { Some(type_index) } else { None }
}

/// An error in the JSON of the Connect protocol.
pub(crate) fn to_connect(error: &RpcError, method: Option<&GrpcMethod>) -> Value {
    let described = |detail: &Any| {
        let mut json = to_json(detail);
        if let Some(content) = content(detail, method) {
            json["debug"] = content;
        }
        json
    };
    let details: Vec<Value> = details(error, method, usize::MAX).iter().map(described).collect();
    json!({ "code": error.code(), "message": error.wire_message(), "details": details })
}

/// Adds the status of a call to its trailers: success if there is no `error`. It also forbids retries if the call may
/// have been executed and its method is not known to be safe to repeat.
pub(crate) fn write(trailers: &mut HeaderMap, error: Option<&RpcError>, method: Option<&GrpcMethod>) {
    let Some(error) = error else {
        trailers.insert(STATUS.clone(), HeaderValue::from_static("0"));
        return;
    };
    let code = code_number(error.code());
    let message = &error.message()[..error.message().floor_char_boundary(MESSAGE_BYTES_MAX)];
    let status = Status { code, message: message.to_owned(), details: details(error, method, DETAILS_BYTES_MAX) };
    trailers.insert(STATUS.clone(), code.into());
    // The value of a header cannot begin or end with a space.
    let to_escape = if message.trim_matches(' ') == message { ESCAPED } else { &const { ESCAPED.add(b' ') } };
    let escaped = HeaderValue::try_from(utf8_percent_encode(message, to_escape).to_string());
    trailers.insert(MESSAGE.clone(), escaped.expect("what cannot be in a header is escaped"));
    if !status.details.is_empty() {
        trailers.insert(DETAILS.clone(), super::encode_binary(&status.encode_to_vec()));
    }
    let may_repeat = method.is_some_and(|method| method.descriptor().idempotency != Idempotency::None);
    if error.executed() == Executed::Unknown && !may_repeat {
        // A negative time forbids the retries that a client's policy would make.
        trailers.insert(RETRY_PUSHBACK.clone(), HeaderValue::from_static("-1"));
    }
}

fn code_number(code: Code) -> i32 {
    for (number, known) in (1..).zip(CODES) {
        if known == code {
            return number;
        }
    }
    UNKNOWN_NUMBER
}

/// The status in the trailers of a call: success, or the error with its details. `None` if they have no status.
pub(crate) fn read(trailers: &HeaderMap, method: &GrpcMethod) -> Option<RpcResult<()>> {
    let number = trailers.get(&STATUS)?.to_str().ok().and_then(|text| text.parse::<usize>().ok());
    let code = match number {
        Some(0) => return Some(Ok(())),
        Some(number) => CODES.get(number - 1).copied().unwrap_or(Code::Unknown),
        None => Code::Unknown,
    };
    let message = trailers.get(&MESSAGE).map(|text| percent_decode(text.as_bytes()).decode_utf8_lossy());
    // Whatever its code, the request may have been executed, unless one of the details below says otherwise.
    let mut error = RpcError::new(code, message.unwrap_or_default()).maybe_executed();
    if let Some(binary) = trailers.get(&DETAILS).and_then(super::decode_binary)
        && let Ok(status) = Status::decode(&binary[..])
    {
        for detail in &status.details {
            error = add_detail(error, detail, method);
        }
    }
    Some(Err(error.written_by_server()))
}

/// Adds a received detail to `error`. Traitwire's `ErrorInfo` says whether the request was executed, and carries the
/// details that are only JSON. The method's own error becomes the typed error. Any other message is kept, in base64.
fn add_detail(mut error: RpcError, detail: &Any, method: &GrpcMethod) -> RpcError {
    if let Some(info) = error_info(detail)
        && info.domain == DOMAIN
    {
        if info.reason == NOT_EXECUTED {
            error = error.not_executed();
        }
        if let Some(text) = info.metadata.get(OTHER_DETAILS)
            && let Ok(json_details) = serde_json::from_str::<Vec<Value>>(text)
        {
            for json_detail in json_details {
                error = error.with_detail(json_detail);
            }
        }
        return error;
    }
    if let Some(json) = own_error_json(detail, method)
        && let Ok(typed) = error.clone().with_typed_error(json)
    {
        return typed;
    }
    error.with_detail(to_json(detail))
}

/// The JSON of a detail, if that is the method's own error.
fn own_error_json(detail: &Any, method: &GrpcMethod) -> Option<String> {
    let type_index = own_error(detail, method)?;
    let json = method.codec().to_json(type_index, &detail.value, Role::Reply, usize::MAX).ok()?;
    String::from_utf8(json).ok()
}
