//! HTTP/2 on a connection. hyper speaks the protocol; the bounds that it lacks are here, in `turns.rs` and in
//! `unsent.rs`.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::BoxError;
use axum::body::Body;
use bytes::Bytes;
use http::{HeaderMap, Request};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::turns::InTurns;
use super::unsent::{Executor, Unsent, WatchedBody};
use super::{HEADER_BYTES_MIN, HTTP2_PREFACE, SHUTDOWN_STALL_MAX, Served};
use crate::server::admission::limits::Limits;
use crate::server::sockets::table::CloseRequest;

/// The longest time between two looks at the bounds of a connection.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// About how much memory a request takes beside its headers, and each header beside its text.
const REQUEST_BYTES: usize = 4 << 10;
const HEADER_BYTES: usize = 128;

/// How many requests of a connection are admitted although others have used up the room for them.
const OWN_REQUESTS: usize = 4;

/// Serves a connection until it closes.
pub(super) async fn serve(socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, served: Arc<Served>) {
    let (connection, limits, unsent) = (&served.connection, served.state.limits(), Arc::new(Unsent::default()));
    let respond = service_fn(|request: Request<Incoming>| {
        let room = served.state.reserve_request(memory(request.headers()));
        let active = (room.is_some() || connection.requests() < OWN_REQUESTS).then(|| connection.begin_request());
        let (served, unsent) = (Arc::clone(&served), Arc::clone(&unsent));
        let request = request.map(|body| Body::new(RequestBody(body)));
        async move {
            // Clients know from this that the request was not executed.
            let active = active.ok_or_else(|| h2::Error::from(h2::Reason::REFUSED_STREAM))?;
            // The future is large, and hyper and tokio move this one several times.
            let response = Box::pin(served.respond(request)).await;
            Ok::<_, h2::Error>(response.map(|body| WatchedBody::new(body, unsent, (active, room))))
        }
    });
    let socket = TokioIo::new(InTurns::new(socket, HTTP2_PREFACE.len()));
    let mut serving = pin!(settings(limits).serve_connection(socket, respond));
    let period = CHECK_INTERVAL.min(limits.write_timeout.min(limits.header_timeout) / 2).max(Duration::from_millis(1));
    let mut checks = interval_at(Instant::now() + period, period);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut closing_since, mut is_shutting_down) = (None, false);
    loop {
        tokio::select! {
            biased;
            request = connection.close_requested() => match request {
                CloseRequest::Abort => return,
                CloseRequest::Graceful => is_shutting_down = true,
            },
            _ = checks.tick() => {}
            ended = poll_fn(|task| connection.queued_headers.flush(task, |task| serving.as_mut().poll(task))) => {
                return ended.unwrap_or_else(|error| tracing::debug!(%error, "a connection ended"));
            }
        }
        let idle = connection.idle_for();
        if closing_since.is_none() && (is_shutting_down || idle >= limits.header_timeout) {
            closing_since = Some(Instant::now());
            serving.as_mut().graceful_shutdown();
        }
        let stalled = connection.stalled_for();
        // A caller that does not answer GOAWAY is not waited for.
        let is_done = closing_since.is_some_and(|since| since.elapsed().min(idle) >= SHUTDOWN_STALL_MAX);
        let gives_up = is_shutting_down && stalled >= SHUTDOWN_STALL_MAX;
        if gives_up {
            // The other calls of the connection still get their replies.
            unsent.reset_after(SHUTDOWN_STALL_MAX);
        }
        if (is_done && (stalled.is_zero() || gives_up)) || !unsent.check(connection, limits.write_timeout) {
            return;
        }
    }
}

fn settings(limits: &Limits) -> http2::Builder<Executor> {
    let clamped = |limit: usize| i32::try_from(limit).unwrap_or(i32::MAX).cast_unsigned().max(1);
    // hyper adds it to the time without a check.
    let ping_interval = limits.http2_ping_interval.min(Duration::from_secs(u32::MAX.into()));
    let mut settings = http2::Builder::new(Executor);
    settings
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .max_concurrent_streams(clamped(limits.http2_streams))
        // A caller may give up all its calls at once.
        .max_pending_accept_reset_streams(limits.http2_streams)
        .max_header_list_size(clamped(limits.header_bytes.max(HEADER_BYTES_MIN)))
        .initial_stream_window_size(clamped(limits.http2_stream_window_bytes))
        .initial_connection_window_size(clamped(limits.http2_window_bytes))
        .max_send_buf_size(clamped(limits.http2_send_buffer_bytes) as usize)
        .keep_alive_interval(ping_interval)
        .keep_alive_timeout(ping_interval);
    settings
}

/// About how much memory a request with these headers holds.
fn memory(headers: &HeaderMap) -> usize {
    REQUEST_BYTES + headers.iter().map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len()).sum::<usize>()
}

/// The body of a request. hyper takes a reset without an error code for its end, although the rest is missing.
struct RequestBody(Incoming);

impl hyper::body::Body for RequestBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        Poll::Ready(match ready!(Pin::new(&mut self.0).poll_frame(context)) {
            None if !self.0.is_end_stream() => Some(Err("the caller has reset the stream".into())),
            frame => frame.map(|frame| frame.map_err(Into::into)),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}
