//! Reads the body of a request within the limits.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::FutureExt;
use http::request::Parts;
use http::{StatusCode, Version, header};
use http_body_util::BodyExt;
use hyper::body::Body as _;
use tokio::time::Instant;

use crate::envelope;
use crate::error::RpcError;
use crate::memory::{NoRoom, Reservation};
use crate::server::admission::bodies::BodyBuffer;
use crate::server::admission::limits::Limits;
use crate::server::admission::source::RequestSource;
use crate::server::response::Rejection;
use crate::server::state::{ServerState, shutting_down};

/// What the head of a request says about its body.
#[derive(Clone, Copy)]
pub(super) struct Expected {
    /// Whether it counts among the bodies of peers.
    pub(super) is_peer: bool,
    /// When the caller stops waiting.
    pub(super) deadline: Option<Instant>,
    pub(super) layout: Layout,
}

/// Whether the first bytes of a body announce its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    Plain,
    Envelope,
    #[cfg(feature = "grpc")]
    EnvelopeInBase64,
}

/// The first bytes of a body. Eight letters of base64 hold the five bytes of an envelope's head.
#[derive(Default)]
struct Beginning {
    bytes: [u8; 8],
    length: usize,
}

impl Beginning {
    fn extend(&mut self, chunk: &[u8]) {
        let taken = chunk.len().min(self.bytes.len() - self.length);
        self.bytes[self.length..][..taken].copy_from_slice(&chunk[..taken]);
        self.length += taken;
    }

    /// The size of the envelope that these bytes announce, with its head.
    fn announced(&self, layout: Layout) -> Option<usize> {
        let bytes = &self.bytes[..self.length];
        let (_, length) = match layout {
            Layout::Plain => return None,
            Layout::Envelope => envelope::head(bytes)?,
            #[cfg(feature = "grpc")]
            Layout::EnvelopeInBase64 => envelope::head(&envelope::from_text(bytes).ok()?)?,
        };
        Some(length.saturating_add(envelope::HEAD_BYTES))
    }
}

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
    head: &Parts,
    body: Body,
    expected: Expected,
) -> Result<Bytes, Rejection> {
    let is_peer = expected.is_peer;
    // While this lives, the connection counts as waiting for a body from its caller.
    let _receiving = source.connection.map(|connection| connection.begin_body());
    if is_peer && let Some(connection) = source.connection {
        // The connections of peers are the last to be closed to make room.
        connection.set_peer();
    }
    read(state, head, body, expected).await
}

/// Reads a body, and reserves room for it until the result is dropped. Fails if the body is too large, too slow or cut
/// off, if there is no room, if the caller's deadline passes, or if the server shuts down meanwhile.
///
/// A body that is too large or finds no room is still read and discarded, up to `discarded_body_bytes`, so that a
/// caller that is still sending can read the rejection afterwards.
async fn read(state: &ServerState, head: &Parts, mut body: Body, expected: Expected) -> Result<Bytes, Rejection> {
    let limits = state.limits();
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let is_too_large = announced > limits.body_bytes;
    // A caller that waits for permission to send, or that would send far too much, is answered at once.
    if is_too_large && (head.headers.contains_key(header::EXPECT) || announced > limits.discarded_body_bytes) {
        return Err(too_large(limits));
    }
    let since = Instant::now();
    let mut total = 0_usize;
    let mut beginning = Beginning::default();
    let mut arrived = if is_too_large { Arrived::Rejected(too_large(limits)) } else { Arrived::Nothing };
    while let Some(frame) = next_frame(state, &mut body, since, total, expected.deadline).await? {
        // The `?` above is for a timeout or a shutdown. This error comes from the connection.
        let frame = frame.map_err(|error| {
            RpcError::invalid_argument(format!("the request ended before its body was complete: {error}"))
        })?;
        // Trailers are ignored.
        let Ok(chunk) = frame.into_data() else { continue };
        total = total.saturating_add(chunk.len());
        beginning.extend(&chunk);
        let in_envelope = beginning.announced(expected.layout).unwrap_or(0);
        // HTTP/2 can end one request alone, so a caller that is still sending gets the rejection all the same.
        let is_discarded = head.version != Version::HTTP_2 && in_envelope <= limits.discarded_body_bytes;
        if in_envelope > limits.body_bytes && !is_discarded {
            return Err(too_large(limits));
        }
        if total.max(in_envelope) > limits.body_bytes && !matches!(arrived, Arrived::Rejected(_)) {
            arrived = Arrived::Rejected(too_large(limits));
        }
        arrived = match arrived {
            Arrived::Rejected(rejection) if total > limits.discarded_body_bytes => return Err(rejection),
            Arrived::Rejected(rejection) => Arrived::Rejected(rejection),
            before => add(state, before, chunk, Arrival { is_peer: expected.is_peer, announced, since })
                .unwrap_or_else(|no_room| Arrived::Rejected(RpcError::from(no_room).into())),
        };
    }
    match arrived {
        Arrived::Nothing => Ok(Bytes::new()),
        Arrived::OneChunk(bytes, reservation) => Ok(reservation.attach_to(bytes)),
        Arrived::Chunks(buffer) => Ok(buffer.finish().map_err(RpcError::from)?),
        Arrived::Rejected(rejection) => Err(rejection),
    }
}

