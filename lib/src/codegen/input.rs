//! Both sides of a method whose caller sends a stream. [`Method::Arguments`] is the type of its items.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use traitwire_schema::MethodDescriptor;

use super::bounds::{Method, into_typed_error, screened};
use super::respond::{ReplyFuture, encode_reply, typed_error};
use super::status::Status;
use super::stream_memory::StreamMemory;
use super::streams::{Streams, send, stream_context};
use crate::call::CallContext;
use crate::error::{RpcError, RpcResult};
use crate::json::text;
use crate::rpc::RpcClient;
use crate::stream::RpcStream;

/// Takes the caller's stream from the current call, and decodes and checks each item as it arrives. If the call has no
/// stream, its arguments are the only item. Fails if the stream was taken before.
fn items<M: Method<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    arguments: &str,
) -> RpcResult<RpcStream<M::Arguments>> {
    // `screened` decodes one message, and applies the options `unknown_fields` and `validate` of the service.
    let Some(slot) = CallContext::current().and_then(|context| context.input) else {
        let (item, reservation) = screened::<M, INDEX>(method, arguments)?;
        let keep_charge = move |item| {
            // The closure owns the charge, which so lasts as long as the stream.
            let _charge = &reservation;
            Ok(item)
        };
        return Ok(stream::iter([item]).map(keep_charge).boxed());
    };
    let items =
        slot.take().ok_or_else(|| RpcError::internal("a layer has run a call again whose stream is used up"))?;
    let decode = move |json: Option<Bytes>| screened::<M, INDEX>(method, text(&json.unwrap_or_default())?);
    // An error is the last item, and the handler may have acted on those before it.
    Ok(Box::pin(stream::try_unfold((items, None), move |(mut items, last_reservation)| async move {
        // An item stays charged until the handler asks for the next.
        drop(last_reservation);
        let Some(item) = items.next().await else { return Ok(None) };
        match item.and_then(|item| decode(item.json)) {
            Ok((decoded, reservation)) => Ok(Some((decoded, (items, reservation)))),
            Err(error) => Err(error.maybe_executed()),
        }
    })))
}

/// Passes the caller's stream of items to `call`, and returns the JSON of its reply. `fail` converts the error of the
/// method.
pub async fn answer_from_items<'a, M: Method<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    arguments: &str,
    fail: impl FnOnce(M::Error) -> RpcError,
    call: impl FnOnce(RpcStream<M::Arguments>) -> ReplyFuture<'a, M::Reply, M::Error>,
) -> RpcResult<String> {
    let called = call(items::<M, INDEX>(method, arguments)?);
    encode_reply(method, &called.await.map_err(fail)?)
}

/// Passes the caller's stream of items to `call`, whose reply is a stream too. That stream is left in the context of
/// the call, where the server or transport picks it up. The returned text is empty. `fail` converts the error of the
/// method.
pub async fn answer_with_stream_from_items<'a, M: Streams<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    arguments: &str,
    fail: impl FnOnce(M::Error) -> RpcError,
    call: impl FnOnce(RpcStream<M::Arguments>) -> ReplyFuture<'a, RpcStream<M::Reply>, M::Error>,
) -> RpcResult<String> {
    // This fails, before the method runs, if the caller cannot receive a stream.
    let context = stream_context(method)?;
    let called = call(items::<M, INDEX>(method, arguments)?);
    Ok(send::<M, INDEX>(method, called.await.map_err(fail)?, StreamMemory::of_caller(), context))
}

/// Wraps an error of the method's own type in an [`RpcError`]. `status` gives it its code and message.
pub fn own_error<M: Method<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    status: Status<M::Error>,
    error: M::Error,
) -> RpcError {
    typed_error(method, status, error)
}

/// The error of a call as the method's own.
pub fn into_own_error<M: Method<INDEX>, const INDEX: usize>(error: RpcError) -> M::Error {
    into_typed_error(error)
}

/// Makes a call that sends `items`. `fail` converts its error into that of the method.
pub fn ask_with_items<'a, M: Method<INDEX>, const INDEX: usize>(
    client: &'a RpcClient,
    method: &'static MethodDescriptor,
    items: RpcStream<M::Arguments>,
    fail: fn(RpcError) -> M::Error,
) -> ReplyFuture<'a, M::Reply, M::Error> {
    Box::pin(async move { client.invoke_with_items(method, items).await.map_err(fail) })
}

/// Makes a call that sends `items` and receives a stream. `fail` converts the error of the call into that of the
/// method.
pub fn ask_for_stream_with_items<'a, M: Method<INDEX>, const INDEX: usize>(
    client: &'a RpcClient,
    method: &'static MethodDescriptor,
    items: RpcStream<M::Arguments>,
    fail: fn(RpcError) -> M::Error,
) -> ReplyFuture<'a, RpcStream<M::Reply>, M::Error> {
    Box::pin(async move { client.invoke_stream_with_items(method, items).await.map_err(fail) })
}
