//! Tries a binary on all that a history has, and holds each backup against the log before it.

use super::backup_file::BackupFile;
use super::coverage::{Inventory, Reading, Scope};
use super::error::ArchiveError;
use super::history::History;
use super::moment::Point;
use super::progress::{Progress, Unwatched};
use super::restore::{blame_binary, load_file};
use super::route::Route;
use crate::rsm::playback::{Mode, Playback};
use crate::services::raft::Index;

/// What was found equal.
#[derive(Clone, Copy, Debug, Default)]
pub struct Replayed {
    /// The last revision that has run. Only a backup may have later ones.
    pub revision: Index,
    pub calls: u64,
    /// Those that have compared replies.
    pub checks: u64,
    pub backups: u64,
    /// The revisions between the first and the last that the archive lacks, or has no backup for.
    pub missing: u64,
    /// The revision of the first backup, if the calls that were asked for begin before it.
    pub begins_after: Option<Index>,
    /// The revision after which calls have run that nothing has compared.
    pub uncompared_after: Option<Index>,
}

impl History {
    /// The first revision that is wanted. It lies beyond the end if the history has none from `since` on.
    pub(super) fn first_wanted(&self, since: Option<Point>) -> Index {
        since.map_or(0, |since| self.first_since(since).unwrap_or(Index::MAX))
    }

    /// The revision after which the log must be read, to see all calls from `first` on.
    pub(super) fn start_for(&self, first: Index) -> Index {
        self.backups.iter().map(BackupFile::revision).rfind(|backup| *backup < first).unwrap_or(0)
    }

    /// Plays each segment from its own backup, and leaves the playback in the last state.
    pub(crate) fn replay(
        &self,
        since: Option<Point>,
        playback: &mut Playback,
        progress: &dyn Progress,
    ) -> Result<Replayed, ArchiveError> {
        let start = self.start_for(self.first_wanted(since));
        if let Some(file) = self.contradiction(start, self.end()) {
            return Err(ArchiveError::Unreadable(file));
        }
        let mut segments = self.segments();
        segments.retain(|segment| segment.after >= start && self.backup_at(segment.after).is_some());
        let mut replayed = Replayed::default();
        if since.is_some() && start == 0 || self.begins_after_time(since) {
            replayed.begins_after = self.backups.first().map(BackupFile::revision);
        }
        let mut played_up_to = None;
        for (place, segment) in segments.iter().enumerate() {
            let Some(base) = self.backup_at(segment.after) else { continue };
            let follows_log = played_up_to == Some(segment.after);
            let is_newest = place + 1 == segments.len();
            if segment.last == segment.after && !follows_log && !is_newest {
                continue;
            }
            let by_log = if follows_log { Some(playback.fingerprint()) } else { None };
            load_file(playback, base, progress)?;
            if let Some(field) = by_log.as_ref().and_then(|by_log| playback.difference_from(by_log)) {
                return Err(ArchiveError::BackupDiffers { backup: base.path.clone(), field });
            }
            replayed.backups += u64::from(follows_log);
            replayed.missing += played_up_to.map_or(0, |played| segment.after.saturating_sub(played));
            let survey = self.survey(segment.after, base.dates(), segment.last);
            if let Some(obstacle) = survey.obstacle {
                return Err(obstacle.into());
            }
            let route = Route { base: base.clone(), wanted: None, survey, warnings: Vec::new() };
            replayed.calls += self.play_segment(&route, playback, progress)?;
            replayed.checks += playback.comparisons().check_count;
            played_up_to = Some(playback.revision());
            if playback.revision() > segment.after {
                replayed.revision = playback.revision();
            }
        }
        replayed.missing += played_up_to.map_or(0, |played| self.end().saturating_sub(played));
        replayed.uncompared_after = playback.comparisons().uncompared_after();
        // A gap may also come before the first entry that has run.
        let first_played = segments.iter().find(|segment| segment.last > segment.after).map_or(0, |first| first.after);
        let gaps = Inventory::default().coverage(self, Scope::All, Reading::Changed, &Unwatched)?.gaps;
        let early_gaps = gaps.iter().filter(|gap| gap.first > start && gap.last < first_played);
        replayed.missing += early_gaps.map(|gap| gap.last - gap.first + 1).sum::<u64>();
        Ok(replayed)
    }

    /// Returns the number of calls. It ends before one that may have panicked on the nodes too.
    fn play_segment(
        &self,
        route: &Route,
        playback: &mut Playback,
        progress: &dyn Progress,
    ) -> Result<u64, ArchiveError> {
        let mut last = route.target().revision;
        loop {
            let mut steps = self.steps(&route.survey, progress);
            let mut calls = 0;
            let error = loop {
                let Some((step, _)) = steps.next_up_to(last)? else { return Ok(calls) };
                match playback.apply(step, Mode::Compare) {
                    Ok(played) => calls += u64::from(played.is_some()),
                    Err(error) => break ArchiveError::Playback(error),
                }
            };
            let Some(panic) = route.undecided_panic(&error) else { return Err(blame_binary(error, playback)) };
            last = panic - 1;
            load_file(playback, &route.base, progress)?;
        }
    }
}
