//! Retries of gRPC clients without an idempotency key.
//!
//! A client does not retry once it has the response headers, but those can be lost with their connection. So a server
//! also refuses a retry if it has lately run the same command.

use std::collections::VecDeque;

use traitwire::http::HeaderName;
use traitwire::{CallContext, RpcError};
use xxhash_rust::xxh3::xxh3_64;

/// Clients mark a retry with this header (gRFC A6).
static PREVIOUS_ATTEMPTS: HeaderName = HeaderName::from_static("grpc-previous-rpc-attempts");

/// How long a command is remembered, in log time.
const SECONDS_MAX: u32 = 30;
/// How many commands are remembered at most. At 8 bytes each, they take 2 MiB.
const COMMANDS_MAX: usize = 1 << 18;

pub(crate) fn is_retry(context: &CallContext) -> bool {
    context.headers.get(&PREVIOUS_ATTEMPTS).is_some_and(|attempts| attempts != "0")
}

pub(crate) fn refusal() -> RpcError {
    let message = "this retry is refused, because an earlier attempt may have taken effect: send an \
                   `idempotency-key` to make retries safe";
    RpcError::unavailable(message).maybe_executed()
}

/// The commands that were applied lately, oldest first. They are not a part of the replicated state.
#[derive(Default)]
pub(crate) struct RecentCommands(VecDeque<RecentCommand>);

struct RecentCommand {
    /// When it was applied, in seconds of log time.
    second: u32,
    hash: u32,
}

impl RecentCommands {
    /// Remembers a command, and forgets those that are too old or too many.
    pub(crate) fn note(&mut self, command: &str, time_ms: u64) {
        let now = (time_ms / 1_000) as u32;
        let is_old = |recent: &RecentCommand| now.abs_diff(recent.second) > SECONDS_MAX;
        while self.0.len() >= COMMANDS_MAX || self.0.front().is_some_and(is_old) {
            self.0.pop_front();
        }
        self.0.push_back(RecentCommand { second: now, hash: hash(command) });
    }

    /// Whether the same command was applied lately. `true` can be wrong, because two commands can have one hash.
    pub(crate) fn may_contain(&self, command: &str) -> bool {
        let wanted = hash(command);
        self.0.iter().rev().any(|recent| recent.hash == wanted)
    }
}

fn hash(command: &str) -> u32 {
    xxh3_64(command.as_bytes()) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_forgotten_by_age_and_by_number() {
        let mut recent = RecentCommands::default();
        for (command, time_ms) in [("a", 0), ("b", 1_000), ("c", 31_000)] {
            recent.note(command, time_ms);
        }
        assert_eq!(["a", "b", "c"].map(|it| recent.may_contain(it)), [false, true, true]);
        (1..COMMANDS_MAX).for_each(|_| recent.note("d", 31_000));
        assert_eq!(["b", "c"].map(|it| recent.may_contain(it)), [false, true]);
    }
}
