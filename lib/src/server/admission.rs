//! Which requests a server accepts: from which origins and addresses, with which content, and within which limits.

pub(super) mod access;
pub(super) mod address;
pub(super) mod bodies;
pub(super) mod content;
pub(super) mod limits;
mod memory;
pub(super) mod source;
