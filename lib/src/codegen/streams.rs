//! Both sides of a method whose reply is a stream.

use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::Stream;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use traitwire_schema::MethodDescriptor;

use super::bounds::{Method, into_typed_error, screened};
use super::respond::{ReplyFuture, encode_reply, typed_error};
use super::status::Status;
use crate::call::{CallContext, LAST_EVENT_ID};
use crate::error::{RpcError, RpcResult};
use crate::handler::panic_error;
use crate::rpc::RpcClient;
use crate::stream::{RpcStream, StreamItem};

/// A method whose reply is a stream of [`Method::Reply`]s.
pub trait Streams<const INDEX: usize>: Method<INDEX> {
    /// How the stream continues after a broken connection.
    fn position() -> Option<Position<Self::Arguments, Self::Reply>>;
}

/// How a stream continues: the position of an item becomes an argument of the next call.
#[derive(Debug)]
pub struct Position<A, T> {
    /// Sets the argument.
    pub set: fn(&mut A, &str) -> RpcResult<()>,
    /// The position of an item.
    pub of: fn(&T) -> Option<String>,
}

/// Sets the argument that says where a stream continues.
pub fn set_position<P: DeserializeOwned>(argument: &mut P, id: &str) -> RpcResult<()> {
    // A text is its own id. Anything else has its JSON as the id.
    let position = P::deserialize(Value::from(id)).or_else(|_| serde_json::from_str(id));
    *argument = position.map_err(|_| RpcError::invalid_argument(format!("`{id}` is not a position in this stream")))?;
    Ok(())
}

/// The id of an item whose position is `field`.
pub fn position_of<P: Serialize>(field: &P) -> Option<String> {
    let json = serde_json::to_string(field).ok()?;
    match json.as_bytes().first()? {
        b'"' => serde_json::from_str(&json).ok(),
        b'n' => None,
        _ => Some(json),
    }
}

/// Answers a call, with the types of its method.
pub async fn answer_with_stream<'a, M: Streams<INDEX, Error = RpcError>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    arguments: &str,
    call: impl FnOnce(M::Arguments) -> ReplyFuture<'a, RpcStream<M::Reply>, RpcError>,
) -> RpcResult<String> {
    let context = stream_context(method)?;
    let items = call(stream_arguments::<M, INDEX>(method, arguments, &context)?).await?;
    Ok(send::<M, INDEX>(method, items, context))
}

/// The same, for a method with an error type of its own.
pub async fn answer_with_stream_typed<'a, M: Streams<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    arguments: &str,
    status: Status<M::Error>,
    call: impl FnOnce(M::Arguments) -> ReplyFuture<'a, RpcStream<M::Reply>, M::Error>,
) -> RpcResult<String> {
    let context = stream_context(method)?;
    let called = call(stream_arguments::<M, INDEX>(method, arguments, &context)?).await;
    let items = called.map_err(|error| typed_error(method, status, error))?;
    Ok(send::<M, INDEX>(method, items, context))
}

/// The id of the last item that a browser has received, if it connects again.
///
/// # Errors
/// If the call does not want a stream.
pub fn last_position(method: &MethodDescriptor) -> RpcResult<Option<String>> {
    let context = stream_context(method)?;
    Ok(context.headers.get(&LAST_EVENT_ID).map(|id| String::from_utf8_lossy(id.as_bytes()).into_owned()))
}

/// Answers a call with items that are JSON already, each after its position.
pub fn answer_with_items(
    method: &'static MethodDescriptor,
    items: RpcStream<(Option<u64>, Bytes)>,
) -> RpcResult<Bytes> {
    let encode = |(id, json): (Option<u64>, _)| Ok(StreamItem { id: id.map(|id| id.to_string()), json: Some(json) });
    leave(method, items, encode, stream_context(method)?);
    Ok(Bytes::new())
}

