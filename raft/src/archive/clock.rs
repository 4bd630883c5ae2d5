//! Which revision a time means: the last entry before the first one with a later date.
//!
//! Dates come from the clocks of leaders, which can jump. A time is refused unless the entries on its two sides are in
//! order with all others. Log time does not jump, so it shows a clock that has gone back where entries are missing.

use std::iter::once;
use std::ops::RangeInclusive;

use super::backup_file::BackupFile;
use super::error::{ArchiveError, Unreadable};
use super::history::History;
use super::moment::{Moment, Point, SKEW_MS_MAX};
use crate::rsm::inspect::facts::{Dates, Facts};
use crate::rules;
use crate::services::raft::Index;

/// Where a time lies among the moments of a history.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Place {
    BeforeAll,
    At(Index),
    /// The archive lacks the entry after this revision, which may have come in time.
    After(Index),
}

/// Takes the moments of a history in the order of their revisions.
struct Search {
    until_ms: u64,
    last: Option<Reading>,
    /// The one with the latest date so far, up to the first that is later than the time.
    latest: Option<Moment>,
    before: Option<Moment>,
    after: Option<Moment>,
    /// Two between which the date goes back.
    reversal: Option<(Moment, Moment)>,
}

/// A moment, and how the clock was set then.
#[derive(Clone, Copy)]
struct Reading {
    moment: Moment,
    /// The date at which log time was 0 by that clock.
    offset_ms: Option<u64>,
}

impl Reading {
    /// The first missing moment before the next reading, if the clock has gone back since this one. It may have done so
    /// at once.
    fn hidden_reversal(self, next: Self) -> Option<Moment> {
        let revision = self.moment.revision + 1;
        let back_ms = self.offset_ms?.checked_sub(next.offset_ms?)?;
        let date_ms = self.moment.date_ms?.saturating_sub(back_ms);
        if revision < next.moment.revision { Some(Moment { revision, date_ms: Some(date_ms) }) } else { None }
    }
}

impl Search {
    fn new(until_ms: u64) -> Self {
        Self { until_ms, last: None, latest: None, before: None, after: None, reversal: None }
    }

    fn add_reading(&mut self, reading: Reading) {
        let hidden = self.last.replace(reading).and_then(|last| last.hidden_reversal(reading));
        if let Some((after, hidden)) = self.after.zip(hidden)
            && goes_back(after, hidden)
        {
            self.reversal.get_or_insert((after, hidden));
        }
        self.add(reading.moment);
    }

    fn add(&mut self, moment: Moment) {
        if self.after.is_none() && moment.date_ms <= Some(self.until_ms) {
            self.before = Some(moment);
            if self.latest.is_none_or(|latest| latest.date_ms <= moment.date_ms) {
                self.latest = Some(moment);
            }
            return;
        }
        let after = *self.after.get_or_insert(moment);
        if goes_back(after, moment) {
            self.reversal.get_or_insert((after, moment));
        }
    }

    fn finish(self) -> Result<Place, ArchiveError> {
        let behind = self.latest.zip(self.before).filter(|(latest, before)| goes_back(*latest, *before));
        if let Some((first, second)) = rules::archive::ambiguity_of_time(self.reversal.or(behind)) {
            return Err(ArchiveError::TwoReadings { first, second });
        }
        let Some(before) = self.before else { return Ok(Place::BeforeAll) };
        if self.after.is_some_and(|after| after.revision <= before.revision.saturating_add(1)) {
            return Ok(Place::At(before.revision));
        }
        Ok(Place::After(before.revision))
    }
}

fn goes_back(first: Moment, second: Moment) -> bool {
    first.date_ms.zip(second.date_ms).is_some_and(|(first, second)| second.saturating_add(SKEW_MS_MAX) < first)
}

impl History {
    /// Its moments in the order of their revisions. The backups alone say nothing about the dates between them, since a
    /// clock can jump ahead and back there. So each question about a time reads the log from its start.
    fn readings(&self) -> impl Iterator<Item = Reading> {
        let backups = Vec::from_iter(self.backups.iter().filter(|backup| backup.check_clocks().is_ok()));
        (0..backups.len()).flat_map(move |place| {
            let backup = backups[place];
            let next_backup = backups.get(place + 1).map_or(Index::MAX, |next| next.revision());
            let mut dates = backup.dates();
            let moment = Moment { revision: backup.revision(), date_ms: dates.last_ms };
            let first = Reading { moment, offset_ms: dates.offset_ms };
            let entries = self.entries_after(moment.revision).take_while(move |(revision, _)| *revision <= next_backup);
            let later = entries.map(move |(revision, entry)| {
                let date_ms = dates.next(&Facts::of(&entry));
                Reading { moment: Moment { revision, date_ms }, offset_ms: dates.offset_ms }
            });
            once(first).chain(later)
        })
    }

    fn moments(&self) -> impl Iterator<Item = Moment> {
        self.readings().map(|reading| reading.moment)
    }

    pub(super) fn has_moment_in(&self, dates_ms: RangeInclusive<u64>) -> bool {
        self.moments().any(|moment| moment.date_ms.is_some_and(|date_ms| dates_ms.contains(&date_ms)))
    }