/// What is known of a body from its beginning on.
struct Arrival {
    is_peer: bool,
    /// The size that its caller has stated, or 0.
    announced: usize,
    since: Instant,
}

/// Adds a chunk to what has arrived `before`, if there is room for it.
fn add<'a>(state: &'a ServerState, before: Arrived<'a>, chunk: Bytes, arrival: Arrival) -> Result<Arrived<'a>, NoRoom> {
    let Arrival { is_peer, announced, since } = arrival;
    let buffer = match before {
        Arrived::Rejected(_) => return Ok(before),
        Arrived::Nothing => {
            let reservation = state.reserve_body(is_peer, chunk.len())?;
            return Ok(Arrived::OneChunk(chunk, reservation));
        }
        Arrived::OneChunk(first, reservation) => {
            let buffer = state.bodies(is_peer).begin(reservation, announced, since);
            buffer.push(&first)?;
            buffer
        }
        Arrived::Chunks(buffer) => buffer,
    };
    buffer.push(&chunk)?;
    Ok(Arrived::Chunks(buffer))
}

type NextFrame = Option<Result<hyper::body::Frame<Bytes>, axum::Error>>;

/// Waits for the next frame of a body; `None` at its end. Fails if the body is too slow, the `deadline` of
/// its caller passes, or the server shuts down. The body began to arrive at `since`, and `total` bytes have come.
pub(super) async fn next_frame(
    state: &ServerState,
    body: &mut Body,
    since: Instant,
    total: usize,
    deadline: Option<Instant>,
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
    let too_slow = since.checked_add(limits.body_timeout.saturating_add(time_for_size));
    // The timers are boxed, because the future of each request would otherwise have room for them.
    let rejection = Box::pin(async {
        tokio::select! {
            () = sleep_until(too_slow) => {
                let error = RpcError::deadline_exceeded("the body took too long to arrive").not_executed();
                Rejection::new(StatusCode::REQUEST_TIMEOUT, error)
            }
            () = sleep_until(deadline) => {
                RpcError::deadline_exceeded("the deadline passed before the body had arrived").not_executed().into()
            }
            () = state.shutdown_begun() => shutting_down().into(),
        }
    });
    tokio::select! {
        biased;
        frame = frame => Ok(frame),
        rejection = rejection => Err(rejection),
    }
}

/// Sleeps forever without an `end`.
async fn sleep_until(end: Option<Instant>) {
    match end {
        Some(end) => tokio::time::sleep_until(end).await,
        None => std::future::pending().await,
    }
}

pub(super) fn too_large(limits: &Limits) -> Rejection {
    let message = format!("the body is larger than {} bytes, the limit of this server", limits.body_bytes);
    Rejection::new(StatusCode::PAYLOAD_TOO_LARGE, RpcError::resource_exhausted(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_envelope_announces_its_size_however_it_is_split() {
        let announced = |layout, chunks: &[&[u8]]| {
            let mut beginning = Beginning::default();
            chunks.iter().for_each(|chunk| beginning.extend(chunk));
            beginning.announced(layout)
        };
        assert_eq!(announced(Layout::Envelope, &[b"\0\0\0\x01"]), None);
        assert_eq!(announced(Layout::Envelope, &[b"\0\0", b"", b"\0\x01\0 and more", b"!"]), Some(261));
        assert_eq!(announced(Layout::Plain, &[b"\0\0\0\x01\0"]), None);
        #[cfg(feature = "grpc")]
        assert_eq!(announced(Layout::EnvelopeInBase64, &[b"AAAA", b"AQBhYmNk"]), Some(261));
    }
}
