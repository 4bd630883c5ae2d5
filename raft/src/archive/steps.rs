//! The log as a playback needs it: each entry with its date, and with whether a later one aborts it.
//!
//! So the log is read twice. Every reader of an archive comes through here.

use std::collections::BTreeSet;

use super::entries::Entries;
use super::error::Obstacle;
use super::history::History;
use super::moment::Moment;
use super::progress::{Progress, Work};
use crate::rsm::Upcoming;
use crate::rsm::inspect::facts::{Dates, Facts, Kind};
use crate::rsm::playback::Step;
use crate::services::raft::{Entry, Index};

/// Progress is reported after this many entries.
const PROGRESS_ENTRIES: u64 = 1_024;

/// What the first pass has found. It goes on after its target until no call up to there can be aborted any more.
#[derive(Clone)]
pub(super) struct Survey {
    /// The state before the first entry, and what dates that entry.
    after: Index,
    dates: Dates,
    /// The target, or the last entry before it that can be read.
    pub(super) reached: Moment,
    /// Why the target was not reached.
    pub(super) obstacle: Option<Obstacle>,
    /// The last entry that was read.
    pub(super) end: Index,
    /// The last call up to the target.
    pub(super) last_call: Option<Moment>,
    /// The last check in which a quorum has agreed.
    agreed: Index,
    /// The nodes have got past each call up to here, unless the log aborts it.
    pub(super) passed: Index,
    aborted: BTreeSet<Index>,
}

impl Survey {
    fn new(after: Index, dates: Dates) -> Self {
        Self {
            after,
            dates,
            reached: Moment { revision: after, date_ms: dates.last_ms },
            obstacle: None,
            end: after,
            last_call: None,
            agreed: after,
            passed: after,
            aborted: BTreeSet::new(),
        }
    }

    fn add(&mut self, moment: Moment, kind: Kind, target: Index) {
        self.end = moment.revision;
        if moment.revision <= target {
            self.reached = moment;
        }
        match kind {
            Kind::Call | Kind::Raise if moment.revision <= target => self.last_call = Some(moment),
            Kind::Abort(call) => {
                self.aborted.insert(call);
                self.passed = self.passed.max(call);
            }
            Kind::Ran(index) | Kind::Dispute(index) => self.passed = self.passed.max(index),
            Kind::Agreement(check) => {
                self.agreed = self.agreed.max(check);
                self.passed = self.passed.max(check);
            }
            Kind::Call
            | Kind::Raise
            | Kind::BeginCheck
            | Kind::InForce
            | Kind::Pause
            | Kind::Attempts
            | Kind::Other => {}
        }
    }

    /// The revision after which calls up to the target have no check in the archive that agrees about them.
    pub(super) fn unchecked_after(&self) -> Option<Index> {
        if self.last_call.is_some_and(|call| call.revision > self.agreed) { Some(self.agreed) } else { None }
    }
}

/// The second pass.
pub(super) struct Steps<'a> {
    upcoming: Upcoming<Source<'a>, Obstacle>,
    survey: &'a Survey,
    dates: Dates,
    /// The state after the last step.
    pub(super) moment: Moment,
    progress: &'a dyn Progress,
}

struct Source<'a> {
    entries: Entries<'a>,
    end: Index,
}

impl Iterator for Source<'_> {
    type Item = Result<(Index, Entry), Obstacle>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.entries.last_index() >= self.end {
            return None;
        }
        Some(self.entries.next().ok_or_else(|| self.entries.obstacle()))
    }
}

impl History {
    /// `dates` are those at the revision `after`.
    pub(super) fn survey(&self, after: Index, dates: Dates, target: Index) -> Survey {
        let mut survey = Survey::new(after, dates);
        let mut dates = dates;
        let mut entries = self.entries_after(after);
        while survey.end < target || survey.unchecked_after().is_some() {
            let Some((revision, entry)) = entries.next() else { break };
            let facts = Facts::of(&entry);
            survey.add(Moment { revision, date_ms: dates.next(&facts) }, facts.kind, target);
        }
        if survey.end < target {
            survey.obstacle = Some(entries.obstacle());
        }
        survey
    }

    pub(super) fn steps<'a>(&'a self, survey: &'a Survey, progress: &'a dyn Progress) -> Steps<'a> {
        progress.begin(Work::Entries(survey.reached.revision - survey.after));
        let upcoming = Upcoming::new(Source { entries: self.entries_after(survey.after), end: survey.end });
        let moment = Moment { revision: survey.after, date_ms: survey.dates.last_ms };
        Steps { upcoming, survey, dates: survey.dates, moment, progress }
    }
}

impl Steps<'_> {
    /// The next entry with its date, unless it comes after `last`, or after all that the survey has read.
    pub(super) fn next_up_to(&mut self, last: Index) -> Result<Option<(Step<'_>, Option<u64>)>, Obstacle> {
        if self.moment.revision >= last {
            return Ok(None);
        }
        let Some((index, entries)) = self.upcoming.advance()? else { return Ok(None) };
        let date_ms = self.dates.next(&Facts::of(&entries[0]));
        self.moment = Moment { revision: index, date_ms };
        if index.is_multiple_of(PROGRESS_ENTRIES) {
            self.progress.advance(PROGRESS_ENTRIES);
        }
        Ok(Some((Step { index, entries, is_aborted: self.survey.aborted.contains(&index) }, date_ms)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_check_that_began_after_a_call_has_compared_it() {
        use Kind::{Abort, Agreement, BeginCheck, Call, Dispute};
        let kinds =
            [Call, Abort(11), BeginCheck, Agreement(13), BeginCheck, Call, Agreement(15), BeginCheck, Dispute(18)];
        for (target, unchecked_after) in [(10, None), (11, None), (15, None), (16, Some(15)), (19, Some(15))] {
            let mut survey = Survey::new(10, Dates::default());
            for (revision, kind) in (11..).zip(kinds) {
                survey.add(Moment { revision, date_ms: None }, kind, target);
            }
            assert_eq!(survey.unchecked_after(), unchecked_after, "{target}");
            assert_eq!((survey.reached.revision, survey.passed, survey.aborted), (target, 18, BTreeSet::from([11])));
        }
    }
}
