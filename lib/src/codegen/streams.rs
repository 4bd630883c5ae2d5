//! Both sides of a method whose reply is a stream.

use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use traitwire_schema::MethodDescriptor;

use super::bounds::{Method, into_typed_error, screened};
use super::respond::{ReplyFuture, encode_reply, typed_error};
use super::status::Status;
use super::stream_memory::StreamMemory;
use crate::call::{CallContext, LAST_EVENT_ID};
use crate::error::{RpcError, RpcResult};
use crate::handler::panic_error;
use crate::memory::check_reply;
use crate::rpc::RpcClient;
use crate::stream::{HAS_NEXT_ITEM, RpcStream, StreamItem};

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

/// Sets the argument that says where a stream continues, from the `id` of the last item received. Fails if that is not
/// a value of the argument's type.
pub fn set_position<P: DeserializeOwned>(argument: &mut P, id: &str) -> RpcResult<()> {
    // The id of a string is that string. The id of any other position is its JSON.
    let position = P::deserialize(Value::from(id)).or_else(|_| serde_json::from_str(id));
    *argument = position.map_err(|_| RpcError::invalid_argument(format!("`{id}` is not a position in this stream")))?;
    Ok(())
}

/// The id of an item whose position is `field`, as [`set_position`] reads it: `7` for the number 7, and `abc` without
/// quotes for a string. `None` if the field is null.
pub fn position_of<P: Serialize>(field: &P) -> Option<String> {
    let json = serde_json::to_string(field).ok()?;
    match json.as_bytes().first()? {
        b'"' => serde_json::from_str(&json).ok(),
        b'n' => None,
        _ => Some(json),
    }
}

/// Decodes the arguments and passes them to `call`. The stream that it returns is left in the context of the call,
/// where the server or transport picks it up. The returned text is empty.
pub async fn answer_with_stream<'a, M: Streams<INDEX, Error = RpcError>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    arguments: &str,
    call: impl FnOnce(M::Arguments) -> ReplyFuture<'a, RpcStream<M::Reply>, RpcError>,
) -> RpcResult<String> {
    let context = stream_context(method)?;
    let (arguments, memory) = stream_arguments::<M, INDEX>(method, arguments, &context)?;
    let items = call(arguments).await?;
    Ok(send::<M, INDEX>(method, items, memory, context))
}

/// Decodes the arguments and passes them to `call`, a method with an error type of its own. `status` gives such an
/// error its code and message. The stream is left in the context of the call, where the server or transport picks it
/// up. The returned text is empty.
pub async fn answer_with_stream_typed<'a, M: Streams<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    arguments: &str,
    status: Status<M::Error>,
    call: impl FnOnce(M::Arguments) -> ReplyFuture<'a, RpcStream<M::Reply>, M::Error>,
) -> RpcResult<String> {
    let context = stream_context(method)?;
    let (arguments, memory) = stream_arguments::<M, INDEX>(method, arguments, &context)?;
    let called = call(arguments).await;
    let items = called.map_err(|error| typed_error(method, status, error))?;
    Ok(send::<M, INDEX>(method, items, memory, context))
}

/// The id of the last item that a browser has received, if it connects again.
///
/// # Errors
/// If the call does not want a stream.
pub fn last_position(method: &MethodDescriptor) -> RpcResult<Option<String>> {
    let context = stream_context(method)?;
    Ok(context.headers.get(&LAST_EVENT_ID).map(|id| String::from_utf8_lossy(id.as_bytes()).into_owned()))
}

/// Answers the current call with a stream of items that are JSON already, each paired with its position if it has one.
/// The stream is left in the context of the call, and the returned reply is empty. `memory` is the room for the
/// arguments that it keeps.
pub fn answer_with_items(
    method: &'static MethodDescriptor,
    items: RpcStream<(Option<u64>, Bytes)>,
    memory: StreamMemory,
) -> RpcResult<Bytes> {
    let encode = |(id, json): (Option<u64>, _)| Ok(StreamItem { id: id.map(|id| id.to_string()), json: Some(json) });
    put_into_slot(method, items, encode, memory, stream_context(method)?);
    Ok(Bytes::new())
}

/// The context of the current call. Fails if its caller cannot receive a stream, as in a JSON-RPC batch.
pub(super) fn stream_context(method: &MethodDescriptor) -> RpcResult<CallContext> {
    if let Some(context) = CallContext::current()
        && context.stream.is_some()
    {
        return Ok(context);
    }
    let name = method.name;
    Err(RpcError::invalid_argument(format!(
        "`{name}` returns a stream: call it with a request of its own, POST /{name}"
    )))
}

/// Decodes the arguments of a stream, sets the position from which it continues, and makes room to keep them.
fn stream_arguments<M: Streams<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    json: &str,
    context: &CallContext,
) -> RpcResult<(M::Arguments, StreamMemory)> {
    // This also applies the options `unknown_fields` and `validate` of the service.
    let (mut arguments, reservation) = screened::<M, INDEX>(method, json)?;
    // The charge moves to the budget of streams, or a few of those would keep all calls from being decoded.
    let memory = StreamMemory::for_arguments(json.len(), reservation.map_or(0, |reservation| reservation.bytes()))?;
    // A browser that reconnects repeats its first request, and names the last item that it received in this header.
    if let Some(id) = context.headers.get(&LAST_EVENT_ID)
        && let Some(position) = M::position()
    {
        (position.set)(&mut arguments, &String::from_utf8_lossy(id.as_bytes()))?;
    }
    Ok((arguments, memory))
}

