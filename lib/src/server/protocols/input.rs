//! Streams from callers in the body of a request. An item is read when the handler asks for it, so a slow handler slows
//! down its caller (backpressure). The limits of a body apply to each item.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use http_body_util::BodyExt;
use tokio::time::{Instant, timeout};
use traitwire_schema::MethodDescriptor;

use super::body::{next_frame, too_large};
use crate::error::{RpcError, RpcResult};
use crate::server::admission::content;
use crate::server::admission::source::RequestSource;
use crate::server::response::Rejection;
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
    /// Begins to read the stream in `body`. Fails if too many streams from callers are open.
    pub(super) fn new(
        state: &ServerState,
        source: RequestSource<'_>,
        method: &MethodDescriptor,
        body: Body,
    ) -> RpcResult<Self> {
        // The handler may answer before the body has ended.
        if let Some(connection) = source.connection {
            // The socket then goes on reading for a moment before it closes, so that the answer is not lost.
            connection.set_unread_body();
        }
        // If the reply is a stream too, the caller may pause between items for any time: that stream finds out by
        // itself whether the caller is still there.
        let silence_max = if method.is_stream() { Duration::MAX } else { state.limits().client_stream_timeout };
        let permit = state.client_stream_permit()?;
        Ok(Self { state: state.clone(), body, chunk: Bytes::new(), silence_max, _permit: permit })
    }

    /// The stream of the items that `next` reads. `next` returns an item and hands the input back, or `None` at the
    /// end. An error ends the stream, and says that the call may have run: the handler may have acted on earlier items.
    pub(super) fn into_items<F>(self, next: impl Fn(Self) -> F + Send + 'static) -> Items
    where
        F: Future<Output = RpcResult<Option<(Bytes, Self)>>> + Send + 'static,
    {
        Box::pin(stream::try_unfold(self, move |input| {
            let read = next(input);
            async {
                // Items that have already arrived need no waiting, so without this the task might never yield.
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
                // This takes the bytes up to and including the next line break; 0 says that their number is not known.
                // The last line needs no line break, so it does not matter whether one was found.
                let (line, _) = input.take(0, |chunk, _| memchr::memchr(b'\n', chunk).map(|at| at + 1)).await?;
                if !line.trim_ascii().is_empty() {
                    // `text` removes a byte order mark, and refuses UTF-16.
                    return Ok(Some((content::text(line)?, input)));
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

    /// The flags and the message of the next envelope; `None` at the end of the stream.
    #[cfg(feature = "grpc")]
    pub(super) async fn envelope(&mut self) -> RpcResult<Option<(u8, Bytes)>> {
        if !self.wait().await? {
            return Ok(None);
        }
        let (flags, length) = {
            let head = self.take_exactly(crate::envelope::HEAD_BYTES).await?;
            // `head` has the full length, so the default is never used.
            crate::envelope::head(&head).unwrap_or_default()
        };
        Ok(Some((flags, self.take_exactly(length).await?)))
    }

    /// Takes `length` bytes. Fails if the body ends before them.
    #[cfg(feature = "grpc")]
    async fn take_exactly(&mut self, length: usize) -> RpcResult<Bytes> {
        let end = |chunk: &[u8], taken: usize| {
            let missing = length - taken;
            (missing <= chunk.len()).then_some(missing)
        };
        let (bytes, is_whole) = self.take(length, end).await?;
        if !is_whole {
            return Err(RpcError::internal("the stream ends inside a message"));
        }
        Ok(bytes)
    }

    /// Waits until the next item begins. Returns `false` at the end of the stream. Fails if the caller is silent for
    /// too long, the body is cut off, or the server shuts down.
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
            // A frame of trailers has no data, and is skipped.
            self.chunk = frame.map_err(|_| cut_off())?.into_data().unwrap_or_default();
        }
        Ok(true)
    }

    /// Takes the bytes of one item, whose size is `announced` if that is not 0.
    ///
    /// `end` gets each chunk and the number of bytes taken before it. It returns where the item ends in that chunk, or
    /// `None` if it goes on. The result also says whether the item ended before the body did.
    async fn take(
        &mut self,
        announced: usize,
        end: impl Fn(&[u8], usize) -> Option<usize>,
    ) -> RpcResult<(Bytes, bool)> {
        let Self { state, body, chunk, .. } = self;
        let check = |bytes: usize| {
            if bytes > state.limits().body_bytes {
                return Err(too_large(state.limits()).into_error());
            }
            Ok(())
        };
        check(announced)?;
        // An item within one chunk needs no copy.
        if let Some(length) = end(chunk, 0) {
            check(length)?;
            return Ok((chunk.split_to(length), true));
        }
        // A longer item is collected in the server's budget for bodies. Its reservation begins empty and grows with
        // each part. If the budget is full, a slow item may be given up for others: `push` or `finish` then fails.
        let since = Instant::now();
        let buffer = state.bodies(false).begin(state.memory(false).bodies.empty_reservation(), announced, since);
        let mut taken = 0;
        let is_whole = loop {
            let length = end(chunk, taken);
            let part = chunk.split_to(length.unwrap_or(chunk.len()));
            taken += part.len();
            check(taken)?;
            buffer.push(&part)?;
            if length.is_some() {
                break true;
            }
            // The call has begun, and watches its deadline itself.
            let Some(frame) = next_frame(state, body, since, taken, None).await.map_err(Rejection::into_error)? else {
                break false;
            };
            *chunk = frame.map_err(|_| cut_off())?.into_data().unwrap_or_default();
        };
        Ok((buffer.finish()?, is_whole))
    }
}
