//! Runs a history again, without some calls or by the rules of a newer version.

use std::collections::BTreeMap;

use super::changes::{Change, Tally};
use super::error::{ArchiveError, Warning};
use super::history::History;
use super::lines::{CallLine, describe};
use super::moment::{Moment, Point};
use super::progress::{Progress, Unwatched};
use super::restore::{Past, load_file};
use super::route::Route;
use crate::rsm::inspect::entries::Repeats;
use crate::rsm::inspect::facts::Facts;
use crate::rsm::playback::{Outcome, Playback, Played};
use crate::rsm::rerun::{Plan, Refused, Rerun};
use crate::services::raft::Index;

/// How a rerun departs from history.
#[derive(Clone, Default)]
pub(crate) struct Departures {
    /// The revisions to leave out, each with its date if the operator's list has one.
    pub(crate) skipped: BTreeMap<Index, Option<u64>>,
    pub(crate) upgrade_at: Option<Index>,
    pub(crate) refused: Refused,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum RerunError {
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error("revision {revision} comes after {target}, where the rerun ends")]
    AfterTarget { revision: Index, target: Moment },
    #[error("cannot run again from revision {0}: the archive has no intact backup before it")]
    NoBase(Index),
    #[error("cannot run again from revision {first}: the log leads only to {reached} ({obstacle})")]
    Gap { first: Index, reached: Moment, obstacle: String },
    #[error("revision {0} is not a call")]
    NoCall(Index),
    /// All clusters count from the same revisions, so only its date shows that a list is of another one.
    #[error("revision {revision} has the date {own}, and not {listed}")]
    OtherDate { revision: Index, own: Point, listed: Point },
}

/// The result of a rerun.
pub(crate) struct NewHistory {
    pub(crate) past: Past,
    /// How this binary has failed to repeat the original history. The list of changes is incomplete then.
    pub(crate) doubt: Option<String>,
    /// From this revision on, the list lacks calls that differ only in fields outside of tables.
    pub(crate) fields_uncompared_from: Option<Index>,
    pub(crate) tally: Tally,
}

impl Departures {
    fn revisions(&self) -> impl Iterator<Item = Index> {
        self.skipped.keys().copied().chain(self.upgrade_at)
    }

    /// Whether the list has a retry, and not the copy of that call which has had the effect.
    fn skips_only_retry(&self, revision: Index, played: Option<&Played>, first_copy: Option<Index>) -> bool {
        let is_retry = played.is_some_and(|played| played.outcome == Outcome::Repeat);
        let is_skipped = |revision| self.skipped.contains_key(&revision);
        is_retry && is_skipped(revision) && !first_copy.is_some_and(is_skipped)
    }

    /// Whether the list has the first copy of a call, and not this retry. That has had the effect, since the first copy
    /// was refused. It is not skipped for the operator, because another call may have taken the free key.
    fn spares_retry_that_ran(&self, revision: Index, played: Option<&Played>, first_copy: Option<Index>) -> bool {
        let has_run = played.is_some_and(|played| matches!(played.outcome, Outcome::Ran(_)));
        let is_skipped = |revision| self.skipped.contains_key(&revision);
        has_run && !is_skipped(revision) && first_copy.is_some_and(is_skipped)
    }

    /// Fails if the list skips this revision, and means another call.
    fn check(&self, revision: Index, is_call: bool, date_ms: Option<u64>) -> Result<(), RerunError> {
        let Some(listed_ms) = self.skipped.get(&revision) else { return Ok(()) };
        if !is_call {
            return Err(RerunError::NoCall(revision));
        }
        match listed_ms.zip(date_ms) {
            Some((listed, own)) if listed != own => {
                Err(RerunError::OtherDate { revision, own: Point::Date(own), listed: Point::Date(listed) })
            }
            Some(_) | None => Ok(()),
        }
    }
}

impl History {
    /// A rerun begins at the last backup before it departs from history, or else as early as the log allows.
    pub(crate) fn route_for_rerun(
        &self,
        until: Option<Point>,
        departures: &Departures,
        progress: &dyn Progress,
    ) -> Result<Route, RerunError> {
        let plain = self.route(until, progress)?;
        let route = self.with_earlier_base(plain, departures)?;
        if let Some(file) = self.contradiction(route.base.revision(), route.target().revision) {
            return Err(ArchiveError::Unreadable(file).into());
        }
        Ok(route)
    }

    fn with_earlier_base(&self, plain: Route, departures: &Departures) -> Result<Route, RerunError> {
        let target = plain.target();
        if let Some(revision) = departures.revisions().find(|revision| *revision > target.revision) {
            return Err(RerunError::AfterTarget { revision, target });
        }
        let Some(first) = departures.revisions().min() else {
            let mut route = self.with_earliest_base(plain);
            let base = route.base.revision();
            if self.backups.first().is_some_and(|first| first.revision() < base) {
                route.warnings.push(Warning::RerunBeginsAfter(base));
            }
            return Ok(route);
        };
        let base = self.backups.iter().rfind(|backup| backup.revision() < first && backup.check(&Unwatched).is_ok());
        let base = base.ok_or(RerunError::NoBase(first))?;
        let survey = self.survey(base.revision(), base.dates(), target.revision);
        if let Some(obstacle) = &survey.obstacle {
            return Err(RerunError::Gap { first, reached: survey.reached, obstacle: obstacle.to_string() });
        }
        Ok(Route { base: base.clone(), survey, ..plain })
    }

