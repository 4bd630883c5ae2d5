//! How many entries may be in the log and not applied, judged by how fast the last ones were.
//!
//! A committed entry cannot be refused any more, and each read and each later command waits until it is applied. A
//! command of 50 bytes can take 10 ms, and only running it shows that. So the window opens as that of TCP does: by what
//! has been applied, and only as far as it is used.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::time::Duration;

/// The entries in the window should take at most this long. A read waits four times as long.
pub(in crate::rsm) const BACKLOG_TIME: Duration = Duration::from_millis(500);

/// The window of a node that knows nothing of the commands to come.
const FIRST_ENTRIES: usize = 32;

/// However slow commands are, some are on their way to the disks while one is applied.
const ENTRIES_MIN: usize = 4;

/// The window settles at this many times what is in flight, so that steady callers never wait for it.
const HEADROOM: usize = 4;

/// A window that is wider than that loses this part with each turn.
const DECAY_PART: usize = 16;

/// After this long without a turn, the next commands may be of quite another kind.
const IDLE_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::rsm) struct Window {
    entries: usize,
    /// How many entries like those of the last turn fit into [`BACKLOG_TIME`].
    affordable: usize,
}

/// One turn of the applier.
#[derive(Clone, Copy)]
pub(in crate::rsm) struct TimedTurn {
    /// The time since the turn before it.
    pub(in crate::rsm) pause: Duration,
    /// The entries that were not applied when it began.
    pub(in crate::rsm) in_flight: usize,
    pub(in crate::rsm) applied: usize,
    pub(in crate::rsm) time: Duration,
}

impl Default for Window {
    fn default() -> Self {
        Self { entries: FIRST_ENTRIES, affordable: usize::MAX }
    }
}

impl Window {
    /// How many entries may be in flight, if the last turn was `pause` ago.
    pub(in crate::rsm) fn entries(self, pause: Duration) -> usize {
        if pause >= IDLE_TIME { self.entries.min(FIRST_ENTRIES) } else { self.entries }
    }

    /// How many commands of one batch may enter together. Quick ones all do, since a batch in parts takes more syncs.
    pub(in crate::rsm) fn batch_max(self) -> usize {
        self.affordable
    }

    pub(in crate::rsm) fn after(self, turn: TimedTurn) -> Self {
        // On a disk that takes seconds, a pause does not mean that the node was idle.
        let before = self.entries(turn.pause).max(self.entries.min(turn.in_flight));
        let wanted = turn.in_flight.saturating_mul(HEADROOM).max(FIRST_ENTRIES);
        let grown = before.saturating_add(turn.applied * (HEADROOM - 1));
        let entries = wanted.clamp(before - before / DECAY_PART, grown);
        let affordable = (BACKLOG_TIME.as_micros() * turn.applied as u128).checked_div(turn.time.as_micros());
        let affordable = affordable.and_then(|count| count.try_into().ok()).unwrap_or(usize::MAX).max(ENTRIES_MIN);
        Self { entries: entries.min(affordable), affordable }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_follows_what_is_applied() {
        for (case, before, pause_ms, in_flight, applied, time_ms, expected) in [
            ("a burst of quick commands", 32, 0, 32, 32, 1, 128),
            ("it opens only by what was applied", 128, 0, 128, 1, 0, 131),
            ("steady callers", 400, 0, 100, 100, 1, 400),
            ("fewer callers", 1_600, 0, 1, 1, 0, 1_500),
            ("one caller", 32, 0, 1, 1, 0, 32),
            ("a slow command", 4_000, 0, 4_000, 1, 10, 50),
            ("a very slow one", 4_000, 0, 4_000, 1, 900, 4),
            ("quick ones after it", 4, 0, 4, 4, 0, 16),
            ("after an idle time", 4_000, 1_000, 1, 1, 0, 32),
            ("a slow disk", 128, 3_000, 128, 128, 1, 512),
        ] {
            let [pause, time] = [pause_ms, time_ms].map(Duration::from_millis);
            let window = Window { entries: before, ..Window::default() };
            let after = window.after(TimedTurn { pause, in_flight, applied, time });
            assert_eq!(after.entries(Duration::ZERO), expected, "{case}");
            assert_eq!(after.entries(IDLE_TIME), expected.min(FIRST_ENTRIES), "{case}");
        }
    }

    #[test]
    fn only_a_batch_of_slow_commands_is_split() {
        for (time_ms, expected) in [(0, usize::MAX), (1, 2_000), (40, 50)] {
            let time = Duration::from_millis(time_ms);
            let turn = TimedTurn { pause: Duration::ZERO, in_flight: 4, applied: 4, time };
            assert_eq!(Window::default().after(turn).batch_max(), expected, "{time_ms} ms");
        }
    }
}
