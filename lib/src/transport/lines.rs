//! The client's side of a stream over HTTP: a response of JSON lines that arrives bit by bit.

use std::mem::take;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use http::header;
use reqwest::Response;
use tokio::time::timeout;

use super::receive::{check_reply_bytes, next_chunk};
use crate::error::{RpcError, RpcResult};
use crate::log::brief;
use crate::stream::{Items, Line, StreamItem};

/// The media type of a stream of JSON lines.
pub(super) const JSON_LINES: &str = "application/jsonl";

/// The media type of a stream if the caller has not asked for JSON lines.
pub(super) const EVENT_STREAM: &str = "text/event-stream";

/// After this many missed heartbeats, the connection counts as broken.
const MISSED_HEARTBEATS_MAX: u32 = 3;

/// The items in a response; an error if it is not a stream. The server sends a line at least once per `heartbeat`, so
/// the stream fails with `unavailable` after a silence of `MISSED_HEARTBEATS_MAX` such intervals.
pub(super) fn items(response: Response, heartbeat: Duration, max_item_bytes: usize) -> RpcResult<Items> {
    let content_type = response.headers().get(header::CONTENT_TYPE);
    if content_type.is_none_or(|found| !found.as_bytes().starts_with(JSON_LINES.as_bytes())) {
        // The method has run: only its reply is of the wrong kind.
        return Err(RpcError::unimplemented("the server has sent a single reply instead of a stream").maybe_executed());
    }
    let silence_max = heartbeat.saturating_mul(MISSED_HEARTBEATS_MAX);
    let chunks = stream::try_unfold(response, move |mut response| async move {
        let silent = |_| RpcError::unavailable(format!("the server was silent for {silence_max:?}"));
        // The first `?` is for the silence, and the second for a broken connection.
        let chunk = timeout(silence_max, next_chunk(&mut response)).await.map_err(silent)??;
        Ok(chunk.map(|chunk| (chunk, response)))
    });
    Ok(Box::pin(Lines::new(chunks.boxed(), max_item_bytes)))
}

/// Appends an item of the caller. Line breaks can only occur between its tokens, where a space means the same.
pub(super) fn write_line(out: &mut Vec<u8>, json: &[u8]) -> RpcResult<()> {
    let on_one_line = json.iter().map(|&byte| if byte == b'\n' { b' ' } else { byte });
    out.extend(on_one_line.chain([b'\n']));
    Ok(())
}

/// The items in the chunks of a body. An error is the last one.
struct Lines {
    /// `None` after the end.
    chunks: Option<BoxStream<'static, RpcResult<Bytes>>>,
    /// What is left of the last chunk. Its items share its memory.
    chunk: Bytes,
    /// What earlier chunks had of the next line.
    begun: Vec<u8>,
    max_item_bytes: usize,
}

impl Lines {
    fn new(chunks: BoxStream<'static, RpcResult<Bytes>>, max_item_bytes: usize) -> Self {
        Self { chunks: Some(chunks), chunk: Bytes::new(), begun: Vec::new(), max_item_bytes }
    }

    /// The next item; `None` at the end of the stream.
    fn poll_item(&mut self, context: &mut Context<'_>) -> Poll<RpcResult<Option<StreamItem>>> {
        while let Some(chunks) = &mut self.chunks {
            // The length of the next line in this chunk, with its line break. Without one, more must be read.
            let Some(length) = memchr::memchr(b'\n', &self.chunk).map(|at| at + 1) else {
                self.begun.extend_from_slice(&take(&mut self.chunk));
                // Checked before each read, so that a line without an end cannot fill the memory.
                check_reply_bytes(self.begun.len(), self.max_item_bytes)?;
                // A stream ends with a closing line, so a body without one was truncated.
                let truncated = || RpcError::unavailable("the connection has ended before the stream");
                let next = ready!(chunks.poll_next_unpin(context)).ok_or_else(truncated)?;
                self.chunk = next?;
                continue;
            };
            let read = if self.begun.is_empty() {
                read_line(&self.chunk, length)
            } else {
                self.begun.extend_from_slice(&self.chunk[..length]);
                let line = Bytes::from(take(&mut self.begun));
                read_line(&line, line.len())
            };
            self.chunk.advance(length);
            match read? {
                LineContent::Item(item) => return Poll::Ready(Ok(Some(item))),
                LineContent::End => return Poll::Ready(Ok(None)),
                LineContent::Heartbeat => {}
            }
        }
        Poll::Ready(Ok(None))
    }
}

enum LineContent {
    Item(StreamItem),
    Heartbeat,
    /// The stream is complete.
    End,
}

/// Reads the line in the first `length` bytes. A closing line with an error yields that error.
fn read_line(bytes: &Bytes, length: usize) -> RpcResult<LineContent> {
    let Line { id, item, end } = Line::read(&bytes[..length]).map_err(|error| {
        RpcError::internal(format!("the server has sent an invalid line in a stream: {}", brief(error)))
    })?;
    if let Some(end) = end {
        return match end.error {
            Some(error) => Err(error),
            None => Ok(LineContent::End),
        };
    }
    // `id` is the position from which the stream can resume. A line may have one without an item.
    if id.is_none() && item.is_none() {
        return Ok(LineContent::Heartbeat);
    }
    let json = item.map(|item| bytes.slice_ref(item));
    Ok(LineContent::Item(StreamItem { id: id.map(Into::into), json }))
}

impl Stream for Lines {
    type Item = RpcResult<StreamItem>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let item = ready!(self.poll_item(context));
        if !matches!(item, Ok(Some(_))) {
            self.chunks = None;
        }
        Poll::Ready(item.transpose())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::error::Code;

    /// The ids and items of a body that arrives in chunks of this size, or the codes of its errors.
    fn read(body: &'static str, chunk_bytes: usize, max_item_bytes: usize) -> Vec<Result<String, Code>> {
        let chunks = stream::iter(body.as_bytes().chunks(chunk_bytes).map(|chunk| Ok(Bytes::from_static(chunk))));
        let shown = |StreamItem { id, json }| {
            format!("{}:{}", id.unwrap_or_default(), String::from_utf8_lossy(&json.unwrap_or_default()))
        };
        let items = Lines::new(chunks.boxed(), max_item_bytes).map(|item| item.map(shown).map_err(|it| it.code()));
        items.collect().now_or_never().unwrap_or_default()
    }

    #[test]
    fn the_items_do_not_depend_on_where_chunks_end() {
        let body = "{}\n{\"item\":\"é\"}\n{\"id\":\"7\",\"item\":[1]}\n{\"id\":\"8\"}\n{\"end\":{}}\n{\"item\":2}\n";
        for chunk_bytes in 1..=body.len() {
            assert_eq!(read(body, chunk_bytes, 100), [":\"é\"", "7:[1]", "8:"].map(|item| Ok(item.to_owned())));
        }
    }

    #[test]
    fn an_error_is_the_last_item() {
        let first = || Ok(":1".to_owned());
        assert_eq!(read("{\"item\":1}\n{\"item\":2}", 4, 100), [first(), Err(Code::Unavailable)]);
        assert_eq!(read("{\"item\":1}\n?\n{\"item\":2}\n", 100, 100), [first(), Err(Code::Internal)]);
        assert_eq!(read("{\"item\":1}\n{\"item\":222222222}\n", 4, 12), [first(), Err(Code::ResourceExhausted)]);
    }
}
