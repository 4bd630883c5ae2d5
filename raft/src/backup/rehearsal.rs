//! Lets the simulator restore from a log as `restore --until` does.

use std::collections::BTreeSet;

use super::records::read_record;
use crate::rsm::RawStateMachine;
use crate::rsm::inspect::facts::{Facts, Kind};
use crate::rsm::playback::Playback;
use crate::services::raft::Index;

/// Applies the records of a whole log up to `last`. Whenever `is_cut` says so, it saves the state as a restore at that
/// revision would, and goes on from what it has saved, in a new machine.
///
/// # Errors
/// If a state cannot be restored, an entry cannot be applied, or a check in the log finds other results.
pub fn restore_in_steps<M: RawStateMachine>(
    new_machine: impl Fn() -> M,
    mut records: &[u8],
    last: Index,
    mut is_cut: impl FnMut() -> bool,
) -> Result<(), String> {
    let entries: Vec<_> = std::iter::from_fn(|| read_record(&mut records)).collect();
    let mut aborted = BTreeSet::new();
    for entry in &entries {
        if let Kind::Abort(index) = Facts::of(entry).kind {
            aborted.insert(index);
        }
    }
    let mut playback = Playback::new(Box::new(new_machine()), None);
    for (index, entry) in (1..=last).zip(&entries) {
        if index == 1 || is_cut() {
            let revision = playback.revision();
            let term = playback.term();
            let saved = playback.into_snapshot();
            playback = Playback::new(Box::new(new_machine()), None);
            let restored = playback.restore(revision, term, saved, aborted.clone());
            restored.map_err(|error| format!("revision {revision} cannot be restored: {error}"))?;
        }
        playback.apply(index, entry).map_err(|error| error.to_string())?;
    }
    Ok(())
}
