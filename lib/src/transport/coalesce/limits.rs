//! How calls are combined into requests.

use std::time::Duration;

use crate::settings::settings;
use crate::transport::receive::DEFAULT_REPLY_BYTES;

settings! {
    /// How calls that are made at the same time share HTTP requests.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use traitwire::{CoalesceLimits, RpcClient};
    ///
    /// // Small batches that are sent soon, and replies of up to 256 MiB.
    /// let limits = CoalesceLimits::default()
    ///     .max_batch_calls(64)
    ///     .linger(Duration::from_micros(200))
    ///     .max_reply_bytes(256 << 20);
    /// let client = RpcClient::builder("http://127.0.0.1:7101").coalesce(limits).build();
    ///
    /// // Every call is a request of its own.
    /// let client = RpcClient::builder("http://127.0.0.1:7101").coalesce(CoalesceLimits::disabled()).build();
    /// ```
    CoalesceLimits {
        /// Calls in one batch. 1 disables coalescing. 1,024 by default.
        max_batch_calls: usize = 1_024,
        /// Bytes of arguments in one batch. A call with more is sent alone. 1 MiB by default.
        max_batch_bytes: usize = 1 << 20,
        /// Bytes of arguments of a call on a WebSocket. Larger calls go over HTTP, where no others wait behind them.
        /// 32 KiB by default.
        max_websocket_call_bytes: usize = 32 << 10,
        /// Batches that wait for their first reply; one more is allowed while there are few calls. 3 by default: one is
        /// processed by the server, one is on its way back, and one is on its way there.
        max_inflight_batches: usize = 3,
        /// The smallest batch that is worth a request of its own: calls are not spread over more batches than this
        /// allows. 4 by default. A larger number saves CPU time, a smaller one waiting time.
        min_batch_calls: usize = 4,
        /// How long a call waits at most for others to share a request with. 1 ms by default.
        linger: Duration = Duration::from_millis(1),
        /// Calls that are under way to a server that takes no batches, such as
        /// [`HttpService::router`](crate::HttpService::router). Each has a connection, and further calls wait. A
        /// handler may always have one more, so that services which call each other go on. 256 by default.
        max_unbatched_calls: usize = 256,
        /// Calls that wait to be sent. Further calls fail with `resource_exhausted`. 65,536 by default.
        max_queued_calls: usize = 65_536,
        /// Bytes of one reply. 64 MiB by default.
        max_reply_bytes: usize = DEFAULT_REPLY_BYTES,
    }
}

impl CoalesceLimits {
    /// Sends every call in a request of its own.
    pub fn disabled() -> Self {
        Self::default().max_batch_calls(1)
    }
}
