//! What clients and nodes agree on about commands and queries: their limits, and the error for an invalid one.

use std::time::Duration;

use super::ReplyErr;

/// The greatest number of replies that one session keeps.
pub const REPLIES_MAX: usize = 4_096;

/// A command may wait one second longer for each part of this size. A large one takes long on a slow link, and sending
/// it again would only delay it.
const WAIT_BYTES_PER_S: usize = 128 << 10;

/// The additional time for a command of this length. Clients and nodes both grant it.
pub fn time_for(command_bytes: usize) -> Duration {
    Duration::from_secs((command_bytes / WAIT_BYTES_PER_S) as u64)
}

/// Why a state machine cannot use a command or a query.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidInput(pub String);

impl From<InvalidInput> for ReplyErr {
    fn from(InvalidInput(message): InvalidInput) -> Self {
        Self::Invalid(message)
    }
}
