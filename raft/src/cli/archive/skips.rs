//! The options of a rerun, and the file with the calls that it leaves out.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::Value;
use traitwire::log::Excerpt;
use traitwire_schema::text;

use super::point::point;
use crate::archive::changes::{Change, Tally};
use crate::archive::moment::Point;
use crate::archive::rerun::Departures;
use crate::cli::failure::Failure;
use crate::rsm::inspect::entries::PAUSE_METHOD;
use crate::rsm::rerun::Refused;
use crate::services::raft::Index;

#[derive(clap::Args, Clone, Default)]
#[command(about = None, long_about = None)]
pub(in crate::cli) struct RerunOptions {
    /// Run the calls in the archive again, even if they go differently. Each keeps its revision, caller, time and
    /// random numbers.
    #[arg(long)]
    pub(in crate::cli) rerun: bool,
    /// Leave out the calls in this file, or in standard input for `-`. Each line is one that `log` has printed, or a
    /// revision.
    #[arg(long, value_name = "FILE", requires = "rerun")]
    skip: Option<PathBuf>,
    /// Run the calls from this revision on by the newest versions of this binary, after its upgrade methods.
    #[arg(long, value_name = "REVISION", requires = "rerun")]
    upgrade_at: Option<Index>,
    /// Also run the calls that the service had refused as not executed. Their callers may have done the same in another
    /// way since.
    #[arg(long, requires = "rerun")]
    run_refused: bool,
    /// Go on even if calls that had succeeded fail without the skipped ones. Their work is lost.
    #[arg(long, requires = "skip")]
    accept_failures: bool,
}

/// The revisions to leave out, each with its date if its line has one.
type Skips = BTreeMap<Index, Option<u64>>;

impl RerunOptions {
    /// `None` without `--rerun`.
    pub(in crate::cli) fn read(&self) -> Result<Option<Departures>, Failure> {
        if !self.rerun {
            return Ok(None);
        }
        let skipped = self.skip.as_deref().map(read_skips).transpose()?.unwrap_or_default();
        let refused = if self.run_refused { Refused::Runs } else { Refused::StaysOut };
        Ok(Some(Departures { skipped, upgrade_at: self.upgrade_at, refused }))
    }

    /// Fails if leaving calls out has dropped other work that was acknowledged. New rules are meant to refuse calls.
    pub(in crate::cli) fn check_failures(&self, tally: &Tally) -> Result<(), Failure> {
        let count = tally.count(Change::Fails);
        if count == 0 || self.skip.is_none() || self.accept_failures {
            return Ok(());
        }
        let message = format!(
            "calls that had succeeded, and fail in this rerun: {count}. They depend on the skipped ones, and `log \
             --rerun` lists them with \"change\":\"fails\". Repair the running cluster instead, or give up their work \
             with --accept-failures"
        );
        Err(Failure::new(message).with("failures", count))
    }
}

fn read_skips(path: &Path) -> Result<Skips, Failure> {
    let text = if path == Path::new("-") { read_standard_input() } else { text::read(path) };
    let skipped = text.map_err(|error| error.to_string()).and_then(|text| parse(&text));
    skipped.map_err(|problem| Failure::usage(format!("--skip {}: {problem}", path.display())))
}

fn read_standard_input() -> io::Result<String> {
    if io::stdin().is_terminal() {
        return Err(io::Error::other("standard input is a terminal: pipe the lines in"));
    }
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes)?;
    Ok(text::decode(&bytes)?.into_owned())
}

