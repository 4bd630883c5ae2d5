//! `debug`: examines the files of a node. `debug wal`, which reads the log, is in this file.

mod recover;
mod request;
mod snapshot;

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;

use traitwire::log::Excerpt;

use self::request::Request;
use super::application::Service;
use super::failure::Failure;
use super::output::write_failure;
use crate::services::rsm::Rsm as _;
use crate::storage::folder::{SnapshotScan, newest_state};
use crate::storage::wal::{Inspection, Line, Verdict, inspect_to_last_entry, remains};
use crate::storage::{IdentityFile, NodeIdentity, RealDisk, StorageError};

/// Examine and recover the files of a node, its timers and its date.
///
/// `wal` and `snapshot` change nothing.
///
/// Exit codes: 0 the files are intact; 1 they are damaged or cannot be read; 2 wrong usage.
#[derive(clap::Subcommand)]
pub(super) enum Debug {
    /// Print the log of a node, and what the node would do about damage when it starts.
    ///
    /// Prints the identity of the node, one line per record, the last entry and the result, which covers the
    /// snapshot and the tables too. Changes nothing, and also works while the node is running; the end of the log may
    /// look damaged then.
    ///
    /// Exit codes: 0 the node would start; 1 it would not, its tables are damaged, or its log cannot be read; 2 wrong
    /// usage.
    Wal {
        /// The data directory of the node.
        #[arg(value_name = "DIR")]
        folder: PathBuf,
        /// Print one JSON object per line.
        #[arg(long)]
        json: bool,
    },
    Snapshot(snapshot::Snapshot),
    Recover(recover::Recover),
    /// Run the timers that have panicked again.
    ///
    /// Use it once all nodes run a release that fixes them. They also run again when a version rises.
    ///
    /// Exit codes: 0 the timers are due again; 1 the cluster has refused, or has not answered; 2 wrong usage.
    RetryTimers(Request),
    /// Set the date that commands see back to the leader's clock.
    ///
    /// After a clock was ahead, that date stands still until the real one has reached it. Correct all clocks first.
    ///
    /// Exit codes: 0 the date is set; 1 the cluster has refused, or has not answered; 2 wrong usage.
    ResetDate(Request),
}

impl Debug {
    pub(super) async fn run(self, service: &dyn Service) -> Result<u8, Failure> {
        let (folder, json) = match self {
            Self::Snapshot(command) => return command.run(service),
            Self::Recover(command) => return command.run(service),
            Self::RetryTimers(request) => return request.send(async |node| node.retry_timers().await).await,
            Self::ResetDate(request) => return request.send(async |node| node.reset_date().await).await,
            Self::Wal { folder, json } => (folder, json),
        };
        let mut out = BufWriter::new(io::stdout().lock());
        let mut written = Ok(());
        let mut lines = 0_u64;
        let disk = RealDisk::view(&folder);
        let identity = IdentityFile::read(&disk);
        if let Ok(Some(identity)) = &identity {
            written =
                if json { writeln!(out, "{}", identity_json(identity)) } else { print_identity(&mut out, identity) };
        }
        let inspected = inspect_to_last_entry(&disk, &mut |line| {
            lines += 1;
            if written.is_ok() {
                written = if json { writeln!(out, "{}", line_json(&line)) } else { print_line(&mut out, &line) };
            }
        });
        let (mut inspection, last) = inspected.map_err(Failure::new)?;
        let mut refusal = "the node would not start";
        if let Err(error) = check_other_files(&disk, identity) {
            inspection.verdict = Verdict::Refused(error);
        } else if !matches!(inspection.verdict, Verdict::Refused(_))
            && let Err(error) = check_rows(&disk)
        {
            (inspection.verdict, refusal) = (Verdict::Refused(error), "the node could not read all of its rows");
        }
        if lines == 0 && matches!(inspection.verdict, Verdict::Sound) {
            return Err(Failure::new(format!("{} contains no log: give a node's data directory", folder.display())));
        }
        let written = written
            .and_then(|()| {
                if json {
                    writeln!(out, "{}", verdict_json(&inspection, last))
                } else {
                    print_verdict(&mut out, &inspection, last, refusal)
                }
            })
            .and_then(|()| out.flush());
        written.map_err(|error| write_failure(&error))?;
        Ok(u8::from(matches!(inspection.verdict, Verdict::Refused(_))))
    }
}

