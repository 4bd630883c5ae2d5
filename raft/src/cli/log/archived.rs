//! Prints the calls of an archive, with the outcomes that a playback gives them.

use std::io::{self, IsTerminal};

use super::filter::Printer;
use crate::archive::history::History;
use crate::archive::listing::Listed;
use crate::archive::progress::{Progress, Unwatched};
use crate::cli::failure::Failure;
use crate::cli::output::note;
use crate::cli::progress::Bars;
use crate::rsm::playback::Playback;

pub(super) fn print(history: &History, playback: Playback, printer: &mut Printer) -> Result<(), Failure> {
    let bars = Bars::new();
    // A bar would get between the lines on the same terminal.
    let progress: &dyn Progress = if io::stdout().is_terminal() { &Unwatched } else { &bars };
    let range = [printer.filter.since, printer.filter.until];
    let last_option = if printer.filter.until.is_some() { "--until" } else { "--since" };
    history.list_calls(range, playback, progress, &mut |listed| {
        let say = |text: String| bars.suspend(|| note(text));
        match listed {
            Listed::Call(line) => printer.print(&line)?,
            Listed::BeginsAfter(revision) => {
                say(format!("warning: the log of the archive begins after revision {revision}"));
            }
            Listed::DatesBeginAfter(revision) => say(format!(
                "warning: the dated log of the archive begins after revision {revision}. For earlier calls, give \
                 revisions"
            )),
            Listed::EndsAt(revision) => {
                say(format!("warning: the archive ends before {last_option}, at revision {revision}"));
            }
            Listed::Uncompared(revisions) => say(format!(
                "warning: the outcomes of {revisions} are those of this binary, which the nodes may not have \
                 run. No check has these replies"
            )),
            Listed::ClockSetBack(revision) => printer.note_clock_set_back(revision),
            Listed::Hole(obstacle) => printer.note_hole(obstacle.to_string()),
            Listed::BeforeBackup(revisions) => {
                say(format!("warning: {revisions} come before their backup, so have no outcomes and no timers"));
            }
            Listed::LostStep(revision, error) => say(format!(
                "warning: from revision {revision} to the next backup, outcomes and timers are unknown: {error}"
            )),
            Listed::OtherResults(error) => {
                printer.note_hole(format!("{error}, so the outcomes are its own, and not what the callers were told"));
            }
        }
        Ok(())
    })
}