fn parse(text: &str) -> Result<Skips, String> {
    #[derive(Default, Deserialize)]
    struct Line {
        revision: Value,
        date: Option<String>,
        method: Option<String>,
        change: Option<String>,
    }

    if text.trim_start().starts_with('[') {
        return Err("this is a JSON array: write each item on a line of its own, as `jq -c '.[]'` does".to_owned());
    }
    let mut skipped = Skips::new();
    for (number, line) in (1..).zip(text::lines(text).map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        // No error quotes the line, because the arguments of a call may be secret.
        let parsed = if line.starts_with('{') {
            serde_json::from_str::<Line>(line).map_err(|error| {
                let error = text::json_error(&error).replace("at line 1 column", "at column");
                format!("line {number} is not a whole line of `log` (`jq -c` keeps those): {error}")
            })
        } else {
            let revision = line.parse::<Index>().map(|revision| Line { revision: revision.into(), ..Line::default() });
            revision.map_err(|_| format!("line {number} is neither a revision nor a line of `log`"))
        };
        let Line { revision, date, method, change } = parsed?;
        let Some(revision) = revision.as_u64() else {
            let revision = revision.to_string();
            return Err(format!(
                "line {number} has the revision {}: write a whole number, without quotes or a fraction",
                Excerpt(&revision)
            ));
        };
        // Its revision is that of another call.
        if change.as_deref() == Some(Change::TimerNew.name()) {
            return Err(format!("line {number} is a timer that only a rerun has: skip the call that has set it"));
        }
        if [Change::TaskGone, Change::TaskNew].iter().any(|task| change.as_deref() == Some(task.name())) {
            return Err(format!(
                "line {number} is a task, and only calls can be skipped: list the one that has started it"
            ));
        }
        if method.as_deref() == Some(PAUSE_METHOD) {
            return Err(format!("line {number} is a pause, and only calls can be skipped"));
        }
        // A tool may have written the date in another way.
        let date_ms = match date.as_deref().map(|date| (date, point(date))) {
            None => None,
            Some((_, Ok(Point::Date(date_ms)))) => Some(date_ms),
            Some((date, _)) => {
                return Err(format!("line {number} has no date as `log` prints it: `{}`", Excerpt(date)));
            }
        };
        skipped.insert(revision, date_ms);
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
    fn no_text_panics_or_skips_more_calls_than_it_has_lines() {
        let parts = [
            r#"{"revision":7,"date":"2030-05-17T09:41:54.250Z"}"#,
            r#"{"revision":"#,
            r#","date":"#,
            "}",
            "[",
            "\"",
            "7",
            "18446744073709551616",
            "-1",
            "1e999",
            "null",
            "#",
            " ",
            "\n",
            "\r",
            "\u{feff}",
            "é",
            "\0",
        ];
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..crate::test_volume::volume(10_000, 500_000) {
            let text: String = (0..random.usize(..10)).map(|_| parts[random.usize(..parts.len())]).collect();
            let lines = text.split(['\n', '\r']).count();
            assert!(parse(&text).map_or(true, |skipped| (1..=lines).contains(&skipped.len())), "{text:?}");
        }
        assert!(parse(&format!(r#"{{"revision":7,"arguments":{}"#, "[".repeat(1 << 20))).is_err());
    }

    #[test]
    fn each_line_names_one_revision_or_is_refused() {
        let text = "# the worker\r\n{\"revision\":7,\"arguments\":{\"revision\":1}}\r\n\r\n 9 \r7";
        assert_eq!(parse(text), Ok(Skips::from([(7, None), (9, None)])));
        let dated = parse(r#"{"revision":7,"date":"1970-01-01 02:00:01+02:00"}"#);
        assert_eq!(dated, Ok(Skips::from([(7, Some(1_000))])));
        for (text, reason) in [
            (r#"{"revision":7,"date":"soon"}"#, "no date"),
            ("{\n  \"revision\": 7\n}", "line 1"),
            ("7\n{\"revision\":8,\"meth", "line 2"),
            (r#"{"revision":"7"}"#, r#"line 1 has the revision "7": write a whole number, without quotes"#),
            (r#"{"revision":7.0}"#, "line 1 has the revision 7.0: write a whole number"),
            (r#"{"method":"put"}"#, "missing field `revision` at column 16"),
            ("[7]", "a JSON array"),
            ("7-9", "line 1"),
            (r#"{"revision":7,"timer":"a","change":"timer_new"}"#, "only a rerun has"),
            (r#"{"revision":7,"task":"a","change":"task_new"}"#, "is a task"),
            (r#"{"revision":7,"method":"rsm.pause"}"#, "is a pause"),
            ("\n", "lists no call"),
        ] {
            assert!(parse(text).unwrap_err().contains(reason), "{text}");
        }
    }
}
