//! Reads the body of a request within the limits.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::FutureExt;
use http::{HeaderMap, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::Body as _;
use tokio::time::Instant;

use crate::error::RpcError;
use crate::server::admission::bodies::{Bodies, BodyBuffer};
use crate::server::admission::budget::Reservation;
use crate::server::admission::limits::Limits;
use crate::server::admission::source::RequestSource;
use crate::server::response::Rejection;
use crate::server::state::{ServerState, shutting_down};

/// What has arrived of a body.
enum Arrived<'a> {
    Nothing,
    /// Nearly all bodies arrive in one chunk, which is not copied.
    OneChunk(Bytes, Reservation),
    Chunks(BodyBuffer<'a>),
    /// The rest is read and discarded, so that a caller that is still sending can read the rejection afterwards.
    Rejected(Rejection),
}

/// Reads the body of a request, and counts it among those of peers or of clients.
pub(super) async fn receive(
    state: &ServerState,
    source: RequestSource<'_>,
    headers: &HeaderMap,
    body: Body,
    is_peer: bool,
) -> Result<Bytes, Rejection> {
    // While this lives, the connection counts as waiting for a body from its caller.
    let _receiving = source.connection.map(|connection| connection.begin_body());
    if is_peer && let Some(connection) = source.connection {
        // The connections of peers are the last to be closed to make room.
        connection.set_peer();
    }
    let body = read(state, state.bodies(is_peer), headers, body).await?;
    // The quota of an address does not apply to peers.
    if is_peer {
        return Ok(body);
    }
    Ok(state.count_body(body)?)
}

/// Reads a body, and reserves room for it in `bodies` until the result is dropped. Fails if the body is too large, too
/// slow or cut off, if there is no room, or if the server shuts down meanwhile.
///
/// A body that is too large or finds no room is still read and discarded, up to `discarded_body_bytes`, so that a
/// caller that is still sending can read the rejection afterwards.
async fn read(state: &ServerState, bodies: &Bodies, headers: &HeaderMap, mut body: Body) -> Result<Bytes, Rejection> {
    let limits = state.limits();
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let is_too_large = announced > limits.body_bytes;
    // A caller that waits for permission to send, or that would send far too much, is answered at once.
    if is_too_large && (headers.contains_key(header::EXPECT) || announced > limits.discarded_body_bytes) {
        return Err(too_large(limits));
    }
    let since = Instant::now();
    let mut total = 0_usize;
    let mut arrived = if is_too_large { Arrived::Rejected(too_large(limits)) } else { Arrived::Nothing };
    while let Some(frame) = next_frame(state, &mut body, since, total).await? {
        // The `?` above is for a timeout or a shutdown. This error comes from the connection.
        let frame = frame.map_err(|error| {
            RpcError::invalid_argument(format!("the request ended before its body was complete: {error}"))
        })?;
        // Trailers are ignored.
        let Ok(chunk) = frame.into_data() else { continue };
        total = total.saturating_add(chunk.len());
        if total > limits.body_bytes && !matches!(arrived, Arrived::Rejected(_)) {
            arrived = Arrived::Rejected(too_large(limits));
        }
        arrived = match arrived {
            Arrived::Rejected(rejection) if total > limits.discarded_body_bytes => return Err(rejection),
            Arrived::Rejected(rejection) => Arrived::Rejected(rejection),
            before => add(before, chunk, bodies, announced, since),
        };
    }
    match arrived {
        Arrived::Nothing => Ok(Bytes::new()),
        Arrived::OneChunk(bytes, reservation) => Ok(reservation.attach_to(bytes)),
        Arrived::Chunks(buffer) => buffer.finish().ok_or_else(|| bodies.no_room().into()),
        Arrived::Rejected(rejection) => Err(rejection),
    }
}

/// Adds a chunk to what has arrived `before`, or rejects the body if there is no room for it.
fn add<'a>(before: Arrived<'a>, chunk: Bytes, bodies: &'a Bodies, announced: usize, since: Instant) -> Arrived<'a> {
    let buffer = match before {
        Arrived::Rejected(_) => return before,
        Arrived::Nothing => {
            return match bodies.reserve(chunk.len()) {
                Some(reservation) => Arrived::OneChunk(chunk, reservation),
                None => Arrived::Rejected(bodies.no_room().into()),
            };
        }
        Arrived::OneChunk(first, reservation) => {
            let buffer = bodies.begin(reservation, announced, since);
            if !buffer.push(&first) {
                return Arrived::Rejected(bodies.no_room().into());
            }
            buffer
        }
        Arrived::Chunks(buffer) => buffer,
    };
    if buffer.push(&chunk) { Arrived::Chunks(buffer) } else { Arrived::Rejected(bodies.no_room().into()) }
}

type NextFrame = Option<Result<hyper::body::Frame<Bytes>, axum::Error>>;

/// Waits for the next frame of a body; `None` at its end. Fails if the body is too slow or the server shuts down. The
/// body began to arrive at `since`, and `total` bytes have come so far.
pub(super) async fn next_frame(
    state: &ServerState,
    body: &mut Body,
    since: Instant,
    total: usize,
) -> Result<NextFrame, Rejection> {
    let mut frame = body.frame();
    // Most bodies are there already. This saves them the timer.
    if let Some(frame) = (&mut frame).now_or_never() {
        return Ok(frame);
    }
    let limits = state.limits();
    // By default a body has 10 s, and one more for each 64 KiB that has arrived.
    let seconds = total / limits.body_bytes_per_second.max(1);
    let time_for_size = Duration::from_secs(u64::try_from(seconds).unwrap_or(u64::MAX));
    let too_slow = async {
        match since.checked_add(limits.body_timeout.saturating_add(time_for_size)) {
            Some(end) => tokio::time::sleep_until(end).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        frame = frame => Ok(frame),
        () = too_slow => {
            let error = RpcError::deadline_exceeded("the body took too long to arrive").not_executed();
            Err(Rejection::new(StatusCode::REQUEST_TIMEOUT, error))
        }
        () = state.shutdown_begun() => Err(shutting_down().into()),
    }
}

pub(super) fn too_large(limits: &Limits) -> Rejection {
    let message = format!("the body is larger than {} bytes, the limit of this server", limits.body_bytes);
    Rejection::new(StatusCode::PAYLOAD_TOO_LARGE, RpcError::resource_exhausted(message))
}