/// The context of a call that wants a stream.
pub(super) fn stream_context(method: &MethodDescriptor) -> RpcResult<CallContext> {
    CallContext::current().filter(|context| context.stream.is_some()).ok_or_else(|| {
        let name = method.name;
        RpcError::invalid_argument(format!(
            "`{name}` returns a stream: call it with a request of its own, POST /{name}"
        ))
    })
}

fn stream_arguments<M: Streams<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    json: &str,
    context: &CallContext,
) -> RpcResult<M::Arguments> {
    let mut arguments = screened::<M, INDEX>(method, json)?;
    // What a browser sends when it connects again.
    if let Some(id) = context.headers.get(&LAST_EVENT_ID)
        && let Some(position) = M::position()
    {
        (position.set)(&mut arguments, &String::from_utf8_lossy(id.as_bytes()))?;
    }
    Ok(arguments)
}

/// Leaves the stream in the slot of the call. The reply itself is empty.
pub(super) fn send<M: Streams<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    items: RpcStream<M::Reply>,
    context: CallContext,
) -> String {
    let position = M::position().map(|position| position.of);
    let encode = move |item: M::Reply| {
        let id = position.and_then(|position| position(&item));
        Ok(StreamItem { id, json: Some(encode_reply(method, &item)?.into()) })
    };
    leave(method, items, encode, context);
    String::new()
}

fn leave<T: Send + 'static>(
    method: &'static MethodDescriptor,
    items: RpcStream<T>,
    encode: impl Fn(T) -> RpcResult<StreamItem> + Send + Unpin + 'static,
    mut context: CallContext,
) {
    if let Some(slot) = context.stream.take() {
        // The deadline was for the call, which has ended.
        context.deadline = None;
        slot.put(Box::pin(Encoded { method, items: Some(items), encode, context: Some(context) }));
    }
}

/// The items of a handler as JSON. The handler's code sees its context, and a panic becomes an error.
struct Encoded<T, E> {
    method: &'static MethodDescriptor,
    /// `None` after the end.
    items: Option<RpcStream<T>>,
    encode: E,
    context: Option<CallContext>,
}

impl<T, E: Fn(T) -> RpcResult<StreamItem> + Unpin> Stream for Encoded<T, E> {
    type Item = RpcResult<StreamItem>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<RpcResult<StreamItem>>> {
        let Self { method, items, encode, context: call } = &mut *self;
        let Some(stream) = items else { return Poll::Ready(None) };
        let polled = std::panic::catch_unwind(AssertUnwindSafe(|| {
            CallContext::poll_within(call, futures_util::StreamExt::next(stream), context)
        }));
        let item = match polled {
            Ok(Poll::Pending) => return Poll::Pending,
            Ok(Poll::Ready(item)) => item,
            Err(panic) => Some(Err(panic_error("the handler", &panic))),
        };
        let encoded = item.map(|item| encode(item?));
        if !matches!(encoded, Some(Ok(_))) {
            *items = None;
        }
        Poll::Ready(encoded.map(|encoded| encoded.map_err(|error: RpcError| error.for_method(Some(method)))))
    }
}

/// Makes a call, with the types of its method.
pub fn ask_for_stream<'a, M: Streams<INDEX, Error = RpcError>, const INDEX: usize>(
    client: &'a RpcClient,
    method: &'static MethodDescriptor,
    arguments: M::Arguments,
) -> ReplyFuture<'a, RpcStream<M::Reply>, RpcError> {
    Box::pin(client.invoke_stream(method, arguments, M::position().map(|position| position.set)))
}

/// The same, for a method with an error type of its own.
pub fn ask_for_stream_typed<'a, M: Streams<INDEX>, const INDEX: usize>(
    client: &'a RpcClient,
    method: &'static MethodDescriptor,
    arguments: M::Arguments,
) -> ReplyFuture<'a, RpcStream<M::Reply>, M::Error> {
    Box::pin(async move {
        let set_position = M::position().map(|position| position.set);
        client.invoke_stream(method, arguments, set_position).await.map_err(into_typed_error)
    })
}
