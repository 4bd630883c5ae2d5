//! Streams from callers in the body of a request. An item is read when the handler asks for it, so a slow handler slows
//! down its caller. The limits of a body apply to each item.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use http_body_util::BodyExt;
use tokio::time::{Instant, timeout};
use traitwire_schema::MethodDescriptor;

use super::body::{next_frame, too_large};
use crate::error::{RpcError, RpcResult};
use crate::server::admission::source::RequestSource;
use crate::server::state::{ServerState, StreamPermit, shutting_down};
use crate::stream::{Items, StreamItem, cut_off};

/// The rest of a body.
pub(super) struct Input {
    state: ServerState,
    body: Body,
    /// What has arrived and is not taken yet.
    chunk: Bytes,
    /// How long the caller may take to begin an item.
    silence_max: Duration,
    _permit: StreamPermit,
}

impl Input {
    pub(super) fn new(
        state: &ServerState,
        source: RequestSource<'_>,
        method: &MethodDescriptor,
        body: Body,
    ) -> RpcResult<Self> {
        // The handler may answer before the body has ended.
        source.connection.inspect(|connection| connection.set_unread_body());
        // A stream of replies finds out by itself whether its caller is still there.
        let silence_max = if method.is_stream() { Duration::MAX } else { state.limits().client_stream_timeout };
        let permit = state.client_stream_permit()?;
        Ok(Self { state: state.clone(), body, chunk: Bytes::new(), silence_max, _permit: permit })
    }

    /// The items that `next` reads. An error is the last one, and the handler may have acted on those before it.
    pub(super) fn into_items<F>(self, next: impl Fn(Self) -> F + Send + 'static) -> Items
    where
        F: Future<Output = RpcResult<Option<(Bytes, Self)>>> + Send + 'static,
    {
        Box::pin(stream::try_unfold(self, move |input| {
            let read = next(input);
            async {
                tokio::task::coop::consume_budget().await;
                let read = read.await.map_err(RpcError::maybe_executed)?;
                Ok(read.map(|(json, input)| (StreamItem { id: None, json: Some(json) }, input)))
            }
        }))
    }

    /// The items on the lines that are not empty.
    pub(super) fn into_lines(self) -> Items {
        self.into_items(async |mut input: Self| {
            while input.wait().await? {
                let (line, _) = input.take(0, |chunk, _| memchr::memchr(b'\n', chunk).map(|at| at + 1)).await?;
                if !line.trim_ascii().is_empty() {
                    return Ok(Some((crate::server::admission::content::text(line)?, input)));
                }
                tokio::task::coop::consume_budget().await;
            }
            Ok(None)
        })
    }

    #[cfg(feature = "grpc")]
    pub(super) fn state(&self) -> &ServerState {
        &self.state
    }

    /// The flags and the message of the next envelope.
    #[cfg(feature = "grpc")]
    pub(super) async fn envelope(&mut self) -> RpcResult<Option<(u8, Bytes)>> {
        if !self.wait().await? {
            return Ok(None);
        }
        let mut exactly = async |length: usize| {
            let end = |chunk: &[u8], taken: usize| Some(length - taken).filter(|rest| *rest <= chunk.len());
            let (bytes, is_whole) = self.take(length, end).await?;
            is_whole.then_some(bytes).ok_or_else(|| RpcError::internal("the stream ends inside a message"))
        };
        let (flags, length) = crate::envelope::head(&exactly(crate::envelope::HEAD_BYTES).await?).unwrap_or_default();
        Ok(Some((flags, exactly(length).await?)))
    }

    /// Waits until the next item begins. Returns `false` at the end of the stream.
    async fn wait(&mut self) -> RpcResult<bool> {
        while self.chunk.is_empty() {
            let frame = tokio::select! {
                biased;
                frame = timeout(self.silence_max, self.body.frame()) => frame,
                () = self.state.shutdown_begun() => return Err(shutting_down()),
            };
            let silence = self.silence_max;
            let silent =
                |_| RpcError::deadline_exceeded(format!("no item came for {silence:?}, the limit of this server"));
            let Some(frame) = frame.map_err(silent)? else { return Ok(false) };
            self.chunk = frame.map_err(|_| cut_off())?.into_data().unwrap_or_default();
        }
        Ok(true)
    }

    /// Takes bytes until `end` finds a place in a chunk, given how many came before it. Also returns whether it has
    /// found one before the body ended. `announced` is the size, if that is known.
    async fn take(
        &mut self,
        announced: usize,
        end: impl Fn(&[u8], usize) -> Option<usize>,
    ) -> RpcResult<(Bytes, bool)> {
        let Self { state, body, chunk, .. } = self;
        let check = |bytes: usize| match bytes > state.limits().body_bytes {
            true => Err(too_large(state.limits()).into_error()),
            false => Ok(()),
        };
        check(announced)?;
        if let Some(length) = end(chunk, 0) {
            return check(length).map(|()| (chunk.split_to(length), true));
        }
        let (bodies, since, mut taken) = (state.bodies(false), Instant::now(), 0);
        let buffer = bodies.begin(bodies.reserve(0).ok_or_else(|| bodies.no_room())?, announced, since);
        let is_whole = loop {
            let length = end(chunk, taken);
            let part = chunk.split_to(length.unwrap_or(chunk.len()));
            taken += part.len();
            check(taken)?;
            if !buffer.push(&part) {
                return Err(bodies.no_room());
            }
            if length.is_some() {
                break true;
            }
            let Some(frame) = next_frame(state, body, since, taken).await.map_err(|it| it.into_error())? else {
                break false;
            };
            *chunk = frame.map_err(|_| cut_off())?.into_data().unwrap_or_default();
        };
        Ok((state.count_body(buffer.finish().ok_or_else(|| bodies.no_room())?)?, is_whole))
    }
}