/// Leaves the stream in the slot of the call (`context.stream`), where the server or transport picks it up. Each item
/// is sent as JSON, with its position if the method can resume. Returns the reply of the call itself, which is empty.
pub(super) fn send<M: Streams<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    items: RpcStream<M::Reply>,
    memory: StreamMemory,
    context: CallContext,
) -> String {
    let id_of = M::position().map(|position| position.of);
    let encode = move |item: M::Reply| {
        let id = id_of.and_then(|id_of| id_of(&item));
        Ok(StreamItem { id, json: Some(encode_reply(method, &item)?.into()) })
    };
    put_into_slot(method, items, encode, memory, context);
    String::new()
}

/// Hands a stream to the caller's side through the slot of the call. Its items are encoded as they are polled.
fn put_into_slot<T: Send + 'static>(
    method: &'static MethodDescriptor,
    items: RpcStream<T>,
    encode: impl Fn(T) -> RpcResult<StreamItem> + Send + Unpin + 'static,
    memory: StreamMemory,
    mut context: CallContext,
) {
    if let Some(slot) = context.stream.take() {
        // The deadline was for the call, which has ended.
        context.deadline = None;
        let item_bytes_max = context.memory.as_ref().map_or(usize::MAX, |memory| memory.reply_bytes_max);
        let memory = KeptMemory { next_item: memory.sibling(), _arguments: memory, item_bytes_max };
        slot.put(Box::pin(Encoded { method, items: Some(items), encode, memory, context: Some(context) }));
    }
}

/// The items of a handler as JSON. The handler's code sees its context, and a panic becomes an error.
struct Encoded<T, E> {
    method: &'static MethodDescriptor,
    /// `None` after the end.
    items: Option<RpcStream<T>>,
    encode: E,
    memory: KeptMemory,
    /// The context that the handler's stream sees while it is polled.
    context: Option<CallContext>,
}

/// The room for what the stream of a handler keeps.
struct KeptMemory {
    _arguments: StreamMemory,
    next_item: StreamMemory,
    item_bytes_max: usize,
}

impl KeptMemory {
    /// Passes on an item of a stream that now has this `size_hint`. Fails if it is too long, or if there is no room for
    /// the next one.
    ///
    /// A producer of [`generate`](crate::stream::generate) may have made that one already, and waits with it for as
    /// long as the caller does not read. Its size is not known before it is encoded, so it counts like this one.
    fn after_item(&mut self, item: StreamItem, size_hint: (usize, Option<usize>)) -> RpcResult<StreamItem> {
        let json = item.json.as_deref().unwrap_or_default();
        check_reply(json, self.item_bytes_max)?;
        let bytes = if size_hint == HAS_NEXT_ITEM { json.len() } else { 0 };
        self.next_item.resize(bytes).map_err(RpcError::maybe_executed)?;
        Ok(item)
    }
}

impl<T, E: Fn(T) -> RpcResult<StreamItem> + Unpin> Stream for Encoded<T, E> {
    type Item = RpcResult<StreamItem>;

    /// Polls the handler's stream, with the `CallContext` of its call as the current one, and encodes the item. A panic
    /// of that stream becomes an error. The stream is dropped after its end or its first error.
    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<RpcResult<StreamItem>>> {
        let Self { method, items, encode, memory, context: call_context } = &mut *self;
        let Some(stream) = items else { return Poll::Ready(None) };
        let polled = std::panic::catch_unwind(AssertUnwindSafe(|| {
            let next = async { Some(stream.next().await?.map_err(RpcError::for_caller_outside_handler)) };
            CallContext::poll_within(call_context, next, context)
        }));
        let item = match polled {
            Ok(Poll::Pending) => return Poll::Pending,
            Ok(Poll::Ready(item)) => item,
            Err(panic) => Some(Err(panic_error("the handler", &panic))),
        };
        let Some(item) = item else {
            *items = None;
            return Poll::Ready(None);
        };
        match item.and_then(&*encode).and_then(|item| memory.after_item(item, stream.size_hint())) {
            Ok(encoded) => Poll::Ready(Some(Ok(encoded))),
            Err(error) => {
                // An error is the last item. `for_method` drops its statement about execution if the method only reads.
                *items = None;
                Poll::Ready(Some(Err(error.for_method(Some(method)))))
            }
        }
    }
}

/// Calls the method through `client`, and returns its stream. If the method declares a position, the stream continues
/// after a broken connection.
pub fn ask_for_stream<'a, M: Streams<INDEX, Error = RpcError>, const INDEX: usize>(
    client: &'a RpcClient,
    method: &'static MethodDescriptor,
    arguments: M::Arguments,
) -> ReplyFuture<'a, RpcStream<M::Reply>, RpcError> {
    Box::pin(client.invoke_stream(method, arguments, M::position().map(|position| position.set)))
}

/// Calls a method with an error type of its own through `client`, and returns its stream or an error of that type. If
/// the method declares a position, the stream continues after a broken connection.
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
