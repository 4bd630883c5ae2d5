//! Reads JSON-RPC requests from a body sent to `/`, and starts the calls that they ask for.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use http::{Extensions, HeaderMap, HeaderValue};
use serde::de::{IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer as _};
use serde_json::value::RawValue;
use tokio::time::Instant;
use traitwire_schema::MethodDescriptor;

use super::replies::Reply;
use crate::call::{Call, ReplyHeaders, TRACEPARENT, earlier};
use crate::error::{Code, RpcError};
use crate::handler::RunningHandler;
use crate::jsonrpc::{self, Arguments, ErrorObject, ObjectRequest, Request, RequestId};
use crate::log::brief;
use crate::server::state::busy::BusyCalls;
use crate::server::state::{ServerCall, ServerState};
use crate::stream::StreamSlot;

/// The method that returns the OpenRPC document (OpenRPC specification, "Service Discovery Method").
const DISCOVER: &str = "rpc.discover";

/// The longest batch that is parsed in a single pass. Parsed requests take more memory than their text, so longer
/// batches are parsed one request at a time.
const SINGLE_PASS_CALLS_MAX: usize = 1_024;

/// What the HTTP request says about all calls in it.
#[derive(Clone)]
pub(in crate::server) struct RequestContext {
    pub(in crate::server) headers: Arc<HeaderMap>,
    pub(in crate::server) extensions: Arc<Extensions>,
    pub(in crate::server) deadline: Option<Instant>,
    /// When the calls arrived. Their own time limits count from here.
    pub(in crate::server) arrived: Instant,
    /// Whether the request comes from a peer, so that its calls have the limits of peers.
    pub(in crate::server) is_peer: bool,
    /// The headers of the response, if it belongs to a single call.
    pub(in crate::server) reply_headers: Option<ReplyHeaders>,
    /// Whether the headers cover more than one call.
    pub(in crate::server) shares_headers: bool,
    /// Set if calls that share a task may get their own.
    pub(in crate::server) busy: Option<Arc<BusyCalls>>,
    /// The stream that the caller sends, while a WebSocket starts its call.
    pub(in crate::server) input: Option<StreamSlot>,
}

/// The elements of a batch that have not been started yet.
///
/// Nearly all batches consist of valid requests only, and parsing these in a single pass takes half the time. Any other
/// batch is split into its elements first, since each mistake gets an error of its own.
pub(in crate::server) enum BatchItems<'a> {
    Parsed(std::vec::IntoIter<ObjectRequest<'a>>),
    Unparsed(std::vec::IntoIter<&'a RawValue>),
}

/// An element of a batch, or a request that is sent alone.
pub(in crate::server) enum BatchItem<'a> {
    Parsed(Request<'a>),
    /// JSON that may not be a request.
    Unparsed(&'a RawValue),
}

impl<'a> Iterator for BatchItems<'a> {
    type Item = BatchItem<'a>;

    fn next(&mut self) -> Option<BatchItem<'a>> {
        match self {
            Self::Parsed(requests) => requests.next().map(|ObjectRequest(request)| BatchItem::Parsed(request)),
            Self::Unparsed(texts) => texts.next().map(BatchItem::Unparsed),
        }
    }
}

impl BatchItems<'_> {
    /// How many elements are left.
    pub(in crate::server) fn left(&self) -> usize {
        match self {
            Self::Parsed(requests) => requests.len(),
            Self::Unparsed(texts) => texts.len(),
        }
    }
}

impl BatchItem<'_> {
    /// Roughly how many bytes of JSON it has.
    pub(in crate::server) fn bytes(&self) -> usize {
        match self {
            Self::Parsed(request) => request.method.len() + request.params.map_or(0, str::len),
            Self::Unparsed(text) => text.get().len(),
        }
    }
}

/// Reads the elements of a batch.
pub(in crate::server) fn items(text: &str, max_calls: usize) -> Result<BatchItems<'_>, ErrorObject> {
    let single_pass_max = max_calls.min(SINGLE_PASS_CALLS_MAX);
    // The batches of stubs need no parser. Any other gets one pass of the parser, which fails if it is long or invalid.
    let parsed =
        jsonrpc::stub_requests(text, single_pass_max).or_else(|| elements(text, single_pass_max).ok().flatten());
    let items = match parsed {
        Some(requests) => BatchItems::Parsed(requests.into_iter()),
        // The batch is only split here, so that each invalid element gets an error of its own later.
        None => BatchItems::Unparsed(texts(text, max_calls)?.into_iter()),
    };
    if items.left() == 0 {
        return Err(empty_batch());
    }
    Ok(items)
}

