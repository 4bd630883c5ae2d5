//! JSON-RPC 2.0 (<https://www.jsonrpc.org/specification>): requests and replies, as server and client read and write
//! them.

mod measured;
pub(crate) mod splitter;

use std::borrow::Cow;

use bytes::Bytes;
use serde::de::{IgnoredAny, Visitor};
use serde::{Deserialize, Deserializer, Serialize, forward_to_deserialize_any};
use serde_json::value::RawValue;

use crate::error::{Code, RpcError, RpcResult};
use crate::json::decode::present;

/// The body is not valid JSON.
pub(crate) const PARSE_ERROR: i32 = -32700;
/// The JSON is not a valid request.
pub(crate) const INVALID_REQUEST: i32 = -32600;
/// The server has no such method.
pub(crate) const METHOD_NOT_FOUND: i32 = -32601;
/// The arguments are invalid.
pub(crate) const INVALID_PARAMS: i32 = -32602;
/// An invariant of the server is broken.
pub(crate) const INTERNAL_ERROR: i32 = -32603;
/// Any other error. `data` holds the error object of the Connect protocol.
pub(crate) const SERVER_ERROR: i32 = -32000;

/// A request, or a notification if `id` is missing.
///
/// Four members are extensions. `timeout_ms` and `traceparent` would otherwise be HTTP headers, but can differ between
/// the calls of one batch. `message` changes how `params` is read, see [`Request::arguments`]. `length` is explained in
/// [`measured`].
#[derive(Debug, Deserialize)]
pub(crate) struct Request<'a> {
    #[serde(borrow)]
    pub(crate) jsonrpc: Cow<'a, str>,
    #[serde(borrow)]
    pub(crate) method: Cow<'a, str>,
    #[serde(borrow, default, deserialize_with = "present")]
    pub(crate) params: Option<&'a str>,
    #[serde(default)]
    pub(crate) message: bool,
    // A null id is an id. Only a missing one makes a notification.
    #[serde(borrow, default, deserialize_with = "present")]
    pub(crate) id: Option<&'a str>,
    #[serde(default)]
    pub(crate) timeout_ms: Option<u64>,
    #[serde(borrow, default)]
    pub(crate) traceparent: Option<Cow<'a, str>>,
    /// Whether the request has this member. Then the reply gets one, too.
    #[serde(default, deserialize_with = "is_present")]
    pub(crate) length: bool,
}

/// The arguments in a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Arguments<'a> {
    /// There is no `params`.
    Missing,
    /// A null. It is the message of a method that accepts null, and means no arguments for any other.
    Null,
    /// The whole message.
    Message(&'a str),
    /// The fields of the message in their order. For a message without fields, the message as the only element.
    ByPosition(&'a str),
}

impl<'a> Request<'a> {
    /// Reads the arguments from `params`.
    ///
    /// JSON-RPC has no form for a message that is not an object: an array holds positional arguments, and scalars are
    /// not allowed. Such a message is sent as the only element of an array, with `"message": true` beside it. Servers
    /// that do not know this extension see one positional argument, which usually means the same.
    pub(crate) fn arguments(&self) -> Result<Arguments<'a>, &'static str> {
        let Some(params) = self.params else { return Ok(Arguments::Missing) };
        if self.message {
            let message = serde_json::from_str::<[&RawValue; 1]>(params);
            return match message {
                Ok([message]) => Ok(Arguments::Message(message.get())),
                Err(_) => Err("with `\"message\": true`, `params` must be an array of one element"),
            };
        }
        // `params` is one JSON value, so its first byte tells its type: `n` begins `null`.
        Ok(match params.as_bytes()[0] {
            b'n' => Arguments::Null,
            b'[' => Arguments::ByPosition(params),
            _ => Arguments::Message(params),
        })
    }
}

/// A request that must be an object. For a struct, serde also accepts an array of the fields in their order.
pub(crate) struct ObjectRequest<'a>(pub(crate) Request<'a>);

impl<'de: 'a, 'a> Deserialize<'de> for ObjectRequest<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Request::deserialize(StructAsMap(deserializer)).map(Self)
    }
}

