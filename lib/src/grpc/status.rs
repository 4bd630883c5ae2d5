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
use super::method::GrpcMethod;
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

/// Clients refuse trailers of more than 8 KiB. These two bounds stay below that with escapes and base64.
const MESSAGE_BYTES_MAX: usize = 768;
const DETAILS_BYTES_MAX: usize = 3 << 10;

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

fn from_json(detail: &Value) -> Option<Any> {
    let name = detail.get("type")?.as_str().filter(|name| name.contains('.'))?;
    Some(any(name, STANDARD_PAD_INDIFFERENT.decode(detail.get("value")?.as_str()?).ok()?))
}

/// The details that fit into `max_bytes`, the most important ones first.
fn details(error: &RpcError, method: Option<&GrpcMethod>, max_bytes: usize) -> Vec<Any> {
    let typed = method.zip(error.typed_json()).and_then(|(method, json)| {
        let (at, table, mut binary) = (method.mapped.error?, method.table(), Vec::new());
        method.codec().to_binary(at, json.as_bytes(), Role::Reply, &mut binary).ok()?;
        Some(any(&format!("{}.{}", table.package, table.types[at].name), binary))
    });
    let rest = error.details().iter().filter(|it| typed.is_none() || it.get("error") != error.typed_error());
    let (messages, others): (Vec<_>, Vec<_>) = rest.partition(|detail| from_json(detail).is_some());
    let is_read_only = method.is_some_and(|method| method.descriptor().is_read_only());
    let info = (!is_read_only || !others.is_empty()).then(|| {
        let others = Some(json!(others).to_string()).filter(|text| text != "[]" && text.len() <= max_bytes / 3);
        let info = ErrorInfo {
            reason: if error.executed() == Executed::No { NOT_EXECUTED } else { MAYBE_EXECUTED }.to_owned(),
            domain: DOMAIN.to_owned(),
            metadata: others.map(|text| (OTHER_DETAILS.to_owned(), text)).into_iter().collect(),
        };
        any(ERROR_INFO, info.encode_to_vec())
    });
    let mut left = max_bytes;
    let all = info.into_iter().chain(typed).chain(messages.into_iter().filter_map(from_json));
    all.filter(|detail| left.checked_sub(detail.encoded_len() + 4).map(|rest| left = rest).is_some()).collect()
}

/// A detail in Protobuf's JSON, for people who read an error.
fn content(detail: &Any, method: Option<&GrpcMethod>) -> Option<Value> {
    if let Some(ErrorInfo { reason, domain, metadata }) = error_info(detail) {
        return Some(json!({ "reason": reason, "domain": domain, "metadata": metadata }));
    }
    let (method, at) = method.and_then(|method| Some((method, own_error(detail, method)?)))?;
    serde_json::from_slice(&method.proto_json().to_json(at, &detail.value, Role::Reply, usize::MAX).ok()?).ok()
}

fn error_info(detail: &Any) -> Option<ErrorInfo> {
    (type_name(detail) == ERROR_INFO).then(|| ErrorInfo::decode(&detail.value[..]).ok())?
}

/// The place of the type of a detail, if that is the method's own error.
fn own_error(detail: &Any, method: &GrpcMethod) -> Option<usize> {
    let (at, table) = (method.mapped.error?, method.table());
    let between = type_name(detail).strip_prefix(&table.package)?.strip_suffix(&table.types[at].name)?;
    // The server may have put the name of the service before that of the message.
    (between == "." || between.strip_prefix('.') == Some(&table.name)).then_some(at)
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

/// Adds the status of a call to its trailers.
pub(crate) fn write(trailers: &mut HeaderMap, error: Option<&RpcError>, method: Option<&GrpcMethod>) {
    let Some(error) = error else {
        trailers.insert(STATUS.clone(), HeaderValue::from_static("0"));
        return;
    };
    let code = (1..).zip(CODES).find(|(_, code)| *code == error.code()).map_or(2, |(number, _)| number);
    let message = &error.message()[..error.message().floor_char_boundary(MESSAGE_BYTES_MAX)];
    let status = Status { code, message: message.to_owned(), details: details(error, method, DETAILS_BYTES_MAX) };
    trailers.insert(STATUS.clone(), code.into());
    // The value of a header cannot begin or end with a space.
    let escaped = if message.trim_matches(' ') == message { ESCAPED } else { &const { ESCAPED.add(b' ') } };
    let escaped = HeaderValue::try_from(utf8_percent_encode(message, escaped).to_string());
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

/// The status in the trailers of a call; `None` if there is none.
pub(crate) fn read(trailers: &HeaderMap, method: &GrpcMethod) -> Option<RpcResult<()>> {
    let number = trailers.get(&STATUS)?.to_str().ok().and_then(|text| text.parse::<usize>().ok());
    let code = match number {
        Some(0) => return Some(Ok(())),
        number => number.and_then(|number| CODES.get(number - 1)).copied().unwrap_or(Code::Unknown),
    };
    let message = trailers.get(&MESSAGE).map(|text| percent_decode(text.as_bytes()).decode_utf8_lossy());
    // Only a server that says so has not executed the request.
    let error = RpcError::new(code, message.unwrap_or_default()).maybe_executed();
    let status = trailers.get(&DETAILS).and_then(super::decode_binary).and_then(|it| Status::decode(&it[..]).ok());
    let details = status.map(|status| status.details).unwrap_or_default();
    Some(Err(details.iter().fold(error, |error, detail| add_detail(error, detail, method))))
}

fn add_detail(error: RpcError, detail: &Any, method: &GrpcMethod) -> RpcError {
    if let Some(info) = error_info(detail).filter(|info| info.domain == DOMAIN) {
        let error = if info.reason == NOT_EXECUTED { error.not_executed() } else { error };
        let others = info.metadata.get(OTHER_DETAILS).and_then(|text| serde_json::from_str::<Vec<_>>(text).ok());
        return others.into_iter().flatten().fold(error, RpcError::with_detail);
    }
    let typed = own_error(detail, method).and_then(|at| {
        let json = method.codec().to_json(at, &detail.value, Role::Reply, usize::MAX).ok()?;
        error.clone().with_typed_error(String::from_utf8(json).ok()?).ok()
    });
    typed.unwrap_or_else(|| error.with_detail(to_json(detail)))
}
