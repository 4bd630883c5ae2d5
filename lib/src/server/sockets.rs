//! The sockets of a server: its listener, the table of open connections, and the file descriptors that they need.

mod buffers;
pub(crate) mod descriptors;
mod drain;
#[cfg(feature = "grpc")]
mod flush;
pub(super) mod listener;
pub(super) mod pool;
pub(super) mod receive_buffer;
pub(super) mod refusals;
pub(super) mod socket;
pub(super) mod table;
