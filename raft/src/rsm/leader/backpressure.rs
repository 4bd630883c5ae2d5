//! The leader's part in [backpressure](crate::rsm::backpressure): how many attempts and timers may begin.
//!
//! An attempt waits by not being begun. A timer that merely waited would hold up those behind it, and the time that
//! commands see. So the leader *holds* its method by a pause in the log, which sets due timers aside.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::LeaderTasks;
use crate::rsm::backpressure::{Fill, Hold, Wait, Work};
use crate::rsm::machine::task::{OUTCOME_BYTES_MAX, TaskType};
use crate::rsm::memory::{memory_limit, resident_bytes};
use crate::rsm::state::pauses::Pauses;
use crate::services::raft::Term;

/// What the leader does about the timers that are due.
pub(super) enum DueTimers {
    /// Write an entry for this many.
    Run(usize),
    /// Hold the method of the first one.
    Hold(String),
}

impl LeaderTasks {
    /// Whether a task begins no attempts for lack of memory.
    pub(in crate::rsm) fn task_waits_for_memory(&self, task: &TaskType) -> bool {
        self.wait_of_task(task).is_some()
    }

    /// How many attempts of a task may run at once, so that their outcomes fit.
    pub(super) fn places_for(&self, task: &TaskType) -> u32 {
        if task.then.is_none() {
            return task.concurrency;
        }
        let backpressure = &self.handles.backpressure;
        let timers = self.timer_fill();
        // A new leader may not have seen an outcome.
        let unknown_bytes = if timers.is_full() { OUTCOME_BYTES_MAX as u64 } else { 0 };
        let expected_bytes = backpressure.expected_bytes(task.method.name).unwrap_or(unknown_bytes);
        let fitting = backpressure.room_bytes(timers).checked_div(expected_bytes).unwrap_or(u64::MAX);
        u32::try_from(fitting).unwrap_or(u32::MAX).max(1).min(task.concurrency)
    }

    /// Decides about the timers that are due at this log time, of which `count_max` may run. The caller holds
    /// `changing_pauses` until it has written the result.
    pub(super) fn admit_timers(&self, now_ms: u64, count_max: usize) -> DueTimers {
        let backpressure = &self.handles.backpressure;
        if let Some(memory) = memory_limit() {
            backpressure.note_resident(memory, resident_bytes);
        }
        if backpressure.needs_weighing() {
            self.reporter.budget.request_measurement();
        }
        let due = self.handles.effects.due_timers(now_ms, count_max);
        let mut room_bytes = backpressure.room_bytes(self.timer_fill());
        if room_bytes == u64::MAX {
            return DueTimers::Run(due.len());
        }

        let pauses = self.pauses();
        for (place, timer) in due.iter().enumerate() {
            let method = timer.method();
            // Its entry only moves it to the paused ones.
            if pauses.covers(method) {
                continue;
            }
            if self.wait_of(Work::Timers { method, hold: Hold::Running }).is_some() {
                return if place == 0 { DueTimers::Hold(method.to_owned()) } else { DueTimers::Run(place) };
            }
            // The first timer of a method ends its batch, since it may leave anything.
            room_bytes = room_bytes.saturating_sub(backpressure.expected_bytes(method).unwrap_or(u64::MAX));
            if room_bytes == 0 {
                return DueTimers::Run(place + 1);
            }
        }
        DueTimers::Run(due.len())
    }

    /// Pauses the timers of a method, unless an operator has. Returns whether they are paused. The caller holds
    /// `changing_pauses`.
    pub(super) async fn hold_timers(&self, term: Term, method: &str) -> bool {
        let Some(pauses) = self.pauses_at_end_of_log().await else { return false };
        pauses.covers(method) || self.decide(term, Pauses::hold_for_memory(method)).await.is_ok()
    }