    /// What dates the entries after a backup. If that is damaged, another of its revision may tell, or the log from an
    /// earlier one.
    pub(super) fn dates_at(&self, backup: &BackupFile) -> Result<Dates, Unreadable> {
        let Err(damage) = backup.check_clocks() else { return Ok(backup.dates()) };
        let revision = backup.revision();
        let earlier = self.backups.iter().rfind(|other| other.revision() <= revision && other.check_clocks().is_ok());
        let Some(earlier) = earlier else { return Err(damage) };
        let mut dates = earlier.dates();
        if earlier.revision() == revision {
            return Ok(dates);
        }
        for (index, entry) in self.entries_after(earlier.revision()) {
            dates.next(&Facts::of(&entry));
            if index == revision {
                return Ok(dates);
            }
        }
        Err(damage)
    }

    pub(super) fn place_of(&self, until_ms: u64) -> Result<Place, ArchiveError> {
        let mut search = Search::new(until_ms);
        self.readings().for_each(|reading| search.add_reading(reading));
        let place = search.finish()?;
        // A restored cluster begins with the date of the moment that it came from, when it did not exist yet.
        let is_before_first_backup = self.begins_after(until_ms) && self.backups[0].dates().last_ms != Some(until_ms);
        Ok(if is_before_first_backup { Place::BeforeAll } else { place })
    }

    /// Whether its first backup was taken after a time.
    pub(super) fn begins_after(&self, date_ms: u64) -> bool {
        let Some(first) = self.backups.first() else { return false };
        // Just before a fork, the cluster has still had the calls that the fork lacks.
        let skew_ms = if self.id.fork == 0 { SKEW_MS_MAX } else { 0 };
        date_ms.saturating_add(skew_ms) < first.header.time_ms
    }

    /// Whether a range of calls begins at a time before its first backup.
    pub(super) fn begins_after_time(&self, since: Option<Point>) -> bool {
        matches!(since, Some(Point::Date(since_ms)) if self.begins_after(since_ms))
    }

    /// Moves the date of a moment forward to the first backup, because no earlier time can be restored. Until its first
    /// call, a restored cluster still has the date of the restored moment.
    pub(super) fn dated_within(&self, moment: Moment) -> Moment {
        match self.backups.first().zip(moment.date_ms) {
            Some((first, date_ms)) if self.begins_after(date_ms) && !self.log_files.is_empty() => {
                Moment { date_ms: Some(first.header.time_ms), ..moment }
            }
            Some(_) | None => moment,
        }
    }

    /// The first revision that a point includes. `None` if the history has no date from that time on.
    pub(super) fn first_since(&self, since: Point) -> Option<Index> {
        match since {
            Point::Revision(revision) => Some(revision),
            Point::Date(since_ms) => Some(self.moments().find(|moment| moment.date_ms >= Some(since_ms))?.revision),
        }
    }

    /// A revision after all calls up to a time. `None` if the last moment is not later than that.
    pub(super) fn end_for_date(&self, until_ms: u64) -> Option<Index> {
        let mut end = None;
        for moment in self.moments() {
            if moment.date_ms <= Some(until_ms) {
                end = None;
            } else {
                end.get_or_insert(moment.revision);
            }
        }
        end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The moments have the revisions from 10 on, and these dates in seconds. A 0 stands for one that is missing.
    fn place(dates_s: &[u64], until_s: u64) -> Option<Place> {
        let mut search = Search::new(until_s * 1_000);
        for (revision, date_s) in (10..).zip(dates_s).filter(|(_, date_s)| **date_s > 0) {
            search.add(Moment { revision, date_ms: Some(date_s * 1_000) });
        }
        search.finish().ok()
    }

    #[test]
    fn log_time_shows_a_clock_that_has_come_back_within_a_gap() {
        // The date jumps from 10 to 900 at revision 11, and is 905 after the gap.
        for (case, log_time_s, until_s, expected) in [
            ("the cluster was down", 6, 25, Some(Place::At(10))),
            ("the clock was ahead", 896, 25, None),
            ("before that", 896, 5, Some(Place::At(9))),
        ] {
            let mut search = Search::new(until_s * 1_000);
            for (revision, date_s, log_time_s) in [(9, 1, 0), (10, 10, 1), (11, 900, 1), (50, 905, log_time_s)] {
                let moment = Moment { revision, date_ms: Some(date_s * 1_000) };
                search.add_reading(Reading { moment, offset_ms: Some((date_s - log_time_s) * 1_000) });
            }
            assert_eq!(search.finish().ok(), expected, "{case}");
        }
    }

    #[test]
    fn a_time_has_a_revision_only_between_two_neighbours_that_are_in_order() {
        use Place::{After, At, BeforeAll};
        for (case, dates_s, until_s, expected) in [
            ("too early", &[10, 20][..], 9, Some(BeforeAll)),
            ("the date of an entry", &[10, 20, 20, 30], 20, Some(At(12))),
            ("the last date", &[10, 20], 20, Some(After(11))),
            ("a gap", &[10, 0, 30], 20, Some(After(10))),
            ("two leaders differ a little", &[10, 21, 20, 30], 20, Some(At(10))),
            ("after a jump ahead and back", &[10, 900, 20, 30], 25, None),
            ("during that jump", &[10, 900, 20, 30], 15, None),
            ("before it", &[10, 15, 900, 20], 12, Some(At(10))),
            ("while the clock is behind", &[10, 2, 30], 15, None),
            ("after its correction", &[10, 2, 30, 40], 35, Some(At(12))),
        ] {
            assert_eq!(place(dates_s, until_s), expected, "{case}");
        }
    }
}
