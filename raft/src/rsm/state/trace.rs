//! What one call changes in a state, as hashes that a rerun compares between its two histories.
//!
//! Only changes count, and not the rest of the state. So a call that does the same to the same data has the same trace
//! in both, however they differ elsewhere.

use super::playback::Playback;
use crate::rsm::Digest;
use crate::rsm::machine::written::RowTrace;
use crate::services::raft::Index;

/// Only a hash of all plain fields shows how a call has changed them. A rerun hashes at most this many values for each
/// history.
const PLAIN_VALUES_MAX: u64 = 4_000_000_000;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Trace {
    rows: RowTrace,
    /// The change of the fields outside of tables. `None` if they were not hashed.
    plain: Option<u64>,
    /// The reply, the timers and the events, if there are any of the last two.
    effects: Option<u64>,
}

/// How two calls with the same reply differ. The first that applies counts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Difference {
    Rows,
    Values,
    Effects,
}

impl Trace {
    pub(super) fn is_known_to_be_empty(&self) -> bool {
        self.rows.change == 0 && self.plain == Some(0) && self.effects.is_none()
    }

    pub(super) fn difference(&self, other: &Self) -> Option<Difference> {
        let has_other_fields = self.plain.zip(other.plain).is_some_and(|(own, other)| own != other);
        if self.rows.keys != other.rows.keys {
            Some(Difference::Rows)
        } else if self.rows.change != other.rows.change || has_other_fields {
            Some(Difference::Values)
        } else if self.effects != other.effects {
            Some(Difference::Effects)
        } else {
            None
        }
    }
}

/// Traces the calls of one playback.
#[derive(Default)]
pub(super) struct Tracer {
    /// The hash of the plain fields, with the count of changes at which it was made.
    last_plain: Option<(u64, u64)>,
    hashed_values: u64,
    /// The first revision at which the plain fields were not hashed.
    pub(super) gave_up_at: Option<Index>,
}

impl Tracer {
    /// Calls `run`, which runs at most one command or timer.
    pub(super) fn trace<T>(&mut self, playback: &mut Playback, run: impl FnOnce(&mut Playback) -> T) -> (T, Trace) {
        let replies =
            |playback: &Playback| playback.state.digests.since_check.replies.as_deref().map_or(0, Digest::total);
        let plain_before = self.plain(playback);
        let replies_before = replies(playback);
        playback.state.digests.since_check.rows.get_or_insert_default().trace = Some(RowTrace::default());
        playback.state.runner.had_effects = false;

        let result = run(playback);

        let written = playback.state.digests.since_check.rows.as_mut();
        let rows = written.and_then(|written| written.trace.take()).unwrap_or_default();
        let plain = plain_before.zip(self.plain(playback)).map(|(before, after)| after.wrapping_sub(before));
        let has_effects = playback.state.runner.had_effects;
        let effects = if has_effects { Some(replies(playback).wrapping_sub(replies_before)) } else { None };
        (result, Trace { rows, plain, effects })
    }

    /// Forgets the last hash, after something that is no call may have changed the state.
    pub(super) fn forget(&mut self) {
        self.last_plain = None;
    }

    fn plain(&mut self, playback: &Playback) -> Option<u64> {
        let change_count = playback.state.position.change_count;
        if let Some((hash, _)) = self.last_plain.filter(|(_, hashed_at)| *hashed_at == change_count) {
            return Some(hash);
        }
        if self.hashed_values > PLAIN_VALUES_MAX {
            self.gave_up_at.get_or_insert(playback.revision());
            return None;
        }
        let (digest, _) = Digest::without_rows(|digest| playback.state.machine.add_to_digest(digest));
        self.hashed_values += digest.values();
        self.last_plain = Some((digest.total(), change_count));
        Some(digest.total())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn trace(key: Option<u64>, change: u64, plain: Option<u64>, effects: Option<u64>) -> Trace {
        Trace { rows: RowTrace { keys: key.into_iter().collect(), change }, plain, effects }
    }

    #[test]
    fn the_gravest_difference_is_named_and_unknown_fields_are_none() {
        let own = trace(Some(1), 5, Some(0), Some(9));
        for (other, expected) in [
            (own.clone(), None),
            (trace(Some(1), 5, None, Some(9)), None),
            (trace(Some(2), 6, Some(0), None), Some(Difference::Rows)),
            (trace(Some(1), 6, Some(0), None), Some(Difference::Values)),
            (trace(Some(1), 5, Some(3), Some(9)), Some(Difference::Values)),
            (trace(Some(1), 5, Some(0), None), Some(Difference::Effects)),
        ] {
            assert_eq!(own.difference(&other), expected, "{other:?}");
        }
    }

    #[test]
    fn a_change_of_plain_fields_has_the_same_trace_whatever_else_they_hold() {
        let total = |seats: &[(&str, u32)], records: u64| {
            let mut digest = Digest::default();
            digest.add("seats", &BTreeMap::from_iter(seats.iter().copied()));
            digest.add_running_sum("records", records);
            digest.total()
        };
        let change = total(&[("ada", 8)], 107).wrapping_sub(total(&[], 100));
        assert_eq!(total(&[("ada", 8), ("bob", 1)], 907).wrapping_sub(total(&[("bob", 1)], 900)), change);
        assert_ne!(total(&[("ada", 9)], 107).wrapping_sub(total(&[], 100)), change);
        assert_ne!(total(&[("ada", 8)], 108).wrapping_sub(total(&[], 100)), change);
    }

    #[test]
    fn a_call_has_changed_nothing_only_if_all_of_it_is_known() {
        for (trace, expected) in [
            (trace(None, 0, Some(0), None), true),
            (trace(Some(1), 0, Some(0), None), true),
            (trace(Some(1), 5, Some(0), None), false),
            (trace(None, 0, Some(3), None), false),
            (trace(None, 0, None, None), false),
            (trace(None, 0, Some(0), Some(9)), false),
        ] {
            assert_eq!(trace.is_known_to_be_empty(), expected, "{trace:?}");
        }
    }
}
