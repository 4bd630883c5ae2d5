//! Writes the replies to the calls of one request. What has been written counts until the caller has read it.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use tokio::sync::Notify;
use traitwire_schema::MethodDescriptor;

use crate::error::{RpcError, RpcResult};
use crate::jsonrpc::{self, ErrorObject, RequestId};
use crate::memory::{Reservation, UNCOUNTED_BYTES, bytes_without_spare_room, without_spare_room};
use crate::server::state::{ServerState, reply_too_large};
use crate::stream::StreamSlot;

/// Results of this size become chunks of their own, which saves copying them.
pub(in crate::server) const RESULT_CHUNK_BYTES: usize = 16 << 10;

/// A result of this size is large: others like it may follow.
const LARGE_RESULT_BYTES: usize = 256 << 10;

/// How much is copied at once when chunks are joined.
const JOINED_AT_ONCE_BYTES: usize = 256 << 10;

/// Smaller results are gathered into chunks of this size, which the budget still treats as small.
const CHUNK_BYTES: usize = 48 << 10;

/// How much is reserved at once for small replies, so that not every one of them touches the budget.
const RESERVED_BYTES: usize = 4 << 10;

/// The answer to a request at `/`.
pub(in crate::server) enum Answer {
    /// Nothing, because the request held only notifications.
    Empty,
    /// All replies.
    Whole(Bytes),
    /// Replies as they are made.
    Streamed(Body),
}

/// The result of a call.
pub(in crate::server) struct Reply {
    /// The id of the request; `None` for a notification.
    pub(in crate::server) id: Option<RequestId>,
    pub(in crate::server) method: Option<&'static MethodDescriptor>,
    pub(in crate::server) result: RpcResult<Bytes>,
    /// Where the handler has put its stream, if the reply is one.
    pub(in crate::server) stream: Option<StreamSlot>,
}

/// The replies that have not been sent yet.
pub(in crate::server) struct ReplyWriter {
    state: ServerState,
    /// What does not belong to a chunk yet, and the reservation for it.
    out: Vec<u8>,
    reservation: Option<Reservation>,
    chunks: Vec<Bytes>,
    unread: Arc<Unread>,
    /// Whether the next reply needs a comma before it.
    has_any: bool,
    /// How many results have been written, and their size together.
    results: usize,
    results_bytes: usize,
    /// The error of all further calls, once there is no room for their replies.
    refusal: Option<RpcError>,
}

/// The bytes of chunks that the caller has not read yet.
#[derive(Default)]
struct Unread {
    bytes: AtomicUsize,
    /// Notified when the caller has read a chunk.
    read: Notify,
}

/// A chunk of a body. It counts as unread until it is dropped, which hyper does once it has written the chunk.
struct Chunk {
    bytes: Bytes,
    unread: Arc<Unread>,
    _reservation: Option<Reservation>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.unread.bytes.fetch_sub(self.bytes.len(), Ordering::Relaxed);
        self.unread.read.notify_one();
    }
}

impl ReplyWriter {
    /// An empty writer for the reply to a request that is not part of a batch.
    pub(in crate::server) fn for_single(state: &ServerState) -> Self {
        Self {
            state: state.clone(),
            out: Vec::with_capacity(128),
            reservation: None,
            chunks: Vec::new(),
            unread: Arc::default(),
            has_any: false,
            results: 0,
            results_bytes: 0,
            refusal: None,
        }
    }

    /// Writes the replies to a batch, which are a JSON array.
    pub(in crate::server) fn for_batch(state: &ServerState) -> Self {
        let mut replies = Self::for_single(state);
        replies.out.push(b'[');
        replies
    }

    /// Whether there has been a reply.
    pub(in crate::server) fn has_any(&self) -> bool {
        self.has_any
    }

    /// The error of further calls if there is no room for their replies.
    pub(in crate::server) fn refusal(&self) -> Option<&RpcError> {
        self.refusal.as_ref()
    }

    /// Makes all further calls fail with this error.
    pub(super) fn refuse_all(&mut self, error: RpcError) {
        self.refusal = Some(error);
    }

