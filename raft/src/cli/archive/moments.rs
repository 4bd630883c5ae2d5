//! Which revisions of an archive can be restored, and which one a time means.
//!
//! A later entry may abort a call. So only a *settled* revision can be restored: no call lies between it and the last
//! check on which a quorum has agreed.

use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use super::Archive;
use super::backups::{self, BackupFile, Unreadable};
use super::point::Point;
use crate::cli::failure::Failure;
use crate::cli::output::note;
use crate::rsm::inspect::date;
use crate::rsm::inspect::facts::{Dates, Facts, Kind};
use crate::services::raft::Index;

/// The clocks of two leaders may differ by this much without making a time ambiguous.
const SKEW_MS_MAX: u64 = 1_000;

/// The state after one entry.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::cli) struct Moment {
    pub(in crate::cli) revision: Index,
    pub(in crate::cli) date_ms: Option<u64>,
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.date_ms.and_then(date) {
            Some(date) => write!(f, "revision {} ({date})", self.revision),
            None => write!(f, "revision {}", self.revision),
        }
    }
}

/// Follows the entries after a backup, until it knows the moment that is wanted and the aborts before it.
pub(in crate::cli) struct Survey {
    /// `None` stands for the last moment.
    until: Option<Point>,
    dates: Dates,
    last: Moment,
    last_change: Index,
    open_check: Option<Moment>,
    /// The last moment that can be restored, so far.
    pub(in crate::cli) settled: Moment,
    /// The wanted moment, and the last call before it.
    found: Option<(Moment, Index)>,
    /// A later call that is dated before the wanted time, because the date has gone back.
    straggler: Option<Moment>,
    pub(in crate::cli) aborted: BTreeSet<Index>,
    /// Why the log could not be read further, unless it has ended.
    pub(in crate::cli) obstacle: Option<String>,
}

impl Survey {
    fn new(revision: Index, dates: Dates, until: Option<Point>) -> Self {
        let start = Moment { revision, date_ms: dates.last_ms };
        Self {
            until,
            dates,
            last: start,
            last_change: revision,
            open_check: None,
            settled: start,
            found: if until == Some(Point::Revision(revision)) { Some((start, revision)) } else { None },
            straggler: None,
            aborted: BTreeSet::new(),
            obstacle: None,
        }
    }

    fn add(&mut self, index: Index, facts: &Facts) {
        let moment = Moment { revision: index, date_ms: self.dates.next(facts) };
        if let (Some(Point::Date(until_ms)), Some(date_ms)) = (self.until, moment.date_ms) {
            if self.found.is_none() && date_ms > until_ms {
                self.found = Some((self.last, self.last_change));
            } else if self.found.is_some() && facts.kind == Kind::Call && date_ms + SKEW_MS_MAX < until_ms {
                self.straggler.get_or_insert(moment);
            }
        }
        match facts.kind {
            Kind::Call | Kind::Raise => self.last_change = index,
            Kind::Abort(aborted) => drop(self.aborted.insert(aborted)),
            Kind::BeginCheck => self.open_check = Some(moment),
            Kind::Agreement(check) => {
                self.settled = self.open_check.take_if(|begun| begun.revision == check).unwrap_or(self.settled);
            }
            Kind::Other => {}
        }
        if self.last_change <= self.settled.revision {
            self.settled = moment;
        }
        if self.until == Some(Point::Revision(index)) {
            self.found = Some((moment, self.last_change));
        }
        self.last = moment;
    }

    /// The last entry that was read.
    pub(in crate::cli) fn last_revision(&self) -> Index {
        self.last.revision
    }

    /// The wanted moment, once it is settled.
    fn target(&self) -> Option<Moment> {
        let (moment, last_change) = self.found?;
        if last_change <= self.settled.revision { Some(moment) } else { None }
    }
}

/// How to reach a moment: restore a backup, and apply the log up to there.
pub(in crate::cli) struct Route<'a> {
    pub(in crate::cli) base: &'a BackupFile,
    pub(in crate::cli) target: Moment,
    pub(in crate::cli) aborted: BTreeSet<Index>,
}

