//! The text of `state tables`.

use indicatif::HumanBytes;
use traitwire::log::Excerpt;

use crate::cli::columns::{self, Left, Right};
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
    let header = [("NAME", Left), ("KIND", Left), ("ROWS", Right), ("SIZE", Right), ("VALUE", Left)];
    columns::lines(&header, fields.iter().map(cells))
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
