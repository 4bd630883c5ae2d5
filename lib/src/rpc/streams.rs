//! Calls whose reply is a stream. After a broken connection, the stream continues if its method says how.

use std::borrow::Cow;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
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

    /// Calls a method with a stream by its descriptor, as generated code does.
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
        let call = Box::new(Continued { client: self.clone(), method, arguments, set_position, attempts: 0 });
        let mut state = Progress::Reading(call.open().await?, call);
        Ok(Box::pin(stream::poll_fn(move |context| state.poll_item(context))))
    }

    /// Sends a call that wants a stream.
    pub(super) async fn open(&self, mut call: Call) -> RpcResult<Items> {
        let slot = StreamSlot::default();
        call.stream = Some(slot.clone());
        let method = call.descriptor;
        match method {
            Some(_) => self.shared.pipeline.run(call, self.shared.retry.as_ref()).await?,
            None => self.shared.pipeline.send(call).await?,
        };
        slot.take().ok_or_else(|| {
            RpcError::unimplemented("the reply is not a stream: the transport or a layer does not pass streams on")
                .for_method(method)
        })
    }
}

/// The items as their type.
pub(super) fn decoded<R: DeserializeOwned + Send + 'static>(items: Items) -> RpcStream<R> {
    let decoded = items.filter_map(async |item| match item {
        Ok(StreamItem { json, .. }) => json.map(|json| decode_reply::<R>(&json)),
        Err(error) => Some(Err(error)),
    });
    // An error is the last item.
    Box::pin(stream::unfold(Some(decoded.boxed()), async |items| {
        let mut items = items?;
        let item = items.next().await?;
        let rest = item.is_ok().then_some(items);
        Some((item, rest))
    }))
}

/// A stream that outlives its connections.
enum Progress<A> {
    Reading(Items, Box<Continued<A>>),
    Reopening(BoxFuture<'static, RpcResult<Self>>),
    Ended,
}

impl<A: Serialize + DeserializeOwned + Send + Sync + 'static> Progress<A> {
    /// The next item. An error is the last one.
    fn poll_item<R: DeserializeOwned>(&mut self, context: &mut Context<'_>) -> Poll<Option<RpcResult<R>>> {
        let last = loop {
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
                Some(Ok(item)) => match call.take(item) {
                    None => {}
                    Some(Ok(item)) => return Poll::Ready(Some(Ok(item))),
                    Some(Err(error)) => break Some(error.for_method(Some(call.method))),
                },
                Some(Err(error)) if call.set_position.is_some() && error.code() == Code::Unavailable => {
                    if let Self::Reading(_, call) = std::mem::replace(self, Self::Ended) {
                        *self = Self::Reopening(Box::pin(call.reopen()));
                    }
                }
                Some(Err(error)) => break Some(error.for_method(Some(call.method))),
            }
        };
        *self = Self::Ended;
        Poll::Ready(last.map(Err))
    }
}

/// The call of such a stream.
struct Continued<A> {
    client: RpcClient,
    method: &'static MethodDescriptor,
    /// The arguments of the next call, which include the position of the last item.
    arguments: A,
    set_position: Option<SetPosition<A>>,
    /// The number of attempts to continue since the last item.
    attempts: u32,
}

impl<A: Serialize + DeserializeOwned> Continued<A> {
    async fn open(&self) -> RpcResult<Items> {
        let name = Cow::Borrowed(self.method.name);
        self.client.open(self.client.new_call(name, Some(self.method), encode::typed(&self.arguments))?).await
    }

    /// Notes the position of an item, and decodes it.
    fn take<R: DeserializeOwned>(&mut self, StreamItem { id, json }: StreamItem) -> Option<RpcResult<R>> {
        self.attempts = 0;
        let noted = match (self.set_position, id) {
            (Some(set), Some(id)) => set(&mut self.arguments, &id),
            _ => Ok(()),
        };
        match noted {
            Ok(()) => json.map(|json| decode_reply(&json)),
            Err(error) => Some(Err(error)),
        }
    }

    /// Makes the call again, from the position of the last item.
    async fn reopen(mut self: Box<Self>) -> RpcResult<Progress<A>> {
        let end = Instant::now() + RESUME_TIME;
        loop {
            tokio::time::sleep(RESUME_BACKOFF.delay(self.attempts)).await;
            self.attempts += 1;
            match self.open().await {
                Err(error)
                    if matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded) && Instant::now() < end =>
                {
                    tracing::debug!(method = self.method.name, %error, "a stream cannot continue yet");
                }
                Err(error) => return Err(error.for_method(Some(self.method))),
                Ok(items) => return Ok(Progress::Reading(items, self)),
            }
        }
    }
}
