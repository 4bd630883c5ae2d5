//! The limits of a server that an application can set. Fixed limits are constants beside the code that enforces them.

use std::time::Duration;

use crate::settings::settings;

/// A longer timeout counts as this one, so that it can be added to any instant. `Duration::MAX` means "never".
const TIMEOUT_MAX: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

settings! {
    /// How much a server holds at most, and how long it waits.
    ///
    /// A call that exceeds a limit fails with `resource_exhausted` or `deadline_exceeded`, which names the limit. If
    /// there is nobody to answer, the connection is closed. The defaults suit a server with a few hundred megabytes of
    /// memory.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use traitwire::Limits;
    ///
    /// let limits = Limits::default()
    ///     .body_bytes(1 << 20)
    ///     .connections(500)
    ///     .shutdown_timeout(Duration::from_secs(30));
    /// assert_eq!(limits.body_bytes, 1 << 20);
    /// ```
    Limits {
        /// Bytes of one request body. 4 MiB.
        body_bytes: usize = 4 << 20,
        /// Bytes of all request bodies that the server holds, each until the last call in it has ended; at least twice
        /// `body_bytes`. The last quarter is reserved for bodies of up to 64 KiB. If there is no room for a body, those
        /// that have been arriving for more than a second are given up, the oldest first. 64 MiB.
        total_body_bytes: usize = 64 << 20,
        /// Like `total_body_bytes`, for requests of peers, which have their own budget: see
        /// [`HttpServer::reserve_for_peers`](crate::HttpServer::reserve_for_peers). 32 MiB.
        total_peer_body_bytes: usize = 32 << 20,
        /// The memory that the arguments of one call may take beside their text once they are decoded, as estimated
        /// while they are read: `[{},{},{}]` can become three large structs. Beyond it, the call fails with
        /// `invalid_argument`. The arguments of all calls together may take twice as much. 128 MiB.
        decoded_bytes: usize = 128 << 20,
        /// Bytes of a refused body that are read and discarded. Many clients only read a response after they have sent
        /// the whole request, and would see a broken connection instead of the error. 64 MiB.
        discarded_body_bytes: usize = 64 << 20,
        /// Calls in one JSON-RPC batch. All batches together may have one for each KiB of `total_body_bytes`, and at
        /// least 16,384. 4,096.
        batch_calls: usize = 4_096,
        /// Bytes of a JSON-RPC id. 1 KiB.
        id_bytes: usize = 1 << 10,
        /// Bytes of one reply, and of all replies to one batch. Once a batch exceeds the limit, its remaining calls are
        /// refused, and those that are under way and read-only are given up. 64 MiB.
        reply_bytes: usize = 64 << 20,
        /// Bytes of JSON in one reply, or in one item of a stream. A server with little memory needs this below
        /// `reply_bytes`, because a reply exists in up to four forms on its way to the socket. No limit of its own.
        single_reply_bytes: usize = usize::MAX,
        /// Bytes of all replies that their callers have not read yet. The last quarter is reserved for replies of up to
        /// 64 KiB. A single reply that exceeds the rest is still sent, and counts as half of this limit. 96 MiB.
        unread_reply_bytes: usize = 96 << 20,
        /// Calls that run at the same time, including those whose callers have given up. The last sixteenth is
        /// reserved for methods that are declared `urgent`. 16,384.
        concurrent_calls: usize = 16_384,
        /// Like `concurrent_calls`, for calls of methods that are reserved for peers. 4,096.
        concurrent_peer_calls: usize = 4_096,
        /// Streams that are open at the same time. 4,096.
        streams: usize = 4_096,
        /// Bytes that all open streams keep: their arguments, the answers of live queries, and the items that wait in
        /// [`ItemSender::send`](crate::stream::ItemSender::send). The last quarter is reserved for streams that keep
        /// up to 64 KiB. 128 MiB.
        total_stream_bytes: usize = 128 << 20,
        /// Streams from callers that are open at the same time. 512.
        client_streams: usize = 512,
        /// How long a caller may take to begin the next item of its stream, unless the reply is a stream too. 10 min.
        client_stream_timeout: Duration = Duration::from_secs(600),
        /// The percentage of the limits on calls, streams, request bodies, unread replies and `connection_bytes` that
        /// one IP address may use. Callers on the server's own machine, such as a proxy, are exempt. 50.
        percent_per_address: usize = 50,
        /// Open connections. Beyond that, those that have been idle longest are closed to make room. The number of
        /// files that the process may open can lower this limit: see
        /// [`Limits::reserved_descriptors`](#structfield.reserved_descriptors). Streams leave the last sixteenth to
        /// calls. 4,608.
        connections: usize = 4_608,
        /// The memory that all connections take beyond the first 32 KiB of each: for headers of more than 8 KiB, and
        /// for HTTP/2, which needs another 32 KiB, 1.5 KiB for each request that it has had open at once, and 256 bytes
        /// for each further frame of data in one burst. Once three quarters are used, new connections of HTTP/2 and
        /// such headers are refused. A connection that would exceed the whole is closed. 256 MiB.
        connection_bytes: usize = 256 << 20,
        /// File descriptors that connections leave to the rest of the process, such as for files and connections to
        /// other servers; at most half of those that the process may open. The files of a node's tables are counted in
        /// addition. 128.
        reserved_descriptors: usize = 128,
        /// Bytes of the headers of a request; at least 8 KiB. 32 KiB.
        header_bytes: usize = 32 << 10,
        /// How long the headers may take to arrive, and how long a connection may be idle. 30 s.
        header_timeout: Duration = Duration::from_secs(30),
        /// How long a body may take to arrive, in addition to its size divided by `body_bytes_per_second`. 10 s.
        body_timeout: Duration = Duration::from_secs(10),
        /// The lowest rate at which a large body may arrive. 64 KiB/s.
        body_bytes_per_second: usize = 64 << 10,
        /// How long a caller may take to read 64 KiB of a reply, or the rest of it. 30 s. An application that serves
        /// [`HttpServer::into_service`](crate::HttpServer::into_service) owns the connections and must enforce this
        /// itself.
        write_timeout: Duration = Duration::from_secs(30),
        /// With the feature `grpc`: from this size on, a reply is compressed if its caller asks for that. 16 KiB.
        compressed_reply_bytes: usize = 16 << 10,
        /// Requests that are open at the same time on one connection of HTTP/2. 1,024.
        http2_streams: usize = 1_024,
        /// The memory of all open requests of HTTP/2, without their bodies. Each takes 5 KiB and its headers. Beyond
        /// that, a connection has room for four, and the one that waits most for its caller is closed. 96 MiB.
        http2_request_bytes: usize = 96 << 20,
        /// Bytes of one request that a caller may send before the server has read them. 128 KiB.
        http2_stream_window_bytes: usize = 128 << 10,
        /// The same for all requests of a connection. 8 MiB.
        http2_window_bytes: usize = 8 << 20,
        /// Bytes of one reply that are queued for the socket. 128 KiB.
        http2_send_buffer_bytes: usize = 128 << 10,
        /// How long a connection of HTTP/2 may be silent before it gets a ping, and how long its answer may take. 20 s.
        http2_ping_interval: Duration = Duration::from_secs(20),
        /// How long a shutdown waits for the calls that are under way. 4 s.
        shutdown_timeout: Duration = Duration::from_secs(4),
    }
}

impl Limits {
    /// What one IP address may use of a limit.
    pub(in crate::server) fn share_of_address(&self, limit: usize) -> usize {
        limit.saturating_mul(self.percent_per_address.min(100)).div_ceil(100)
    }

    /// Shortens the timeouts that a clock could not hold.
    pub(in crate::server) fn bound_timeouts(&mut self) {
        for timeout in [
            &mut self.client_stream_timeout,
            &mut self.header_timeout,
            &mut self.body_timeout,
            &mut self.write_timeout,
            &mut self.http2_ping_interval,
            &mut self.shutdown_timeout,
        ] {
            *timeout = TIMEOUT_MAX.min(*timeout);
        }
    }
}
