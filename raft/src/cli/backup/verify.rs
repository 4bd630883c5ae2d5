//! `backup verify`: checks a backup or an archive, and lists the moments that it covers.

use std::io::BufReader;
use std::path::PathBuf;

use serde_json::json;

use super::input::{Input, unreadable};
use crate::backup::Reader;
use crate::cli::archive::Archive;
use crate::cli::archive::backups::{BackupFile, Unreadable};
use crate::cli::archive::moments::{Moment, moment_of};
use crate::cli::failure::Failure;
use crate::cli::output::print_line;
use crate::cli::progress::progress;
use crate::rsm::inspect::date;
use crate::rsm::inspect::facts::Dates;
use crate::services::raft::{ClusterId, Index};

/// The exit code for an archive whose log has gaps.
const HAS_GAPS: u8 = 3;

/// Check a backup or an archive, and list the moments that it can restore.
///
/// This reads every file and verifies its checksums. It runs no call: `traitwire replay` does that.
///
/// Exit codes: 0 all is intact; 1 a file is damaged, or nothing can be restored; 2 wrong usage; 3 all files are intact,
/// but the log has gaps.
#[derive(clap::Args)]
pub(super) struct Verify {
    /// A backup, `-` for standard input, or a directory of `backup --keep` or `backup --follow`.
    path: PathBuf,
    /// The id of the cluster, if the directory has the backups of several.
    #[arg(long, value_name = "ID")]
    from_cluster: Option<ClusterId>,
    /// Print a JSON object.
    #[arg(long)]
    json: bool,
}

/// Moments that can all be restored.
struct Span {
    first: Moment,
    last: Moment,
}

#[derive(Default)]
struct Findings {
    spans: Vec<Span>,
    /// The first and the last revision of each. A series without a log has none.
    gaps: Vec<(Index, Index)>,
    damaged: Vec<Unreadable>,
}

impl Verify {
    pub(super) fn run(&self) -> Result<u8, Failure> {
        let findings = if self.path.is_dir() {
            check_archive(&Archive::open(&self.path, self.from_cluster)?)
        } else {
            check_backup(Input::open(&self.path, "checking")?)?
        };
        if self.json { print_line(findings.json()) } else { print_line(findings.text()) }?;
        if !findings.damaged.is_empty() {
            return Ok(1);
        }
        Ok(if findings.gaps.is_empty() { 0 } else { HAS_GAPS })
    }
}

fn check_backup(input: Input) -> Result<Findings, Failure> {
    let progress = progress(input.bytes());
    let damaged = |error| unreadable(&input.name, &error);
    let mut backup = Reader::open(BufReader::new(progress.wrap_read(input.reader))).map_err(damaged)?;
    let date_ms = Dates::after_snapshot(&mut backup).ok().and_then(|dates| dates.last_ms);
    let moment = Moment { revision: backup.header().revision, date_ms: date_ms.or(Some(backup.header().time_ms)) };
    backup.finish().map_err(damaged)?;
    progress.finish_and_clear();
    Ok(Findings { spans: vec![Span { first: moment, last: moment }], ..Findings::default() })
}

fn check_archive(archive: &Archive) -> Findings {
    let mut findings = Findings { damaged: archive.unreadable.clone(), ..Findings::default() };
    let progress = progress(None);
    for file in &archive.log {
        match file.read() {
            Ok(records) => progress.inc(records.len() as u64),
            Err(damaged) => findings.damaged.push(damaged),
        }
    }
    for backup in &archive.backups {
        if let Err(damaged) = backup.check().and_then(|()| findings.add_span(archive, backup)) {
            findings.damaged.push(damaged);
        }
        progress.inc(backup.bytes);
    }
    progress.finish_and_clear();
    // The entries after the last gap wait for their backup.
    if let Some(span) = findings.spans.last()
        && let Some(run) = archive.last_run()
        && run.after > span.last.revision
    {
        findings.gaps.push((span.last.revision + 1, run.last));
    }
    findings
}

impl Findings {
    /// Adds the moments that an intact backup leads to, unless an earlier one leads past it.
    fn add_span(&mut self, archive: &Archive, backup: &BackupFile) -> Result<(), Unreadable> {
        let covered = self.spans.last().map(|span| span.last.revision);
        if covered.is_some_and(|covered| covered >= backup.revision()) {
            return Ok(());
        }
        let last = archive.survey(backup, None)?.settled;
        match self.spans.last_mut() {
            Some(span) if span.last.revision + 1 == backup.revision() => span.last = last,
            Some(_) | None => {
                if let Some(covered) = covered
                    && archive.log.first().is_some_and(|file| file.first <= backup.revision())
                {
                    self.gaps.push((covered + 1, backup.revision() - 1));
                }
                self.spans.push(Span { first: moment_of(backup), last });
            }
        }
        Ok(())
    }

    fn text(&self) -> String {
        let mut lines = Vec::new();
        for Span { first, last } in &self.spans {
            if first.revision == last.revision {
                lines.push(format!("restores {first}"));
            } else {
                lines.push(format!("restores every moment from {first} to {last}"));
            }
        }
        if self.spans.is_empty() {
            lines.push("restores nothing".to_owned());
        }
        lines.extend(self.gaps.iter().map(|(first, last)| format!("gap: the revisions {first} to {last}")));
        lines.extend(self.damaged.iter().map(|damaged| format!("damaged: {damaged}")));
        lines.join("\n")
    }

    fn json(&self) -> serde_json::Value {
        let moment = |moment: &Moment| json!({ "revision": moment.revision, "date": moment.date_ms.and_then(date) });
        let spans = self.spans.iter().map(|span| json!({ "first": moment(&span.first), "last": moment(&span.last) }));
        let gaps = self.gaps.iter().map(|(first, last)| json!({ "first": first, "last": last }));
        let damaged =
            self.damaged.iter().map(|file| json!({ "file": file.path.display().to_string(), "error": file.reason }));
        json!({ "spans": Vec::from_iter(spans), "gaps": Vec::from_iter(gaps), "damaged": Vec::from_iter(damaged) })
    }
}