/// A deserializer that reads structs from objects only.
pub(crate) struct StructAsMap<D>(pub(crate) D);

impl<'de, D: Deserializer<'de>> Deserializer<'de> for StructAsMap<D> {
    type Error = D::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_any(visitor)
    }

    /// Asks for a map, so that an array of the fields is rejected.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_map(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

/// Skips the value of a member. Serde calls this only for a member that is there.
fn is_present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    IgnoredAny::deserialize(deserializer).map(|_| true)
}

/// A reply as the client reads it.
#[derive(Debug, Deserialize)]
pub(crate) struct ReplyObject<'a> {
    #[serde(default)]
    pub(crate) id: Option<u64>,
    #[serde(borrow, default, deserialize_with = "present")]
    pub(crate) result: Option<&'a str>,
    #[serde(default)]
    pub(crate) error: Option<ErrorObject>,
}

impl ReplyObject<'_> {
    /// What the reply says. `bytes` contain its text, so that the result needs no copy.
    pub(crate) fn into_result(self, bytes: &Bytes) -> RpcResult<Bytes> {
        match (self.result, self.error) {
            (Some(result), None) => Ok(bytes.slice_ref(result.as_bytes())),
            (_, Some(error)) => Err(error.into()),
            (None, None) => Err(RpcError::internal("the server's reply has neither a result nor an error")),
        }
    }
}

/// The error of a reply.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ErrorObject {
    pub(crate) code: i32,
    pub(crate) message: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) data: Option<RpcError>,
}

impl From<RpcError> for ErrorObject {
    fn from(error: RpcError) -> Self {
        let code = match error.code() {
            Code::InvalidArgument => INVALID_PARAMS,
            Code::Unimplemented => METHOD_NOT_FOUND,
            Code::Internal => INTERNAL_ERROR,
            _ => SERVER_ERROR,
        };
        Self { code, message: error.wire_message().into_owned(), data: Some(error) }
    }
}

impl From<ErrorObject> for RpcError {
    fn from(object: ErrorObject) -> Self {
        // Without `data`, the answer came from another implementation of JSON-RPC, and the code is all there is.
        object.data.unwrap_or_else(|| {
            let code = match object.code {
                INVALID_PARAMS | INVALID_REQUEST | PARSE_ERROR => Code::InvalidArgument,
                METHOD_NOT_FOUND => Code::Unimplemented,
                INTERNAL_ERROR => Code::Internal,
                _ => Code::Unknown,
            };
            Self::new(code, object.message).written_by_server()
        })
    }
}

/// Whether a JSON text is an array, by its first character: a batch, or arguments by position.
pub(crate) fn is_array(json: &[u8]) -> bool {
    first_byte(json) == Some(b'[')
}

/// The first character of a JSON text, which decides the kind of its value.
fn first_byte(json: &[u8]) -> Option<u8> {
    json.iter().copied().find(|byte| !byte.is_ascii_whitespace())
}

/// Reads the requests of a batch if all of them are as stubs write them. `None` if they need a parser, or if there are
/// more than `max_requests`.
pub(crate) fn stub_requests(batch: &str, max_requests: usize) -> Option<Vec<ObjectRequest<'_>>> {
    measured::elements(batch, max_requests, |text| {
        measured::request(text).map(|(request, rest)| (ObjectRequest(request), rest))
    })
}

/// Reads a reply. One that states the length of its result needs no JSON parser.
pub(crate) fn reply(object: &[u8]) -> serde_json::Result<ReplyObject<'_>> {
    // `measured::reply` also returns the text after the reply, which must be empty here.
    match std::str::from_utf8(object).ok().and_then(measured::reply) {
        Some((reply, "")) => Ok(reply),
        Some(_) | None => serde_json::from_slice(object),
    }
}

