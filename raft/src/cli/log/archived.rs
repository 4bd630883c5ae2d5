//! Prints the calls of an archive, with the outcomes that a replay gives them.

use std::io::{self, IsTerminal};

use indicatif::{ProgressBar, ProgressDrawTarget};

use super::filter::Printer;
use crate::cli::archive::backups::BackupFile;
use crate::cli::archive::lines::{CallLine, describe};
use crate::cli::archive::past::load_file;
use crate::cli::archive::point::Point;
use crate::cli::archive::{Archive, Segment};
use crate::cli::failure::Failure;
use crate::cli::output::note;
use crate::cli::progress::entry_progress;
use crate::rsm::inspect::entries::Repeats;
use crate::rsm::inspect::facts::{Dates, Facts};
use crate::rsm::playback::{Playback, PlaybackError, Played};
use crate::services::raft::{Entry, Index};

struct Reader<'a> {
    archive: &'a Archive,
    playback: Playback,
    /// Whether the playback has followed all entries so far.
    is_in_step: bool,
    /// How this binary first differed from the checks in the log.
    difference: Option<String>,
    dates: Dates,
    repeats: Repeats,
    progress: ProgressBar,
}

pub(super) fn print(archive: &Archive, playback: Playback, printer: &mut Printer) -> Result<(), Failure> {
    if archive.log.is_empty() {
        return Err(Failure::new(format!("{} has no log: `backup --follow` saves one", archive.directory.display())));
    }
    let start = archive.start_for(printer.filter.since)?;
    let end = archive.end_for(printer.filter.until)?;
    let mut segments = archive.segments();
    // The backups of a plain series may come before the log.
    let first_logged = segments.iter().position(|segment| segment.last > segment.after).unwrap_or(0);
    let is_since_early = printer.filter.since.is_some() && start < segments[first_logged].after;
    segments.drain(..first_logged);
    if is_since_early {
        note(format_args!("the log of the archive begins after revision {}", segments[0].after));
    }
    segments.retain(|segment| segment.after >= start && segment.after <= end);
    let progress = entry_progress(segments.iter().map(|segment| segment.last - segment.after).sum());
    // A bar would get between the lines on the same terminal.
    if io::stdout().is_terminal() {
        progress.set_draw_target(ProgressDrawTarget::hidden());
    }
    let dates = Dates::default();
    let mut reader =
        Reader { archive, playback, is_in_step: false, difference: None, dates, repeats: Repeats::default(), progress };
    let mut last_read = None;
    for segment in segments {
        if let Some(last_read) = last_read
            && last_read < segment.after
            && !printer.is_done_at(last_read)
        {
            printer.note_hole(format!("the revisions {} to {} are missing", last_read + 1, segment.after));
        }
        last_read = Some(segment.last);
        if segment.last > segment.after && !printer.is_done_at(segment.after) {
            reader.print_segment(segment, printer)?;
        }
    }
    if let Some(difference) = reader.difference {
        printer.note_hole(format!("{difference}, so the outcomes are its own, and not what the callers were told"));
    }
    Ok(())
}

impl Reader<'_> {
    fn print_segment(&mut self, segment: Segment, printer: &mut Printer) -> Result<(), Failure> {
        self.dates = Dates::default();
        let base = self.archive.backup_at(segment.after).ok_or_else(|| Failure::new("no backup comes before them"));
        self.is_in_step = true;
        if let Err(failure) = base.and_then(|base| self.begin_at(base, segment)) {
            self.lose_step(segment.after, failure);
        }
        let mut entries = self.archive.entries_after(segment.after);
        while entries.last_index() < segment.last && !printer.is_done_at(entries.last_index()) {
            let Some((index, entry)) = entries.next() else {
                printer.note_hole(entries.obstacle().unwrap_or_else(|| "the log has been pruned".to_owned()));
                break;
            };
            if let Some(line) = self.line(index, &entry) {
                printer.print(&line)?;
            }
            self.progress.inc(1);
        }
        // Only the next check shows whether the last outcomes are those that the callers got.
        let last_printed = entries.last_index();
        while self.is_in_step
            && self.difference.is_none()
            && self.playback.first_unconfirmed().is_some_and(|first| first <= last_printed)
            && entries.last_index() < segment.last
            && let Some((index, entry)) = entries.next()
        {
            self.play(index, &entry);
        }
        Ok(())
    }

    fn begin_at(&mut self, base: &BackupFile, segment: Segment) -> Result<(), Failure> {
        self.dates = base.dates().map_err(Failure::new)?;
        let survey = self.archive.survey(base, Some(Point::Revision(segment.last))).map_err(Failure::new)?;
        self.progress.suspend(|| load_file(&mut self.playback, base, survey.aborted))
    }

    /// `None` unless the entry has a call.
    fn line(&mut self, index: Index, entry: &Entry) -> Option<CallLine> {
        let date_ms = self.dates.next(&Facts::of(entry));
        let played = self.play(index, entry);
        if let Some(timer) = played.as_ref().and_then(|played| CallLine::of_timer(index, date_ms, played)) {
            return Some(timer);
        }
        let mut description = describe(entry)?;
        description.repeats = self.repeats.note(index, &description);
        let mut line = CallLine::of_command(index, date_ms, description)?;
        line.outcome = played.map(|played| played.outcome);
        Some(line)
    }

    fn play(&mut self, index: Index, entry: &Entry) -> Option<Played> {
        if !self.is_in_step {
            return None;
        }
        let played = if self.difference.is_some() {
            self.playback.apply_unchecked(index, entry)
        } else {
            self.playback.apply(index, entry)
        };
        match played {
            Ok(played) => return played,
            Err(error @ PlaybackError::Differs(_)) => self.difference = Some(error.to_string()),
            Err(error) => self.lose_step(index, error),
        }
        None
    }

    fn lose_step(&mut self, revision: Index, reason: impl std::fmt::Display) {
        self.is_in_step = false;
        self.progress.suspend(|| {
            note(format_args!(
                "warning: from revision {revision} to the next backup, outcomes and timers are unknown: {reason}"
            ));
        });
    }
}
