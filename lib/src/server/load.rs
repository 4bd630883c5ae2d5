//! The load of a server. It has a file of its own because servers with and without metrics both need it.

/// What a server is busy with, for its metrics.
#[cfg_attr(not(feature = "metrics"), allow(dead_code))]
pub(super) struct Load {
    pub(super) connections: usize,
    pub(super) streams: usize,
    pub(super) unread_reply_bytes: usize,
}