/// Reads the replies in an array. `None` if it is not one, is empty or incomplete, or has white space before its
/// opening bracket or after a reply.
pub(crate) fn replies(array: &str) -> Option<Vec<ReplyObject<'_>>> {
    // The closure reads one reply, and returns it with the text after it.
    measured::elements(array, usize::MAX, |text| {
        if let Some(reply_and_rest) = measured::reply(text) {
            return Some(reply_and_rest);
        }
        // Errors, and replies without a length, need a parser. It reads one value and says where that ends.
        let mut values = serde_json::Deserializer::from_str(text).into_iter();
        let reply = values.next()?.ok()?;
        let rest = text.get(values.byte_offset()..)?;
        Some((reply, rest))
    })
}

/// Appends a request. `arguments` is JSON already; [`Request::arguments`] explains how it is placed in `params`.
pub(crate) fn write_request(
    out: &mut Vec<u8>,
    id: usize,
    method: &str,
    arguments: &[u8],
    timeout_ms: Option<u64>,
    traceparent: Option<&str>,
) {
    out.extend_from_slice(measured::HEAD.as_bytes());
    write_json(out, &id);
    if let Some(timeout_ms) = timeout_ms {
        out.extend_from_slice(measured::TIMEOUT.as_bytes());
        write_json(out, &timeout_ms);
    }
    out.extend_from_slice(measured::METHOD.as_bytes());
    write_json(out, method);
    // An object is `params` itself, after its length. Any other value is wrapped: `7` becomes
    // `"params":[7],"message":true`.
    match first_byte(arguments) {
        Some(b'{') => {
            out.extend_from_slice(measured::LENGTH.as_bytes());
            write_json(out, &arguments.len());
            out.extend_from_slice(measured::PARAMS.as_bytes());
            out.extend_from_slice(arguments);
        }
        // The message is empty, as the body of a request that is sent alone would be.
        None => {}
        Some(_) => {
            out.extend_from_slice(measured::PARAMS.as_bytes());
            out.push(b'[');
            out.extend_from_slice(arguments);
            out.extend_from_slice(b"],\"message\":true");
        }
    }
    if let Some(traceparent) = traceparent {
        out.extend_from_slice(b",\"traceparent\":");
        write_json(out, traceparent);
    }
    out.push(b'}');
}

pub(crate) fn write_json<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) {
    serde_json::to_writer(out, value)
        .expect("strings, numbers and errors have a JSON form, and writing to a Vec cannot fail");
}

/// The id of a request, as its reply repeats it.
#[derive(Clone, Debug)]
pub(crate) enum RequestId {
    /// The id of a request from a stub, which expects the length of the result in the reply.
    Measured(u64),
    /// Any other, as JSON.
    Text(Box<str>),
}

impl RequestId {
    /// The id of a request; `None` for a notification. It is `Measured` if it is a `u64` and the request has the member
    /// `length`, as those of stubs do. The reply then states the length of its result.
    pub(crate) fn from_request(request: &Request<'_>) -> Option<Self> {
        let id = request.id?;
        if request.length
            && let Ok(number) = id.parse()
        {
            return Some(Self::Measured(number));
        }
        Some(Self::Text(id.into()))
    }

    /// The id of a reply to something that is not a request.
    pub(crate) fn null() -> Self {
        Self::Text("null".into())
    }

    /// Appends the beginning of a reply, up to and including this id.
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(measured::HEAD.as_bytes());
        match self {
            Self::Measured(id) => write_json(out, id),
            Self::Text(id) => out.extend_from_slice(id.as_bytes()),
        }
    }
}

/// Appends the part of the reply to a successful call that precedes the result, which has `length` bytes.
pub(crate) fn write_result_begin(out: &mut Vec<u8>, id: &RequestId, length: usize) {
    id.write(out);
    if let RequestId::Measured(_) = id {
        out.extend_from_slice(measured::LENGTH.as_bytes());
        write_json(out, &length);
    }
    out.extend_from_slice(measured::RESULT.as_bytes());
}

/// Appends the part that follows the result.
pub(crate) fn write_result_end(out: &mut Vec<u8>) {
    out.push(b'}');
}