impl Archive {
    /// Reads the log after a backup until the wanted moment is settled. For a time, it goes on to the next backup, to
    /// see whether the date goes back.
    pub(in crate::cli) fn survey(&self, base: &BackupFile, until: Option<Point>) -> Result<Survey, Unreadable> {
        let mut survey = Survey::new(base.revision(), base.dates()?, until);
        let next_backup = self.backups.iter().map(BackupFile::revision).find(|revision| *revision > base.revision());
        let read_up_to = if matches!(until, Some(Point::Date(_))) { next_backup.unwrap_or(Index::MAX) } else { 0 };
        let mut entries = self.entries_after(base.revision());
        while survey.target().is_none() || entries.last_index() < read_up_to {
            let Some((index, entry)) = entries.next() else {
                survey.obstacle = entries.obstacle();
                break;
            };
            survey.add(index, &Facts::of(&entry));
        }
        Ok(survey)
    }

    /// The moment that an operator means, or by default the last one.
    ///
    /// # Errors
    /// If it cannot be restored. The message names the nearest moments that can.
    pub(in crate::cli) fn route(&self, until: Option<Point>) -> Result<Route<'_>, Failure> {
        if until.is_none() {
            self.check_newest_is_readable()?;
        }
        let (earlier, later) = self.backups.split_at(self.count_backups_up_to(until)?);
        let mut reasons = Vec::new();
        for base in earlier.iter().rev() {
            let survey = match base.check().and_then(|()| self.survey(base, until)) {
                Ok(survey) => survey,
                // An older backup and the log may still lead there.
                Err(damaged) => {
                    reasons.push(damaged.to_string());
                    continue;
                }
            };
            let newest_revision = earlier.last().map_or(0, BackupFile::revision);
            let is_complete = survey.obstacle.is_none() && survey.settled.revision >= newest_revision;
            let target = if until.is_none() && is_complete { Some(survey.settled) } else { survey.target() };
            let Some(target) = target else {
                reasons.extend(survey.obstacle);
                return Err(self.outside(until, &reasons, Some(survey.settled), later));
            };
            if let Some(straggler) = survey.straggler {
                return Err(ambiguous(target, straggler));
            }
            if until.is_none() && survey.last_change > target.revision {
                reasons.push(format!(
                    "the calls after {target} are left out, since no check in the archive confirms them: `log --since \
                     {}` lists them",
                    target.revision + 1
                ));
            }
            for reason in reasons {
                note(format_args!("warning: {reason}"));
            }
            return Ok(Route { base, target, aborted: survey.aborted });
        }
        Err(self.outside(until, &reasons, None, later))
    }

    /// Nothing says what a backup without a header has held. If it was the last one, an older one must not pass for it.
    fn check_newest_is_readable(&self) -> Result<(), Failure> {
        let Some(newest) = self.backups.last() else { return Ok(()) };
        let Some(unreadable) = self.unreadable.iter().find(|unreadable| unreadable.path > newest.path) else {
            return Ok(());
        };
        let nearest = self.survey(newest, None).ok().map(|survey| survey.settled);
        // The log leads past that backup if it goes on to a later time than its name.
        let last_ms = nearest.and_then(|moment| moment.date_ms).unwrap_or(0);
        let last_name = backups::name(UNIX_EPOCH + Duration::from_millis(last_ms));
        if unreadable.path < self.directory.join(last_name) {
            return Ok(());
        }
        Err(self.outside(None, &[unreadable.to_string()], nearest, &[]))
    }

    /// The revision from which the archive must be read, to see all calls from a point on.
    pub(in crate::cli) fn start_for(&self, since: Option<Point>) -> Result<Index, Failure> {
        let before = match since {
            None => return Ok(0),
            Some(Point::Revision(revision)) => Point::Revision(revision.saturating_sub(1)),
            Some(Point::Date(date_ms)) => Point::Date(date_ms.saturating_sub(1)),
        };
        Ok(self.backups[..self.count_backups_up_to(Some(before))?].last().map_or(0, BackupFile::revision))
    }

    /// The revision up to which the archive must be read, to see all calls up to a point.
    pub(in crate::cli) fn end_for(&self, until: Option<Point>) -> Result<Index, Failure> {
        Ok(self.backups.get(self.count_backups_up_to(until)?).map_or(Index::MAX, BackupFile::revision))
    }

    /// How many of the backups have nothing after a point.
    fn count_backups_up_to(&self, point: Option<Point>) -> Result<usize, Failure> {
        let until_ms = match point {
            None => return Ok(self.backups.len()),
            Some(Point::Revision(revision)) => {
                return Ok(self.backups.partition_point(|backup| backup.revision() <= revision));
            }
            Some(Point::Date(until_ms)) => until_ms,
        };
        let mut count = 0;
        let mut first_later: Option<Moment> = None;
        for (place, backup) in self.backups.iter().enumerate() {
            let moment = moment_of(backup);
            match (moment.date_ms.is_some_and(|date_ms| date_ms <= until_ms), first_later) {
                (true, Some(later)) => return Err(ambiguous(later, moment)),
                (true, None) => count = place + 1,
                (false, _) => first_later = first_later.or(Some(moment)),
            }
        }
        Ok(count)
    }

    /// The failure for a moment that cannot be restored. `later` has the backups after it.
    fn outside(
        &self,
        until: Option<Point>,
        reasons: &[String],
        before: Option<Moment>,
        later: &[BackupFile],
    ) -> Failure {
        let wanted = until.map_or("the last moment".to_owned(), |point| point.to_string());
        let after = later.iter().find(|backup| backup.check().is_ok()).map(moment_of);
        let reason = match (reasons, before, after) {
            ([], None, _) => "the archive begins later".to_owned(),
            ([], Some(_), None) => "the archive ends before, or has no check that confirms its last calls".to_owned(),
            ([], Some(_), Some(_)) => "the archive has a gap there".to_owned(),
            _ => reasons.join("; "),
        };
        let nearest = match (before, after) {
            (Some(before), Some(after)) => format!("The nearest moments are {before} and {after}: give one to --until"),
            (Some(only), None) | (None, Some(only)) => {
                format!("The nearest moment is {only}: use --until {}", only.revision)
            }
            (None, None) => "No moment can be restored".to_owned(),
        };
        let failure = Failure::new(format!("{}: cannot reach {wanted}: {reason}. {nearest}", self.directory.display()));
        let revisions: Vec<_> = [before, after].into_iter().flatten().map(|moment| moment.revision).collect();
        failure.with("nearest", revisions)
    }
}

