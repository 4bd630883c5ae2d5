//! The time limit for each stream of HTTP/2 whose caller does not read.
//!
//! Such a caller keeps its window closed while its socket stays healthy, and h2 waits without a bound. So a response
//! leaves in pieces that are registered until h2 drops them, and the stream of a piece that waits too long is reset.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::{Buf, Bytes};
use futures_util::FutureExt;
use futures_util::future::{AbortHandle, abortable};
use http::HeaderMap;
use hyper::body::Frame;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::log::LogThrottle;
use crate::memory::Reservation;
use crate::server::sockets::table::{ActiveRequest, Connection};
use crate::sync::Mutex;

/// How much a caller must read within the time for a write.
const PIECE_BYTES: usize = 64 << 10;

/// A response up to this size is handed over with its end, which saves a write. Then only closing the connection can
/// get rid of it.
const SMALL_BYTES: usize = 16 << 10;

/// Callers can cause any number of resets.
static RESET_LOG: LogThrottle = LogThrottle::new(Duration::from_secs(10));

tokio::task_local! {
    /// Ends the task of a stream, which resets the stream.
    static TASK: AbortHandle;
}

/// Runs a stream on a task that can be ended.
pub(super) fn spawn(stream: impl Future<Output = ()> + Send + 'static) {
    let (stream, handle) = abortable(stream);
    tokio::spawn(TASK.scope(handle, stream));
}

/// The pieces of one connection that have not left yet.
#[derive(Default)]
pub(super) struct PendingWrites(Mutex<Pieces>);

#[derive(Default)]
struct Pieces {
    /// By their ids, and so the oldest first.
    waiting: BTreeMap<u64, WaitingPiece>,
    last_id: u64,
    /// The id of the oldest at the last check.
    oldest: Option<u64>,
}

struct WaitingPiece {
    since: Instant,
    /// The task of its stream, until that is aborted.
    task: Option<AbortHandle>,
}

impl PendingWrites {
    /// How many pieces wait.
    pub(super) fn count(&self) -> usize {
        self.0.lock().waiting.len()
    }

    /// Resets the streams that have waited for `timeout`, and marks `connection` as stalled while any piece waits.
    /// Returns `false` if a piece has waited twice as long, so that the whole connection must be closed.
    pub(super) fn check(&self, connection: &Connection, timeout: Duration) -> bool {
        self.reset_after(timeout);
        let mut pieces = self.0.lock();
        let oldest = pieces.waiting.keys().next().copied();
        let has_progressed = pieces.oldest != oldest;
        pieces.oldest = oldest;
        // The socket clears the mark whenever it has flushed, even if pieces still wait for the flow-control window.
        let is_stall_unnoted = oldest.is_some() && connection.stalled_for().is_zero();
        if has_progressed || is_stall_unnoted {
            connection.set_stalled(oldest.is_some());
        }
        // A stream is reset after one timeout. Its piece gets another one to disappear.
        pieces.waiting.values().next().is_none_or(|piece| piece.since.elapsed() < timeout.saturating_mul(2))
    }

    /// Resets the streams that have waited for `timeout`.
    pub(super) fn reset_after(&self, timeout: Duration) {
        let mut pieces = self.0.lock();
        for piece in pieces.waiting.values_mut().take_while(|piece| piece.since.elapsed() >= timeout) {
            if let Some(task) = piece.task.take() {
                task.abort();
                if let Some(suppressed) = RESET_LOG.permit() {
                    tracing::warn!(suppressed, "reset a stream of HTTP/2 whose caller has not read it for {timeout:?}");
                }
            }
        }
    }
}

/// A part of a response on its way out.
pub(super) struct Piece {
    bytes: Bytes,
    id: u64,
    pending_writes: Arc<PendingWrites>,
    /// Its receiver learns when the piece has left.
    _sent: Option<oneshot::Sender<()>>,
}

impl Buf for Piece {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.pending_writes.0.lock().waiting.remove(&self.id);
    }
}

/// The body of a response, in pieces.
pub(super) struct WatchedBody {
    body: Body,
    pending_writes: Arc<PendingWrites>,
    /// What is left of the last chunk.
    rest: Bytes,
    total_bytes: usize,
    /// Completes when the last piece has left, unless the response is small.
    sent: Option<oneshot::Receiver<()>>,
    /// Whether `body` has ended.
    has_ended: bool,
    /// The trailers of `body`, while they wait for `sent`.
    trailers: Option<HeaderMap>,
    /// Keeps the request active, and its memory reserved, until the response has been sent.
    _held: (ActiveRequest, Reservation),
}

impl WatchedBody {
    pub(super) fn new(body: Body, pending_writes: Arc<PendingWrites>, held: (ActiveRequest, Reservation)) -> Self {
        Self {
            body,
            pending_writes,
            rest: Bytes::new(),
            total_bytes: 0,
            sent: None,
            has_ended: false,
            trailers: None,
            _held: held,
        }
    }

    /// Cuts the next piece from the last chunk, and registers it. It is empty after the end of the body.
    pub(super) fn next_piece(&mut self) -> Piece {
        let bytes = self.rest.split_to(self.rest.len().min(PIECE_BYTES));
        self.total_bytes = self.total_bytes.saturating_add(bytes.len());
        // A large response holds back its end until h2 drops the last piece, which closes this channel. So its stream
        // can still be reset. A small one is handed over with its end, which saves a write.
        let (sender, receiver) = (self.total_bytes > SMALL_BYTES).then(oneshot::channel).unzip();
        self.sent = receiver;
        // The piece is registered with the task of its stream, which is aborted if the piece waits too long.
        let mut pieces = self.pending_writes.0.lock();
        pieces.last_id += 1;
        let id = pieces.last_id;
        pieces.waiting.insert(id, WaitingPiece { since: Instant::now(), task: TASK.try_with(Clone::clone).ok() });
        Piece { bytes, id, pending_writes: Arc::clone(&self.pending_writes), _sent: sender }
    }
}

impl hyper::body::Body for WatchedBody {
    type Data = Piece;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Piece>, axum::Error>>> {
        while self.rest.is_empty() && !self.has_ended {
            let frame = ready!(Pin::new(&mut self.body).poll_frame(context)).transpose()?;
            match frame.map(Frame::into_data) {
                Some(Ok(chunk)) => self.rest = chunk,
                Some(Err(not_data)) => {
                    self.trailers = not_data.into_trailers().ok();
                    self.has_ended = true;
                }
                None => self.has_ended = true,
            }
        }
        if !self.rest.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(self.next_piece()))));
        }
        if let Some(sent) = &mut self.sent {
            // The body ends only after its last piece has left, so that the stream can be reset until then. Nothing is
            // ever sent on the channel: it closes when h2 drops the piece.
            let _ = ready!(sent.poll_unpin(context));
            self.sent = None;
        }
        Poll::Ready(self.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        // After `has_ended`, trailers may still be waiting, and only `poll_frame` reports the end.
        let holds_nothing_back = self.rest.is_empty() && self.sent.is_none() && !self.has_ended;
        holds_nothing_back && self.body.is_end_stream()
    }
}