/// The error of a batch without calls.
pub(super) fn empty_batch() -> ErrorObject {
    invalid("a batch must hold at least one call")
}

/// Reads the elements of a batch without parsing them.
pub(in crate::server) fn texts(text: &str, max_calls: usize) -> Result<Vec<&RawValue>, ErrorObject> {
    elements(text, max_calls).map_err(malformed)?.ok_or_else(|| {
        let message = format!("a batch may hold at most {max_calls} calls: split it");
        RpcError::resource_exhausted(message).into()
    })
}

/// The elements of a JSON array; `None` if there are more than `max_items`. The excess is read and dropped at once:
/// elements of a few bytes each would take far more memory than the body that holds them.
fn elements<'a, T: Deserialize<'a>>(array: &'a str, max_items: usize) -> serde_json::Result<Option<Vec<T>>> {
    struct Elements<T>(usize, PhantomData<T>);
    impl<'de, T: Deserialize<'de>> Visitor<'de> for Elements<T> {
        type Value = Option<Vec<T>>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("an array")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
            let mut items = Vec::new();
            while items.len() < self.0 {
                let Some(item) = elements.next_element()? else { return Ok(Some(items)) };
                items.push(item);
            }
            // `self.0` elements, the maximum, have been read. Any further one makes the result `None`.
            let mut has_more = false;
            while elements.next_element::<IgnoredAny>()?.is_some() {
                has_more = true;
            }
            Ok((!has_more).then_some(items))
        }
    }
    let mut json = serde_json::Deserializer::from_str(array);
    let items = json.deserialize_seq(Elements(max_items, PhantomData))?;
    json.end()?;
    Ok(items)
}

/// Reads a request that is sent alone. Fails only for malformed JSON. Valid JSON that is no request stays unparsed, and
/// gets its error when it is started.
pub(in crate::server) fn single_item(text: &str) -> Result<BatchItem<'_>, ErrorObject> {
    match serde_json::from_str(text) {
        Ok(ObjectRequest(request)) => Ok(BatchItem::Parsed(request)),
        Err(_) => serde_json::from_str(text).map(BatchItem::Unparsed).map_err(malformed),
    }
}

/// The text of a body with requests.
pub(in crate::server) fn text(body: &Bytes) -> Result<&str, ErrorObject> {
    std::str::from_utf8(body).map_err(malformed)
}

/// A call that is under way, and how to answer it.
pub(in crate::server) struct RunningCall {
    pub(in crate::server) id: Option<RequestId>,
    pub(in crate::server) method: Option<&'static MethodDescriptor>,
    pub(in crate::server) call: ServerCall,
    /// Where the handler puts its stream.
    pub(in crate::server) stream: Option<StreamSlot>,
    busy: Option<Arc<BusyCalls>>,
}

impl RunningCall {
    /// A call that the server answers itself, without the layers and the handler of a method.
    fn by_server(id: Option<RequestId>, method: Option<&'static MethodDescriptor>, handler: RunningHandler) -> Self {
        Self { id, method, call: handler.into(), stream: None, busy: None }
    }
}

impl Future for RunningCall {
    type Output = Reply;

    fn poll(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Reply> {
        let Self { call, busy, .. } = &mut *self;
        let result = ready!(match busy {
            // This also times the poll. If it keeps the thread for long, the next calls get tasks of their own.
            Some(busy) => busy.poll(call, task),
            None => call.poll_unpin(task),
        });
        Poll::Ready(Reply { id: self.id.take(), method: self.method, result, stream: self.stream.take() })
    }
}

/// Whether the reply to a request may be a stream.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::server) enum StreamReplies {
    /// It becomes a subscription on a WebSocket.
    Accepted,
    /// The response has room for a single result only.
    Refused,
}

