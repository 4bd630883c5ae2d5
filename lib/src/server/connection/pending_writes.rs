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
use hyper::body::Frame;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::server::admission::budget::Reservation;
use crate::server::sockets::table::{ActiveRequest, Connection};
use crate::sync::Mutex;

/// How much a caller must read within the time for a write.
const PIECE_BYTES: usize = 64 << 10;

/// A response up to this size is handed over with its end, which saves a write. Then only closing the connection can
/// get rid of it.
const SMALL_BYTES: usize = 16 << 10;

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
    /// The oldest first, each with the time when it was made and the task of its stream.
    waiting: BTreeMap<u64, (Instant, Option<AbortHandle>)>,
    made: u64,
    /// The oldest at the last check.
    oldest: Option<u64>,
}

impl PendingWrites {
    /// Resets the streams that have waited for `timeout`, and tells the connection whether any waits. Returns `false`
    /// if a piece has outlasted the reset of its stream.
    pub(super) fn check(&self, connection: &Connection, timeout: Duration) -> bool {
        self.reset_after(timeout);
        let mut pieces = self.0.lock();
        let oldest = pieces.waiting.keys().next().copied();
        let has_changed = std::mem::replace(&mut pieces.oldest, oldest) != oldest;
        if has_changed || (oldest.is_some() && connection.stalled_for().is_zero()) {
            connection.set_stalled(oldest.is_some());
        }
        pieces.waiting.values().next().is_none_or(|(since, _)| since.elapsed() < timeout.saturating_mul(2))
    }

    /// Resets the streams that have waited for `timeout`.
    pub(super) fn reset_after(&self, timeout: Duration) {
        let mut pieces = self.0.lock();
        let late = pieces.waiting.values_mut().take_while(|(since, _)| since.elapsed() >= timeout);
        late.filter_map(|(_, task)| task.take()).for_each(|task| task.abort());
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
    /// The trailers or the end, while they wait for that.
    end: Option<Option<Frame<Piece>>>,
    _held: (ActiveRequest, Option<Reservation>),
}

impl WatchedBody {
    pub(super) fn new(
        body: Body,
        pending_writes: Arc<PendingWrites>,
        held: (ActiveRequest, Option<Reservation>),
    ) -> Self {
        Self { body, pending_writes, rest: Bytes::new(), total_bytes: 0, sent: None, end: None, _held: held }
    }

    /// It is empty after the end of the body.
    pub(super) fn next_piece(&mut self) -> Piece {
        let bytes = self.rest.split_to(self.rest.len().min(PIECE_BYTES));
        self.total_bytes = self.total_bytes.saturating_add(bytes.len());
        let (sender, receiver) = (self.total_bytes > SMALL_BYTES).then(oneshot::channel).unzip();
        self.sent = receiver;
        let mut pieces = self.pending_writes.0.lock();
        pieces.made += 1;
        let id = pieces.made;
        pieces.waiting.insert(id, (Instant::now(), TASK.try_with(Clone::clone).ok()));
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
        while self.rest.is_empty() && self.end.is_none() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)).transpose()?.map(Frame::into_data) {
                Some(Ok(chunk)) => self.rest = chunk,
                Some(Err(frame)) => self.end = Some(frame.into_trailers().ok().map(Frame::trailers)),
                None => self.end = Some(None),
            }
        }
        if !self.rest.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(self.next_piece()))));
        }
        if let Some(sent) = &mut self.sent {
            let _dropped = ready!(sent.poll_unpin(context));
            self.sent = None;
        }
        Poll::Ready(self.end.replace(None).flatten().map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.sent.is_none() && self.end.is_none() && self.body.is_end_stream()
    }
}
