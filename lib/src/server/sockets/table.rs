//! The open connections: a full server closes those that matter least, and a server that shuts down waits for those
//! that are in use.
//!
//! A full server first closes connections without a successful call; `eviction` has the whole order.

mod eviction;
#[cfg(feature = "grpc")]
mod multiplexed;
mod reserve;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use tokio::sync::Notify;

use self::eviction::evict;
use self::reserve::on_probation;
use crate::server::pace::Weight;
use crate::sync::Mutex;

/// How long a caller may hold up its connection, by a slow body or an unread reply, before the connection may be closed
/// to make room for others.
const STALL_MAX: Duration = Duration::from_secs(1);

/// How long a caller that reads, but slowly, may hold up its connection. The system tells about its progress only in
/// large steps.
const SLOW_READER_STALL_MAX: Duration = Duration::from_secs(5);

/// A caller that goes on after this time is reading. Quicker progress may be the buffers of the system filling up.
const READING_AFTER: Duration = Duration::from_millis(250);

/// If there is no room, one connection in this many is closed, and at least one. Looking for candidates takes time in
/// proportion to all connections, so a flood of new ones must not cause a search for each.
const EVICTED_PART: usize = 64;

/// Of this many connections, one is reserved for calls without a stream.
const CONNECTIONS_PER_RESERVED: usize = 16;

/// Up to this many connections of peers are never closed to make room. There is a bound because anybody can claim
/// to be a peer, unless the server checks that.
const PROTECTED_PEERS_MAX: usize = 64;

/// The open connections.
pub(in crate::server) struct Connections {
    since: Instant,
    open: Mutex<HashMap<u64, Arc<Connection>>>,
    next_id: AtomicU64,
    /// The limit with which the last connection was added.
    limit: AtomicUsize,
    /// Notified whenever a connection has closed or was released.
    closed: Notify,
    /// The open connections, and the evicted ones whose tasks have not ended yet.
    unclosed: AtomicUsize,
}

/// One open connection. Its task, its socket and the router update this state, and eviction reads it.
pub(in crate::server) struct Connection {
    since: Instant,
    /// When the last request arrived or the last response was sent, in microseconds after `since`.
    active_us: AtomicU64,
    /// When the caller stopped reading, in microseconds after `since`; 0 while it reads.
    stalled_us: AtomicU64,
    /// The size of the write that waits for the caller.
    pub(super) unwritten_bytes: AtomicU64,
    #[cfg(feature = "grpc")]
    pub(in crate::server) queued_headers: super::flush::QueuedHeaders,
    /// Whether the caller has gone on reading after a stall.
    is_slow_reader: AtomicBool,
    /// The requests whose responses have not been sent completely.
    requests: AtomicUsize,
    /// The requests whose bodies are arriving.
    arriving_bodies: AtomicUsize,
    /// Whether a response has been sent.
    has_served: AtomicBool,
    /// Whether a call has succeeded. If the server checks its callers, strangers cannot achieve that.
    pub(in crate::server) has_succeeded: Arc<AtomicBool>,
    /// Whether the head of a request of HTTP/1 has needed a larger buffer, which the connection then keeps.
    pub(in crate::server) has_long_head: AtomicBool,
    /// Whether a request of a peer has arrived.
    is_peer: AtomicBool,
    /// Whether it was accepted although all others were in use; see `reserve`.
    is_beyond_limit: AtomicBool,
    /// Whether a request was answered before its body was read.
    has_unread_body: AtomicBool,
    /// Whether the request under way is a WebSocket on which nothing is happening.
    is_quiet: AtomicBool,
    /// Whether a shutdown may close it without a word once it is idle.
    is_released: AtomicBool,
    /// Whether its task has gone to another runtime, and its socket has yet to follow.
    pub(super) has_moved: AtomicBool,
    pub(in crate::server) weight: Weight,
    is_aborted: AtomicBool,
    /// Whether its server shuts down.
    pub(super) is_server_stopping: AtomicBool,
    close_requested: Notify,
    /// Whether it has been given a continuation.
    has_left_http: AtomicBool,
    /// What the connection does after HTTP.
    continuation: Mutex<Option<BoxFuture<'static, ()>>>,
}

