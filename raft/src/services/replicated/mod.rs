//! How the calls of a replicated service travel inside those of [`rsm`](super::rsm), and their headers.

pub(crate) mod call;
pub(crate) mod consistency;
pub(crate) mod ticket_header;