/// The moment of a backup. If its state cannot be read, the node's clock dates it.
pub(in crate::cli) fn moment_of(backup: &BackupFile) -> Moment {
    let date_ms = backup.dates().map_or(Some(backup.header.time_ms), |dates| dates.last_ms);
    Moment { revision: backup.revision(), date_ms }
}

fn ambiguous(first: Moment, second: Moment) -> Failure {
    Failure::new(format!(
        "this time occurs twice, since the date goes back between {first} and {second}: give a revision, which \
         `log` shows"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Surveys entries after a backup of revision 10. Each has its kind, and its date in seconds.
    fn surveyed(entries: &[(Kind, u64)], until: Option<Point>) -> Survey {
        let mut survey = Survey::new(10, Dates { offset_ms: Some(0), last_ms: Some(0) }, until);
        for (index, (kind, date_s)) in (11..).zip(entries) {
            survey.add(index, &Facts { kind: *kind, at_ms: Some(0), wall_ms: Some(date_s * 1_000) });
        }
        survey
    }

    #[test]
    fn a_moment_is_found_only_once_its_calls_are_settled() {
        let entries = [
            (Kind::Call, 10),
            (Kind::Abort(11), 11),
            (Kind::BeginCheck, 12),
            (Kind::Agreement(13), 13),
            (Kind::BeginCheck, 20),
            (Kind::Call, 21),
            (Kind::Agreement(15), 22),
            (Kind::BeginCheck, 23),
        ];
        for (until, expected) in [
            (Point::Revision(10), Some(10)),
            (Point::Revision(11), Some(11)),
            (Point::Revision(15), Some(15)),
            (Point::Revision(16), None),
            (Point::Revision(99), None),
            (Point::Date(9_999), Some(10)),
            (Point::Date(10_000), Some(11)),
            (Point::Date(20_999), Some(15)),
            (Point::Date(21_000), None),
        ] {
            let survey = surveyed(&entries, Some(until));
            assert_eq!(survey.target().map(|moment| moment.revision), expected, "{until:?}");
            assert_eq!(survey.settled.revision, 15);
            assert_eq!(survey.aborted, BTreeSet::from([11]));
        }
    }

    #[test]
    fn a_time_is_ambiguous_if_the_date_goes_back_across_it() {
        let entries = [(Kind::Call, 10), (Kind::Call, 60), (Kind::Call, 30), (Kind::Call, 70)];
        for (until_s, straggler) in [(20, None), (31, None), (45, Some(13)), (65, None)] {
            let survey = surveyed(&entries, Some(Point::Date(until_s * 1_000)));
            assert_eq!(survey.straggler.map(|moment| moment.revision), straggler, "{until_s} s");
        }
    }
}
