//! Decides when overdue timers are a problem of a leader.

use std::time::Duration;

use tokio::time::Instant;

use crate::rsm::effects::OverdueTimer;

/// Timers that are this late are a problem.
const OVERDUE_MAX: Duration = Duration::from_secs(10);

/// What the monitor remembers of overdue timers.
#[derive(Default)]
pub(super) struct OverdueWatch {
    /// Since when this node has been leading with an overdue timer.
    since: Option<Instant>,
}

impl OverdueWatch {
    /// Notes the first timer, if that is overdue. Returns the text of the problem, if there is one.
    pub(super) fn observe(&mut self, now: Instant, first: Option<OverdueTimer>) -> Option<String> {
        let Some(OverdueTimer { method, late_by }) = first else {
            self.since = None;
            return None;
        };
        // A timer for a past date is late from the start, as after an outage. The leader gets the same time to run it.
        let since = *self.since.get_or_insert(now);
        if late_by < OVERDUE_MAX || now - since < OVERDUE_MAX {
            return None;
        }
        Some(format!(
            "timers are overdue, and the first is one of `{method}` that was due {} s ago: if this lasts, check the \
             times that it sets",
            late_by.as_secs()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_are_a_problem_once_the_leader_has_had_time_to_run_them() {
        let mut watch = OverdueWatch::default();
        let began = Instant::now();
        for (second, late_s, is_problem) in [
            (0, Some(3_600), false),
            (9, Some(3_600), false),
            (10, Some(3_600), true),
            (11, Some(9), false),
            (12, Some(10), true),
            (13, None, false),
            (14, Some(3_600), false),
        ] {
            let first = late_s.map(|late| OverdueTimer { method: "a.ring".into(), late_by: Duration::from_secs(late) });
            let problem = watch.observe(began + Duration::from_secs(second), first);
            assert_eq!(problem.is_some_and(|text| text.contains("`a.ring`")), is_problem, "{second}");
        }
    }
}