/// How a connection is asked to close.
pub(in crate::server) enum CloseRequest {
    /// After the current response.
    Graceful,
    /// At once.
    Abort,
}

/// Registers a connection as open until this is dropped.
pub(in crate::server) struct OpenConnection {
    id: u64,
    pub(in crate::server) connection: Arc<Connection>,
    pub(super) all: Arc<Connections>,
}

/// Marks a request as active until this is dropped.
pub(in crate::server) struct ActiveRequest(Arc<Connection>);

/// Marks the body of a request as arriving until this is dropped.
pub(in crate::server) struct ArrivingBody<'a>(&'a Connection);

impl Connections {
    pub(in crate::server) fn new() -> Arc<Self> {
        Arc::new(Self {
            since: Instant::now(),
            open: Mutex::default(),
            next_id: AtomicU64::new(0),
            limit: AtomicUsize::new(usize::MAX),
            closed: Notify::new(),
            unclosed: AtomicUsize::new(0),
        })
    }

    /// Adds a connection. If there are `limit` already, some that matter least are closed. Returns `None` if all of
    /// them are in use.
    pub(in crate::server) fn add(self: &Arc<Self>, limit: usize) -> Option<OpenConnection> {
        self.limit.store(limit, Ordering::Relaxed);
        let mut open = self.open();
        if open.len() >= limit && open.len() - on_probation(&open).count() >= limit {
            let has_made_room = evict(&mut open, limit / EVICTED_PART);
            if !has_made_room {
                return None;
            }
        }
        Some(self.insert(&mut open))
    }

    /// Adds a connection that takes the place of one that is ending, whatever the limit.
    pub(super) fn add_successor(self: &Arc<Self>) -> OpenConnection {
        self.insert(&mut self.open())
    }

    fn insert(self: &Arc<Self>, open: &mut HashMap<u64, Arc<Connection>>) -> OpenConnection {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let connection = Arc::new(Connection::new(self.since));
        open.insert(id, Arc::clone(&connection));
        self.unclosed.fetch_add(1, Ordering::Relaxed);
        OpenConnection { id, connection, all: Arc::clone(self) }
    }

    /// The number of open connections.
    pub(in crate::server) fn len(&self) -> usize {
        self.open().len()
    }

    /// Whether another stream leaves enough connections to calls, if `streams` are open already. A connection with a
    /// stream is not idle, so it cannot be closed to make room while its caller reads.
    pub(in crate::server) fn has_room_for_stream(&self, streams: usize) -> bool {
        let limit = self.limit.load(Ordering::Relaxed);
        let streaming_max = limit - limit / CONNECTIONS_PER_RESERVED;
        // Streams on WebSockets share their connections, so any number fits while there are few connections.
        streams < streaming_max || self.len() <= streaming_max
    }

    /// Closes some connections that matter least, because file descriptors or memory have run out. Returns whether
    /// there were any.
    pub(in crate::server) fn make_room(&self) -> bool {
        let mut open = self.open();
        let count = open.len() / EVICTED_PART;
        evict(&mut open, count)
    }

    /// Closes at most one connection whose caller has long stopped reading, to free the memory of its replies.
    ///
    /// A slow reader looks like one that has stopped until its first progress shows. So a connection is spared for a
    /// while if another one has more than twice as many bytes waiting.
    pub(in crate::server) fn close_most_stalled(&self) {
        let open = self.open();
        let not_known_to_read = open.values().filter(|connection| !connection.is_slow_reader());
        let most_bytes = not_known_to_read.map(|connection| connection.unwritten_bytes()).max().unwrap_or(0);
        let is_spared = |connection: &Connection| {
            connection.unwritten_bytes() < most_bytes / 2 && connection.stalled_for() < SLOW_READER_STALL_MAX
        };
        let candidates = open.values().filter(|connection| connection.is_stuck() && !is_spared(connection));
        // Callers that have never read go before slow readers. Among equals, the longest stall goes first.
        let worst = candidates.max_by_key(|connection| (!connection.is_slow_reader(), connection.stalled_for()));
        if let Some(connection) = worst {
            connection.abort();
        }
    }

