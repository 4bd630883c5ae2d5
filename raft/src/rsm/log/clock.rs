//! Log time: the clock that leaders write into their entries, and that all nodes therefore share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use traitwire::sync::Mutex;

use crate::services::raft::Term;

/// How often a leader reads its clock at least.
const TICK: Duration = Duration::from_millis(100);

/// A leader that has not read its clock for this long was paused. It has served nobody, so that time does not count.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The clock of the log, in milliseconds. A leader stamps its entries with it, and continues from the latest stamp that
/// it has applied.
#[derive(Clone, Debug, Default)]
pub(in crate::rsm) struct LogClock {
    applied_ms: Arc<AtomicU64>,
    term_clock: Arc<Mutex<Option<TermClock>>>,
}

/// The clock of a leader during one term. It showed `from_ms` at the instant `began`, and has run on since.
#[derive(Debug)]
struct TermClock {
    term: Term,
    began: Instant,
    from_ms: u64,
    /// The last tick, or the end of the last pause. A stamp does not count as a tick, because other threads also take
    /// stamps while the node's own is stalled.
    read_at: Option<Instant>,
}

impl TermClock {
    /// If the process was paused since the last tick, lets all that time count as a single [`TICK`].
    fn skip_pause(&mut self, now: Instant) {
        let Some(read_at) = self.read_at else { return };
        let since_tick = now.saturating_duration_since(read_at);
        if since_tick >= PAUSE_MIN {
            // Log time is measured from `began`, so moving that forward leaves the pause out.
            self.began += since_tick - TICK;
            self.read_at = Some(now);
        }
    }

    /// The log time at an instant.
    fn time_ms(&self, now: Instant) -> u64 {
        let elapsed_ms = now.saturating_duration_since(self.began).as_millis();
        self.from_ms.saturating_add(u64::try_from(elapsed_ms).unwrap_or(u64::MAX))
    }
}

impl LogClock {
    /// Notes the stamp of an applied entry, and returns the log time after it, which never goes back.
    pub(in crate::rsm) fn advance(&self, stamp_ms: u64) -> u64 {
        self.applied_ms.fetch_max(stamp_ms, Ordering::AcqRel).max(stamp_ms)
    }

    /// The time after the last applied entry.
    pub(in crate::rsm) fn applied_ms(&self) -> u64 {
        self.applied_ms.load(Ordering::Acquire)
    }

    /// Takes over the time of a snapshot.
    pub(in crate::rsm) fn restore(&self, applied_ms: u64) {
        self.applied_ms.store(applied_ms, Ordering::Release);
    }

    /// The log time for a new entry of this node, which leads in `term`. The first call in a term starts that term's
    /// clock, at the time of the last applied entry. The result is never below that of an applied entry.
    pub(in crate::rsm) fn log_time_ms(&self, term: Term) -> u64 {
        let mut term_clock = self.term_clock.lock();
        // Another thread may have come first, with a later time or term. So the time is read under the lock, and the
        // clock of a later term stays.
        let now = Instant::now();
        let current = match &mut *term_clock {
            Some(current) if current.term >= term => current,
            outdated => outdated.insert(TermClock { term, began: now, from_ms: self.applied_ms(), read_at: None }),
        };
        current.skip_pause(now);
        let stamp_ms = current.time_ms(now);
        // A new leader may still apply the entries of earlier ones: the time continues from there.
        let applied_ms = self.applied_ms();
        if stamp_ms < applied_ms {
            current.began = now;
            current.from_ms = applied_ms;
            return applied_ms;
        }
        stamp_ms
    }

    /// Keeps reading the clock of the leader of a term. Never returns.
    ///
    /// A gap of `PAUSE_MIN` between two readings shows that the process was paused. That time is left out of log time,
    /// because the leader has served nobody meanwhile, and leases must not expire for it.
    pub(in crate::rsm) async fn tick(&self, term: Term) {
        loop {
            // Only the side effects of `stamp` are needed: it starts the clock of the term, and leaves out a gap since
            // `read_at`. So it comes before `read_at` is renewed.
            self.log_time_ms(term);
            if let Some(term_clock) = &mut *self.term_clock.lock() {
                term_clock.read_at = Some(Instant::now());
            }
            tokio::time::sleep(TICK).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_time_of_a_paused_leader_does_not_count() {
        let clock = LogClock::default();
        let _never = tokio::time::timeout(50 * TICK, clock.tick(1)).await;
        assert_eq!(clock.log_time_ms(1), 5_000, "an idle leader counts");
        tokio::time::advance(Duration::from_secs(40)).await;
        assert_eq!(clock.log_time_ms(1), 5_100);
        tokio::time::advance(3 * TICK).await;
        assert_eq!(clock.log_time_ms(1), 5_400);
        for _ in 0..97 {
            tokio::time::advance(TICK).await;
            clock.log_time_ms(1);
        }
        assert_eq!(clock.log_time_ms(1), 6_100, "ten seconds with stamps, and without ticks");
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_continues_from_the_latest_stamp() {
        let second = Duration::from_secs(1);
        let [old, new] = [(); 2].map(|()| LogClock::default());
        tokio::time::advance(second).await;
        assert_eq!(old.log_time_ms(1), 0, "the clock starts with the first entry");
        tokio::time::advance(second).await;
        let stamp = old.log_time_ms(1);
        assert_eq!((stamp, new.advance(stamp), new.advance(3)), (1_000, 1_000, 1_000));
        tokio::time::advance(60 * second).await;
        assert_eq!(new.log_time_ms(2), 1_000, "nobody led for a minute");
        tokio::time::advance(second).await;
        assert_eq!(new.log_time_ms(2), 2_000);
    }

    #[tokio::test(start_paused = true)]
    async fn the_clock_runs_on_after_entries_that_a_leader_applies_late() {
        let clock = LogClock::default();
        assert_eq!(clock.log_time_ms(3), 0, "it leads, and has applied nothing yet");
        clock.advance(3_600_000);
        assert_eq!(clock.log_time_ms(3), 3_600_000);
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(clock.log_time_ms(3), 3_602_000);
    }
}
