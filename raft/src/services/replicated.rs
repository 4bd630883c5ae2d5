//! How a node recognizes that a call of a replicated service is a retry.

mod fingerprint;
mod key_field;
pub(crate) mod key_header;
pub(crate) mod key_rules;
pub(crate) mod retries;
