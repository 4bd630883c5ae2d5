//! The leader's part in timers: it sleeps until one is due, and writes an entry for each.
//!
//! Such an entry names no timer. It runs the first one if that is due, so an entry too many only records the log time.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::backpressure::DueTimers;
use super::{LeaderTasks, RETRY_PAUSE};
use crate::rsm::log::calendar::system_ms;
use crate::rsm::log::entry::{self, Stamp};
use crate::rsm::state::footprints::TIMERS;
use crate::rules;
use crate::rules::calls::entry_id;
use crate::services::raft::Term;

/// How many timers are in the log and not yet applied. Other commands get their turn between two such batches.
const BATCH_MAX: usize = 128;

/// A new leader continues from the log time of the last entry, so the time after that is lost with the old one. A
/// leader therefore writes an entry whenever this part of the wait for the next timer has passed, or
/// [`UNRECORDED_MIN_MS`].
const UNRECORDED_PART: u64 = 8;
const UNRECORDED_MIN_MS: u64 = 250;

/// How many batches a new leader runs before it accepts commands, if dates have passed during an outage.
const FIRST_BATCHES_MAX: u64 = 32;

/// The longest sleep. The system time may step forward meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// The same while timers are held for memory. Nothing announces that they may run again.
const HELD_POLL: Duration = Duration::from_millis(100);

impl LeaderTasks {
    /// Writes the entries that run timers as these become due. It also sets `ready_term`, for which the commands at a
    /// new leader wait. Never returns while the node runs.
    pub(super) async fn run_timers(&self, term: Term) {
        let effects = &self.handles.effects;
        let clock = &self.handles.clock;
        let mut next_due = effects.next_due_ms();
        let mut batch_count = 0;
        loop {
            // Timers for a date become overdue while there is no leader, since dates pass and log time does not.
            // Commands wait until those have run, but for at most `FIRST_BATCHES_MAX` batches.
            if !effects.has_dates() || batch_count >= FIRST_BATCHES_MAX {
                self.ready_term.set(term);
            }
            let were_held = self.lift_holds(term).await;
            let sleep_max = if were_held { HELD_POLL } else { SLEEP_MAX };
            if were_held && next_due.borrow_and_update().is_none() {
                self.ready_term.set(term);
                let _ = timeout(sleep_max, next_due.changed()).await;
                continue;
            }
            let Ok(Some(due_ms)) = next_due.wait_for(Option::is_some).await.map(|due_ms| *due_ms) else { return };
            // Timers write too, so they wait like commands while too many changed rows of tables are not flushed.
            self.handles.tables.wait_out_stall().await;
            if self.would_take_room_of_deleting() {
                // The commands that make room must not wait for the timers.
                self.ready_term.set(term);
                sleep(SLEEP_MAX).await;
                continue;
            }

            // The next entry is written when the timer is due, or earlier just to record the log time: a new leader
            // continues from the time of the last entry (`recorded_ms`), so any time after that would delay the timer.
            let recorded_ms = clock.applied_ms();
            let now_ms = clock.log_time_ms(term);
            let wait_ms = next_entry_ms(recorded_ms, due_ms).saturating_sub(now_ms);
            // The calendar maps log time to dates. If it is off from the system time, a date may have passed unnoticed.
            // An entry corrects it.
            let is_calendar_off = effects.has_dates() && self.handles.calendar.correction(now_ms).is_some();
            if wait_ms > 0 && !is_calendar_off {
                // No timer is overdue, so commands need not wait.
                self.ready_term.set(term);
                // An earlier timer ends the sleep.
                let _ = timeout(Duration::from_millis(wait_ms).min(sleep_max), next_due.changed()).await;
                continue;
            }
            batch_count += 1;
            let is_applied = self.write_timers(term, now_ms).await;
            if !is_applied {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Whether timers have been adding data, and the disk has only the room left that belongs to deleting.
    pub(super) fn would_take_room_of_deleting(&self) -> bool {
        self.handles.footprints.growth_of(TIMERS).has_grown() && self.reporter.budget.allowance().is_only_for_deleting()
    }

    /// Writes an entry for each due timer, up to `BATCH_MAX`, or else one that only records the time. Waits until they
    /// are applied. If the first one must wait for memory, this holds its method instead. Returns false if the entries
    /// could not be written, or the node has stopped.
    async fn write_timers(&self, term: Term, now_ms: u64) -> bool {
        if !rules::effects::leader_runs_timers(&self.raft) {
            return false;
        }
        let effects = &self.handles.effects;
        let changing_pauses = self.changing_pauses.lock().await;
        let count = match self.admit_timers(now_ms, BATCH_MAX.min(self.handles.tables.in_flight_max())) {
            DueTimers::Run(count) => count.max(1),
            DueTimers::Hold(method) => return self.hold_timers(term, &method).await,
        };
        // `wall` is the system time by which an entry corrects the calendar. Usually an entry has it only if the
        // calendar is off by more than a tolerance. But a timer must not run before its date, so with such timers every
        // entry has it. `by` is the caller, and a timer has none.
        let wall = if effects.has_dates() { system_ms() } else { self.handles.calendar.correction(now_ms) };
        let stamp = Stamp { at: now_ms, wall, by: None };
        let entries = (0..count).map(|_| entry::timer(entry_id(), stamp)).collect();
        let Ok((first, _)) = self.raft.propose(entries).await else { return false };
        drop(changing_pauses);
        self.status.applied.reach(first + count as u64 - 1).await
    }
}

/// The log time at which to write the next entry, if the last one has `recorded_ms` and the first timer `due_ms`. With
/// a timer 80 s ahead, that is after 10 s: a failed leader then delays the timer by no more than that.
fn next_entry_ms(recorded_ms: u64, due_ms: u64) -> u64 {
    let unrecorded_max_ms = (due_ms.saturating_sub(recorded_ms) / UNRECORDED_PART).max(UNRECORDED_MIN_MS);
    due_ms.min(recorded_ms.saturating_add(unrecorded_max_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_recorded_after_an_eighth_of_the_wait() {
        for (due_ms, expected) in [(81_000, 11_000), (2_000, 1_250), (1_100, 1_100), (500, 500)] {
            assert_eq!(next_entry_ms(1_000, due_ms), expected, "{due_ms}");
        }
    }
}
