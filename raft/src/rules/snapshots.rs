//! What snapshots and the files of tables hold. They replace the log, so they need all that its entries have left.

use crate::bugs::RsmBug;
use crate::bugs::bounds::BoundBug;
use crate::bugs::effects::EffectBug;
use crate::bugs::keys::KeyBug;
use crate::bugs::tables::TableBug;
use crate::bugs::tasks::TaskBug;

fn unless_forgotten<T: Default>(part: T, is_forgotten: bool) -> T {
    if is_forgotten { T::default() } else { part }
}

/// A node that restores a snapshot must still recognize repeated commands by their request ids.
pub(crate) fn saved_sessions<T: Default>(sessions: T) -> T {
    unless_forgotten(sessions, RsmBug::SnapshotWithoutSessions.is_seeded())
}

/// A restored node must recognize repeated commands by their idempotency keys.
pub(crate) fn saved_keys<T: Default>(keys: T) -> T {
    unless_forgotten(keys, KeyBug::SnapshotForgetsKeys.is_seeded())
}

/// A restored node must refuse the same commands as the other nodes.
pub(crate) fn saved_limits<T>(limits: Option<T>) -> Option<T> {
    unless_forgotten(limits, BoundBug::SnapshotForgetsLimits.is_seeded())
}

/// A restored node must run the same timers.
pub(crate) fn saved_timers<T: Default>(timers: &T) -> &T {
    if EffectBug::SnapshotForgetsTimers.is_seeded() { Box::leak(Box::default()) } else { timers }
}

/// A restored node that leads must finish the pending tasks.
pub(crate) fn saved_tasks<T>(tasks: Vec<T>) -> Vec<T> {
    unless_forgotten(tasks, TaskBug::SnapshotForgetsTasks.is_seeded())
}

/// A node takes the events from a snapshot, because subscribers of other nodes may continue there.
pub(crate) fn restored_events<T: Default>(events: T) -> T {
    unless_forgotten(events, EffectBug::EventsAreLost.is_seeded())
}

/// A checkpoint holds every change that the base lacks, because a crash may come before the flush.
pub(crate) fn changes_in_checkpoint<I: Iterator>(changes: I) -> impl Iterator<Item = I::Item> {
    changes.take(if TableBug::LogCutBeforeCheckpoint.is_seeded() { 0 } else { usize::MAX })
}

/// The base gets only the changes that were frozen for a confirmed check, since a start applies the later entries
/// again.
pub(crate) fn changes_to_flush<T>(frozen: T, with_later_ones: impl FnOnce() -> T) -> T {
    if TableBug::UnconfirmedChangeInBase.is_seeded() { with_later_ones() } else { frozen }
}

/// A flush writes tombstones too. Otherwise the rows of the base would return once the frozen layers are gone.
pub(crate) fn is_flushed(is_tombstone: bool) -> bool {
    !(is_tombstone && TableBug::RemovedRowReturns.is_seeded())
}

/// A spill writes tombstones, for the same reason as a flush.
pub(crate) fn is_spilled(is_tombstone: bool) -> bool {
    !(is_tombstone && BoundBug::SpillLosesTombstones.is_seeded())
}

/// A spill leaves a base as it is if a checkpoint names that, or there would be no way back to the checkpoint.
pub(crate) fn may_spill_into_base(is_named_by_checkpoint: bool) -> bool {
    !is_named_by_checkpoint || BoundBug::SpillOutlivesRestore.is_seeded()
}
