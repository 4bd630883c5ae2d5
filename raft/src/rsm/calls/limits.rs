//! How long a command or a read may wait.

use std::time::Duration;

use tokio::time::Instant;
use traitwire::CallContext;

use crate::services::rsm::input::time_for;

/// How long a command or a read may wait if its caller has set no earlier deadline.
pub const WAIT_MAX: Duration = Duration::from_secs(2);

/// This part of the remaining time of a caller is kept for the answer: a tenth.
const ANSWER_PART: u32 = 10;

/// The time limit of a wait for a command of this length. It ends while the caller still waits, so that the caller
/// receives the answer, which says whether the command may have run.
pub(crate) fn deadline(command_bytes: usize) -> Instant {
    deadline_within(WAIT_MAX + time_for(command_bytes))
}

/// The time limit of a wait: `wait_max` from now, or nine tenths of the time that the current caller has left, if that
/// is less.
pub(crate) fn deadline_within(wait_max: Duration) -> Instant {
    let now = Instant::now();
    let Some(callers_deadline) = CallContext::current_deadline() else { return now + wait_max };
    let left = callers_deadline.saturating_duration_since(now);
    now + wait_max.min(left - left / ANSWER_PART)
}
