//! Which revision a time means: the last entry before the first one with a later date.
//!
//! Dates come from the clocks of leaders, which can jump. A time is refused unless the entries on its two sides are in
//! order with all others.

use super::backup_file::BackupFile;
use super::error::ArchiveError;
use super::history::History;
use super::moment::{Moment, SKEW_MS_MAX};
use crate::bugs::archive::ArchiveBug;
use crate::rsm::inspect::facts::{Dates, Facts};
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
    /// The one with the latest date so far, up to the first that is later than the time.
    latest: Option<Moment>,
    before: Option<Moment>,
    after: Option<Moment>,
    /// Two between which the date goes back.
    reversal: Option<(Moment, Moment)>,
}

impl Search {
    fn new(until_ms: u64) -> Self {
        Self { until_ms, latest: None, before: None, after: None, reversal: None }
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
        if let Some((first, second)) = self.reversal.or(behind)
            && !ArchiveBug::FirstReadingCounts.is_seeded()
        {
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

/// How many backups come before the first that is later than a time, or whose clock has been set back.
fn count_in_order(backups: &[Dates], until_ms: u64) -> usize {
    let is_set_back = |place: usize| {
        let earlier_ms = backups[..place].last().and_then(|dates| dates.offset_ms);
        earlier_ms.zip(backups[place].offset_ms).is_some_and(|(earlier, own)| own.saturating_add(SKEW_MS_MAX) < earlier)
    };
    (0..backups.len()).take_while(|place| backups[*place].last_ms <= Some(until_ms) && !is_set_back(*place)).count()
}

impl History {
    /// Reads the log from the last backup before a time up to the end, since the date may go back anywhere.
    pub(super) fn place_of(&self, until_ms: u64) -> Result<Place, ArchiveError> {
        let dates: Vec<_> = self.backups.iter().map(BackupFile::dates).collect();
        let mut search = Search::new(until_ms);
        for place in count_in_order(&dates, until_ms).saturating_sub(1)..self.backups.len() {
            let after = self.backups[place].revision();
            let next_backup = self.backups.get(place + 1).map_or(Index::MAX, BackupFile::revision);
            let mut dates = dates[place];
            search.add(Moment { revision: after, date_ms: dates.last_ms });
            for (revision, entry) in self.entries_after(after).take_while(|(revision, _)| *revision <= next_backup) {
                search.add(Moment { revision, date_ms: dates.next(&Facts::of(&entry)) });
            }
        }
        let place = search.finish()?;
        // A restored cluster begins with the date of the moment that it came from, when it did not exist yet.
        let is_before_first_backup = self.begins_after(until_ms) && dates[0].last_ms != Some(until_ms);
        Ok(if is_before_first_backup { Place::BeforeAll } else { place })
    }

    /// Whether its first backup was taken after a time.
    pub(super) fn begins_after(&self, date_ms: u64) -> bool {
        self.backups.first().is_some_and(|first| date_ms.saturating_add(SKEW_MS_MAX) < first.header.time_ms)
    }

    /// The revision of the last backup before all calls from a time on, or 0.
    pub(super) fn start_for_date(&self, since_ms: u64) -> Index {
        let dates: Vec<_> = self.backups.iter().map(BackupFile::dates).collect();
        self.backups[..count_in_order(&dates, since_ms.saturating_sub(1))].last().map_or(0, BackupFile::revision)
    }

    /// The revision of a backup after all calls up to a time, if the backups show a steady clock.
    pub(super) fn end_for_date(&self, until_ms: u64) -> Option<Index> {
        let dates: Vec<_> = self.backups.iter().map(BackupFile::dates).collect();
        if count_in_order(&dates, u64::MAX) < dates.len() {
            return None;
        }
        // The log after the newest backup is read too if that is the one, since nothing vouches for its date.
        let later = count_in_order(&dates, until_ms);
        if later + 1 < dates.len() { self.backups.get(later).map(BackupFile::revision) } else { None }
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

    #[test]
    fn the_search_begins_before_the_first_backup_whose_clock_was_set_back() {
        let backup =
            |offset_s: u64, date_s: u64| Dates { offset_ms: Some(offset_s * 1_000), last_ms: Some(date_s * 1_000) };
        let backups = [backup(50, 60), backup(55, 70), backup(20, 45), backup(20, 90)];
        assert_eq!([50, 65, 80].map(|until_s| count_in_order(&backups, until_s * 1_000)), [0, 1, 2]);
    }
}
