//! The options of a rerun, and the file with the calls that it leaves out.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use traitwire::log::Excerpt;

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

/// How a rerun departs from history.
#[derive(Clone, Default)]
pub(in crate::cli) struct Departures {
    pub(in crate::cli) skipped: BTreeSet<Index>,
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
        self.skipped.iter().copied().chain(self.upgrade_at)
    }
}

fn read_skips(path: &Path) -> Result<BTreeSet<Index>, Failure> {
    let text = traitwire_schema::text::read(path).map_err(|error| error.to_string());
    let skipped = text.and_then(|text| parse(&text));
    skipped.map_err(|problem| Failure::usage(format!("--skip {}: {problem}", path.display())))
}

fn parse(text: &str) -> Result<BTreeSet<Index>, String> {
    #[derive(Deserialize)]
    struct Line {
        revision: Index,
    }

    let mut skipped = BTreeSet::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let revision = if line.starts_with('{') {
            serde_json::from_str::<Line>(line).ok().map(|line| line.revision)
        } else {
            line.parse().ok()
        };
        let invalid = || {
            let line = Excerpt(line);
            format!("line {number} is neither a revision nor a whole line of `log` (`jq -c` keeps those): `{line}`")
        };
        skipped.insert(revision.ok_or_else(invalid)?);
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
    fn each_line_names_one_revision_or_is_refused() {
        let text = "# the worker\r\n{\"revision\":7,\"arguments\":{\"revision\":1}}\r\n\r\n 9 \n7";
        assert_eq!(parse(text), Ok(BTreeSet::from([7, 9])));
        for (text, reason) in [
            ("{\n  \"revision\": 7\n}", "line 1"),
            ("7\n{\"revision\":8,\"meth", "line 2"),
            ("[7]", "line 1"),
            ("7-9", "line 1"),
            ("\n", "lists no call"),
        ] {
            assert!(parse(text).unwrap_err().contains(reason), "{text}");
        }
    }
}