/// Checks what a start checks beside the log.
fn check_other_files(
    disk: &RealDisk,
    identity: Result<Option<NodeIdentity>, StorageError>,
) -> Result<(), StorageError> {
    if identity?.is_none()
        && let Some(cluster_id) = remains(disk).membership.and_then(|it| it.cluster_id)
    {
        return Err(IdentityFile::missing(disk, cluster_id));
    }
    SnapshotScan::all(disk)
}

/// A start does not read them.
fn check_rows(disk: &RealDisk) -> Result<(), StorageError> {
    let tables = newest_state(disk)?.and_then(crate::rsm::read_tables_header).unwrap_or_default();
    crate::rows::Backend::Directory { path: crate::storage::Disk::path(disk, ""), cache_bytes: 0 }.check(&tables)
}

fn print_identity(out: &mut dyn Write, identity: &NodeIdentity) -> io::Result<()> {
    let NodeIdentity { node, cluster, incarnation, .. } = identity;
    let cluster_id = identity.cluster_id.map_or_else(|| "none yet".to_owned(), |id| id.to_string());
    writeln!(out, "node {node} of cluster `{}`, cluster id {cluster_id}, incarnation {incarnation}", Excerpt(cluster))
}

fn identity_json(identity: &NodeIdentity) -> serde_json::Value {
    let NodeIdentity { node, cluster, incarnation, cluster_id, .. } = identity;
    serde_json::json!({
        "kind": "identity", "node": node, "cluster": cluster, "cluster_id": cluster_id, "incarnation": incarnation,
    })
}

fn print_line(out: &mut dyn Write, line: &Line) -> io::Result<()> {
    let Line { segment, offset, bytes, kind, frame, index, term } = line;
    let or_none = |value: &Option<u64>| value.map_or("-".to_owned(), |value| value.to_string());
    let (index, term) = (or_none(index), or_none(term));
    writeln!(
        out,
        "segment {segment} offset {offset:<8} frame {frame:<7} {kind:<10} index {index:<8} term {term:<6} {bytes} \
         bytes, crc ok"
    )
}

fn line_json(line: &Line) -> serde_json::Value {
    let Line { segment, offset, bytes, kind, frame, index, term } = line;
    serde_json::json!({
        "segment": segment, "offset": offset, "frame": frame, "kind": kind, "index": index, "term": term,
        "bytes": bytes, "crc": "ok",
    })
}

fn print_verdict(
    out: &mut dyn Write,
    inspection: &Inspection,
    last: Option<(u64, u64)>,
    refusal: &str,
) -> io::Result<()> {
    if let Some((index, term)) = last {
        writeln!(out, "last entry: term {term}, index {index}")?;
    }
    match &inspection.verdict {
        Verdict::Sound => writeln!(out, "intact: the node would start with the whole log")?,
        Verdict::Cut { segment, offset, bytes } => writeln!(
            out,
            "incomplete end: the node would cut segment {segment} at byte {offset}, and drop {bytes} bytes that were \
             never synced"
        )?,
        Verdict::Refused(error) => writeln!(out, "damaged: {refusal}: {error}")?,
    }
    if inspection.needs_sentinel {
        writeln!(out, "the last frame may not be synced yet: damage to it would look like an incomplete write")?;
    }
    Ok(())
}

fn verdict_json(inspection: &Inspection, last: Option<(u64, u64)>) -> serde_json::Value {
    let mut verdict = match &inspection.verdict {
        Verdict::Sound => serde_json::json!({"verdict": "sound"}),
        Verdict::Cut { segment, offset, bytes } => {
            serde_json::json!({"verdict": "cut", "segment": segment, "offset": offset, "bytes": bytes})
        }
        Verdict::Refused(error) => serde_json::json!({"verdict": "refused", "error": error.to_string()}),
    };
    if let Verdict::Refused(StorageError::Damaged { path, offset, .. }) = &inspection.verdict {
        verdict["file"] = path.display().to_string().into();
        verdict["offset"] = (*offset).into();
    }
    if let Some((index, term)) = last {
        (verdict["last_index"], verdict["last_term"]) = (index.into(), term.into());
    }
    verdict["unproven"] = inspection.needs_sentinel.into();
    verdict
}
