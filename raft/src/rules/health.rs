//! Nodes that are cut off, damaged or restored.

use std::time::Duration;

use crate::bugs::health::HealthBug;
use crate::services::raft::Index;

/// A node whose state is outdated closes its streams, so that their callers move on to another one.
pub(crate) fn streams_stay_open<E>(freshness: Result<(), E>) -> Result<(), E> {
    if HealthBug::OutdatedStreamsGoOn.is_seeded() { Ok(()) } else { freshness }
}

/// A running node repairs the damage that it finds. It would not start with those files again.
pub(crate) fn damage_to_repair<E>(verified: Result<(), E>) -> Option<E> {
    if HealthBug::DamageStays.is_seeded() { None } else { verified.err() }
}

/// A cluster whose restored data ends at `last` jumps ahead. It must not reuse revisions of the old one, which others
/// remember as fencing tokens. `jump` is the first index, and the wait for the clock to reach it.
pub(crate) fn begin_after_restore(last: Index, jump: (Index, Duration)) -> (Index, Duration) {
    if HealthBug::RevisionsGoOn.is_seeded() { (last + 1, Duration::ZERO) } else { jump }
}