/// Starts the call that a request asks for. If `refusal` is set, there is no room for its reply, and the call fails
/// with that error instead. Fails if the request is not valid JSON-RPC.
pub(in crate::server) fn start(
    state: &ServerState,
    body: &Bytes,
    item: BatchItem<'_>,
    context: &RequestContext,
    streams: StreamReplies,
    refusal: Option<&RpcError>,
) -> Result<RunningCall, ErrorObject> {
    let request = match item {
        BatchItem::Parsed(request) => request,
        BatchItem::Unparsed(text) => parse(text)?,
    };
    validate(&request, state.limits().id_bytes)?;
    let id = RequestId::from_request(&request);
    let method = state.method(&request.method);
    // A refusal is a call that has failed already, so that its reply has the id of the request.
    let refuse = |id, error| Ok(RunningCall::by_server(id, method, RunningHandler::failed(error)));
    if let Some(error) = refusal {
        return refuse(id, error.clone().not_executed().for_method(method));
    }
    if request.method == DISCOVER && cfg!(feature = "documents") {
        let state = state.clone();
        let discovered = async move {
            let document = state.documents().at("_schema/openrpc.json").await;
            document.map(|document| document.text).ok_or_else(|| RpcError::internal("there is no document"))
        };
        return Ok(RunningCall::by_server(id, method, RunningHandler::plain(discovered)));
    }
    // Otherwise any call could use the limits of peers by claiming to come from one.
    if context.is_peer && !state.is_for_peers(&request.method) {
        let message = "a request of a peer may only call methods that are reserved for peers";
        return refuse(id, RpcError::new(Code::PermissionDenied, message).not_executed());
    }
    let arguments = match request.arguments() {
        Ok(arguments) => arguments,
        Err(message) => return refuse(id, RpcError::invalid_argument(message).for_method(method)),
    };
    let is_positional = matches!(arguments, Arguments::ByPosition(_));
    let arguments = match arguments {
        // A slice of the body, which saves a copy of the arguments.
        Arguments::Message(params) | Arguments::ByPosition(params) => body.slice_ref(params.as_bytes()),
        // Null is passed on if it can be the method's message or its only parameter. Else it means no arguments.
        Arguments::Null if state.accepts_null(method) => Bytes::from_static(b"null"),
        Arguments::Null | Arguments::Missing => Bytes::from_static(b"{}"),
    };
    let mut call = new_call(request, arguments, context, method);
    // The handler of a streaming method leaves its stream in a slot that travels with the call.
    let needs_slot = streams == StreamReplies::Accepted && method.is_some_and(MethodDescriptor::is_stream);
    let stream = needs_slot.then(StreamSlot::default);
    call.stream = stream.clone();
    // `call_with_positional` first turns the array into named arguments. A stream of items has none to turn.
    let call = if is_positional && !call.sends_stream() { state.call_with_positional(call) } else { state.call(call) };
    let call = if context.is_peer { call } else { call.paced() };
    // After a call has kept its thread busy for long, the next few may claim tasks of their own.
    let call = match &context.busy {
        // Calls with large replies stay on the shared task: many at once would take more memory than a batch may.
        Some(busy) if busy.claim_own_task() && !state.expects_large_replies() => busy.spawn(call),
        Some(_) | None => call,
    };
    Ok(RunningCall { id, method, call, stream, busy: context.busy.clone() })
}

/// The call that `request` asks for. Its deadline is the earlier of its own and that of the HTTP request.
fn new_call(
    request: Request<'_>,
    arguments: Bytes,
    context: &RequestContext,
    method: Option<&'static MethodDescriptor>,
) -> Call {
    let own_deadline = request.timeout_ms.and_then(|ms| context.arrived.checked_add(Duration::from_millis(ms)));
    let mut call = Call {
        // The descriptor's name saves an allocation. An alias stays as the caller has written it.
        method: match method {
            Some(known) if known.name == request.method => Cow::Borrowed(known.name),
            _ => Cow::Owned(request.method.into_owned()),
        },
        descriptor: method,
        arguments,
        deadline: earlier(context.deadline, own_deadline),
        headers: Arc::clone(&context.headers),
        extensions: Arc::clone(&context.extensions),
        reply_headers: context.reply_headers.clone(),
        shares_headers: context.shares_headers,
        stream: None,
        input: context.input.clone(),
        memory: None,
    };
    if let Some(trace) = request.traceparent.and_then(|trace| HeaderValue::from_str(&trace).ok()) {
        call.set_header(TRACEPARENT.clone(), trace);
    }
    call
}

