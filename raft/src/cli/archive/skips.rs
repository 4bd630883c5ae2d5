//! The options of a rerun, and the file with the calls that it leaves out.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use traitwire::log::Excerpt;

use super::point::{Point, point};
use crate::cli::failure::Failure;
use crate::services::raft::Index;

#[derive(clap::Args, Clone, Default)]
#[command(about = None, long_about = None)]
pub(in crate::cli) struct RerunOptions {
    /// Run the calls in the archive again, even if they go differently. Each keeps its revision, caller, time and
    /// random numbers.
    #[arg(long)]
    pub(in crate::cli) rerun: bool,
    /// Leave out the calls in this file. Each line is one that `log` has printed, or a revision.
    #[arg(long, value_name = "FILE", requires = "rerun")]
    skip: Option<PathBuf>,
    /// Run the calls from this revision on by the newest versions of this binary, after its upgrade methods.
    #[arg(long, value_name = "REVISION", requires = "rerun")]
    upgrade_at: Option<Index>,
}

/// The revisions to leave out, each with its date if its line has one.
type Skips = BTreeMap<Index, Option<String>>;

/// How a rerun departs from history.
#[derive(Clone, Default)]
pub(in crate::cli) struct Departures {
    pub(in crate::cli) skipped: Skips,
    pub(in crate::cli) upgrade_at: Option<Index>,
}

impl RerunOptions {
    /// `None` without `--rerun`.
    pub(in crate::cli) fn read(&self) -> Result<Option<Departures>, Failure> {
        if !self.rerun {
            return Ok(None);
        }
        let skipped = self.skip.as_deref().map(read_skips).transpose()?.unwrap_or_default();
        Ok(Some(Departures { skipped, upgrade_at: self.upgrade_at }))
    }
}

impl Departures {
    pub(in crate::cli) fn revisions(&self) -> impl Iterator<Item = Index> {
        self.skipped.keys().copied().chain(self.upgrade_at)
    }

    /// Fails if the list skips this revision, and means another call. All clusters count from the same revisions.
    pub(in crate::cli) fn check(&self, revision: Index, is_call: bool, date_ms: Option<u64>) -> Result<(), Failure> {
        let Some(listed_date) = self.skipped.get(&revision) else { return Ok(()) };
        let problem = match (listed_date, date_ms.map(Point::Date)) {
            _ if !is_call => "is not a call".to_owned(),
            // A tool may have written the date in another way.
            (Some(listed), Some(own)) if point(listed) != Ok(own) => {
                format!("has the date {own}, and not {}", Excerpt(listed))
            }
            _ => return Ok(()),
        };
        Err(Failure::usage(format!("--skip: revision {revision} {problem}: is the list of this archive?")))
    }
}

fn read_skips(path: &Path) -> Result<Skips, Failure> {
    let text = traitwire_schema::text::read(path).map_err(|error| error.to_string());
    let skipped = text.and_then(|text| parse(&text));
    skipped.map_err(|problem| Failure::usage(format!("--skip {}: {problem}", path.display())))
}

fn parse(text: &str) -> Result<Skips, String> {
    #[derive(Deserialize)]
    struct Line {
        revision: Index,
        date: Option<String>,
    }

    if text.trim_start().starts_with('[') {
        return Err("this is a JSON array: write each item on a line of its own, as `jq -c '.[]'` does".to_owned());
    }
    // Some editors end a line with a carriage return alone.
    let lines = text.lines().flat_map(|line| line.split('\r'));
    let mut skipped = Skips::new();
    for (number, line) in (1..).zip(lines.map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let parsed = if line.starts_with('{') {
            serde_json::from_str::<Line>(line).ok()
        } else {
            line.parse().ok().map(|revision| Line { revision, date: None })
        };
        let invalid = || {
            let line = Excerpt(line);
            format!("line {number} is neither a revision nor a whole line of `log` (`jq -c` keeps those): `{line}`")
        };
        let Line { revision, date } = parsed.ok_or_else(invalid)?;
        skipped.insert(revision, date);
    }
    // A filter that has matched nothing would bring the damage back.
    if skipped.is_empty() {
        return Err("the file lists no call: leave out the option to run all of them".to_owned());
    }
    Ok(skipped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_another_archive_is_refused_by_its_date() {
        let skipped = parse(r#"{"revision":7,"date":"1970-01-01 02:00:01+02:00"}"#).unwrap();
        let departures = Departures { skipped, upgrade_at: None };
        for (revision, is_call, date_ms, is_accepted) in
            [(7, true, 1_000, true), (7, true, 1_001, false), (7, false, 1_000, false), (8, false, 0, true)]
        {
            assert_eq!(
                departures.check(revision, is_call, Some(date_ms)).is_ok(),
                is_accepted,
                "{revision} at {date_ms}"
            );
        }
    }

    #[test]
    fn each_line_names_one_revision_or_is_refused() {
        let text = "# the worker\r\n{\"revision\":7,\"arguments\":{\"revision\":1}}\r\n\r\n 9 \r7";
        assert_eq!(parse(text), Ok(Skips::from([(7, None), (9, None)])));
        for (text, reason) in [
            ("{\n  \"revision\": 7\n}", "line 1"),
            ("7\n{\"revision\":8,\"meth", "line 2"),
            ("[7]", "a JSON array"),
            ("7-9", "line 1"),
            ("\n", "lists no call"),
        ] {
            assert!(parse(text).unwrap_err().contains(reason), "{text}");
        }
    }
}
