//! Calls whose reply is a stream. After a broken connection, the stream continues if its method says how.

use std::borrow::Cow;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use traitwire_schema::MethodDescriptor;

use super::{RpcClient, decode_reply};
use crate::backoff::Backoff;
use crate::call::Call;
use crate::error::{Code, RpcError, RpcResult};
use crate::json::encode;
use crate::stream::{Items, RpcStream, StreamItem, StreamSlot};

/// How long a stream tries to continue after a broken connection before it ends with the error.
const RESUME_TIME: Duration = Duration::from_secs(60);

/// The delays between these attempts.
const RESUME_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// Sets the argument that says where a stream continues.
type SetPosition<A> = fn(&mut A, &str) -> RpcResult<()>;

impl RpcClient {
    /// Calls a method by name whose reply is a stream. The stream does not continue after a broken connection, since
    /// the client does not know how.
    ///
    /// # Errors
    /// If the call fails before the stream begins, or if the reply is not a stream.
    pub async fn stream<A, R>(&self, method: &str, args: &A) -> RpcResult<RpcStream<R>>
    where
        A: Serialize + ?Sized,
        R: DeserializeOwned + Send + 'static,
    {
        let call = self.new_call(Cow::Owned(method.to_owned()), None, encode::untyped(args))?;
        Ok(decoded(self.open(call).await?))
    }

    /// Calls a method with a stream by its descriptor, as generated code does. With `set_position`, the stream makes
    /// the call again after a broken connection, and continues after the last item.
    pub(crate) async fn invoke_stream<A, R>(
        &self,
        method: &'static MethodDescriptor,
        arguments: A,
        set_position: Option<SetPosition<A>>,
    ) -> RpcResult<RpcStream<R>>
    where
        A: Serialize + DeserializeOwned + Send + Sync + 'static,
        R: DeserializeOwned + Send + 'static,
    {
        let call = Box::new(ResumableCall { client: self.clone(), method, arguments, set_position, attempts: 0 });
        // The first call is made here, so that its failure is the error of this function and not an item.
        let mut state = ResumableStream::Reading(call.open().await?, call);
        Ok(Box::pin(stream::poll_fn(move |context| state.poll_item(context))))
    }

    /// Sends a call that wants a stream, and returns its items as JSON. The reply itself is empty: the transport leaves
    /// the stream in a slot that travels with the call.
    pub(super) async fn open(&self, mut call: Call) -> RpcResult<Items> {
        let slot = StreamSlot::default();
        call.stream = Some(slot.clone());
        let method = call.descriptor;
        self.send(call).await?;
        let Some(items) = slot.take() else {
            let message = "the reply is not a stream: the transport or a layer does not pass streams on";
            return Err(RpcError::unimplemented(message).maybe_executed().for_method(method));
        };
        let subject = self.shared.subject;
        Ok(Box::pin(items.map_err(move |error| error.about(subject))))
    }
}

/// Decodes the items of a stream, and skips those that only carry a position.
pub(super) fn decoded<R: DeserializeOwned + Send + 'static>(items: Items) -> RpcStream<R> {
    let decoded = items.filter_map(async |item| match item {
        Ok(StreamItem { json, .. }) => json.map(|json| decode_reply::<R>(&json)),
        Err(error) => Some(Err(error)),
    });
    // An error is the last item.
    Box::pin(stream::unfold(Some(decoded.boxed()), async |items| {
        let mut items = items?;
        let item = items.next().await?;
        let rest = if item.is_ok() { Some(items) } else { None };
        Some((item, rest))
    }))
}

/// A stream that outlives its connections.
enum ResumableStream<A> {
    Reading(Items, Box<ResumableCall<A>>),
    Reopening(BoxFuture<'static, RpcResult<Self>>),
    Ended,
}

impl<A: Serialize + DeserializeOwned + Send + Sync + 'static> ResumableStream<A> {
    /// The next item. An error is the last one.
    fn poll_item<R: DeserializeOwned>(&mut self, context: &mut Context<'_>) -> Poll<Option<RpcResult<R>>> {
        let final_error = loop {
            let (items, call) = match self {
                Self::Reading(items, call) => (items, call),
                Self::Reopening(reopened) => match ready!(reopened.as_mut().poll(context)) {
                    Ok(reading) => {
                        *self = reading;
                        continue;
                    }
                    Err(error) => break Some(error),
                },
                Self::Ended => break None,
            };
            match ready!(items.as_mut().poll_next(context)) {
                None => break None,
                Some(Ok(item)) => match call.receive(item) {
                    // The item has only carried a position.
                    None => {}
                    Some(Ok(item)) => return Poll::Ready(Some(Ok(item))),
                    Some(Err(error)) => break Some(error.for_method(Some(call.method))),
                },
                // The connection has broken, and the method says how to resume.
                Some(Err(error)) if call.set_position.is_some() && error.code() == Code::Unavailable => {
                    // This always matches. It moves the call out of `self`.
                    if let Self::Reading(_, call) = std::mem::replace(self, Self::Ended) {
                        *self = Self::Reopening(Box::pin(call.reopen()));
                    }
                }
                Some(Err(error)) => break Some(error.for_method(Some(call.method))),
            }
        };
        *self = Self::Ended;
        Poll::Ready(final_error.map(Err))
    }
}

/// The call of such a stream.
struct ResumableCall<A> {
    client: RpcClient,
    method: &'static MethodDescriptor,
    /// The arguments of the next call, which include the position of the last item.
    arguments: A,
    set_position: Option<SetPosition<A>>,
    /// The number of attempts to continue since the last item.
    attempts: u32,
}

impl<A: Serialize + DeserializeOwned> ResumableCall<A> {
    async fn open(&self) -> RpcResult<Items> {
        let name = Cow::Borrowed(self.method.name);
        self.client.open(self.client.new_call(name, Some(self.method), encode::typed(&self.arguments))?).await
    }

    /// Decodes an item; `None` if it only carries a position. The position, `id`, is written into the arguments, so
    /// that a repeated call continues after this item.
    fn receive<R: DeserializeOwned>(&mut self, StreamItem { id, json }: StreamItem) -> Option<RpcResult<R>> {
        // The stream works, so the next break begins with the shortest backoff.
        self.attempts = 0;
        if let Some(set_position) = self.set_position
            && let Some(position) = id
        {
            let noted = set_position(&mut self.arguments, &position);
            if let Err(error) = noted {
                return Some(Err(error.maybe_executed()));
            }
        }
        json.map(|json| decode_reply(&json))
    }

    /// Makes the call again, from the position of the last item. While the server cannot be reached, it keeps trying
    /// for `RESUME_TIME`. Any other error is returned at once.
    async fn reopen(mut self: Box<Self>) -> RpcResult<ResumableStream<A>> {
        let give_up_at = Instant::now() + RESUME_TIME;
        loop {
            tokio::time::sleep(RESUME_BACKOFF.delay(self.attempts)).await;
            self.attempts += 1;
            let error = match self.open().await {
                Ok(items) => return Ok(ResumableStream::Reading(items, self)),
                Err(error) => error,
            };
            let is_unreachable = matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded);
            if !is_unreachable || Instant::now() >= give_up_at {
                // The first call has run, whatever has become of this one.
                return Err(error.maybe_executed().for_method(Some(self.method)));
            }
            tracing::debug!(method = self.method.name, %error, "a stream cannot continue yet");
        }
    }
}