    /// The bytes that the caller has not read yet.
    pub(in crate::server) fn unread_bytes(&self) -> usize {
        self.unread.bytes.load(Ordering::Relaxed) + self.out.len()
    }

    /// Waits until the caller has read something.
    pub(in crate::server) async fn read(&self) {
        self.unread.read.notified().await;
    }

    /// The average size of the results so far, as an estimate for further ones.
    pub(super) fn average_bytes(&self) -> usize {
        self.results_bytes.checked_div(self.results).unwrap_or(0)
    }

    /// Adds the reply to a call. Notifications are never answered, not even with an error.
    pub(in crate::server) fn write(&mut self, Reply { id, method, result, stream }: Reply) {
        let Some(id) = id else { return };
        let admitted = result.and_then(|result| {
            self.admit(result.len()).map_err(|error| error.for_method(method))?;
            Ok(result)
        });
        match admitted {
            Ok(result) => self.write_result(&id, result),
            Err(error) => {
                let mut error = ErrorObject::from(error);
                if stream.is_none() && method.is_some_and(MethodDescriptor::is_stream) {
                    // The method returns a stream, which this kind of request cannot carry. So the request is wrong.
                    error.code = jsonrpc::INVALID_REQUEST;
                }
                self.write_error(&id, error);
            }
        }
    }

    /// Writes a successful reply, for which `admit` has made room. A large result becomes a chunk without being copied.
    fn write_result(&mut self, id: &RequestId, result: Bytes) {
        self.results += 1;
        self.results_bytes += result.len();
        if result.len() >= LARGE_RESULT_BYTES {
            // For a while, the server then expects more of them, and its batches start fewer calls at once.
            self.state.on_large_reply();
        }
        self.write_separator();
        jsonrpc::write_result_begin(&mut self.out, id, result.len());
        if result.len() < RESULT_CHUNK_BYTES {
            // Without room for the closing brace, that would double a buffer that the result has just filled.
            self.out.reserve(result.len() + 1);
            self.out.extend_from_slice(&result);
        } else {
            // `admit` has flushed `out`, so nearly all of the reservation is for the result.
            let reservation = self.reservation.take();
            let out = std::mem::take(&mut self.out).into();
            self.push(out, None);
            self.push(result, reservation);
        }
        jsonrpc::write_result_end(&mut self.out);
        if self.out.len() >= CHUNK_BYTES {
            self.flush();
        }
    }

    /// Adds an error. Small errors are always sent, since they may tell that a call has changed something. Large ones,
    /// such as typed errors, need room like results.
    pub(in crate::server) fn write_error(&mut self, id: &RequestId, error: ErrorObject) {
        self.write_separator();
        let begin = self.out.len();
        jsonrpc::write_error(&mut self.out, id, &error);
        let bytes = self.out.len() - begin;
        if bytes <= RESERVED_BYTES {
            // The error is in `out` already. Its room is reserved even if that exceeds the budget.
            let missing = self.unreserved(0);
            if missing > 0 {
                self.keep(self.state.reserve_reply_unchecked(missing));
            }
        } else {
            // It was written to learn its size. It is written again if there is room, or else the refusal is.
            self.out.truncate(begin);
            let sent = match self.admit(bytes) {
                Ok(()) => error,
                // The refusal still tells whether the call was executed, as the original error did.
                Err(refused) => match &error.data {
                    Some(error) => refused.with_executed_of(error).into(),
                    None => refused.into(),
                },
            };
            jsonrpc::write_error(&mut self.out, id, &sent);
        }
        if self.out.len() >= CHUNK_BYTES {
            self.flush();
        }
    }

