//! Reads a whole state from its snapshot, as JSON.
//!
//! Only the plain state is held in memory. Timers and the rows of tables pass through one at a time.

use std::collections::BTreeMap;
use std::io::{self, Read};

use traitwire::{RpcError, RpcResult};

use super::fields::{Field, Path, Roots, for_each_below, for_each_table_within};
use super::tables::{StoredRow, key_json, value_json};
use super::timers::{describe_task, describe_timer};
use crate::reflect::json::{Budget, Json, to_whole_json};
use crate::reflect::{Label, Reflect, Stop, for_each_child};
use crate::rows::serde_context::{self, InspectedTable};
use crate::rows::{Backend, Direction, InspectedType, KeyRange, RowStore, TableId, read_rows};
use crate::rsm::effects::SavedCall;
use crate::rsm::state::header::SnapshotHeader;
use crate::rsm::{DynMachine, Parts};
use crate::services::state::StateTimer;

/// One part of a state. Each value is JSON, or the reason why it cannot be read.
pub(crate) enum Item<'a> {
    Timer(&'a StateTimer),
    Field { name: &'a str, value: Result<&'a str, &'a str> },
    Row { table: &'a str, key: &'a str, value: Result<&'a str, &'a str> },
}

/// Why an export has ended early.
#[derive(Debug)]
pub(crate) enum ExportError {
    /// The snapshot cannot be read, or is not one of this state machine.
    Snapshot(io::Error),
    /// The state has no field with the given name.
    Name(RpcError),
    Output(io::Error),
}

/// Gets the items of an export.
pub(crate) type Output<'a> = dyn FnMut(Item<'_>) -> io::Result<()> + 'a;

/// Passes the timers, fields and rows of a snapshot to `output`, or only what is in the fields `only` if that names
/// any. `machine` must be in its initial state.
///
/// Returns a sentence for each part of the state that is missing, because this binary cannot show it.
pub(crate) fn export(
    machine: &mut dyn DynMachine,
    snapshot: &mut dyn Read,
    only: &[String],
    output: &mut Output<'_>,
) -> Result<Vec<String>, ExportError> {
    let mut snapshot = io::BufReader::new(snapshot);
    let header = SnapshotHeader::read(&mut snapshot).map_err(ExportError::Snapshot)?;
    if !header.tables_header().is_full() {
        let message = "it holds only the latest changes of its tables: export a backup instead";
        return Err(ExportError::Snapshot(io::Error::other(message)));
    }
    let mut export = Export { output, failure: None, stored_tables: BTreeMap::new() };
    let unknown_fields = header.read_plain(&mut snapshot, &mut |plain| {
        header.effects.for_each_call(plain, &mut |saved| {
            if !only.is_empty() {
                return Ok(());
            }
            let offset_ms = header.calendar.offset_ms;
            let described = match &saved {
                SavedCall::Timer { queue, due_ms, key, call } => {
                    describe_timer(key, *queue, queue.date_of(*due_ms, offset_ms), call)
                }
                SavedCall::Task(task) => describe_task(task, offset_ms),
            };
            export.send(Item::Timer(&described)).map_err(io::Error::other)
        })?;
        header.skip_keys(plain)?;
        restore(machine, &header, plain)
    });
    let unknown_fields = unknown_fields.map_err(|error| export.stopped(error))?;

    let roots = Roots::new(machine);
    let mut missing = Vec::new();
    if only.is_empty() {
        missing.extend(unknown_fields);
        for service in roots.opaque_services() {
            missing.push(format!("serde does not save the state of `{service}`, so it has no JSON"));
        }
        let sent = roots.for_each(&mut |path, field| export.send_field(path, field));
        sent.map_err(|stop| export.stopped(io::Error::other(stop)))?;
    }
    for name in distinct_fields(&roots, only).map_err(ExportError::Name)? {
        let send = |name: &str, field: Field<'_>| Ok(export.send_below(Path::Named(name), field));
        let sent = roots.with_field(&name, usize::MAX, send).map_err(ExportError::Name)?;
        sent.map_err(|stop| export.stopped(io::Error::other(stop)))?;
    }
    export.send_stored_rows(&header, &mut snapshot).map_err(|error| export.stopped(error))?;
    Ok(missing)
}

/// The full names of some fields, without those that are within another one, so that no row is sent twice.
fn distinct_fields(roots: &Roots<'_>, names: &[String]) -> RpcResult<Vec<String>> {
    let is_within = |inner: &str, outer: &str| format!("{inner}.").starts_with(&format!("{outer}."));
    let mut distinct: Vec<String> = Vec::new();
    for name in names {
        let name = roots.with_field(name, usize::MAX, |full_name, _| Ok(full_name.to_owned()))?;
        if !distinct.iter().any(|earlier| is_within(&name, earlier)) {
            distinct.retain(|earlier| !is_within(earlier, &name));
            distinct.push(name);
        }
    }
    Ok(distinct)
}

