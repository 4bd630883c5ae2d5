//! Measures what timers and the outcomes of tasks leave behind, for [backpressure](crate::rsm::backpressure).

use super::AppliedState;
use crate::rsm::backpressure::TimerRun;
use crate::rsm::effects::{EndedAttempt, Timer};
use crate::rsm::machine::task::Verdict;
use crate::rsm::machine::task_id::StoredKey;

/// The sizes of a state before a timer runs.
pub(super) struct SizesBefore {
    /// This includes the timer.
    pub(super) timer_bytes: u64,
    /// `None` if the state machine does not estimate its size.
    pub(super) plain_bytes: Option<u64>,
}

impl AppliedState {
    /// Notes what a timer has just done. It has added `row_growth` bytes to the rows.
    pub(super) fn note_timer_growth(&mut self, timer: &Timer, before: &SizesBefore, row_growth: i64) {
        let plain_sizes = before.plain_bytes.zip(self.machine.snapshot_bytes_estimate());
        self.handles.backpressure.note_timer(&TimerRun {
            method: timer.method(),
            task: StoredKey::parse(timer.key()).task,
            call_bytes: timer.call().len() as u64,
            successors: std::mem::take(&mut self.runner.successors),
            timer_growth: growth(before.timer_bytes, self.handles.effects.timer_bytes()),
            row_growth,
            plain_growth: plain_sizes.map(|(before, after)| growth(before, after)),
        });
    }

    /// Carries out what has become of tasks at this log time, and notes what their outcomes add.
    pub(super) fn end_attempts(&self, attempts: &[EndedAttempt], now_ms: u64) {
        let effects = &self.handles.effects;
        let mut outcomes = Vec::new();
        effects.read_tasks(|tasks| {
            for ended in attempts {
                if let Verdict::Then { method, .. } = &ended.verdict
                    && let Some(task) = tasks.awaiting(ended)
                {
                    outcomes.push((task.clone(), method));
                }
            }
        });
        effects.end_attempts(attempts, now_ms);
        for (task, then) in outcomes {
            let timer_bytes = effects.read_timers(|timers| timers.get(&task.id).map_or(0, |timer| timer.bytes()));
            self.handles.backpressure.note_outcome(task.method(), then, growth(task.bytes(), timer_bytes));
        }
    }
}

fn growth(bytes_before: u64, bytes_after: u64) -> i64 {
    bytes_after.cast_signed() - bytes_before.cast_signed()
}
