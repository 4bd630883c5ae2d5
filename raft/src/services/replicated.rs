//! How the calls of a replicated service travel inside those of [`rsm`](super::rsm), and their headers.

pub(crate) mod call;
pub(crate) mod consistency;
mod fingerprint;
pub(crate) mod forward_header;
pub(crate) mod key_header;
pub(crate) mod retries;
pub(crate) mod ticket_header;