/// Restores the plain state. Its stored tables stay without rows. Returns a sentence about the saved fields with data
/// that this binary lacks, if there are any.
fn restore(machine: &mut dyn DynMachine, header: &SnapshotHeader, plain: &mut dyn Read) -> io::Result<Option<String>> {
    let mut bytes = Vec::new();
    plain.read_to_end(&mut bytes)?;
    let unknown_fields = machine.machine_type().survey_state(header, &mut &bytes[..])?.unknown_field_names();
    let mut parts = Parts::new(machine);
    serde_context::restore(&RowStore::new(Backend::Memory), &header.tables_header(), || {
        parts.restore(machine, header.saved_parts(), &mut &bytes[..])
    })?;
    Ok(unknown_fields.map(|names| format!("this binary lacks fields with data ({names})")))
}

struct Export<'a, 'b> {
    output: &'a mut Output<'b>,
    /// The error of the output. Neither serde nor a reader of the snapshot can pass it on as it is.
    failure: Option<io::Error>,
    /// The wanted tables whose rows come after the plain state, with their names.
    stored_tables: BTreeMap<TableId, (String, InspectedType)>,
}

impl Export<'_, '_> {
    fn send(&mut self, item: Item<'_>) -> Result<(), Stop> {
        (self.output)(item).map_err(|error| {
            self.failure = Some(error);
            Stop::Done
        })
    }

    /// Why the export has stopped: for the output, or else for this error of the snapshot.
    fn stopped(&mut self, error: io::Error) -> ExportError {
        match self.failure.take() {
            Some(failure) => ExportError::Output(failure),
            None => ExportError::Snapshot(error),
        }
    }

    fn send_below(&mut self, path: Path<'_>, field: Field<'_>) -> Result<(), Stop> {
        for_each_below(path, field, &mut |path, field| self.send_field(path, field))
    }

    fn send_field(&mut self, path: Path<'_>, field: Field<'_>) -> Result<(), Stop> {
        let name = path.name();
        let plain = match field {
            Field::Table(table) => return self.send_table(name, &table),
            Field::Map(map, _) => {
                for_each_child(map, &mut |label, value| self.send_entry(&name, label, value))?;
                map
            }
            Field::Struct(value) | Field::Collection(value) | Field::Scalar(value) => {
                let json = to_whole_json(value);
                self.send(Item::Field { name: &name, value: borrowed(&json) })?;
                if json.is_err() {
                    return Ok(());
                }
                value
            }
        };
        let mut budget = Budget::UNLIMITED;
        for_each_table_within(path, plain, &mut budget, &mut |path, table| self.send_table(path.name(), &table))
    }

    fn send_entry(&mut self, map: &str, label: Label<'_>, value: &dyn Reflect) -> Result<(), Stop> {
        let Label::Key(key) = label else { return Ok(()) };
        self.send_row(map, to_whole_json(key), || to_whole_json(value))
    }

    /// Sends the rows of a table that the plain state holds, or notes a table whose rows come later.
    fn send_table(&mut self, name: String, table: &InspectedTable) -> Result<(), Stop> {
        if let Some(id) = table.rows.stored_id() {
            self.stored_tables.insert(id, (name, table.row_type));
            return Ok(());
        }
        let mut scan = table.rows.scan(KeyRange::all());
        while let Some((key, value)) = scan.next(Direction::Forward) {
            self.send_stored_row(&name, &table.row_type, &StoredRow { key, value })?;
        }
        Ok(())
    }

    /// Reads the rows after the plain state, and sends those of the wanted tables.
    fn send_stored_rows(&mut self, header: &SnapshotHeader, snapshot: &mut dyn Read) -> io::Result<()> {
        let Some(tables_header) = &header.tables else { return Ok(()) };
        let tables = std::mem::take(&mut self.stored_tables);
        for change in read_rows(tables_header, snapshot) {
            if let (id, (key, Some(value))) = change?
                && let Some((name, row_type)) = tables.get(&id)
            {
                self.send_stored_row(name, row_type, &StoredRow { key, value }).map_err(io::Error::other)?;
            }
        }
        Ok(())
    }

    fn send_stored_row(&mut self, table: &str, row_type: &InspectedType, row: &StoredRow) -> Result<(), Stop> {
        self.send_row(table, key_json(row_type, &row.key), || {
            let (Json::Whole(json) | Json::Cut(json)) = value_json(row_type, row, usize::MAX)?;
            Ok(json)
        })
    }

    /// Sends a row. If its key cannot be read, that is null, and the row has the error of the key.
    fn send_row(
        &mut self,
        table: &str,
        key: Result<String, String>,
        value: impl FnOnce() -> Result<String, String>,
    ) -> Result<(), Stop> {
        match key {
            Ok(key) => self.send(Item::Row { table, key: &key, value: borrowed(&value()) }),
            Err(error) => self.send(Item::Row { table, key: "null", value: Err(&error) }),
        }
    }
}

fn borrowed(json: &Result<String, String>) -> Result<&str, &str> {
    json.as_deref().map_err(String::as_str)
}
