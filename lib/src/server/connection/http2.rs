//! HTTP/2 on a connection. h2 speaks the protocol; the bounds that it lacks are here and in the modules beside this.
//!
//! hyper is not in between, because it opens the window for whatever it takes from h2: see `inbox.rs`.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use axum::body::Body;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use h2::server::{Builder, Connection, SendResponse};
use h2::{Ping, PingPong, Reason, RecvStream};
use http::request::Parts;
use http::{Method, Request, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::fair_socket::{FairSocket, Reads};
use super::footprint::{Demand, Footprint};
use super::frame::{self, GOAWAY, SETTINGS};
use super::inbox::RequestBody;
use super::pending_writes::{self, PendingWrites, Piece, WatchedBody};
use super::responder::Responder;
use super::{ConnectionContext, HTTP2_PREFACE, SHUTDOWN_STALL_MAX, farewell, header_bytes};
use crate::error::RpcError;
use crate::log::LogThrottle;
use crate::memory::Reservation;
use crate::server::admission::limits::Limits;
use crate::server::pace;
use crate::server::protocols::router;
use crate::server::response::Rejection;
use crate::server::sockets::table::CloseRequest;

/// The longest time between two looks at the bounds of a connection.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// About how much memory a request takes beside its headers, and each header beside its text.
const REQUEST_BYTES: usize = 5 << 10;
const HEADER_BYTES: usize = 128;

/// What each header counts toward their limit beside its text (RFC 9113, 6.5.2).
const LISTED_HEADER_BYTES: usize = 32;

/// Headers of up to this many times their limit get an error in the caller's protocol. Beyond that, h2 answers.
const EXPLAINED_HEADERS_FACTOR: usize = 2;

/// The memory that h2 may spend on small frames of data. They are taken from it after each turn of reading.
const SMALL_FRAMES_BYTES: usize = 4 << 20;

/// How many requests of a connection are admitted although others have used up the room for them.
const OWN_REQUESTS: usize = 4;

/// How long a connection may be idle while new ones find no room.
const CROWDED_IDLE_MAX: Duration = Duration::from_secs(1);

/// Serves a connection until it closes.
pub(super) async fn serve(
    socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    context: Arc<ConnectionContext>,
) {
    let footprint = match Footprint::new(context.state.connection_budget()) {
        Ok(footprint) => footprint,
        Err(no_room) => return farewell::close_after(socket, &refusal(&no_room.into())).await,
    };
    // A connection that is refused needs no room for this future.
    let serving = Box::pin(try_serve(FairSocket::new(socket, HTTP2_PREFACE.len()), footprint, context));
    if let Err(error) = serving.await {
        tracing::debug!(%error, "a connection ended");
    }
}

/// The frames that refuse a connection before h2 has allocated anything for it. They tell the caller why, and that none
/// of its requests was executed (RFC 9113, 6.8).
fn refusal(error: &RpcError) -> Vec<u8> {
    let last_stream = 0_u32.to_be_bytes();
    let reason = u32::from(Reason::ENHANCE_YOUR_CALM).to_be_bytes();
    let go_away = [&last_stream, &reason, error.message().as_bytes()].concat();
    [frame::write(SETTINGS, &[]), frame::write(GOAWAY, &go_away)].concat()
}

/// Serves requests, and checks the time limits of the connection at intervals. Returns `Ok` also if the server drops
/// the connection: it was aborted or idle, it has no room, or its caller has stopped reading or answering pings.
async fn try_serve(
    socket: FairSocket<impl AsyncRead + AsyncWrite + Unpin>,
    footprint: Footprint,
    context: Arc<ConnectionContext>,
) -> Result<(), h2::Error> {
    let connection = &context.connection;
    let limits = context.state.limits();
    let reads = socket.reads();
    // The preface has arrived, so this does not wait for the caller.
    let mut http = settings(limits).handshake(socket).await?;
    let pings = http.ping_pong().expect("nothing else has taken it");
    let mut keep_alive = KeepAlive { pings, reads: Arc::clone(&reads), since: Instant::now(), has_pinged: false };
    let mut requests = Requests {
        context: Arc::clone(&context),
        pending_writes: Arc::default(),
        arriving: FuturesUnordered::new(),
        reads,
        refused: 0,
        footprint,
    };
    // The checks run at least twice within the shortest time limit that they enforce.
    let shortest = limits.write_timeout.min(limits.header_timeout).min(limits.http2_ping_interval);
    let period = (shortest / 2).clamp(Duration::from_millis(1), CHECK_INTERVAL);
    let mut checks = interval_at(Instant::now() + period, period);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // When the server sent GOAWAY.
    let mut closing_since = None;
    let mut is_shutting_down = false;
    loop {
        // `requests.poll` does the work. `flush` then wakes the handlers that wait for their headers to be written.
        let serving = poll_fn(|task| connection.queued_headers.flush(task, |task| requests.poll(&mut http, task)));
        tokio::select! {
            biased;
            request = connection.close_requested() => match request {
                CloseRequest::Abort => return Ok(()),
                CloseRequest::Graceful => is_shutting_down = true,
            },
            _ = checks.tick() => {}
            ended = serving => return ended,
        }
        // `idle` is the time without an open request, and `stalled` the time for which the caller has not read.
        let idle = connection.idle_for();
        let is_in_the_way = idle >= CROWDED_IDLE_MAX && requests.footprint.budget().check_uncrowded().is_err();
        if closing_since.is_none() && (is_shutting_down || is_in_the_way || idle >= limits.header_timeout) {
            closing_since = Some(Instant::now());
            http.graceful_shutdown();
        }
        let stalled = connection.stalled_for();
        // After GOAWAY, a connection without requests gets only a short time, even if its caller does not answer.
        let is_done = closing_since.is_some_and(|since| since.elapsed().min(idle) >= SHUTDOWN_STALL_MAX);
        let is_stalled_at_shutdown = is_shutting_down && stalled >= SHUTDOWN_STALL_MAX;
        if is_stalled_at_shutdown {
            // Only the stalled streams are reset, so the other calls of the connection still get their replies.
            requests.pending_writes.reset_after(SHUTDOWN_STALL_MAX);
        }
        let has_sent_all = stalled.is_zero();
        if is_done && (has_sent_all || is_stalled_at_shutdown) {
            return Ok(());
        }
        // This also resets the streams whose replies have not been read within the timeout.
        let is_reading = requests.pending_writes.check(connection, limits.write_timeout);
        if !is_reading {
            return Ok(());
        }
        // This also pings a silent caller.
        let is_alive = keep_alive.check(limits.http2_ping_interval);
        if !is_alive {
            return Ok(());
        }
    }
}

/// The requests of a connection.
struct Requests {
    context: Arc<ConnectionContext>,
    pending_writes: Arc<PendingWrites>,
    /// One future for each body that has not ended.
    arriving: FuturesUnordered<BoxFuture<'static, ()>>,
    reads: Arc<Reads>,
    /// How many streams have been refused. h2 remembers each for a while, to ignore the rest of its frames.
    refused: usize,
    footprint: Footprint,
}

impl Requests {
    /// Reads and writes frames until the connection ends.
    fn poll(
        &mut self,
        http: &mut Connection<impl AsyncRead + AsyncWrite + Unpin, Piece>,
        task: &mut Context<'_>,
    ) -> Poll<Result<(), h2::Error>> {
        loop {
            // This drives all reads and writes, so bodies may have new frames even if there is no new request.
            let accepted = http.poll_accept(task)?;
            self.poll_bodies(task);
            if !self.has_room() {
                return Poll::Ready(refuse_rest(http, accepted, task));
            }
            match accepted {
                Poll::Ready(Some((request, sender))) => self.begin(request, sender),
                Poll::Ready(None) => return Poll::Ready(Ok(())),
                Poll::Pending => {
                    // Each request has an inbox by now, which has taken its frames.
                    self.reads.forget_data_frames();
                    return Poll::Pending;
                }
            }
        }
    }

    /// Charges what h2 keeps by now. Returns `false` if the connection must close for that.
    fn has_room(&mut self) -> bool {
        let open = self.context.connection.requests();
        let streams_max = self.context.state.limits().http2_streams;
        // A stream whose response is complete stays in h2 until its last piece has been written.
        let active = self.reads.most_unflushed_requests().max(open + self.pending_writes.count());
        let streams = active.min(streams_max) + self.refused.min(streams_max);
        let demand =
            Demand { streams, data_frames: self.reads.data_frames(), has_long_head: self.reads.has_long_head() };
        self.footprint.update(demand, open > 0)
    }

    /// Moves the frames that h2 has just read into the inboxes of their requests.
    fn poll_bodies(&mut self, task: &mut Context<'_>) {
        while !self.arriving.is_empty() {
            if self.arriving.poll_next_unpin(task).is_pending() {
                return;
            }
        }
    }

    /// Answers a request on a task of its own, with an error if its headers exceed their limit. Resets its stream
    /// instead if the server has no memory left for requests, and this connection has its guaranteed number open
    /// already.
    fn begin(&mut self, request: Request<RecvStream>, mut sender: SendResponse<Piece>) {
        let context = Arc::clone(&self.context);
        let pending_writes = Arc::clone(&self.pending_writes);
        let (head, body) = request.into_parts();
        let text_bytes = text_bytes(&head);
        // An estimate of the request's memory: the text of its path and headers, plus fixed overheads.
        let bytes = REQUEST_BYTES + text_bytes + HEADER_BYTES * head.headers.len();
        let Some(room) = context.state.reserve_request(bytes).or_else(|| self.own_room(bytes)) else {
            self.refused += 1;
            // Clients know from this that the request was not executed.
            return sender.send_reset(Reason::REFUSED_STREAM);
        };
        // Until the response has been sent, these keep the request counted as active and its memory reserved.
        let held = (context.connection.begin_request(), room);
        let mut body = RequestBody::new(body, &head.headers, self.footprint.budget());
        let mut body_in_use = None;
        // If the body is still arriving, the connection's task polls `receiving` to take its frames from h2.
        if let Some((receiving, in_use)) = body.receive_rest(&context.state) {
            self.arriving.push(receiving);
            body_in_use = Some(in_use);
        }
        let limit = header_bytes(context.state.limits());
        let connection = Arc::clone(&context.connection);
        let is_head = head.method == Method::HEAD;
        // The future is boxed because it is large, and tokio moves the future of a task several times.
        let response = Box::pin(async move {
            // HTTP/2 counts each header as its text plus 32 bytes.
            if text_bytes + LISTED_HEADER_BYTES * head.headers.len() > limit {
                return router::refuse(&context.state, &head, large_headers(limit));
            }
            context.respond(Request::from_parts(head, Body::new(body))).await
        });
        // `pending_writes` aborts this task if the caller stops reading.
        pending_writes::spawn(async move {
            // The rest of the request's body is discarded only after the response is complete.
            let _body_in_use = body_in_use;
            let mut responder = Responder::new(sender, is_head);
            let sending = pin!(responder.send(response, |body| WatchedBody::new(body, pending_writes, held)));
            if let Err(error) = pace::run(|| connection.is_peer(), &connection.weight, sending).await {
                tracing::debug!(%error, "a response was not sent");
            }
        });
    }

    /// Room for one of the few requests that a connection may have although others have used up the room for them.
    fn own_room(&self, bytes: usize) -> Option<Reservation> {
        let budget = self.footprint.budget();
        let has_room = self.context.connection.requests() < OWN_REQUESTS && budget.check_uncrowded().is_ok();
        has_room.then(|| budget.reserve_unchecked(bytes))
    }
}

/// Refuses the requests that h2 has read for a connection that must close, beginning with `accepted`. So its caller
/// knows that those were not executed.
#[cold]
fn refuse_rest(
    http: &mut Connection<impl AsyncRead + AsyncWrite + Unpin, Piece>,
    mut accepted: Poll<Option<(Request<RecvStream>, SendResponse<Piece>)>>,
    task: &mut Context<'_>,
) -> Result<(), h2::Error> {
    static THROTTLE: LogThrottle = LogThrottle::new(Duration::from_secs(10));
    if let Some(suppressed) = THROTTLE.permit() {
        tracing::warn!(suppressed, "closed a connection of HTTP/2 that has grown beyond the limit `connection_bytes`");
    }
    let mut unanswered = Vec::new();
    // This ends with the turn of the socket at the latest.
    while let Poll::Ready(Some(request)) = accepted {
        unanswered.push(request);
        accepted = http.poll_accept(task)?;
    }
    for (_, sender) in &mut unanswered {
        sender.send_reset(Reason::REFUSED_STREAM);
    }
    // The caller gets only what the socket takes without waiting.
    let _ = http.poll_closed(task)?;
    Ok(())
}

/// Finds out whether a silent caller is still there.
struct KeepAlive {
    pings: PingPong,
    reads: Arc<Reads>,
    /// When the caller was last heard, or got its ping.
    since: Instant,
    has_pinged: bool,
}

impl KeepAlive {
    /// Sends a ping after `interval` of silence. Returns `false` after as much silence again.
    fn check(&mut self, interval: Duration) -> bool {
        if self.reads.take_has_read() {
            self.since = Instant::now();
            self.has_pinged = false;
            return true;
        }
        if self.since.elapsed() < interval {
            return true;
        }
        // h2 sends no ping until the answer to the last one has been taken.
        let _ = self.pings.poll_pong(&mut Context::from_waker(Waker::noop()));
        // This fails while the last ping is unanswered.
        let _ = self.pings.send_ping(Ping::opaque());
        self.since = Instant::now();
        let is_first_ping = !self.has_pinged;
        self.has_pinged = true;
        is_first_ping
    }
}

/// The bytes of a request's path and query, and of the names and values of its headers.
fn text_bytes(head: &Parts) -> usize {
    let target = head.uri.path_and_query().map_or("", |target| target.as_str());
    let headers: usize = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    target.len() + headers
}

fn settings(limits: &Limits) -> Builder {
    // A window of HTTP/2 has at most 31 bits (RFC 9113, 6.9.1), and with 0 nothing could be sent.
    let clamped = |limit: usize| i32::try_from(limit).unwrap_or(i32::MAX).cast_unsigned().max(1);
    let mut settings = Builder::new();
    settings
        .max_concurrent_streams(clamped(limits.http2_streams))
        // Either side may give up all calls at once.
        .max_pending_accept_reset_streams(limits.http2_streams)
        .max_concurrent_reset_streams(limits.http2_streams)
        // h2 lets headers pass that are somewhat too large, so that `begin` can refuse them with an explanation.
        .max_header_list_size(clamped(header_bytes(limits).saturating_mul(EXPLAINED_HEADERS_FACTOR)))
        .initial_window_size(clamped(limits.http2_stream_window_bytes))
        .initial_connection_window_size(clamped(limits.http2_window_bytes))
        // The memory that h2 may spend on small frames of data, until the inboxes take them.
        .data_frame_budget(SMALL_FRAMES_BYTES)
        .max_send_buffer_size(clamped(limits.http2_send_buffer_bytes) as usize);
    settings
}

fn large_headers(limit: usize) -> Rejection {
    let message = format!("the headers are larger than {limit} bytes, the limit of this server");
    Rejection::new(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, RpcError::resource_exhausted(message))
}
