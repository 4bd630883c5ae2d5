//! The client's side of a stream over HTTP: a response of JSON lines that arrives bit by bit.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::stream;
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

/// After this many missing signs of life, the connection counts as broken.
const MISSED_HEARTBEATS_MAX: u32 = 3;

/// Reads a stream whose server is never silent for longer than `heartbeat`.
pub(super) fn items(response: Response, heartbeat: Duration, max_item_bytes: usize) -> RpcResult<Items> {
    let content_type = response.headers().get(header::CONTENT_TYPE);
    if content_type.is_none_or(|found| !found.as_bytes().starts_with(JSON_LINES.as_bytes())) {
        return Err(RpcError::unimplemented("the server has sent a single reply instead of a stream"));
    }
    let silence_max = heartbeat.saturating_mul(MISSED_HEARTBEATS_MAX);
    let lines = Lines { response, received: BytesMut::new(), searched: 0, silence_max, max_item_bytes };
    // Boxed, because it is moved twice for each item.
    Ok(Box::pin(stream::unfold(Some(Box::new(lines)), async |lines| {
        let mut lines = lines?;
        match lines.next().await {
            Ok(Some(item)) => Some((Ok(item), Some(lines))),
            Ok(None) => None,
            Err(error) => Some((Err(error), None)),
        }
    })))
}

/// Appends an item of the caller. Line breaks can only occur between its tokens, where a space means the same.
pub(super) fn write_line(out: &mut Vec<u8>, json: &[u8]) -> RpcResult<()> {
    out.extend(json.iter().map(|byte| if *byte == b'\n' { b' ' } else { *byte }).chain([b'\n']));
    Ok(())
}

struct Lines {
    response: Response,
    /// What has arrived of the next lines.
    received: BytesMut,
    /// How much of that has no line break.
    searched: usize,
    silence_max: Duration,
    max_item_bytes: usize,
}

impl Lines {
    /// The next item; `None` at the end of the stream.
    async fn next(&mut self) -> RpcResult<Option<StreamItem>> {
        loop {
            let line = self.line().await?;
            let Line { id, item, end } = Line::read(&line).map_err(|error| {
                RpcError::internal(format!("the server has sent an invalid line in a stream: {}", brief(error)))
            })?;
            match end {
                Some(end) => return end.error.map_or(Ok(None), Err),
                // A sign of life.
                None if id.is_none() && item.is_none() => {}
                None => {
                    let json = item.map(|item| line.slice_ref(item.as_bytes()));
                    return Ok(Some(StreamItem { id: id.map(Into::into), json }));
                }
            }
        }
    }

    /// The next complete line. A stream ends with a closing line, so a body without one was truncated.
    async fn line(&mut self) -> RpcResult<Bytes> {
        loop {
            let length = memchr::memchr(b'\n', &self.received[self.searched..]);
            if let Some(length) = length {
                let line = self.received.split_to(self.searched + length + 1).freeze();
                self.searched = 0;
                return Ok(line);
            }
            self.searched = self.received.len();
            // Checked before each read, so that a line without an end cannot fill the memory.
            check_reply_bytes(self.searched, self.max_item_bytes)?;
            let chunk = Box::pin(timeout(self.silence_max, next_chunk(&mut self.response))).await;
            let silent = |_| RpcError::unavailable(format!("the server was silent for {:?}", self.silence_max));
            match chunk.map_err(silent)?? {
                Some(chunk) => self.received.extend_from_slice(&chunk),
                None => return Err(RpcError::unavailable("the connection has ended before the stream")),
            }
        }
    }
}