fn parse(item: &RawValue) -> Result<Request<'_>, ErrorObject> {
    if !item.get().starts_with('{') {
        return Err(invalid("a JSON-RPC request must be an object"));
    }
    serde_json::from_str(item.get())
        .map_err(|error| invalid(&format!("this is not a JSON-RPC request: {}", brief(error))))
}

/// Checks the version of JSON-RPC, and the size and the type of the id.
fn validate(request: &Request<'_>, max_id_bytes: usize) -> Result<(), ErrorObject> {
    if request.jsonrpc != "2.0" {
        return Err(invalid("`jsonrpc` must be \"2.0\""));
    }
    let Some(id) = request.id else { return Ok(()) };
    if id.len() > max_id_bytes {
        return Err(invalid(&format!("`id` must have at most {max_id_bytes} bytes")));
    }
    // The id is valid JSON, so its first byte tells its type.
    match id.as_bytes()[0] {
        b'"' | b'0'..=b'9' | b'-' | b'n' => Ok(()),
        _ => Err(invalid("`id` must be a string, a number or null")),
    }
}

fn invalid(message: &str) -> ErrorObject {
    request_error(jsonrpc::INVALID_REQUEST, message)
}

fn malformed(error: impl fmt::Display) -> ErrorObject {
    request_error(jsonrpc::PARSE_ERROR, &format!("malformed JSON: {}", brief(error)))
}

fn request_error(code: i32, message: &str) -> ErrorObject {
    ErrorObject { code, message: message.to_owned(), data: Some(RpcError::invalid_argument(message)) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const GOOD: &str = r#"{"jsonrpc":"2.0","method":"m","params":{"a":[1]},"id":1}"#;

    fn is_single_pass(body: &str) -> bool {
        matches!(items(body, 4_096), Ok(BatchItems::Parsed(_)))
    }

    /// One element that is not a request does not affect the others, wherever it is.
    #[test]
    fn valid_batches_are_parsed_in_a_single_pass_and_others_one_by_one() {
        assert!(is_single_pass(&format!("[{GOOD}]")) && is_single_pass(&format!(" [ {GOOD} ,{GOOD}]\n")));
        let bad = [
            "1",
            "null",
            r#"["2.0","m",{},1]"#,
            "{}",
            r#"{"jsonrpc":"2.0","method":1}"#,
            r#"{"jsonrpc":"2.0","method":"m","id":1,"id":2}"#,
        ];
        for bad in bad {
            for body in [format!("[{bad},{GOOD}]"), format!("[{GOOD},{bad}]"), format!("[{GOOD},{bad},{GOOD}]")] {
                assert!(!is_single_pass(&body), "{body}");
                let parsed: Vec<_> = items(&body, 4_096)
                    .unwrap_or_else(|error| panic!("{body}: {}", error.message))
                    .map(|item| match item {
                        BatchItem::Unparsed(text) => parse(text).map(|request| request.method.into_owned()),
                        BatchItem::Parsed(_) => panic!("{body}: it was read as a batch of requests"),
                    })
                    .collect();
                let expected = body.matches(GOOD).count();
                assert_eq!(parsed.iter().filter(|parsed| parsed.as_deref().ok() == Some("m")).count(), expected);
                assert_eq!(parsed.len(), expected + 1, "{body}");
            }
        }
    }

    #[test]
    fn long_batches_are_parsed_one_by_one() {
        let batch = |count: usize| format!("[{}]", vec![GOOD; count].join(","));
        assert!(is_single_pass(&batch(SINGLE_PASS_CALLS_MAX)) && !is_single_pass(&batch(SINGLE_PASS_CALLS_MAX + 1)));
        let body = batch(9);
        let limit = 8;
        assert!(items(&body, limit).is_err_and(|error| error.message.contains("8 calls")));
        assert_eq!(items(&body, 9).unwrap().left(), 9);
    }

    #[test]
    fn damaged_batches_are_refused() {
        for body in ["[", "[1,]", "[{}] x", "[{\"jsonrpc\":\"2.0\",\"method\":\"m\"}", "[]"] {
            assert!(items(body, 9).is_err(), "{body}");
        }
        let not_utf8 = Bytes::from_static(b"[{\"jsonrpc\":\"2.0\",\"method\":\"m\",\"unknown\":\"\xff\"}]");
        assert!(text(&not_utf8).is_err_and(|error| error.code == jsonrpc::PARSE_ERROR));
    }
}
