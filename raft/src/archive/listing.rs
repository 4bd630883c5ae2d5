//! Lists the calls of a history, with the outcomes that a playback gives them.

use super::error::{ArchiveError, Obstacle};
use super::history::{History, Segment};
use super::lines::{CallLine, describe};
use super::moment::{Point, Revisions};
use super::progress::Progress;
use super::restore::load_file;
use crate::rsm::inspect::entries::Repeats;
use crate::rsm::inspect::facts::Dates;
use crate::rsm::playback::{Mode, Playback, PlaybackError, Played, Step};
use crate::services::raft::Index;

/// What a listing finds, in the order of the log.
pub(crate) enum Listed {
    /// It may lie a little outside the range that was asked for.
    Call(CallLine),
    /// The log begins after this revision, which is later than the range does.
    BeginsAfter(Index),
    /// The same for a range of times, since the entries up to this revision come before every backup and have no dates.
    DatesBeginAfter(Index),
    /// By this revision, the date has gone back across an end of the range.
    ClockSetBack(Index),
    /// Calls are missing.
    Hole(Obstacle),
    /// The calls of these revisions come before their backup, so their outcomes and timers are unknown.
    BeforeBackup(Revisions),
    /// The same from this revision to the next backup, because the playback has failed.
    LostStep(Index, ArchiveError),
    /// No check has the replies of these revisions, and the nodes ran another binary.
    Uncompared(Revisions),
    /// The range begins or ends after this revision, the last of the history.
    EndsAt(Index),
    /// The outcomes from here on are those of this binary, and not what the callers were told.
    OtherResults(PlaybackError),
}

struct Lister<'a, E> {
    history: &'a History,
    playback: Playback,
    /// Whether the playback has followed all entries of the segment so far.
    is_in_step: bool,
    is_by_time: bool,
    mode: Mode,
    repeats: Repeats,
    progress: &'a dyn Progress,
    visit: &'a mut dyn FnMut(Listed) -> Result<(), E>,
}

impl History {
    pub(crate) fn list_calls<E: From<ArchiveError>>(
        &self,
        [since, until]: [Option<Point>; 2],
        playback: Playback,
        progress: &dyn Progress,
        visit: &mut dyn FnMut(Listed) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(first_file) = self.log_files.first() else { return Err(ArchiveError::NoLog(self.directory()).into()) };
        let first = self.first_wanted(since);
        let start = self.start_for(first);
        let end = match until {
            Some(Point::Revision(revision)) => revision,
            Some(Point::Date(until_ms)) => self.end_for_date(until_ms).unwrap_or(Index::MAX),
            None => Index::MAX,
        };
        let ends_later = until.is_some() && end > self.end();
        let end = end.min(self.end());
        // The backups of a plain series may come before the log.
        let files_start = first_file.first - 1;
        // The calls before the first backup may have no dates, so a range of times begins no earlier.
        let is_by_time = [since, until].iter().any(|point| matches!(point, Some(Point::Date(_))));
        let first_backup = self.backups.first().map_or(0, |backup| backup.revision());
        let log_start = if is_by_time { files_start.max(first_backup) } else { files_start };
        let ends_before_log = match until {
            Some(Point::Revision(revision)) => revision <= log_start,
            Some(Point::Date(until_ms)) => self.begins_after(until_ms),
            None => false,
        };
        if ends_before_log {
            return visit(Listed::Hole(Obstacle::BeginsLater));
        }
        let has_earlier_backup = !self.backups.is_empty() && first_backup < log_start;
        let lacks_revisions = start < log_start && (since.is_some() || has_earlier_backup || files_start < log_start);
        if lacks_revisions || self.begins_after_time(since) {
            let has_undated_entries = files_start < log_start;
            visit(if has_undated_entries {
                Listed::DatesBeginAfter(log_start)
            } else {
                Listed::BeginsAfter(log_start)
            })?;
        }
        if first > self.end() || ends_later {
            visit(Listed::EndsAt(self.end()))?;
        }
        if let Some(file) = self.contradiction(start, end) {
            visit(Listed::Hole(Obstacle::Unreadable(file)))?;
        }
        // The date may also go back within a gap, where no call shows it.
        for point in [since, until] {
            if let Some(Point::Date(date_ms)) = point
                && let Err(ArchiveError::TwoReadings { second, .. }) = self.place_of(date_ms)
            {
                visit(Listed::ClockSetBack(second.revision))?;
            }
        }
        let repeats = Repeats::default();
        let mut lister = Lister {
            history: self,
            playback,
            is_in_step: false,
            is_by_time,
            mode: Mode::Compare,
            repeats,
            progress,
            visit,
        };
        let mut listed = start.max(log_start);
        for segment in self.segments().into_iter().filter(|segment| segment.last > segment.after) {
            if segment.after < listed || segment.after >= end {
                continue;
            }
            lister.note_missing(listed, segment.after)?;
            lister.list_segment(segment, end)?;
            listed = segment.last;
        }
        lister.note_missing(listed, end)
    }
}

