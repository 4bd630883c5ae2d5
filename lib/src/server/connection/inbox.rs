//! The body of a request in HTTP/2, on its way from h2 to its reader.
//!
//! h2 ends the whole connection if it holds many small frames, or if many frames arrive for streams that it has
//! forgotten. A caller that obeys the protocol can cause both. So the connection's task takes each frame at once, and
//! goes on for a while after the response. The window opens only for what the reader takes, and bounds what waits here.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use h2::{Reason, RecvStream};
use http::{HeaderMap, header};
use hyper::body::{Frame, SizeHint};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::memory::{Budget, Reservation, UNCOUNTED_BYTES};
use crate::server::state::ServerState;
use crate::sync::Mutex;

/// The most that a reader gets at once, and so holds beyond the window.
const CHUNK_BYTES: usize = 16 << 10;

/// How long a caller may go on sending after its response, before its stream is reset.
const DISCARD_TIME: Duration = Duration::from_secs(1);

/// About how much memory a stream takes meanwhile.
const DISCARDING_BYTES: usize = 2 << 10;

/// What has arrived of a body and is not read yet.
struct Inbox {
    stream: RecvStream,
    /// The oldest frame, which is not copied, and those after it.
    first: Bytes,
    later: BytesMut,
    /// The charge for these, until the inbox is empty again.
    room: Reservation,
    /// How the body has ended.
    end: Option<Result<(), Reason>>,
    reader: Option<Waker>,
}

impl Inbox {
    /// Takes frames from h2 until the body has ended. A frame that finds the inbox empty is kept as `first`, without a
    /// copy. Those that arrive behind it are joined in `later`.
    fn poll_fill(&mut self, task: &mut Context<'_>) -> Poll<()> {
        while self.end.is_none() {
            match ready!(self.stream.poll_data(task)) {
                Some(Ok(data)) if self.is_empty() => self.first = data,
                Some(Ok(data)) => self.later.extend_from_slice(&data),
                Some(Err(error)) => self.end = Some(Err(error.reason().unwrap_or(Reason::CANCEL))),
                None => self.end = Some(Ok(())),
            }
            let bytes = self.first.len() + self.later.capacity();
            if bytes > UNCOUNTED_BYTES {
                self.room.raise_unchecked(bytes);
            }
            self.wake_reader();
        }
        Poll::Ready(())
    }

    fn wake_reader(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    fn is_empty(&self) -> bool {
        self.first.is_empty() && self.later.is_empty()
    }

    /// Takes the next chunk, and lets the caller send as much again.
    fn take(&mut self) -> Option<Bytes> {
        if self.is_empty() {
            return None;
        }
        let chunk = if !self.first.is_empty() {
            std::mem::take(&mut self.first)
        } else if self.later.len() <= CHUNK_BYTES {
            std::mem::take(&mut self.later).freeze()
        } else {
            self.later.split_to(CHUNK_BYTES).freeze()
        };
        if self.is_empty() {
            self.room.release();
        }
        // If the stream has closed, its window no longer matters.
        let _ = self.stream.flow_control().release_capacity(chunk.len());
        Some(chunk)
    }
}

/// The rest of a body is discarded when all clones of this are gone.
pub(super) type InUse = Arc<oneshot::Sender<()>>;

/// The reader's side of an inbox.
pub(super) struct RequestBody {
    inbox: Arc<Mutex<Inbox>>,
    /// How many bytes are left, if the request says so. h2 enforces that.
    announced: Option<u64>,
    in_use: Option<InUse>,
}

impl RequestBody {
    /// What waits for the reader is charged to `budget`.
    pub(super) fn new(stream: RecvStream, headers: &HeaderMap, budget: &Arc<Budget>) -> Self {
        let room = budget.empty_reservation();
        let inbox = Inbox { stream, first: Bytes::new(), later: BytesMut::new(), room, end: None, reader: None };
        let announced = headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        Self { inbox: Arc::new(Mutex::new(inbox)), announced, in_use: None }
    }

    /// Takes what has arrived. Unless that is all, returns a future that receives the rest, and a guard to hold until
    /// the response is complete.
    pub(super) fn receive_rest(&mut self, state: &ServerState) -> Option<(BoxFuture<'static, ()>, InUse)> {
        if self.inbox.lock().poll_fill(&mut Context::from_waker(Waker::noop())).is_ready() {
            return None;
        }
        // Nothing is ever sent: `unused` completes when both this body and the returned guard are dropped.
        let (in_use, unused) = oneshot::channel();
        let rest = Receiver(Arc::clone(&self.inbox)).run(state.clone(), unused);
        let in_use = Arc::new(in_use);
        self.in_use = Some(Arc::clone(&in_use));
        Some((Box::pin(rest), in_use))
    }
}

impl hyper::body::Body for RequestBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let Self { inbox, announced, .. } = self.get_mut();
        let mut inbox = inbox.lock();
        if let Some(chunk) = inbox.take() {
            *announced = announced.map(|left| left.saturating_sub(chunk.len() as u64));
            return Poll::Ready(Some(Ok(Frame::data(chunk))));
        }
        match inbox.end {
            Some(Ok(())) => Poll::Ready(None),
            Some(Err(reason)) => Poll::Ready(Some(Err(reason.into()))),
            None => {
                inbox.reader = Some(task.waker().clone());
                Poll::Pending
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        let inbox = self.inbox.lock();
        inbox.is_empty() && inbox.end == Some(Ok(()))
    }

    fn size_hint(&self) -> SizeHint {
        self.announced.map(SizeHint::with_exact).unwrap_or_default()
    }
}

/// The connection's side of an inbox.
struct Receiver(Arc<Mutex<Inbox>>);

impl Receiver {
    /// Fills the inbox until the body ends. If `unused` completes first, nobody reads the body any more. Then the rest
    /// is discarded, for a limited time and up to a limited size.
    async fn run(self, state: ServerState, unused: oneshot::Receiver<()>) {
        tokio::select! {
            biased;
            () = poll_fn(|task| self.0.lock().poll_fill(task)) => return,
            // Under tokio's cooperative budget, many bodies would wake the connection again and again.
            _ = tokio::task::coop::unconstrained(unused) => {}
        }
        // Discarding takes memory, too. Without room for it, or during a shutdown, the stream is dropped at once.
        let Some(_room) = state.reserve_request(DISCARDING_BYTES) else { return };
        if state.is_shutting_down() {
            return;
        }
        let mut left = state.limits().discarded_body_bytes;
        let discarded = poll_fn(|task| {
            let mut inbox = self.0.lock();
            let ended = inbox.poll_fill(task);
            while let Some(chunk) = inbox.take() {
                left = left.saturating_sub(chunk.len());
            }
            if left == 0 { Poll::Ready(()) } else { ended }
        });
        // The stream is dropped next, whether or not the time has run out.
        let _ = tokio::task::coop::unconstrained(timeout(DISCARD_TIME, discarded)).await;
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        let mut inbox = self.0.lock();
        inbox.end.get_or_insert(Err(Reason::CANCEL));
        inbox.wake_reader();
    }
}
