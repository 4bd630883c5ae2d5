//! The load of a server. It has a file of its own because servers with and without metrics both need it.

/// What a server is busy with, for its metrics.
#[cfg_attr(not(feature = "metrics"), allow(dead_code))]
pub(in crate::server) struct Load {
    pub(in crate::server) connections: usize,
    pub(in crate::server) streams: usize,
    pub(in crate::server) unread_reply_bytes: usize,
}