impl<E> Lister<'_, E> {
    fn note_missing(&mut self, after: Index, last: Index) -> Result<(), E> {
        if after >= last {
            return Ok(());
        }
        (self.visit)(Listed::Hole(Obstacle::Missing(Revisions { first: after + 1, last })))
    }

    fn list_segment(&mut self, segment: Segment, end: Index) -> Result<(), E> {
        let history = self.history;
        let base = history.backup_at(segment.after);
        let last = segment.last.min(end);
        let dates = match base.map(|base| history.dates_at(base)) {
            Some(Ok(dates)) => dates,
            // Calls without dates would be left out of a range of times, or taken into it.
            Some(Err(damage)) if self.is_by_time => return (self.visit)(Listed::Hole(damage.into())),
            Some(Err(_)) | None => Dates::default(),
        };
        let survey = history.survey(segment.after, dates, last);
        self.is_in_step = false;
        match base.map(|base| load_file(&mut self.playback, base, self.progress)) {
            Some(Ok(())) => self.is_in_step = true,
            Some(Err(error)) => (self.visit)(Listed::LostStep(segment.after, error))?,
            None if survey.last_call.is_none() => {}
            None => (self.visit)(Listed::BeforeBackup(Revisions { first: segment.after + 1, last }))?,
        }
        let mut steps = history.steps(&survey, self.progress);
        loop {
            match steps.next_up_to(last) {
                Ok(Some((step, date_ms))) => self.list_entry(step, date_ms)?,
                Ok(None) => break,
                Err(obstacle) => return (self.visit)(Listed::Hole(obstacle)),
            }
        }
        if let Some(obstacle) = survey.obstacle.clone() {
            return (self.visit)(Listed::Hole(obstacle));
        }
        // Only the next check shows whether the last outcomes are those that the callers got.
        while self.is_in_step
            && self.mode == Mode::Compare
            && let Ok(Some((step, _))) = steps.next_up_to(survey.end)
        {
            self.play(step)?;
        }
        let uncompared = self.playback.comparisons().last_call_without_replies.min(last);
        if self.is_in_step && uncompared > segment.after && !self.playback.is_in_force() {
            (self.visit)(Listed::Uncompared(Revisions { first: segment.after + 1, last: uncompared }))?;
        }
        Ok(())
    }

    fn list_entry(&mut self, step: Step<'_>, date_ms: Option<u64>) -> Result<(), E> {
        let played = self.play(step)?;
        if let Some(timer) = played.as_ref().and_then(|played| CallLine::of_timer(step.index, date_ms, played)) {
            return (self.visit)(Listed::Call(timer));
        }
        let Some(mut description) = describe(step.entry()) else { return Ok(()) };
        description.repeats = self.repeats.note(step.index, &description);
        let Some(mut line) = CallLine::of_command(step.index, date_ms, description) else { return Ok(()) };
        line.outcome = played.map(|played| played.outcome);
        (self.visit)(Listed::Call(line))
    }

    fn play(&mut self, step: Step<'_>) -> Result<Option<Played>, E> {
        if !self.is_in_step {
            return Ok(None);
        }
        match self.playback.apply(step, self.mode) {
            Ok(played) => return Ok(played),
            Err(error @ PlaybackError::Differs(_)) => {
                self.mode = Mode::Ignore;
                (self.visit)(Listed::OtherResults(error))?;
            }
            Err(error) => {
                self.is_in_step = false;
                (self.visit)(Listed::LostStep(step.index, error.into()))?;
            }
        }
        Ok(None)
    }
}
