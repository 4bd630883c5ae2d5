//! Runs history again for a command, and sums up on the terminal what goes differently.

use std::collections::BTreeSet;
use std::path::Path;

use traitwire::log::Excerpt;

use super::Until;
use super::scratch::new_playback;
use super::wording::warn;
use crate::archive::changes::{Change, Tally};
use crate::archive::history::History;
use crate::archive::lines::CallLine;
use crate::archive::moment::Point;
use crate::archive::rerun::{Departures, NewHistory};
use crate::archive::restore::Past;
use crate::cli::columns::{self, Left, Right};
use crate::cli::failure::Failure;
use crate::cli::output::note;
use crate::cli::progress::Bars;
use crate::rsm::DynMachine;

/// Runs history again up to a moment, and passes each call that goes differently to `report`. Both machines are in
/// their initial states, and their rows go to `scratch`.
pub(in crate::cli) fn rerun(
    history: &History,
    until: Option<Point>,
    departures: &Departures,
    [original, new]: [Box<dyn DynMachine>; 2],
    scratch: &Path,
    report: impl FnMut(CallLine) -> Result<(), Failure>,
) -> Result<NewHistory, Failure> {
    let playbacks = [new_playback(original, scratch)?, new_playback(new, scratch)?];
    let route = history.route_for_rerun(until, departures, &Bars::new())?;
    warn(&route.warnings);
    note(format_args!("running the calls after {} again, up to {}", route.base.moment(), route.target()));
    let new = history.rerun(&route, departures, playbacks, &Bars::new(), report)?;
    for line in table(&new.tally) {
        note(line);
    }
    for (method, [before, now]) in &new.tally.unequal_timers {
        note(format_args!("timers of {} that are left at the end: {now}, and not {before}", Excerpt(method)));
    }
    if new.tally.left_refused > 0 {
        let count = new.tally.left_refused;
        note(format_args!("calls that the service had refused, and that stay out: {count}. --run-refused runs them"));
    }
    if let Some(revision) = new.tally.skipped_retries.first {
        let count = new.tally.skipped_retries.count;
        note(format_args!(
            "warning: skipped calls that are only retries: {count}, from revision {revision} on. Their first copies \
             are not skipped, and keep their effects. `log` names those in \"repeats\""
        ));
    }
    if let Some(revision) = new.tally.spared_retries.first {
        let count = new.tally.spared_retries.count;
        note(format_args!(
            "warning: retries of skipped calls that keep their effects: {count}, from revision {revision} on. They \
             have run because their first copies were refused, or their keys gone. To leave them out, skip them too"
        ));
    }
    if let Some(revision) = new.fields_uncompared_from {
        note(format_args!(
            "warning: the fields outside of tables are too large to compare after each call. From revision {revision} \
             on, the list lacks calls that differ only there, and refused calls run again"
        ));
    }
    if let Some(doubt) = &new.doubt {
        note(format_args!(
            "warning: {doubt}. So it cannot tell what the callers were told, and its list lacks the calls that it \
             answers differently. To find those, compare its `log` with that of the release that has answered them. If \
             that is this binary, the archive may have files of two histories"
        ));
    }
    Ok(new)
}

/// The state at the end of a rerun, for a command that only looks at it.
pub(in crate::cli) fn state_after(
    archive: &Path,
    until: Until,
    departures: &Departures,
    machines: [Box<dyn DynMachine>; 2],
    scratch: &Path,
) -> Result<Past, Failure> {
    let (history, until) = until.open(archive)?;
    Ok(rerun(&history, until, departures, machines, scratch, |_| Ok(()))?.past)
}

/// A row for each method, and a column for each kind of change that occurs.
fn table(tally: &Tally) -> Vec<String> {
    if tally.by_method.is_empty() {
        return vec!["no call goes differently".to_owned()];
    }
    let changes: BTreeSet<Change> = tally.by_method.values().flat_map(|counts| counts.keys().copied()).collect();
    let mut header = vec![("method", Left)];
    header.extend(changes.iter().map(|change| (change.name(), Right)));
    let mut rows = Vec::new();
    for (method, counts) in &tally.by_method {
        let mut row = vec![Excerpt(method).to_string()];
        row.extend(changes.iter().map(|change| counts.get(change).map_or("-".to_owned(), u64::to_string)));
        rows.push(row);
    }
    columns::lines(&header, rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_only_the_changes_that_occur() {
        let mut tally = Tally::default();
        assert_eq!(table(&tally), ["no call goes differently"]);
        tally.by_method.insert("jobs.finish".into(), [(Change::Skipped, 5_000), (Change::Fails, 123_456)].into());
        tally.by_method.insert("jobs.take".into(), [(Change::OtherReply, 7)].into());
        let expected = [
            "method       skipped   fails  other_reply",
            "jobs.finish     5000  123456            -",
            "jobs.take          -       -            7",
        ];
        assert_eq!(table(&tally), expected);
    }
}
