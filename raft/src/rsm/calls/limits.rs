//! How long a command or a read may wait.

use std::time::Duration;

use tokio::time::Instant;
use traitwire::CallContext;

use crate::services::rsm::input::time_for;

/// How long a read may wait, or a command that has not entered the log, if its caller has set no earlier deadline.
/// A command in the log waits until its caller's deadline, or for 30 s without one.
pub const WAIT_MAX: Duration = Duration::from_secs(2);

/// How long a command waits for its commit if its caller has no deadline. Only a busy leader needs that long: one that
/// loses its quorum steps down, which ends the wait.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(30);

/// This part of the remaining time of a caller is kept for the answer: a tenth.
const ANSWER_PART: u32 = 10;

/// The time limit of a read, or of a wait before a command of this length enters the log. It ends while the caller
/// still waits, so that the caller learns that the command has not run.
pub(crate) fn deadline(command_bytes: usize) -> Instant {
    deadline_within(WAIT_MAX + time_for(command_bytes))
}

/// The time limit of the wait for the reply to a command of this length. Giving up leaves the outcome unknown, so this
/// takes as long as the caller allows.
pub(crate) fn commit_deadline(command_bytes: usize) -> Instant {
    if CallContext::current_deadline().is_some() {
        return deadline_within(Duration::MAX);
    }
    Instant::now() + COMMIT_WAIT_MAX + time_for(command_bytes)
}

/// The time limit of a wait: `wait_max` from now, or nine tenths of the time that the current caller has left, if that
/// is less.
pub(crate) fn deadline_within(wait_max: Duration) -> Instant {
    let now = Instant::now();
    let Some(callers_deadline) = CallContext::current_deadline() else { return now + wait_max };
    let left = callers_deadline.saturating_duration_since(now);
    now + wait_max.min(left - left / ANSWER_PART)
}

#[cfg(test)]
mod tests {
    use traitwire::Call;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_wait_for_a_commit_takes_all_the_time_of_its_caller() {
        for (callers_ms, bytes, expected_ms) in [
            (None, 0, [2_000, 30_000]),
            (None, 1 << 20, [10_000, 38_000]),
            (Some(1_000), 1 << 20, [900, 900]),
            (Some(100_000), 0, [2_000, 90_000]),
        ] {
            let mut call = Call::new("jobs.take", "{}");
            call.deadline = callers_ms.map(|ms| Instant::now() + Duration::from_millis(ms));
            let ends = CallContext::from(&call).scope(async { [deadline(bytes), commit_deadline(bytes)] }).await;
            assert_eq!(ends.map(|end| (end - Instant::now()).as_millis()), expected_ms, "{callers_ms:?}");
        }
    }
}
