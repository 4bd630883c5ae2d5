//! `backup verify`: checks a backup or an archive, and lists the moments that it covers.

use std::io::BufReader;
use std::path::PathBuf;

use serde_json::json;

use super::input::{Input, unreadable};
use crate::archive::moment::{Moment, Revisions};
use crate::archive::route::Report;
use crate::backup::Reader;
use crate::cli::archive::FromHistory;
use crate::cli::failure::Failure;
use crate::cli::output::print_line;
use crate::cli::progress::{Bars, progress};
use crate::rsm::inspect::date;
use crate::rsm::inspect::facts::SavedClocks;

/// The exit code for an archive whose log has gaps.
const HAS_GAPS: u8 = 3;

/// Check a backup or an archive, and list the moments that it can restore.
///
/// This reads every file and verifies its checksums. It runs no call: `traitwire replay` does that. The moments
/// and the gaps are those of one history. If you name that, only its files are read.
///
/// Exit codes: 0 all is intact; 1 a file is damaged, or nothing can be restored; 2 wrong usage; 3 all files are intact,
/// but the log has gaps.
#[derive(clap::Args)]
pub(super) struct Verify {
    /// A backup, `-` for standard input, or a directory of `backup --keep` or `backup --follow`.
    path: PathBuf,
    #[command(flatten)]
    history: FromHistory,
    /// Print a JSON object.
    #[arg(long)]
    json: bool,
}

impl Verify {
    pub(super) fn run(&self) -> Result<u8, Failure> {
        let report = if self.path.is_dir() {
            self.check_archive()?
        } else {
            check_backup(Input::open(&self.path, "checking")?, self.history)?
        };
        if self.json { print_line(as_json(&report)) } else { print_line(as_text(&report)) }?;
        if !report.damaged.is_empty() || report.spans.is_empty() {
            return Ok(1);
        }
        Ok(if report.gaps.is_empty() { 0 } else { HAS_GAPS })
    }

    fn check_archive(&self) -> Result<Report, Failure> {
        let history = self.history.open(&self.path, None)?;
        let progress = Bars::new();
        let mut report = history.verify(&progress)?;
        if !self.history.is_given() {
            report.damaged.extend(history.damage_elsewhere(&progress)?);
        }
        Ok(report)
    }
}

fn check_backup(input: Input, wanted: FromHistory) -> Result<Report, Failure> {
    let progress = progress(input.bytes());
    let damaged = |error| unreadable(&input.name, &error);
    let mut backup = Reader::open(BufReader::new(progress.wrap_read(input.reader))).map_err(damaged)?;
    wanted.check_single(&input.name, backup.header())?;
    let date_ms = SavedClocks::read(&mut backup).ok().and_then(|clocks| clocks.dates().last_ms);
    let moment = Moment { revision: backup.header().revision, date_ms: date_ms.or(Some(backup.header().time_ms)) };
    backup.finish().map_err(damaged)?;
    progress.finish_and_clear();
    Ok(Report { spans: vec![(moment, moment)], gaps: Vec::new(), damaged: Vec::new(), uncompared: Vec::new() })
}

fn as_text(report: &Report) -> String {
    let mut lines = Vec::new();
    for (first, last) in &report.spans {
        if first.revision == last.revision {
            lines.push(format!("restores {first}"));
        } else {
            lines.push(format!("restores every moment from {first} to {last}"));
        }
    }
    if report.spans.is_empty() {
        lines.push("restores nothing".to_owned());
    }
    lines.extend(report.uncompared.iter().map(|revisions| format!("not compared by a check: {revisions}")));
    lines.extend(report.gaps.iter().map(|revisions| format!("gap: {revisions}")));
    lines.extend(report.damaged.iter().map(|damaged| format!("damaged: {damaged}")));
    lines.join("\n")
}

fn as_json(report: &Report) -> serde_json::Value {
    let moment = |moment: &Moment| json!({ "revision": moment.revision, "date": moment.date_ms.and_then(date) });
    let range = |revisions: &Revisions| json!({ "first": revisions.first, "last": revisions.last });
    let spans = report.spans.iter().map(|(first, last)| json!({ "first": moment(first), "last": moment(last) }));
    let damaged = report.damaged.iter();
    let damaged =
        damaged.map(|file| json!({ "file": file.path.display().to_string(), "error": file.flaw.to_string() }));
    json!({
        "spans": Vec::from_iter(spans),
        "uncompared": Vec::from_iter(report.uncompared.iter().map(range)),
        "gaps": Vec::from_iter(report.gaps.iter().map(range)),
        "damaged": Vec::from_iter(damaged),
    })
}
