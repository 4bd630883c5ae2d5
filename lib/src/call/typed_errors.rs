//! The typed errors that a handler has received from other services.
//!
//! An `RpcError` remembers that it is about another call, but a value of a user's error type cannot. If a handler
//! passes on a variant with `not_executed`, that makes a new error with the same code and message, and with a promise.
//! So the context of the call remembers those, and an equal error of the handler loses its promise. That errs only
//! toward `unknown`, if the handler makes the same error by itself.

use std::hash::{DefaultHasher, Hash, Hasher};

use crate::error::RpcError;
use crate::sync::Mutex;

/// How many different errors are remembered. After more, any error of the handler may be one of them.
const ERRORS_MAX: usize = 64;

/// How much of a message is compared. Protocols shorten long ones, but keep at least this beginning.
const MESSAGE_PREFIX_BYTES: usize = 64;

/// The hashes of those errors. It allocates nothing until there is one.
#[derive(Default)]
pub(crate) struct ReceivedTypedErrors(Mutex<Vec<u64>>);

impl Clone for ReceivedTypedErrors {
    /// A copy of a context is for another task, whose errors the handler does not return directly.
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl ReceivedTypedErrors {
    pub(super) fn note(&self, error: &RpcError) {
        let hash = hash(error);
        let mut hashes = self.0.lock();
        if hashes.len() <= ERRORS_MAX && !hashes.contains(&hash) {
            hashes.push(hash);
        }
    }

    pub(super) fn may_contain(&self, error: &RpcError) -> bool {
        let hashes = self.0.lock();
        hashes.len() > ERRORS_MAX || hashes.contains(&hash(error))
    }
}

fn hash(error: &RpcError) -> u64 {
    let message = error.message().as_bytes();
    let mut hasher = DefaultHasher::new();
    (error.code().as_str(), &message[..message.len().min(MESSAGE_PREFIX_BYTES)]).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_known_by_its_code_and_its_message_until_there_are_too_many() {
        let received = ReceivedTypedErrors::default();
        let full = |mailbox: usize| RpcError::resource_exhausted(format!("mailbox {mailbox} is full"));
        for mailbox in (0..ERRORS_MAX).chain(0..ERRORS_MAX) {
            received.note(&full(mailbox));
        }
        assert!(received.may_contain(&full(3)));
        assert!(!received.may_contain(&full(ERRORS_MAX)));
        assert!(!received.may_contain(&RpcError::invalid_argument(full(3).message())));

        received.note(&full(ERRORS_MAX));
        assert!(received.may_contain(&RpcError::invalid_argument("any other")));
    }
}
