//! Calls over WebSockets, which cost less than HTTP requests.
//!
//! HTTP remains for what a WebSocket cannot do, or not yet: calls are sent that way until a connection is open, if the
//! server or a proxy accepts none, if they are large or have headers of their own, if they have a stream, and if they
//! are made on another runtime. So nobody waits for a WebSocket, and nothing fails for lack of one.

mod calls;
mod connection;
mod message;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::HeaderMap;
use tokio::runtime::{self, Handle};
use tokio::time::Instant;

use self::calls::Calls;
use self::connection::Connection;
use super::coalesce::batch::{can_share_request, textual_trace};
use super::http::HttpTransport;
use super::interface::Transport;
use super::table::PendingReply;
use crate::call::Call;
use crate::error::foreign::Refusal;
use crate::error::{Code, RpcResult};
use crate::idempotency::IDEMPOTENCY_KEY;
use crate::reply_metadata::ReplyMetadata;
use crate::sync::Mutex;

/// How long calls go over HTTP after the server was not reached, and after it has refused a WebSocket.
const UNREACHABLE_TIME: Duration = Duration::from_secs(1);
const REFUSED_TIME: Duration = Duration::from_secs(60);

/// Sends calls over WebSockets where that is possible, and over HTTP otherwise.
pub(crate) struct WebSocketTransport {
    http: HttpTransport,
    /// A call with the headers of the client. Only calls with the same headers can share a connection with it.
    template: Call,
    links: Box<[Arc<Mutex<SocketState>>]>,
    /// The number of calls so far, which take turns on the connections.
    turn: AtomicUsize,
}

/// A connection, or the place of one.
enum SocketState {
    /// There is none, and no new one is tried before this time.
    Down(Option<Instant>),
    Opening,
    /// With the runtime of its task.
    Up(Arc<Calls>, runtime::Id),
}

impl WebSocketTransport {
    /// A transport with `connections` to the server of `http`, for calls with these headers.
    pub(crate) fn new(http: HttpTransport, headers: Arc<HeaderMap>, connections: usize) -> Self {
        // An idempotency key belongs to one call, but the headers of a WebSocket apply to all its calls.
        let connections = if headers.contains_key(&IDEMPOTENCY_KEY) { 0 } else { connections };
        let links = (0..connections).map(|_| Arc::new(Mutex::new(SocketState::Down(None)))).collect();
        let template = Call { headers, ..Call::new("", "") };
        Self { http, template, links, turn: AtomicUsize::new(0) }
    }

    /// Sends a call over a WebSocket. `None` if it must go over HTTP.
    fn send_over_socket<'call>(&self, call: &Call) -> Option<BoxFuture<'call, RpcResult<Bytes>>> {
        let limits = &self.http.batcher.limits;
        let has_stream = call.wants_stream() || call.sends_stream();
        let is_large = call.arguments.len() >= limits.max_batch_bytes.min(limits.max_websocket_call_bytes);
        let needs_response = has_stream || ReplyMetadata::wanted_by(call).is_some();
        // `can_share_request` compares the headers: a WebSocket sends them only once, for all its calls.
        if needs_response || is_large || !can_share_request(&self.template, call) {
            return None;
        }
        // The request that opens a WebSocket has these headers too. HTTP reports the refusal.
        self.http.batcher.client.cleartext.check(call).ok()?;
        Some(match self.begin(call)? {
            Ok(reply) => Box::pin(reply),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        })
    }

    /// Begins a call on the connection whose turn it is. If that is not open, it is opened for later calls.
    /// `None` if the call must go over HTTP, and an error if too many calls wait on the connection.
    fn begin(&self, call: &Call) -> Option<RpcResult<PendingReply<Calls>>> {
        let turn = match self.links.len() {
            // A single connection needs no shared counter.
            1 => 0,
            // There may be no connections at all, hence `checked_rem`.
            count => self.turn.fetch_add(1, Ordering::Relaxed).checked_rem(count)?,
        };
        let shared_link = self.links.get(turn)?;
        let mut link = shared_link.lock();
        match &*link {
            // The other runtime may stand still, and would then neither send the call nor end it at its deadline.
            SocketState::Up(calls, runtime) if *runtime != Handle::current().id() && !calls.is_closed() => return None,
            SocketState::Up(calls, _) => match calls.begin(call, textual_trace(call)) {
                // A closed connection is replaced below.
                None if calls.is_closed() => {}
                // Queued, refused, or `None` because the open connection has too much to send.
                begun => return begun,
            },
            SocketState::Opening => return None,
            SocketState::Down(Some(until)) if Instant::now() < *until => return None,
            SocketState::Down(_) => {}
        }
        *link = SocketState::Opening;
        drop(link);
        let opening = Opening { link: Arc::downgrade(shared_link), retry_after: None };
        tokio::spawn(opening.run(self.http.clone(), HeaderMap::clone(&self.template.headers)));
        None
    }
}

/// The attempt to open a connection. If it ends without one, there may be another attempt later.
struct Opening {
    link: Weak<Mutex<SocketState>>,
    retry_after: Option<Duration>,
}

impl Opening {
    /// Opens the connection, and then serves it until it ends.
    async fn run(mut self, http: HttpTransport, headers: HeaderMap) {
        let socket = match connection::open(&http.batcher.client, headers).await {
            Ok(socket) => socket,
            Err(error) => {
                tracing::debug!(%error, "calls go over HTTP, because no WebSocket could be opened");
                let is_unreachable = matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded);
                // A proxy that is overloaded should get only the calls.
                let is_refused = !is_unreachable || error.refusal() == Some(Refusal::Busy);
                // Dropping `self` marks the link as down for this long.
                self.retry_after = Some(if is_refused { REFUSED_TIME } else { UNREACHABLE_TIME });
                return;
            }
        };
        let limits = http.batcher.limits.clone();
        // A connection may live for long, and must not keep the HTTP client and its connections alive.
        drop(http);
        let connection = {
            // The client may be gone by now.
            let Some(link) = self.link.upgrade() else { return };
            let max_reply_bytes = limits.max_reply_bytes;
            let calls = Calls::new(limits);
            *link.lock() = SocketState::Up(Arc::clone(&calls), Handle::current().id());
            Connection::new(socket, calls, max_reply_bytes)
        };
        // The link is up, so this does not mark it as down.
        drop(self);
        connection.run().await;
    }
}

impl Drop for Opening {
    fn drop(&mut self) {
        let Some(link) = self.link.upgrade() else { return };
        let mut link = link.lock();
        if matches!(*link, SocketState::Opening) {
            *link = SocketState::Down(self.retry_after.map(|time| Instant::now() + time));
        }
    }
}

impl Transport for WebSocketTransport {
    fn send<'transport, 'call>(&'transport self, call: Call) -> BoxFuture<'call, RpcResult<Bytes>>
    where
        'transport: 'call,
        Self: 'call,
    {
        self.send_over_socket(&call).unwrap_or_else(|| self.http.send(call))
    }

    fn keeps_deadlines(&self) -> bool {
        true
    }

    fn for_headers(&self, headers: &Arc<HeaderMap>) -> Option<Arc<dyn Transport>> {
        Some(Arc::new(Self::new(self.http.clone(), Arc::clone(headers), self.links.len())))
    }
}

impl Drop for WebSocketTransport {
    fn drop(&mut self) {
        for link in &self.links {
            if let SocketState::Up(calls, _) = &*link.lock() {
                calls.close();
            }
        }
    }
}

impl fmt::Debug for WebSocketTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebSocketTransport").field("connections", &self.links.len()).finish_non_exhaustive()
    }
}