    fn with_earliest_base(&self, plain: Route) -> Route {
        let earlier = self.backups.iter().filter(|backup| backup.revision() < plain.base.revision());
        for base in earlier.filter(|backup| backup.check(&Unwatched).is_ok()) {
            let survey = self.survey(base.revision(), base.dates(), plain.target().revision);
            if survey.obstacle.is_none() {
                return Route { base: base.clone(), survey, ..plain };
            }
        }
        plain
    }

    /// Follows a route, and passes each call that goes differently to `report`.
    pub(crate) fn rerun<E: From<RerunError> + From<ArchiveError>>(
        &self,
        route: &Route,
        departures: &Departures,
        [mut original, mut new]: [Playback; 2],
        progress: &dyn Progress,
        mut report: impl FnMut(CallLine) -> Result<(), E>,
    ) -> Result<NewHistory, E> {
        load_file(&mut original, &route.base, progress)?;
        load_file(&mut new, &route.base, progress)?;
        let Departures { skipped, upgrade_at, refused } = departures;
        let plan = Plan { skipped: skipped.keys().copied().collect(), upgrade_at: *upgrade_at, refused: *refused };
        let mut rerun = Rerun::new(original, new, plan);
        let mut tally = Tally::default();
        let mut repeats = Repeats::default();
        let mut steps = self.steps(&route.survey, progress);
        let mut add = |tally: &mut Tally, line: CallLine| {
            if let Some(change) = line.change() {
                tally.add(line.method.as_deref().unwrap_or_default(), change);
            }
            report(line)
        };
        while let Some((step, date_ms)) = steps.next_up_to(route.target().revision).map_err(ArchiveError::from)? {
            let compared = rerun.apply(step, Facts::of(step.entry()).at_ms).map_err(ArchiveError::from)?;
            departures.check(step.index, compared.before.is_some(), date_ms)?;
            if !skipped.is_empty() {
                let first_copy = describe(step.entry()).and_then(|call| repeats.note(step.index, &call));
                if departures.skips_only_retry(step.index, compared.before.as_ref(), first_copy) {
                    tally.skipped_retries.add(step.index);
                }
                if departures.spares_retry_that_ran(step.index, compared.before.as_ref(), first_copy) {
                    tally.spared_retries.add(step.index);
                }
            }
            tally.left_refused += u64::from(compared.stays_refused);
            for line in CallLine::changes(step.index, date_ms, step.entry(), compared) {
                add(&mut tally, line)?;
            }
        }
        for (tasks, change) in rerun.unequal_tasks().into_iter().zip([Change::TaskGone, Change::TaskNew]) {
            for task in tasks {
                add(&mut tally, CallLine::of_task(&task, change))?;
            }
        }
        tally.unequal_timers = rerun.unequal_timers();
        let last_call = rerun.last_call();
        while !rerun.is_judged(last_call)
            && let Some((step, _)) = steps.next_up_to(route.survey.end).map_err(ArchiveError::from)?
        {
            match rerun.apply_only_to_original(step).map_err(ArchiveError::from) {
                Err(error) if route.undecided_panic(&error).is_some() => break,
                played => played?,
            }
        }
        let doubt = rerun.doubt().map(str::to_owned);
        let fields_uncompared_from = rerun.fields_uncompared_from();
        let header = route.base.header.clone();
        let past = Past { playback: rerun.into_new(), moment: route.target(), header, warnings: Vec::new() };
        Ok(NewHistory { past, doubt, fields_uncompared_from, tally })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skipped_retry_is_noticed_unless_its_first_copy_is_skipped_too() {
        let departures = Departures { skipped: [(5, None), (7, None)].into(), ..Departures::default() };
        for (revision, outcome, first_copy, expected) in [
            (7, Outcome::Repeat, Some(4), true),
            (7, Outcome::Repeat, None, true),
            (7, Outcome::Repeat, Some(5), false),
            (8, Outcome::Repeat, Some(4), false),
            (7, Outcome::Ran(String::new()), None, false),
        ] {
            let played = Played { timer: None, outcome };
            assert_eq!(departures.skips_only_retry(revision, Some(&played), first_copy), expected, "{first_copy:?}");
        }
    }

    #[test]
    fn a_retry_that_has_run_in_place_of_a_skipped_call_is_noticed_unless_it_is_skipped_too() {
        let departures = Departures { skipped: [(5, None), (7, None)].into(), ..Departures::default() };
        let ran = || Outcome::Ran(String::new());
        for (revision, outcome, first_copy, expected) in [
            (8, ran(), Some(5), true),
            (7, ran(), Some(5), false),
            (8, ran(), Some(4), false),
            (8, ran(), None, false),
            (8, Outcome::Repeat, Some(5), false),
        ] {
            let played = Played { timer: None, outcome };
            let is_noticed = departures.spares_retry_that_ran(revision, Some(&played), first_copy);
            assert_eq!(is_noticed, expected, "{revision}, {first_copy:?}");
        }
    }

    #[test]
    fn a_line_of_another_archive_is_refused_by_its_date() {
        let departures = Departures { skipped: [(7, Some(1_000))].into(), ..Departures::default() };
        for (revision, is_call, date_ms, is_accepted) in
            [(7, true, 1_000, true), (7, true, 1_001, false), (7, false, 1_000, false), (8, false, 0, true)]
        {
            let checked = departures.check(revision, is_call, Some(date_ms));
            assert_eq!(checked.is_ok(), is_accepted, "{revision} at {date_ms}");
        }
    }
}
