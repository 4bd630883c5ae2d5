//! The pace of a task that its `then` starts again and again.
//!
//! No entry, snapshot or digest holds any of this. Only the node that has made an attempt knows of it, so the next
//! leader counts from the beginning.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::rsm::hash_of;
use crate::rsm::machine::task::{Attempted, TaskType};

/// A task that succeeds after this long may be a long poll, which is meant to be repeated.
const AT_ONCE: Duration = Duration::from_secs(1);

/// The wait doubles up to this, or to the task's `backoff`. It is short, because a task may ask whether something is
/// ready.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// What a task knows of those before it with its key, each of which has been started by the `then` of the last.
#[derive(Debug, PartialEq)]
pub(crate) struct Restart {
    /// How many there were.
    pub(super) count: u32,
    /// How long its first attempt waits.
    pub(super) wait_ms: u64,
    /// The outcome of the last one, if that was an error.
    error: Option<String>,
}

impl Restart {
    /// What applies if the `then` of a task starts it again, after `earlier` restarts and a last attempt that has taken
    /// `time`. `None` if there is no reason to wait.
    pub(crate) fn after(declared: &TaskType, earlier: u32, attempted: &Attempted, time: Duration) -> Option<Self> {
        let error = attempted.error();
        if error.is_none() && time >= AT_ONCE {
            return None;
        }
        let wait = wait_after(earlier, declared.backoff).max(attempted.retry_after());
        Some(Self { count: earlier.saturating_add(1), wait_ms: wait.as_millis() as u64, error })
    }

    /// What `status` and the log say.
    pub(super) fn reason(&self) -> String {
        match &self.error {
            Some(error) => format!("its `then` keeps starting it again after {error}"),
            None => "its `then` keeps starting it again with the same arguments".to_owned(),
        }
    }
}

/// A single restart is usual, and does not wait. With a backoff of 1 s, the next ones wait 1, 2, 4, 8 and 10 s.
fn wait_after(earlier_restarts: u32, backoff: Duration) -> Duration {
    let Some(doublings) = earlier_restarts.checked_sub(1) else { return Duration::ZERO };
    backoff.saturating_mul(2_u32.saturating_pow(doublings)).min(WAIT_MAX.max(backoff))
}

/// The tasks whose `then` has not run yet, by the hashes of their ids. A key or a call may be long.
#[derive(Default)]
pub(super) struct Ended(BTreeMap<u64, EndedTask>);

struct EndedTask {
    call_hash: u64,
    restart: Restart,
}

impl Ended {
    pub(super) fn insert(&mut self, id: &str, call: &str, restart: Restart) {
        self.0.insert(hash_of(id), EndedTask { call_hash: hash_of(call), restart });
    }

    /// Forgets the task whose `then` has run. If that has started one with its id and `new_call`, returns its pace.
    pub(super) fn remove(&mut self, id: &str, new_call: Option<&str>) -> Option<Restart> {
        let ended = self.0.remove(&hash_of(id))?;
        let new_call = new_call?;
        // Other arguments after a success are progress, such as the next page of a list.
        let is_progress = ended.restart.error.is_none() && ended.call_hash != hash_of(new_call);
        if is_progress { None } else { Some(ended.restart) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_from_the_second_restart_on_and_keeps_a_long_backoff() {
        let seconds = |earlier, backoff_s| wait_after(earlier, Duration::from_secs(backoff_s)).as_secs();
        assert_eq!([0, 1, 2, 3, 4, 5, u32::MAX].map(|earlier| seconds(earlier, 1)), [0, 1, 2, 4, 8, 10, 10]);
        assert_eq!([0, 1, 9].map(|earlier| seconds(earlier, 60)), [0, 60, 60]);
    }
}