    /// Resumes the held methods that need not wait any more. Those include all whose growth this node has not seen, and
    /// which it holds again after a few timers. Returns whether any were held.
    pub(super) async fn lift_holds(&self, term: Term) -> bool {
        let pauses = self.pauses();
        let mut were_held = false;
        for method in pauses.held_for_memory() {
            were_held = true;
            if self.wait_of(Work::Timers { method, hold: Hold::Held }).is_some() {
                continue;
            }
            let _changing = self.changing_pauses.lock().await;
            let latest = self.pauses_at_end_of_log().await;
            if latest.is_some_and(|latest| latest.held_for_memory().any(|held| held == method)) {
                // If the log refuses this, the next round tries again.
                let _ = self.decide(term, Pauses::end_of_hold(method)).await;
            }
        }
        were_held
    }

    /// What waits for memory and what would help, for the operator. `None` if nothing waits.
    pub(in crate::rsm) fn describe_waits(&self) -> Option<String> {
        let mut by_reason = BTreeMap::<String, Vec<String>>::new();
        for task in self.worker.iter().flat_map(|worker| worker.tasks()) {
            let method = task.declared.method.name;
            if self.handles.effects.pending_bytes_of(method) > 0
                && let Some(wait) = self.wait_of_task(&task.declared)
            {
                by_reason.entry(self.explain(&wait)).or_default().push(format!("tasks of `{method}`"));
            }
        }
        for method in self.pauses().held_for_memory() {
            if let Some(wait) = self.wait_of(Work::Timers { method, hold: Hold::Held }) {
                by_reason.entry(self.explain(&wait)).or_default().push(format!("timers of `{method}`"));
            }
        }
        let texts = Vec::from_iter(by_reason.iter().map(|(reason, work)| format!("{} wait {reason}", work.join(", "))));
        if texts.is_empty() { None } else { Some(texts.join("; ")) }
    }

    fn explain(&self, wait: &Wait) -> String {
        let limit = self.timer_fill().limit.unwrap_or(u64::MAX);
        match wait {
            Wait::Successor(later) => format!(
                "for memory, since they add to timers and tasks, whose limit is {limit} bytes. They go on once those \
                 of `{later}` have run: remove what holds these up, or give all nodes more memory"
            ),
            Wait::Cycle => format!(
                "for memory, since they keep adding more of their own kind, and the limit of timers and tasks is \
                 {limit} bytes: cancel timers, correct the method, or give all nodes more memory"
            ),
            Wait::Quota => {
                "for space, since they add data, which has reached the quota: delete data, or raise the quota"
                    .to_owned()
            }
            Wait::Weighing => "for the next snapshot, which shows whether they add data beyond the quota".to_owned(),
        }
    }

    fn wait_of_task(&self, task: &TaskType) -> Option<Wait> {
        self.wait_of(Work::Attempts { task: task.method.name, then: task.then?.name })
    }

    fn wait_of(&self, work: Work<'_>) -> Option<Wait> {
        let pending_bytes = |method: &str| self.handles.effects.pending_bytes_of(method);
        self.handles.backpressure.wait_of(work, self.timer_fill(), &pending_bytes)
    }

    fn timer_fill(&self) -> Fill {
        let limit = self.status.summary().state.limits.and_then(|limits| limits.timer_bytes);
        Fill { bytes: self.handles.effects.timer_bytes(), limit }
    }

    fn pauses(&self) -> Arc<Pauses> {
        self.status.summary().state.pauses.clone()
    }

    /// The pauses once all entries are applied, which may have one of an operator who has stopped waiting. A decision
    /// replaces any pause of its method, so the leader must know them. `None` if it cannot tell.
    async fn pauses_at_end_of_log(&self) -> Option<Arc<Pauses>> {
        // A read reaches the log after all that was proposed before it.
        self.raft.read_index().await.ok()?;
        let is_applied = self.status.applied.reach(self.raft.status().last_index).await;
        // A state that is being rebuilt has the pauses of an earlier entry.
        (is_applied && !self.status.is_rebuilding()).then(|| self.pauses())
    }
}
