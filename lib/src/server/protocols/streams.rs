//! The server's side of a stream over HTTP. Items are made as the caller reads them (backpressure). So a caller that
//! does not read costs one chunk here, and what its socket buffers.

mod encoding;
pub(super) mod room;

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use hyper::body::Frame;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use traitwire_schema::StreamDescriptor;

use super::body::Layout;
use crate::call::Call;
use crate::error::{Code, RpcError, RpcResult};
use crate::server::admission::content::{list_items, media_type};
use crate::server::pace;
use crate::server::response::{ACCEL_BUFFERING, Rejection, set_connection_close};
use crate::server::state::{ServerCall, ServerState, StreamPermit, shutting_down};
use crate::stream::{Items, StreamItem, StreamSlot};

use self::encoding::Encoding;
use self::room::{ItemRoom, Room};

/// Items that are ready are sent together, up to this size.
const CHUNK_BYTES: usize = 16 << 10;

/// Room for a chunk, and for the small item that completes it.
const FULL_CHUNK_BYTES: usize = CHUNK_BYTES + (1 << 10);

/// A stream that has sent this much lets the server look for other work.
const TURN_BYTES: usize = 64 << 10;

/// How a protocol writes a stream.
pub(super) trait Framing: Send {
    fn write_item(&mut self, out: &mut Vec<u8>, item: StreamItem) -> RpcResult<()>;

    /// Writes a heartbeat, if the protocol has one.
    fn write_heartbeat(&self, out: &mut Vec<u8>);

    /// Writes the end, or returns it as trailers.
    fn write_end(&mut self, out: &mut Vec<u8>, error: Option<&RpcError>) -> Option<HeaderMap>;
}

impl Framing for Encoding {
    fn write_item(&mut self, out: &mut Vec<u8>, item: StreamItem) -> RpcResult<()> {
        Self::write_item(*self, out, &item);
        Ok(())
    }

    fn write_heartbeat(&self, out: &mut Vec<u8>) {
        Self::write_heartbeat(*self, out);
    }

    fn write_end(&mut self, out: &mut Vec<u8>, error: Option<&RpcError>) -> Option<HeaderMap> {
        Self::write_end(*self, out, error);
        None
    }
}

/// Answers a call of a method whose reply is a stream. `is_event_source` says that the caller may be a browser's
/// `EventSource`, which reconnects by itself.
pub(super) async fn answer(
    state: &ServerState,
    is_event_source: bool,
    stream: StreamDescriptor,
    mut call: Call,
) -> Response<Body> {
    let encoding = Encoding::from_headers(&call.headers);
    let opened = async {
        // This takes the arguments out of Connect's envelope, if they are in one.
        call.arguments = encoding.message(call.arguments)?;
        open(state, stream, call, Box::new(encoding), |call| state.call(call)).await
    };
    let mut response = match opened.await {
        Ok(body) => response(encoding, body),
        // In Connect, the status is always 200, and errors are in the body (its protocol, "Streaming-Response"). An
        // `EventSource` never tries again after another status.
        Err(error) if encoding == Encoding::Connect || (is_event_source && error.code() == Code::Unavailable) => {
            let mut body = Vec::new();
            encoding.write_end(&mut body, Some(&error));
            response(encoding, body.into())
        }
        Err(error) => Rejection::from(error).into_response(),
    };
    if is_event_source {
        // Otherwise the next attempt after a shutdown would use this connection, and keep the old server waiting.
        set_connection_close(&mut response);
    }
    response
}

/// How the body of a request for a stream holds the arguments.
pub(super) fn layout(headers: &HeaderMap) -> Layout {
    if Encoding::from_headers(headers) == Encoding::Connect { Layout::Envelope } else { Layout::Plain }
}

/// Whether a request asks for server-sent events by name, as an `EventSource` does.
pub(super) fn accepts_events(headers: &HeaderMap) -> bool {
    list_items(headers, &header::ACCEPT).any(|accepted| media_type(accepted) == Encoding::Events.media_type())
}

/// Makes `call` through `run`, and returns the stream of its handler as the body of a response. Fails if too many
/// streams are open, or if the call fails before its stream begins.
pub(super) async fn open(
    state: &ServerState,
    stream: StreamDescriptor,
    mut call: Call,
    framing: Box<dyn Framing>,
    run: impl FnOnce(Call) -> ServerCall,
) -> RpcResult<Body> {
    let method = call.descriptor;
    let deadline = call.deadline;
    // `for_method` adjusts what the error says about execution: nothing, if the method is read-only.
    let permit = state.stream_permit().map_err(|error| error.for_method(method))?;
    // The handler puts its stream into this slot, instead of returning it.
    let slot = StreamSlot::default();
    call.stream = Some(slot.clone());
    run(call).await?;
    // A layer may have answered the call itself.
    let items = slot.take().ok_or_else(|| RpcError::internal("a layer has answered with a single reply"))?;
    let heartbeat = Duration::from_millis(stream.heartbeat_ms);
    let shutdown = state.clone();
    Ok(Body::new(StreamBody {
        framing,
        trailers: None,
        open: Some((items, permit)),
        state: state.clone(),
        shutdown: Box::pin(async move { shutdown.shutdown_begun().await }),
        deadline: deadline.map(|deadline| Box::pin(sleep_until(deadline))),
        heartbeat,
        silence: Box::pin(sleep(heartbeat)),
        written: Instant::now(),
        has_begun: false,
        was_full: false,
        turn_bytes: 0,
        pause: None,
        room: ItemRoom::default(),
    }))
}

