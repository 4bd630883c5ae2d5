//! `debug wal`: prints the log of a node, and checks its other files.

use std::io::{self, BufWriter, Write};
use std::path::Path;

use traitwire::log::Excerpt;

use crate::cli::failure::Failure;
use crate::cli::output::{escaped, write_failure};
use crate::rsm::inspect::entries::{EntryDates, EntryDescription, Repeats};
use crate::storage::directory::{SnapshotScan, newest_state};
use crate::storage::wal::{Inspection, Line, Verdict, inspect, remains};
use crate::storage::{IdentityFile, NodeIdentity, RealDisk, StorageError};

#[derive(Clone, Copy)]
pub(super) enum Format {
    Text,
    Json,
}

/// Runs `debug wal`: prints the node's identity and each record of its log, checks its other files too, and prints
/// whether the node would start. Returns the exit code: 1 if a file is damaged, and otherwise 0.
pub(super) fn inspect_wal(directory: &Path, format: Format) -> Result<u8, Failure> {
    let mut out = BufWriter::new(io::stdout().lock());
    // The inspection cannot be interrupted, so the first error of the output is kept until its end.
    let mut written = Ok(());
    let mut has_records = false;
    let disk = RealDisk::view(directory);
    let identity = IdentityFile::read(&disk);
    if let Ok(Some(identity)) = &identity {
        written = match format {
            Format::Text => print_identity(&mut out, identity),
            Format::Json => writeln!(out, "{}", identity_json(identity)),
        };
    }
    let mut dates = entry_dates(&disk);
    let mut repeats = Repeats::default();
    // The closure gets each record of the log.
    let inspected = inspect(&disk, &mut |line, command| {
        has_records = true;
        if written.is_ok() {
            let mut entry = describe(&line, command);
            if let (Some(index), Some(entry)) = (line.index, &mut entry) {
                dates.add_date(index, entry);
                entry.repeats = repeats.note(index, entry);
            }
            written = match format {
                Format::Text => print_line(&mut out, &line, entry.as_ref()),
                Format::Json => writeln!(out, "{}", escaped(&line_json(&line, entry.as_ref()))),
            };
        }
    });
    let mut inspection = inspected.map_err(Failure::new)?;

    // So far only the log is inspected. Damage to the other files replaces its result, and `refusal` says what the
    // damage means for the node.
    let mut refusal = "the node would not start";
    if let Err(error) = check_other_files(&disk, identity) {
        inspection.verdict = Verdict::Refused(error);
    } else if !matches!(inspection.verdict, Verdict::Refused(_))
        && let Err(error) = check_rows(&disk)
    {
        inspection.verdict = Verdict::Refused(error);
        refusal = "the node could not read all of its rows";
    }
    // A directory without a log has no damage either, but its path is probably wrong.
    if !has_records && matches!(inspection.verdict, Verdict::Sound) {
        return Err(Failure::new(format!("{} contains no log: give a node's data directory", directory.display())));
    }

    if written.is_ok() {
        written = match format {
            Format::Text => print_result(&mut out, &inspection, refusal),
            Format::Json => writeln!(out, "{}", result_json(&inspection)),
        };
    }
    written.and_then(|()| out.flush()).map_err(|error| write_failure(&error))?;
    let is_damaged = matches!(inspection.verdict, Verdict::Refused(_));
    Ok(u8::from(is_damaged))
}

/// What the command in a record does. `None` for any other record.
fn describe(line: &Line, command: Option<&[u8]>) -> Option<EntryDescription> {
    EntryDescription::new(command?, line.term?)
}

/// Prepares for dating the entries of the log. The snapshot supplies the dates of the first ones, unless the calendar
/// was corrected between them and the snapshot. An error only leaves entries without a date, and is reported later.
fn entry_dates(disk: &RealDisk) -> EntryDates {
    let Ok(Some(snapshot)) = SnapshotScan::begin(disk) else { return EntryDates::default() };
    let mut is_corrected = false;
    let _ = inspect(disk, &mut |line, command| {
        if !is_corrected && line.index.is_some_and(|index| index <= snapshot.index()) {
            is_corrected = describe(&line, command).is_some_and(|entry| entry.corrects_calendar());
        }
    });
    match newest_state(disk) {
        Ok(Some(state)) if !is_corrected => EntryDates::from_snapshot(state),
        Ok(_) | Err(_) => EntryDates::default(),
    }
}

