//! When a leader begins a consistency check, and whether that includes the states.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::time::Duration;

/// The time between two checks while some replies are unconfirmed. A node with wrong replies serves for about this
/// long.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);

/// The same while all are confirmed. Each check is an entry, so an idle cluster still notes the log time.
const IDLE_INTERVAL: Duration = Duration::from_secs(9);

/// Commands wait while a state is hashed. So states are compared rarely enough to hash at most this many values a
/// second: a state of 200,000 values once in ten seconds.
const STATE_VALUES_PER_S: u64 = 20_000;

/// A larger state holds up commands noticeably, so it is compared only as often as snapshots are taken.
const STATE_VALUES_MAX: u64 = 1_000_000;

/// A member's request for a comparison of the states waits this long after the last one. It may keep asking while the
/// others are too far behind to answer.
const WANTED_INTERVAL_MIN: Duration = Duration::from_millis(200);

/// What the leader knows when it considers a check.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::rsm) struct CheckInputs {
    pub(in crate::rsm) has_unconfirmed_replies: bool,
    pub(in crate::rsm) since_last_check: Duration,
    /// `None` if this leader has not compared the states in its term.
    pub(in crate::rsm) since_last_state_check: Option<Duration>,
    /// How many values the state had when it was last hashed. `None` if it never was.
    pub(in crate::rsm) state_values: Option<u64>,
    /// Whether a snapshot waits for a check.
    pub(in crate::rsm) snapshot_needs_check: bool,
    /// Whether the log has grown by as much as between two snapshots since the states were compared.
    pub(in crate::rsm) log_needs_state_check: bool,
    /// Whether a member waits for a comparison of the states, to become ready or to take a snapshot.
    pub(in crate::rsm) is_state_check_wanted: bool,
}

/// Whether the leader should begin a check now. A snapshot hastens it only while replies are unconfirmed, because it
/// needs no check otherwise.
pub(in crate::rsm) fn is_check_due(inputs: &CheckInputs) -> bool {
    if inputs.is_state_check_wanted && inputs.since_last_state_check.is_none_or(|time| time >= WANTED_INTERVAL_MIN) {
        return true;
    }
    if inputs.has_unconfirmed_replies {
        inputs.snapshot_needs_check || inputs.since_last_check >= BUSY_INTERVAL
    } else {
        inputs.since_last_check >= IDLE_INTERVAL
    }
}

/// Whether the next check also compares the states. Commands wait while a state is hashed, so a larger one is compared
/// less often: one of 200,000 values every ten seconds. Whatever its size, it is also compared once the log has grown
/// by as much as between two snapshots. Above `STATE_VALUES_MAX` values, only that or a member's request does.
pub(in crate::rsm) fn includes_state(inputs: &CheckInputs) -> bool {
    // Only hashing the state tells how large it is.
    let Some(values) = inputs.state_values else { return true };
    if inputs.log_needs_state_check || inputs.is_state_check_wanted {
        return true;
    }
    if values > STATE_VALUES_MAX {
        return false;
    }
    match inputs.since_last_state_check {
        Some(elapsed) => values as f64 <= elapsed.as_secs_f64() * STATE_VALUES_PER_S as f64,
        None => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_cluster_checks_each_second_and_for_each_snapshot() {
        for (has_unconfirmed_replies, snapshot_needs_check, ms, expected) in [
            (true, false, 999, false),
            (true, false, 1_000, true),
            (true, true, 0, true),
            (false, true, 8_999, false),
            (false, false, 9_000, true),
        ] {
            let since_last_check = Duration::from_millis(ms);
            let inputs =
                CheckInputs { has_unconfirmed_replies, snapshot_needs_check, since_last_check, ..Default::default() };
            assert_eq!(is_check_due(&inputs), expected, "{inputs:?}");
        }
    }

    #[test]
    fn a_member_gets_a_comparison_of_any_state_soon() {
        for (ms, expected) in [(None, true), (Some(199), false), (Some(200), true)] {
            let inputs = CheckInputs {
                is_state_check_wanted: true,
                since_last_state_check: ms.map(Duration::from_millis),
                state_values: Some(5_000_000),
                ..Default::default()
            };
            assert_eq!(is_check_due(&inputs), expected, "{inputs:?}");
            assert!(includes_state(&inputs));
        }
    }

    #[test]
    fn larger_states_are_compared_less_often() {
        for (state_values, log_needs_state_check, seconds, expected) in [
            (None, false, Some(0), true),
            (Some(100), false, Some(1), true),
            (Some(200_000), false, Some(9), false),
            (Some(200_000), false, Some(10), true),
            (Some(200_000), false, None, true),
            (Some(5_000_000), false, Some(86_400), false),
            (Some(5_000_000), false, None, false),
            (Some(5_000_000), true, Some(1), true),
        ] {
            let since_last_state_check = seconds.map(Duration::from_secs);
            let inputs =
                CheckInputs { state_values, log_needs_state_check, since_last_state_check, ..Default::default() };
            assert_eq!(includes_state(&inputs), expected, "{inputs:?}");
        }
    }
}