    /// Reserves room for a result of this size. If there is none, or the results together would exceed `reply_bytes`,
    /// it fails, and all further calls are refused with the same error.
    fn admit(&mut self, bytes: usize) -> RpcResult<()> {
        let limit = self.state.limits().reply_bytes;
        // Small results are always sent: the call may have changed something, and its caller must learn that.
        if bytes > UNCOUNTED_BYTES && self.results_bytes.saturating_add(bytes) > limit {
            let error = reply_too_large(limit);
            self.refusal = Some(error.clone());
            return Err(error);
        }
        if bytes >= RESULT_CHUNK_BYTES {
            // It becomes a chunk of its own, so what has been written before it becomes one as well.
            self.flush();
        }
        let missing = self.unreserved(bytes);
        if missing > 0 {
            match self.state.reserve_reply(missing.max(RESERVED_BYTES)) {
                Ok(reservation) => self.keep(reservation),
                Err(error) => {
                    self.refusal = Some(error.clone());
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// How many bytes of `out` and `more` are not reserved yet.
    fn unreserved(&self, more: usize) -> usize {
        let bytes = self.out.len() + more;
        let reserved = self.reservation.as_ref().map_or(0, Reservation::bytes);
        // So little needs no reservation at all.
        if bytes <= UNCOUNTED_BYTES { 0 } else { bytes.saturating_sub(reserved) }
    }

    /// Adds to the reservation for `out`.
    fn keep(&mut self, more: Reservation) {
        match &mut self.reservation {
            Some(reservation) => reservation.merge(more),
            None => self.reservation = Some(more),
        }
    }

    /// Turns what has been written into a chunk.
    fn flush(&mut self) {
        if !self.out.is_empty() {
            let out = std::mem::take(&mut self.out);
            let reservation = self.reservation.take();
            self.push(out.into(), reservation);
        }
    }

    /// Adds a chunk, which holds `reservation` until the caller has read it.
    fn push(&mut self, bytes: Bytes, reservation: Option<Reservation>) {
        let bytes = bytes_without_spare_room(bytes);
        self.unread.bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        let chunk = Chunk { bytes, unread: Arc::clone(&self.unread), _reservation: reservation };
        self.chunks.push(Bytes::from_owner(chunk));
    }

    /// Takes everything that has been written.
    pub(in crate::server) fn take_chunks(&mut self) -> std::vec::IntoIter<Bytes> {
        self.flush();
        std::mem::take(&mut self.chunks).into_iter()
    }

    /// Joins everything that has been written into a single chunk. Yields to other tasks during a long copy.
    pub(super) async fn join(&mut self) {
        self.flush();
        if self.chunks.len() < 2 {
            return;
        }
        let mut text = Vec::with_capacity(self.chunks.iter().map(Bytes::len).sum());
        let mut reservation = self.state.reserve_reply_unchecked(0);
        let mut copied = 0;
        // Each chunk is freed once it has been copied, so that the text is never there twice.
        for chunk in std::mem::take(&mut self.chunks) {
            for part in chunk.chunks(JOINED_AT_ONCE_BYTES) {
                text.extend_from_slice(part);
                copied += part.len();
                if copied >= JOINED_AT_ONCE_BYTES {
                    copied = 0;
                    tokio::task::yield_now().await;
                }
            }
            // The copy takes the place of a chunk that was admitted already, so it needs no check.
            reservation.merge(self.state.reserve_reply_unchecked(chunk.len()));
        }
        self.push(text.into(), Some(reservation));
    }

    /// Ends the array.
    pub(in crate::server) fn close(&mut self) {
        self.out.push(b']');
    }

    /// The answer after all replies have been written: whole if they are in one buffer, and otherwise their chunks as a
    /// stream, which saves copying them.
    pub(super) fn into_answer(mut self) -> Answer {
        if self.out.is_empty() && self.chunks.is_empty() {
            return Answer::Empty;
        }
        if self.chunks.is_empty() {
            let out = Bytes::from(without_spare_room(std::mem::take(&mut self.out)));
            return Answer::Whole(match self.reservation.take() {
                Some(reservation) => reservation.attach_to(out),
                None => out,
            });
        }
        let chunks = self.take_chunks().map(Ok::<_, Infallible>);
        Answer::Streamed(Body::from_stream(stream::iter(chunks)))
    }

    /// Writes a comma before every reply but the first.
    fn write_separator(&mut self) {
        if self.has_any {
            self.out.push(b',');
        }
        self.has_any = true;
    }
}
