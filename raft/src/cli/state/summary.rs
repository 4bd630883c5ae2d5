//! The text of `state tables`.

use indicatif::HumanBytes;
use traitwire::log::Excerpt;

use crate::services::state::{StateField, StateFieldKind, StateTablesReply};

/// A table of the fields, and then lines about the revision, the timers and the idempotency keys.
pub(super) fn text(reply: &StateTablesReply) -> String {
    let mut lines = field_lines(&reply.fields);
    if reply.more {
        lines.push("and more: `state export` has all".to_owned());
    }
    lines.push(String::new());
    lines.push(format!("revision: {}", reply.revision));
    if reply.timers.is_empty() {
        lines.push("timers: none".to_owned());
    }
    for count in &reply.timers {
        lines.push(format!("{} of {}: {}", count.kind(), Excerpt(&count.method), count.describe()));
    }
    lines.push(format!("idempotency keys: {} in {}", reply.idempotency_keys, HumanBytes(reply.idempotency_key_bytes)));
    lines.join("\n")
}

fn field_lines(fields: &[StateField]) -> Vec<String> {
    if fields.is_empty() {
        return vec!["the state has no fields that serde saves".to_owned()];
    }
    let mut rows = vec![["NAME", "KIND", "ROWS", "SIZE", "VALUE"].map(str::to_owned)];
    rows.extend(fields.iter().map(cells));
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let [name_width, rows_width, size_width] = [0, 2, 3].map(width);
    let line = |[name, kind, rows, size, value]: &[String; 5]| {
        format!("{name:name_width$}  {kind:5}  {rows:>rows_width$}  {size:>size_width$}  {value}").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

fn cells(field: &StateField) -> [String; 5] {
    let kind = match field.kind {
        StateFieldKind::Table => "table",
        StateFieldKind::Map => "map",
        StateFieldKind::Value => "value",
    };
    [
        field.name.clone(),
        kind.to_owned(),
        field.rows.map(|rows| rows.to_string()).unwrap_or_default(),
        field.bytes.map(|bytes| HumanBytes(bytes).to_string()).unwrap_or_default(),
        field.preview.clone().unwrap_or_default(),
    ]
}