    /// Asks all connections to close, and waits until each has closed, or is idle and released (see
    /// `OpenConnection::release`). It has no time limit of its own.
    pub(in crate::server) async fn finish(&self) {
        for connection in self.open().values() {
            connection.is_server_stopping.store(true, Ordering::Relaxed);
            connection.request_close();
        }
        loop {
            // This comes before the check, or a wake-up could be lost.
            let closed = self.closed.notified();
            if self.open().values().all(|connection| connection.is_released() && connection.is_idle()) {
                return;
            }
            closed.await;
        }
    }

    /// Closes all connections at once.
    pub(in crate::server) fn abort(&self) {
        for connection in self.open().values() {
            connection.abort();
        }
    }

    fn open(&self) -> MutexGuard<'_, HashMap<u64, Arc<Connection>>> {
        self.open.lock()
    }
}

impl Connection {
    fn new(since: Instant) -> Self {
        let connection = Self {
            since,
            active_us: AtomicU64::new(0),
            stalled_us: AtomicU64::new(0),
            unwritten_bytes: AtomicU64::new(0),
            #[cfg(feature = "grpc")]
            queued_headers: super::flush::QueuedHeaders::default(),
            is_slow_reader: AtomicBool::new(false),
            requests: AtomicUsize::new(0),
            arriving_bodies: AtomicUsize::new(0),
            has_served: AtomicBool::new(false),
            has_succeeded: Arc::default(),
            has_long_head: AtomicBool::new(false),
            is_peer: AtomicBool::new(false),
            is_beyond_limit: AtomicBool::new(false),
            has_unread_body: AtomicBool::new(false),
            is_quiet: AtomicBool::new(false),
            is_released: AtomicBool::new(false),
            has_moved: AtomicBool::new(false),
            weight: Weight::of_new_connection(),
            is_aborted: AtomicBool::new(false),
            is_server_stopping: AtomicBool::new(false),
            close_requested: Notify::new(),
            has_left_http: AtomicBool::new(false),
            continuation: Mutex::default(),
        };
        connection.touch();
        connection
    }

    /// Notes that a request has arrived.
    pub(in crate::server) fn begin_request(self: &Arc<Self>) -> ActiveRequest {
        self.touch();
        self.requests.fetch_add(1, Ordering::Relaxed);
        ActiveRequest(Arc::clone(self))
    }