fn response(encoding: Encoding, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::OK;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(encoding.media_type()));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(ACCEL_BUFFERING.clone(), HeaderValue::from_static("no"));
    response
}

/// The items of a stream as the body of a response.
struct StreamBody {
    framing: Box<dyn Framing>,
    /// The end, if it follows the body.
    trailers: Option<HeaderMap>,
    /// The items, and the place of the stream among those that may be open. `None` after the end.
    open: Option<(Items, StreamPermit)>,
    state: ServerState,
    shutdown: BoxFuture<'static, ()>,
    /// When the caller stops waiting for the end of the stream.
    deadline: Option<Pin<Box<Sleep>>>,
    heartbeat: Duration,
    /// Goes off when a heartbeat may be due.
    silence: Pin<Box<Sleep>>,
    /// When something was last written.
    written: Instant,
    has_begun: bool,
    /// Whether the last chunk was full. Then the next one probably is, too.
    was_full: bool,
    /// What was sent since the last pause.
    turn_bytes: usize,
    /// A task that ends once the runtime has looked for other work.
    pause: Option<JoinHandle<()>>,
    room: ItemRoom,
}

impl StreamBody {
    /// Writes to `out` the items that are ready, up to about one chunk, or else a heartbeat if one is due. Ends the
    /// stream after its last item, at an error, at a shutdown and at its deadline. Only items need `room`.
    fn poll_write(&mut self, context: &mut Context<'_>, room: Room, out: &mut Vec<u8>) {
        if !self.has_begun {
            self.has_begun = true;
            // The first byte leaves at once, so that the caller sees that the stream has begun.
            self.framing.write_heartbeat(out);
        }
        while room != Room::Awaited
            && let Some((items, _)) = &mut self.open
        {
            match items.as_mut().poll_next(context) {
                Poll::Ready(Some(item)) => {
                    if let Err(error) = item.and_then(|item| self.framing.write_item(out, item)) {
                        return self.end(out, Some(&error));
                    }
                }
                Poll::Ready(None) => return self.end(out, None),
                Poll::Pending => break,
            }
            if out.len() >= CHUNK_BYTES {
                break;
            }
        }
        if self.shutdown.as_mut().poll(context).is_ready() {
            self.end(out, Some(&shutting_down()));
        } else if self.deadline.as_mut().is_some_and(|deadline| deadline.as_mut().poll(context).is_ready()) {
            self.end(out, Some(&RpcError::deadline_exceeded("the deadline passed before the stream ended")));
        } else if out.is_empty() {
            self.poll_heartbeat(context, out);
        }
    }

    /// Writes a heartbeat if nothing has been written for the interval of heartbeats.
    fn poll_heartbeat(&mut self, context: &mut Context<'_>, out: &mut Vec<u8>) {
        // The timer is not set again for each item, so it may be early.
        while self.silence.as_mut().poll(context).is_ready() {
            let due = self.written + self.heartbeat;
            if due <= Instant::now() {
                self.framing.write_heartbeat(out);
                self.silence.as_mut().reset(Instant::now() + self.heartbeat);
                return;
            }
            self.silence.as_mut().reset(due);
        }
    }

    /// Counts `out` among the unread replies. If there is no room for it, ends the stream and returns that end instead.
    fn count_chunk(&mut self, out: Vec<u8>, room: Room) -> Bytes {
        self.room.count(&self.state, out, room).unwrap_or_else(|error| {
            let mut end = Vec::new();
            self.end(&mut end, Some(&error));
            end.into()
        })
    }

    fn end(&mut self, out: &mut Vec<u8>, error: Option<&RpcError>) {
        self.open = None;
        self.trailers = self.framing.write_end(out, error);
    }
}

impl hyper::body::Body for StreamBody {
    type Data = Bytes;
    type Error = Infallible;

    /// Yields the next chunk of items or a heartbeat, and after the end of the stream its trailers, if it has any.
    /// After each `TURN_BYTES` it pauses, so that a stream that is always ready does not keep other tasks waiting.
    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.open.is_none() {
            return Poll::Ready(self.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))));
        }
        if let Some(pause) = &mut self.pause {
            // The task fails only if the runtime shuts down.
            let _ = ready!(pause.poll_unpin(context));
            self.pause = None;
        }
        let this = &mut *self;
        ready!(pace::poll_turn(context));
        let room = this.room.poll(&this.state, context);
        let mut out = Vec::with_capacity(if self.was_full { FULL_CHUNK_BYTES } else { 0 });
        pace::count(|| self.poll_write(context, room, &mut out));
        self.was_full = out.len() >= CHUNK_BYTES;
        if out.is_empty() {
            // A stream that has just ended may still have trailers to send.
            return if self.open.is_none() { self.poll_frame(context) } else { Poll::Pending };
        }
        self.written = Instant::now();
        self.turn_bytes += out.len();
        if self.turn_bytes >= TURN_BYTES {
            // On a task of its own: hyper may poll a body again at once, which would end the pause.
            self.pause = Some(tokio::spawn(yield_now()));
            self.turn_bytes = 0;
        }
        let chunk = self.count_chunk(out, room);
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.open.is_none() && self.trailers.is_none()
    }
}
