//! The clock of a core, which stands still while the process does not get to run.

use std::time::Duration;

use tokio::time::Instant;

use crate::core::Time;

/// The time of a core.
///
/// A node that does not get to run, because its machine is busy or stands still, does not read the messages of the
/// others either. So their silence in that time says nothing. The driver wakes up after each heartbeat interval, if
/// nothing has woken it before, and a wait that took longer counts as one interval.
pub(super) struct Clock {
    /// The instant of time 0. It moves when the clock stands still.
    origin: Instant,
    heartbeat: Duration,
    waits_since: Instant,
}

impl Clock {
    pub(super) fn new(origin: Instant, heartbeat: Duration) -> Self {
        Self { origin, heartbeat, waits_since: origin }
    }

    pub(super) fn now(&self) -> Time {
        Time(u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    /// Begins a wait for a deadline, and returns when it must end.
    pub(super) fn begin_wait(&mut self, deadline: Time) -> Instant {
        self.waits_since = Instant::now();
        let latest = self.waits_since + self.heartbeat;
        // A deadline can be too far off to be an `Instant`.
        match self.origin.checked_add(Duration::from_micros(deadline.0)) {
            Some(deadline) => deadline.min(latest),
            None => latest,
        }
    }

    /// When the last wait began.
    pub(super) fn waits_since(&self) -> Instant {
        self.waits_since
    }

    /// Ends a wait. The part of it that exceeds one heartbeat interval does not count as time.
    pub(super) fn end_wait(&mut self) {
        self.origin += self.waits_since.elapsed().saturating_sub(self.heartbeat);
    }
}