    /// How many requests are open.
    pub(in crate::server) fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }

    /// Lets the connection go on with another protocol after the current response.
    pub(in crate::server) fn continue_with(&self, continuation: BoxFuture<'static, ()>) {
        *self.continuation.lock() = Some(continuation);
        self.has_left_http.store(true, Ordering::Relaxed);
    }

    pub(in crate::server) fn has_left_http(&self) -> bool {
        self.has_left_http.load(Ordering::Relaxed)
    }

    pub(in crate::server) fn take_continuation(&self) -> Option<BoxFuture<'static, ()>> {
        self.continuation.lock().take()
    }

    /// Notes that the body of a request is arriving.
    pub(in crate::server) fn begin_body(&self) -> ArrivingBody<'_> {
        self.arriving_bodies.fetch_add(1, Ordering::Relaxed);
        ArrivingBody(self)
    }

    pub(in crate::server) fn set_peer(&self) {
        self.is_peer.store(true, Ordering::Relaxed);
    }

    /// Notes that the task goes to another runtime, so that the socket follows at its next read.
    pub(in crate::server) fn note_move(&self) {
        self.has_moved.store(true, Ordering::Relaxed);
    }

    pub(in crate::server) fn is_peer(&self) -> bool {
        self.is_peer.load(Ordering::Relaxed)
    }

    pub(in crate::server) fn set_unread_body(&self) {
        self.has_unread_body.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_unread_body(&self) -> bool {
        self.has_unread_body.load(Ordering::Relaxed)
    }

    /// Notes that a WebSocket has no calls and no streams, or that it has some again.
    pub(in crate::server) fn set_quiet(&self, is_quiet: bool) {
        let was_quiet = self.is_quiet.swap(is_quiet, Ordering::Relaxed);
        if was_quiet != is_quiet {
            self.touch();
        }
    }

    /// Notes that a stall begins now, or that it has ended. During a stall, `true` reports progress and restarts its
    /// time. A caller that makes progress after a long stall counts as a slow reader from then on.
    pub(in crate::server) fn set_stalled(&self, is_stalled: bool) {
        if self.stalled_for() >= READING_AFTER {
            self.is_slow_reader.store(true, Ordering::Relaxed);
        }
        // A stall begins at 1 at the earliest, because 0 stands for none.
        let stalled_us = if is_stalled { self.now_us().max(1) } else { 0 };
        self.stalled_us.store(stalled_us, Ordering::Relaxed);
    }

    /// How long the caller has not read what is written.
    pub(in crate::server) fn stalled_for(&self) -> Duration {
        match self.stalled_us.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            since => Duration::from_micros(self.now_us().saturating_sub(since)),
        }
    }

    /// Whether the caller has not read for so long that it may lose its connection to make room.
    fn is_stuck(&self) -> bool {
        let stall_max = if self.is_slow_reader() { SLOW_READER_STALL_MAX } else { STALL_MAX };
        self.stalled_for() >= stall_max
    }

    fn is_slow_reader(&self) -> bool {
        self.is_slow_reader.load(Ordering::Relaxed)
    }

    fn unwritten_bytes(&self) -> u64 {
        self.unwritten_bytes.load(Ordering::Relaxed)
    }

    fn is_released(&self) -> bool {
        self.is_released.load(Ordering::Relaxed)
    }

    /// Whether there is no request to answer and no response to read. This is exact for HTTP/1.1 only.
    pub(in crate::server) fn is_idle(&self) -> bool {
        self.requests.load(Ordering::Relaxed) == 0 && self.stalled_us.load(Ordering::Relaxed) == 0
    }

    /// Waits until the connection is asked to close.
    pub(in crate::server) async fn close_requested(&self) -> CloseRequest {
        self.close_requested.notified().await;
        if self.is_aborted() { CloseRequest::Abort } else { CloseRequest::Graceful }
    }

    pub(in crate::server) fn request_close(&self) {
        self.close_requested.notify_one();
    }

    pub(in crate::server) fn is_aborted(&self) -> bool {
        self.is_aborted.load(Ordering::Relaxed)
    }

    fn abort(&self) {
        self.is_aborted.store(true, Ordering::Relaxed);
        self.request_close();
    }

    /// Notes that the connection is active now.
    fn touch(&self) {
        self.active_us.store(self.now_us(), Ordering::Relaxed);
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.since.elapsed().as_micros()).unwrap_or(u64::MAX)
    }
}

