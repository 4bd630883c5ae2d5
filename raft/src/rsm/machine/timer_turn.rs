//! Where a running timer may queue others, so that no timer stays ahead of the rest forever.

/// No outage lasts ten years. So a timer that sets one further back is not catching up, but creeps forward from a wrong
/// date such as 1970.
const CATCH_UP_MAX_MS: u64 = 10 * 365 * 24 * 3_600 * 1_000;

/// The moment at which a timer runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimerTurn {
    /// Log time.
    pub(in crate::rsm) time_ms: u64,
    /// The same moment as a date, in milliseconds since 1970.
    pub(in crate::rsm) date_ms: u64,
    /// How long ago the timer was due.
    pub(in crate::rsm) late_ms: u64,
}

impl TimerTurn {
    /// The log time at which to queue a timer that the running one sets for the log time `due_ms`.
    pub(super) fn queued_time_ms(self, due_ms: u64) -> u64 {
        self.queued_ms(due_ms, self.time_ms)
    }

    /// The date at which to queue a timer that the running one sets for the date `due_ms`.
    pub(super) fn queued_date_ms(self, due_ms: u64) -> u64 {
        self.queued_ms(due_ms, self.date_ms)
    }

    /// After an outage of three days, Monday's timer may set Tuesday's, which still runs before Wednesday's. If it sets
    /// one for Monday again, that is due now, or Tuesday would never come.
    fn queued_ms(self, due_ms: u64, now_ms: u64) -> u64 {
        let Some(late_ms) = now_ms.checked_sub(due_ms) else { return due_ms };
        let is_catching_up = late_ms < self.late_ms && late_ms <= CATCH_UP_MAX_MS;
        if is_catching_up { due_ms } else { now_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_keeps_its_time_unless_it_could_starve_the_others() {
        const NOW: u64 = 1_800_000_000_000;
        for (late_ms, due_ms, expected) in [
            (0, NOW + 1, NOW + 1),
            (0, NOW - 1, NOW),
            (500, NOW - 499, NOW - 499),
            (500, NOW - 500, NOW),
            (500, 0, NOW),
            (NOW, 1, NOW),
            (NOW, NOW - CATCH_UP_MAX_MS, NOW - CATCH_UP_MAX_MS),
            (NOW, u64::MAX, u64::MAX),
        ] {
            assert_eq!(TimerTurn { time_ms: 9, date_ms: NOW, late_ms }.queued_date_ms(due_ms), expected, "{due_ms}");
        }
        let turn = TimerTurn { time_ms: 900, date_ms: NOW, late_ms: 500 };
        assert_eq!([0, 400, 401, 901].map(|due_ms| turn.queued_time_ms(due_ms)), [900, 900, 401, 901]);
    }
}
