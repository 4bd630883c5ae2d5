//! The date and time that all nodes share.
//!
//! It is log time plus an offset. A leader writes its system time into an entry only if that sum is off, so
//! most entries have none.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::platform;

/// How far the calendar may be from the system time of the leader.
const TOLERANCE_MS: u64 = 10;

/// The calendar of a state. Clones share it.
#[derive(Clone, Debug, Default)]
pub(in crate::rsm) struct Calendar(Arc<SharedSetting>);

/// The fields of a [`CalendarSetting`], which other tasks read without a lock.
#[derive(Debug, Default)]
struct SharedSetting {
    offset_ms: AtomicU64,
    floor_ms: AtomicU64,
}

/// What a snapshot holds of a calendar, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::rsm) struct CalendarSetting {
    /// The date at which log time was 0.
    pub(in crate::rsm) offset_ms: u64,
    /// The latest date by an earlier offset. If a leader's clock is behind that, the calendar waits for it.
    floor_ms: u64,
}

impl Calendar {
    pub(in crate::rsm) fn setting(&self) -> CalendarSetting {
        CalendarSetting {
            offset_ms: self.0.offset_ms.load(Ordering::Relaxed),
            floor_ms: self.0.floor_ms.load(Ordering::Relaxed),
        }
    }

    pub(in crate::rsm) fn restore(&self, setting: CalendarSetting) {
        self.0.offset_ms.store(setting.offset_ms, Ordering::Relaxed);
        self.0.floor_ms.store(setting.floor_ms, Ordering::Relaxed);
    }

    /// The date at a log time, in milliseconds since 1970.
    pub(in crate::rsm) fn date_ms(&self, time_ms: u64) -> u64 {
        let CalendarSetting { offset_ms, floor_ms } = self.setting();
        time_ms.saturating_add(offset_ms).max(floor_ms)
    }

    /// The system time that the leader writes into an entry with log time `at_ms`. `None` if the calendar is within
    /// [`TOLERANCE_MS`] of it.
    pub(in crate::rsm) fn correction(&self, at_ms: u64) -> Option<u64> {
        let system_ms = system_ms()?;
        let true_offset_ms = system_ms.saturating_sub(at_ms);
        let error_ms = true_offset_ms.abs_diff(self.setting().offset_ms);
        if error_ms > TOLERANCE_MS { Some(system_ms) } else { None }
    }

    /// Applies the correction in an entry: log time `at_ms` is the date `date_ms`. The date never goes back, so it
    /// stays at least what it was at `before_ms`, the log time before the entry.
    pub(in crate::rsm) fn correct(&self, before_ms: u64, at_ms: u64, date_ms: u64) {
        self.restore(CalendarSetting { offset_ms: date_ms.saturating_sub(at_ms), floor_ms: self.date_ms(before_ms) });
    }

    /// Makes log time `at_ms` the date `date_ms`, even if the date goes back by that.
    pub(in crate::rsm) fn reset(&self, at_ms: u64, date_ms: u64) {
        self.restore(CalendarSetting { offset_ms: date_ms.saturating_sub(at_ms), floor_ms: 0 });
    }

    /// For how long the date stands still from this log time on, because an earlier clock was ahead.
    pub(in crate::rsm) fn ahead_ms(&self, time_ms: u64) -> u64 {
        let CalendarSetting { offset_ms, floor_ms } = self.setting();
        floor_ms.saturating_sub(time_ms.saturating_add(offset_ms))
    }
}

/// The system time, in milliseconds since 1970. `None` if the clock is set to an earlier date.
pub(in crate::rsm) fn system_ms() -> Option<u64> {
    let since_1970 = platform::date().duration_since(SystemTime::UNIX_EPOCH).ok()?;
    u64::try_from(since_1970.as_millis()).ok()
}

impl CalendarSetting {
    /// Whether no entry has set the date yet.
    pub(in crate::rsm) fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    pub(in crate::rsm) fn known_offset_ms(&self) -> Option<u64> {
        if self.is_unset() { None } else { Some(self.offset_ms) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_calendar_follows_each_leader_and_never_goes_back() {
        let calendar = Calendar::default();
        calendar.correct(0, 100, 50_000);
        assert_eq!([100, 400].map(|time| calendar.date_ms(time)), [50_000, 50_300]);
        // The clock of the next leader is a second behind.
        calendar.correct(400, 500, 49_400);
        assert_eq!([500, 1_400, 1_500].map(|time| calendar.date_ms(time)), [50_300, 50_300, 50_400]);
        // Nobody has led for an hour.
        calendar.correct(1_500, 1_500, 3_650_400);
        assert_eq!(calendar.date_ms(1_500), 3_650_400);
    }
}