impl OpenConnection {
    /// Tells a server that shuts down not to wait for this connection while it is idle.
    pub(in crate::server) fn release(&self) {
        self.connection.is_released.store(true, Ordering::Relaxed);
        self.all.closed.notify_waiters();
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.0.has_served.store(true, Ordering::Relaxed);
        self.0.touch();
        self.0.requests.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for ArrivingBody<'_> {
    fn drop(&mut self) {
        self.0.arriving_bodies.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.all.open().remove(&self.id);
        self.all.unclosed.fetch_sub(1, Ordering::Relaxed);
        self.all.closed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn is_aborted(open: &OpenConnection) -> bool {
        open.connection.is_aborted.load(Ordering::Relaxed)
    }

    /// Unused connections are closed before idle ones. Connections with a request, and those of peers, stay open.
    #[test]
    fn connections_that_matter_least_make_room() {
        let all = Connections::new();
        let open: Vec<_> = (0..5).map(|_| all.add(5).unwrap()).collect();
        let [served, peer, idle, _, _] = open.as_slice() else { panic!("there are five") };
        let _active = served.connection.begin_request();
        drop(peer.connection.begin_request());
        peer.connection.set_peer();
        drop(idle.connection.begin_request());
        let aborted = || open.iter().map(is_aborted).collect::<Vec<_>>();
        let sixth = all.add(5).unwrap();
        assert_eq!(aborted(), [false, false, false, true, false]);
        let seventh = all.add(5).unwrap();
        assert_eq!(aborted(), [false, false, false, true, true], "{}", is_aborted(&sixth));
        let busy: Vec<_> = [&sixth, &seventh].map(|one| one.connection.begin_request()).into();
        let eighth = all.add(5).unwrap();
        assert_eq!(aborted(), [false, false, true, true, true]);
        let _busy = (busy, eighth.connection.begin_request());
        assert!(all.add(5).is_none(), "all remaining connections are in use");
    }

    #[test]
    fn streams_leave_connections_to_calls() {
        let all = Connections::new();
        let mut open: Vec<_> = (0..60).map(|_| all.add(64).unwrap()).collect();
        assert!(all.has_room_for_stream(59) && all.has_room_for_stream(4_000), "they may share connections");
        open.push(all.add(64).unwrap());
        assert!(all.has_room_for_stream(59) && !all.has_room_for_stream(60));
    }

    #[test]
    fn claimed_peers_are_protected_up_to_a_bound() {
        let all = Connections::new();
        let open: Vec<_> = (0..=PROTECTED_PEERS_MAX).map(|_| all.add(100).unwrap()).collect();
        for one in &open[1..] {
            one.connection.set_peer();
        }
        assert!(all.make_room() && is_aborted(&open[0]));
        assert!(!all.make_room(), "the rest are peers");
        let more = all.add(100).unwrap();
        more.connection.set_peer();
        assert!(all.make_room(), "there are too many peers to protect them");
    }

    /// Otherwise a few thousand WebSockets that do nothing could lock out everybody else.
    #[test]
    fn quiet_web_sockets_make_room() {
        let all = Connections::new();
        let quiet = all.add(2).unwrap();
        let busy = all.add(2).unwrap();
        let _sockets = [&quiet, &busy].map(|one| one.connection.begin_request());
        quiet.connection.set_quiet(true);
        assert!(all.add(2).is_some() && is_aborted(&quiet) && !is_aborted(&busy));
        assert!(!quiet.connection.is_idle(), "a shutdown still says goodbye");
    }

    #[test]
    fn a_slow_reader_outlasts_those_who_never_read() {
        let since = Instant::now().checked_sub(3 * STALL_MAX).unwrap();
        let all = Arc::new(Connections { since, ..Arc::into_inner(Connections::new()).unwrap() });
        let slow = all.add(9).unwrap();
        let never = all.add(9).unwrap();
        slow.connection.stalled_us.store(1, Ordering::Relaxed);
        slow.connection.set_stalled(true);
        slow.connection.stalled_us.store(1, Ordering::Relaxed);
        never.connection.stalled_us.store(1_000_000, Ordering::Relaxed);
        all.close_most_stalled();
        assert!(is_aborted(&never) && !is_aborted(&slow));
    }

    #[test]
    fn a_reader_whose_progress_has_not_shown_yet_outlasts_those_who_hold_more() {
        let since = Instant::now().checked_sub(2 * STALL_MAX).unwrap();
        let all = Arc::new(Connections { since, ..Arc::into_inner(Connections::new()).unwrap() });
        let slow = all.add(9).unwrap();
        let never = all.add(9).unwrap();
        for (one, bytes, stalled_us) in [(&slow, 400_000, 1), (&never, 2_700_000, 500_000)] {
            one.connection.unwritten_bytes.store(bytes, Ordering::Relaxed);
            one.connection.stalled_us.store(stalled_us, Ordering::Relaxed);
        }
        all.close_most_stalled();
        assert!(is_aborted(&never) && !is_aborted(&slow));
    }

    /// A caller that does not read, or sends slowly, loses its connection only after a while.
    #[test]
    fn stalled_connections_make_room_after_a_while() {
        let since = Instant::now().checked_sub(2 * STALL_MAX).unwrap();
        let all = Arc::new(Connections { since, ..Arc::into_inner(Connections::new()).unwrap() });
        let stalled = all.add(9).unwrap();
        let sending = all.add(9).unwrap();
        let _one = stalled.connection.begin_request();
        let _two = sending.connection.begin_request();
        stalled.connection.set_stalled(true);
        let _body = sending.connection.begin_body();
        all.close_most_stalled();
        assert!(!all.make_room() && !is_aborted(&stalled));
        let open = [&stalled, &sending].map(|one| Arc::clone(&one.connection));
        // As if both had stalled when the server started.
        stalled.connection.stalled_us.store(1, Ordering::Relaxed);
        sending.connection.active_us.store(1, Ordering::Relaxed);
        all.close_most_stalled();
        assert!(is_aborted(&stalled) && !is_aborted(&sending));
        assert!(all.make_room() && all.make_room() && open.iter().all(|one| one.is_aborted.load(Ordering::Relaxed)));
    }
}