/// Appends the reply to a failed call.
pub(crate) fn write_error(out: &mut Vec<u8>, id: &RequestId, error: &ErrorObject) {
    id.write(out);
    out.extend_from_slice(b",\"error\":");
    write_json(out, error);
    out.push(b'}');
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_null_id_is_an_id_and_a_missing_one_is_a_notification() {
        let request: Request<'_> = serde_json::from_str(r#"{"jsonrpc":"2.0","method":"m","id":null}"#).unwrap();
        assert_eq!(request.id, Some("null"));
        let request: Request<'_> = serde_json::from_str(r#"{"jsonrpc":"2.0","method":"m"}"#).unwrap();
        assert!(request.id.is_none());
    }

    /// What a request says, however it was read.
    fn said(request: &Request<'_>) -> String {
        let Request { jsonrpc, method, params, message, id, timeout_ms, traceparent, length } = request;
        format!("{jsonrpc} {method} {params:?} {message} {id:?} {timeout_ms:?} {traceparent:?} {length}")
    }

    proptest! {
        /// Requests and replies mean the same to a JSON parser as to the faster reader.
        #[test]
        fn measured_messages_are_ordinary_json(
            calls in proptest::collection::vec((any::<usize>(), "[a-z._]{1,9}", any::<Option<u64>>(), ".{0,9}"), 1..5),
        ) {
            let mut batch = vec![b'['];
            let mut answers = vec![b'['];
            for (id, method, timeout_ms, text) in &calls {
                for out in [&mut batch, &mut answers] {
                    if out.len() > 1 {
                        out.push(b',');
                    }
                }
                let value = json!({ "text": text }).to_string();
                write_request(&mut batch, *id, method, value.as_bytes(), *timeout_ms, None);
                write_result_begin(&mut answers, &RequestId::Measured(*id as u64), value.len());
                answers.extend_from_slice(value.as_bytes());
                write_result_end(&mut answers);
            }
            batch.push(b']');
            answers.push(b']');
            let batch = String::from_utf8(batch).unwrap();
            let answers = String::from_utf8(answers).unwrap();
            let fast = stub_requests(&batch, calls.len()).unwrap();
            prop_assert!(stub_requests(&batch, calls.len() - 1).is_none());
            let parsed: Vec<Request<'_>> = serde_json::from_str(&batch).unwrap();
            prop_assert!(fast.iter().map(|fast| said(&fast.0)).eq(parsed.iter().map(said)));
            let parsed: Vec<ReplyObject<'_>> = serde_json::from_str(&answers).unwrap();
            let results = |replies: &[ReplyObject<'_>]| {
                replies.iter().map(|reply| (reply.id, reply.result.map(str::to_owned))).collect::<Vec<_>>()
            };
            prop_assert_eq!(results(&replies(&answers).unwrap()), results(&parsed));
        }

        /// At worst, a damaged message fails to parse.
        #[test]
        fn damaged_messages_are_refused(at in any::<prop::sample::Index>(), with in any::<char>()) {
            let good = r#"[{"jsonrpc":"2.0","id":7,"timeout_ms":10,"method":"m","length":10,"params":{"a":"é"}}]"#;
            prop_assert!(stub_requests(good, 1).is_some());
            let mut text: Vec<char> = good.chars().collect();
            let at = at.index(text.len());
            text[at] = with;
            let text: String = text.into_iter().collect();
            if let Some(fast) = stub_requests(&text, 1)
                && let Ok(parsed) = serde_json::from_str::<Vec<Request<'_>>>(&text)
            {
                prop_assert_eq!(said(&fast[0].0), said(&parsed[0]));
            }
            let _never_panics = replies(&text);
        }
    }

    #[test]
    fn replies_are_read_in_any_form() {
        let text = r#"[{"jsonrpc":"2.0","id":1,"length":2,"result":{}},{"id":2,"jsonrpc":"2.0","result":[1]},
            {"jsonrpc":"2.0","id":3,"error":{"code":-32000,"message":"no"}}]"#;
        let found = replies(text).unwrap();
        assert_eq!(
            found.iter().map(|reply| (reply.id, reply.result)).collect::<Vec<_>>(),
            [(Some(1), Some("{}")), (Some(2), Some("[1]")), (Some(3), None)]
        );
        assert!(found[2].error.is_some() && replies("[").is_none() && replies("{}").is_none());
    }
}
