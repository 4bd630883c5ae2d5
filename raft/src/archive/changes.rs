//! How a rerun changes a call, and how often that happens to each method.

use std::collections::BTreeMap;

use crate::reflect::json::is_same_json;
use crate::rsm::playback::Outcome;
use crate::rsm::rerun::Difference;
use crate::services::raft::Index;

/// Why a call is in the list of a rerun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    Skipped,
    /// Its caller was told that it has succeeded.
    Fails,
    /// Its caller was told that it has failed.
    Succeeds,
    OtherReply,
    /// It has the same reply, and writes rows with other keys.
    OtherRows,
    /// It has the same reply and the same keys, and finds or leaves other values in rows or fields.
    OtherValues,
    /// It differs only in its timers or events.
    OtherEffects,
    /// A timer that has run only in the original history.
    TimerGone,
    /// A timer that runs only in the new one.
    TimerNew,
    /// A task that only the original history has. It has done its work outside, or may have.
    TaskGone,
    /// A task that only the new one has. It runs once the restored cluster resumes its method.
    TaskNew,
}

impl Change {
    /// For a call that both histories have. `None` if it goes alike in them.
    pub(super) fn of(before: &Outcome, after: &Outcome, difference: Option<Difference>) -> Option<Self> {
        if is_same(before, after) {
            return difference.map(|difference| match difference {
                Difference::Rows => Self::OtherRows,
                Difference::Values => Self::OtherValues,
                Difference::Effects => Self::OtherEffects,
            });
        }
        let is_ok = |outcome: &Outcome| matches!(outcome, Outcome::Ran(_)) && outcome.error().is_none();
        Some(match (is_ok(before), is_ok(after)) {
            _ if *after == Outcome::Skipped => Self::Skipped,
            (true, false) => Self::Fails,
            (false, true) => Self::Succeeds,
            (true, true) | (false, false) => Self::OtherReply,
        })
    }

    /// The value of `change` in a line of the list.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Skipped => "skipped",
            Self::Fails => "fails",
            Self::Succeeds => "succeeds",
            Self::OtherReply => "other_reply",
            Self::OtherRows => "other_rows",
            Self::OtherValues => "other_values",
            Self::OtherEffects => "other_effects",
            Self::TimerGone => "timer_gone",
            Self::TimerNew => "timer_new",
            Self::TaskGone => "task_gone",
            Self::TaskNew => "task_new",
        }
    }
}

fn is_same(one: &Outcome, other: &Outcome) -> bool {
    match (one, other) {
        (Outcome::Ran(one), Outcome::Ran(other)) => is_same_json(one, other),
        _ => one == other,
    }
}

/// The sums of a list.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) by_method: BTreeMap<String, BTreeMap<Change, u64>>,
    /// The calls that their service has refused, and that have not run again. They are not in the list.
    pub(crate) left_refused: u64,
    /// The skipped retries of calls that are not skipped.
    pub(crate) skipped_retries: Calls,
    /// The retries that are not skipped, and have run in place of a skipped call.
    pub(crate) spared_retries: Calls,
    /// How many timers of a method are left at the end of the old history and of the new one, if that differs.
    pub(crate) unequal_timers: BTreeMap<String, [u64; 2]>,
}

/// How many calls there are of a kind, and the revision of the first.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    pub(crate) count: u64,
    pub(crate) first: Option<Index>,
}

impl Calls {
    pub(super) fn add(&mut self, revision: Index) {
        self.count += 1;
        self.first.get_or_insert(revision);
    }
}

impl Tally {
    pub(super) fn add(&mut self, method: &str, change: Change) {
        *self.by_method.entry(method.to_owned()).or_default().entry(change).or_default() += 1;
    }

    pub(crate) fn count(&self, change: Change) -> u64 {
        self.by_method.values().filter_map(|counts| counts.get(&change)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outcome_counts_before_the_writes() {
        let ok = |reply: &str| Outcome::Ran(format!(r#"{{"take":{reply}}}"#));
        let error =
            |code: &str| Outcome::Ran(format!(r#"{{"method":"take","error":{{"code":"{code}","message":""}}}}"#));
        let rows = Some(Difference::Rows);
        for (before, after, difference, expected) in [
            (ok("1"), ok("1"), None, None),
            (ok(r#"{"a":1,"b":2}"#), ok(r#"{"b":2,"a":1}"#), None, None),
            (ok("1"), ok("1"), rows, Some(Change::OtherRows)),
            (ok("1"), ok("2"), rows, Some(Change::OtherReply)),
            (ok("1"), error("not_found"), rows, Some(Change::Fails)),
            (ok("1"), Outcome::NotExecuted("it panics".into()), None, Some(Change::Fails)),
            (error("not_found"), ok("1"), rows, Some(Change::Succeeds)),
            (error("not_found"), error("aborted"), None, Some(Change::OtherReply)),
            (ok("1"), Outcome::Skipped, None, Some(Change::Skipped)),
        ] {
            assert_eq!(Change::of(&before, &after, difference), expected, "{before:?} {after:?}");
        }
    }
}