/// Checks what a starting node checks beside its log: its identity file and its snapshots.
fn check_other_files(
    disk: &RealDisk,
    identity: Result<Option<NodeIdentity>, StorageError>,
) -> Result<(), StorageError> {
    // The identity file may be absent only as long as no membership in the directory has a cluster id. `remains`
    // reads whatever is intact.
    if identity?.is_none()
        && let Some(cluster_id) = remains(disk).membership.and_then(|membership| membership.cluster_id)
    {
        return Err(IdentityFile::missing(disk, cluster_id));
    }
    // Checks every byte of the snapshot, if there is one.
    SnapshotScan::all(disk)
}

/// Checks the files of the tables. A node may start although they are damaged, because it does not read all rows then.
fn check_rows(disk: &RealDisk) -> Result<(), StorageError> {
    // The header of the newest snapshot lists the tables, and names the base whose files are checked.
    let tables = newest_state(disk)?.and_then(crate::rsm::read_tables_header).unwrap_or_default();
    let backend = crate::rows::Backend::Directory { path: crate::storage::Disk::path(disk, ""), cache_bytes: 0 };
    let index = SnapshotScan::begin(disk)?.map_or(0, |scan| scan.index());
    backend.check(index, &tables)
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

fn print_line(out: &mut dyn Write, line: &Line, entry: Option<&EntryDescription>) -> io::Result<()> {
    let Line { segment, offset, bytes, kind, frame, index, term } = line;
    let or_none = |value: &Option<u64>| value.map_or("-".to_owned(), |value| value.to_string());
    let index = or_none(index);
    let term = or_none(term);
    let content = entry.map(entry_text).unwrap_or_default();
    writeln!(
        out,
        "segment {segment} offset {offset:<8} frame {frame:<7} {kind:<10} index {index:<8} term {term:<6} {bytes} \
         bytes, crc ok{content}"
    )
}

/// The end of an entry's line, such as `: 2030-05-17T09:30:00.000Z jobs.add {"task":"print"} by "ada"`.
fn entry_text(entry: &EntryDescription) -> String {
    let mut words = Vec::from_iter(entry.date.clone());
    words.push(Excerpt(entry.method.as_deref().unwrap_or(entry.action)).to_string());
    words.extend(entry.arguments.as_deref().map(|arguments| Excerpt(arguments).to_string()));
    words.extend(entry.caller.as_deref().map(|caller| format!("by {caller:?}")));
    words.extend(entry.repeats.map(|first| format!("(repeats entry {first})")));
    format!(": {}", words.join(" "))
}

fn line_json(line: &Line, entry: Option<&EntryDescription>) -> String {
    let Line { segment, offset, bytes, kind, frame, index, term } = line;
    let mut json = serde_json::json!({
        "segment": segment, "offset": offset, "frame": frame, "kind": kind, "index": index, "term": term,
        "bytes": bytes, "crc": "ok",
    });
    let Some(entry) = entry else { return json.to_string() };
    json["action"] = entry.action.into();
    json["date"] = entry.date.clone().into();
    let Some(arguments) = &entry.arguments else { return json.to_string() };
    json["caller"] = entry.caller.clone().into();
    json["method"] = entry.method.clone().into();
    if let Some(first) = entry.repeats {
        json["repeats"] = first.into();
    }
    // The arguments are added as text, because a `Value` would round large numbers.
    let mut text = json.to_string();
    text.pop();
    format!(r#"{text},"arguments":{arguments}}}"#)
}

/// Prints the last lines. `last` has the index and the term of the last entry, and `refusal` says what damage means.
fn print_result(out: &mut dyn Write, inspection: &Inspection, refusal: &str) -> io::Result<()> {
    if let Some((index, term)) = inspection.last_entry {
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

/// The last line of `--json`.
fn result_json(inspection: &Inspection) -> serde_json::Value {
    let mut result = match &inspection.verdict {
        Verdict::Sound => serde_json::json!({"verdict": "sound"}),
        Verdict::Cut { segment, offset, bytes } => {
            serde_json::json!({"verdict": "cut", "segment": segment, "offset": offset, "bytes": bytes})
        }
        Verdict::Refused(error) => serde_json::json!({"verdict": "refused", "error": error.to_string()}),
    };
    if let Verdict::Refused(StorageError::Damaged { path, offset, .. }) = &inspection.verdict {
        result["file"] = path.display().to_string().into();
        result["offset"] = (*offset).into();
    }
    if let Some((index, term)) = inspection.last_entry {
        result["last_index"] = index.into();
        result["last_term"] = term.into();
    }
    // Whether nothing proves yet that the last frame was synced, so that damage to it would look like a torn write.
    result["unproven"] = inspection.needs_sentinel.into();
    result
}
