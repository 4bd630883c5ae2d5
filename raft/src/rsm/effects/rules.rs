//! The rule by which a task ends, in the form of [`crate::rules`].

use super::tasks::{EndedAttempt, StoredTask};
use super::timers::{Queue, Timers};
use crate::bugs::tasks::TaskBug;

/// The first outcome of a task removes it, so that it has no second one. That outcome becomes a timer with the key of
/// its task, so pauses, panics and reruns need no rule of their own for `then`.
pub(super) fn end_attempt(timers: &mut Timers, ended: &EndedAttempt, now_ms: u64) {
    let is_left = TaskBug::OutcomeLeavesTask.is_seeded() && ended.attempt == 1;
    let left = if is_left { timers.tasks.awaiting(ended).cloned() } else { None };
    let Some((key, call)) = timers.tasks.end_attempt(ended, now_ms) else { return };
    timers.set(&key, Queue::Time, now_ms, &call);
    if let Some(task) = left {
        timers.tasks.insert(StoredTask { failures: 1, ..StoredTask::clone(&task) });
    }
}
