//! What a node was told about backups and archives. It is in memory only, since archivers repeat it.
//!
//! All times count from 1970 by the node's clock, and are zero if nothing was reported.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use crate::platform;
use crate::services::backup::ArchiveReport;
use crate::services::rsm::{ArchiveStatus, BackupStatus};

/// Any viewer may report, so these bound the memory and the series of the metrics.
const ARCHIVES_MAX: usize = 8;
const NAME_CHARACTERS_MAX: usize = 96;
const PROBLEM_CHARACTERS_MAX: usize = 300;

/// An archive is forgotten once its archiver has been silent for this long.
const SILENCE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// A backup that lies further ahead was noted by a wrong clock, and its true time is unknown.
const CLOCK_CORRECTION_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct BackupNotes {
    last_backup: Duration,
    /// When any archive last had all commands.
    pub(super) last_complete_archive: Duration,
    pub(super) last_gap: Duration,
    pub(super) last_fork: Duration,
    /// By their names, so that one which works does not hide one that does not.
    archives: BTreeMap<String, NotedArchive>,
}

struct NotedArchive {
    /// When it last had all commands, or else when its archiver first reported.
    time: Duration,
    reported: Duration,
    status: ArchiveStatus,
}

pub(super) fn since_1970() -> Duration {
    platform::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

impl BackupNotes {
    pub(super) fn note_backup(&mut self, now: Duration) {
        self.last_backup = now;
    }

    pub(super) fn last_backup(&self, now: Duration) -> Duration {
        if self.last_backup > now + CLOCK_CORRECTION_MAX { Duration::ZERO } else { self.last_backup }
    }

    pub(super) fn note_report(&mut self, report: &ArchiveReport, now: Duration) {
        // A node that was frozen gets a report long after it was sent.
        let sent = report.sent_ms.map_or(now, Duration::from_millis).min(now);
        let ago = |age_ms: u64| sent.saturating_sub(Duration::from_millis(age_ms));
        // A time that lies ahead was noted before the clock was set back.
        let advance = |time: &mut Duration, reported: Option<Duration>| {
            let Some(reported) = reported.filter(|reported| *reported <= now) else { return };
            if reported > *time || *time > now {
                *time = reported;
            }
        };
        let complete = report.reach.map(|reach| ago(reach.age_ms));
        advance(&mut self.last_backup, report.backup_time_ms.map(Duration::from_millis));
        advance(&mut self.last_complete_archive, complete);
        advance(&mut self.last_gap, report.gap_age_ms.map(ago));
        advance(&mut self.last_fork, report.fork_age_ms.map(ago));

        self.archives.retain(|_, archive| archive.is_remembered(now));
        let name = label(&report.name);
        if !self.archives.contains_key(&name) && !self.make_room() {
            return;
        }
        let new = || NotedArchive { time: now, reported: now, status: ArchiveStatus::default() };
        let archive = self.archives.entry(name).or_insert_with(new);
        archive.reported = now;
        archive.time = complete.unwrap_or(archive.time.min(now));
        archive.status.revision = report.reach.map(|reach| reach.revision).or(archive.status.revision);
        archive.status.is_stopped = report.is_last;
        archive.status.problem =
            report.problem.as_ref().map(|text| text.chars().take(PROBLEM_CHARACTERS_MAX).collect());
    }

    /// Returns whether there is room for another archive. Only those that were stopped make way.
    fn make_room(&mut self) -> bool {
        if self.archives.len() >= ARCHIVES_MAX {
            self.archives.retain(|_, archive| !archive.status.is_stopped);
        }
        self.archives.len() < ARCHIVES_MAX
    }

    /// The time of each archive whose archiver should be running.
    pub(super) fn archive_times(&self, now: Duration) -> Vec<(String, Duration)> {
        let expected =
            self.archives.iter().filter(|(_, archive)| archive.is_remembered(now) && !archive.status.is_stopped);
        expected.map(|(name, archive)| (name.clone(), archive.time)).collect()
    }

    pub(super) fn status(&self, now: Duration) -> BackupStatus {
        let mut status = BackupStatus::default();
        if !self.last_backup(now).is_zero() {
            status.backup_age_s = Some(now.saturating_sub(self.last_backup).as_secs());
        }
        for (name, archive) in self.archives.iter().filter(|(_, archive)| archive.is_remembered(now)) {
            let mut archive_status = archive.status.clone();
            archive_status.name.clone_from(name);
            archive_status.lag_s = now.saturating_sub(archive.time).as_secs();
            status.archives.push(archive_status);
        }
        status
    }
}

impl NotedArchive {
    fn is_remembered(&self, now: Duration) -> bool {
        now.saturating_sub(self.reported) < SILENCE_MAX
    }
}

/// The end of a name, with only those characters that need no escape in a label.
fn label(name: &str) -> String {
    let is_plain = |character: char| character.is_alphanumeric() || "/._-".contains(character);
    let kept = name.chars().skip(name.chars().count().saturating_sub(NAME_CHARACTERS_MAX));
    kept.map(|character| if is_plain(character) { character } else { '_' }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::backup::ArchiveReach;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn report(name: &str, age_s: Option<u64>) -> ArchiveReport {
        let reach = age_s.map(|age_s| ArchiveReach { revision: 7, age_ms: age_s * 1_000 });
        ArchiveReport { name: name.to_owned(), reach, ..ArchiveReport::default() }
    }

    #[test]
    fn an_archive_that_works_hides_neither_a_dead_one_nor_one_that_has_never_worked() {
        let mut notes = BackupNotes::default();
        notes.note_report(&report("dead", Some(2)), at(100));
        for now in [110, 500] {
            notes.note_report(&report("never", None), at(now));
            notes.note_report(&report("laptop", Some(3)), at(now));
        }
        let times = [("dead", 98), ("laptop", 497), ("never", 110)].map(|(name, time)| (name.to_owned(), at(time)));
        assert_eq!((notes.archive_times(at(500)), notes.last_complete_archive), (times.to_vec(), at(497)));

        notes.note_report(&ArchiveReport { is_last: true, ..report("laptop", Some(0)) }, at(501));
        assert_eq!(notes.archive_times(at(501)).len(), 2, "nobody misses an archiver that was stopped");
        assert_eq!(notes.status(at(501)).archives.len(), 3);
        assert_eq!(notes.status(at(501) + SILENCE_MAX).archives, []);
    }

    #[test]
    fn reports_take_bounded_memory_and_give_plain_labels() {
        let mut notes = BackupNotes::default();
        for number in 0..100 {
            notes.note_report(&report(&format!("{}\"\n{number}", "x".repeat(1_000)), None), at(1));
        }
        let names: Vec<_> = notes.archive_times(at(1)).into_iter().map(|(name, _)| name).collect();
        assert_eq!((names.len(), &names[0]), (ARCHIVES_MAX, &format!("{}__0", "x".repeat(93))));
    }

    #[test]
    fn a_time_from_a_clock_that_was_ahead_does_not_stay() {
        let mut notes = BackupNotes::default();
        notes.note_report(&report("a", Some(0)), at(9_000));
        notes.note_report(&report("a", Some(1)), at(100));
        assert_eq!(notes.last_complete_archive, at(99));

        notes.note_backup(at(9_000));
        assert_eq!([100, 9_005].map(|now| notes.status(at(now)).backup_age_s), [None, Some(5)]);
    }

    #[test]
    fn a_report_that_arrives_late_is_not_taken_for_a_new_one() {
        for (sent_s, expected_s) in [(None, 98), (Some(85), 83), (Some(500), 98)] {
            let mut notes = BackupNotes::default();
            let sent_ms = sent_s.map(|sent_s| sent_s * 1_000);
            notes.note_report(&ArchiveReport { sent_ms, ..report("a", Some(2)) }, at(100));
            assert_eq!(notes.last_complete_archive, at(expected_s), "{sent_s:?}");
        }
    }
}
