//! The leader's part in timers: it sleeps until one is due, and writes an entry for each.
//!
//! Such an entry names no timer. It runs the first one if that is due, so an entry too many does nothing.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{LeaderTasks, RETRY_PAUSE};
use crate::bugs::effects::EffectBug;
use crate::rsm::entry_id;
use crate::rsm::log::calendar::system_ms;
use crate::rsm::log::entry::{self, Stamp};
use crate::services::raft::Term;

/// How many timers are in the log and not yet applied. Other commands get their turn between two such batches.
const BATCH_MAX: usize = 128;

/// A new leader continues from the time of the last entry. So a leader writes one whenever this part of the wait for
/// the next timer has passed, or [`UNNOTED_MIN_MS`]. A failed leader delays a timer by no more than that.
const UNNOTED_PART: u64 = 8;
const UNNOTED_MIN_MS: u64 = 250;

/// How many batches a new leader runs before it accepts commands, if dates have passed during an outage.
const FIRST_BATCHES_MAX: u64 = 32;

/// The longest sleep. The system time may step forward meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(1);

impl LeaderTasks {
    /// Never returns while the node runs.
    pub(super) async fn run_timers(&self, term: Term) {
        let (effects, ready) = (&self.progress.effects, &self.progress.ready_term);
        let (mut next_due, mut batches) = (effects.next_due_ms(), 0);
        loop {
            if !effects.has_dates() || batches >= FIRST_BATCHES_MAX {
                ready.advance(term);
            }
            let Ok(Some(due_ms)) = next_due.wait_for(Option::is_some).await.map(|due| *due) else { return };
            self.progress.tables.room().await;
            let (noted_ms, now_ms) = (self.clock.applied_ms(), self.clock.stamp(term));
            let unnoted_max_ms = (due_ms.saturating_sub(noted_ms) / UNNOTED_PART).max(UNNOTED_MIN_MS);
            let wait_ms = due_ms.min(noted_ms.saturating_add(unnoted_max_ms)).saturating_sub(now_ms);
            if wait_ms > 0 && (!effects.has_dates() || self.progress.calendar.correction(now_ms).is_none()) {
                ready.advance(term);
                let _has_changed = timeout(Duration::from_millis(wait_ms).min(SLEEP_MAX), next_due.changed()).await;
                continue;
            }
            batches += 1;
            if !self.write_timers(now_ms).await {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Writes an entry for each due timer, or one that only notes the time. Returns whether they were applied.
    async fn write_timers(&self, now_ms: u64) -> bool {
        if !self.progress.has_effects() || (EffectBug::TimerNeverRuns.is_seeded() && self.raft.status().term > 1) {
            return false;
        }
        let count = self.progress.effects.count_due(now_ms, BATCH_MAX).max(1);
        // The calendar has a tolerance, and a timer must not run before its date.
        let wall =
            if self.progress.effects.has_dates() { system_ms() } else { self.progress.calendar.correction(now_ms) };
        let stamp = Stamp { at: now_ms, wall, by: None };
        let entries = (0..count).map(|_| entry::timer(entry_id(), stamp)).collect();
        let Ok((first, _)) = self.raft.propose(entries).await else { return false };
        self.progress.applied.reach(first + count as u64 - 1).await
    }
}
