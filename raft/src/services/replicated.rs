//! How a node recognizes that a call of a replicated service is a retry.

mod fingerprint;
pub(crate) mod key_header;
pub(crate) mod retries;
