//! Timers, tasks and events.

use traitwire::RpcError;

use crate::RaftHandle;
use crate::bugs::effects::EffectBug;
use crate::bugs::tasks::TaskBug;

/// Every leader runs the timers, also those that were set in earlier terms.
pub(crate) fn leader_runs_timers(raft: &RaftHandle) -> bool {
    !(EffectBug::TimerNeverRuns.is_seeded() && raft.status().term > 1)
}

/// The effects that a command keeps when it is undone: none.
pub(crate) fn effects_after_undo<E>(effects: Vec<E>, starts_task: impl Fn(&E) -> bool) -> Vec<E> {
    if TaskBug::UndoneCommandStartsTask.is_seeded() {
        return effects.into_iter().filter(starts_task).collect();
    }
    Vec::new()
}

/// All attempts of a task have the same key, by which the other system recognizes a repeated one.
pub(crate) fn key_of_attempt(key: &str, attempt: u32) -> String {
    if TaskBug::KeyChanges.is_seeded() && attempt > 1 { format!("{key}-again") } else { key.to_owned() }
}

/// A task that fails for a reason of Traitwire's own promises nothing, since an earlier attempt or an earlier leader
/// may have done the work.
pub(crate) fn error_of_failed_task(error: RpcError) -> RpcError {
    if TaskBug::LastFailureIsCertain.is_seeded() { error.not_executed() } else { error.maybe_executed() }
}

/// A stream continues after the last revision that its subscriber has, so that no event comes twice.
pub(crate) fn stream_continues_after(received: u64) -> u64 {
    if EffectBug::EventIsRepeated.is_seeded() { received.saturating_sub(1) } else { received }
}

/// Beyond the limit of timers and tasks, a method that has been adding to them is held back.
pub(crate) fn stage_is_growing(has_grown: bool) -> bool {
    has_grown && !TaskBug::GrowthIsIgnored.is_seeded()
}

/// It waits only while the methods after it have work to do. Otherwise nothing would free memory, and it would never
/// run again.
pub(crate) fn stage_waits_for_successors(are_successors_busy: bool) -> bool {
    are_successors_busy || TaskBug::GrowthWaitsAlways.is_seeded()
}
